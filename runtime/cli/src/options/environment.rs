//! Inserts environment variables into the balancer's configuration file, in the syntax of Docker Compose.
//!
//! Strings are expanded after the file has been parsed, and inserted text is never expanded again, so a variable cannot add a setting.
//! Where `${…}` has another meaning, it stays: in commands, in free text, and in the path of an existing file.

use super::redis_conf::plain_name;
use std::env::VarError;
use std::path::Path;

/// These keys may hold code or a regular expression, so only `${env:NAME}` is expanded in them.
const FREE_TEXT: [&str; 5] = ["body", "fastcgi-param", "header", "pattern", "query"];

/// Expands the strings and lists of a table, but not its inner tables. An error holds the name of the setting and a message.
pub(super) fn expand_table(table: &mut toml::Table) -> Result<(), (String, String)> {
    for (key, value) in table {
        let key = plain_name(key);
        let items = match value {
            toml::Value::Array(items) => &mut items[..],
            single => std::slice::from_mut(single),
        };
        for item in items {
            if let toml::Value::String(text) = item
                && text.contains("${")
                && !key.ends_with("-command")
                && !Path::new(text).exists()
            {
                *text = expand(&key, text).map_err(|why| (key.clone(), format!("{key}: {why}")))?;
            }
        }
    }
    Ok(())
}

fn expand(key: &str, mut text: &str) -> Result<String, String> {
    let opening = if FREE_TEXT.contains(&key) { "${env:" } else { "${" };
    let mut expanded = String::new();
    while let Some((before, rest)) = text.split_once(opening) {
        if let Some(before) = before.strip_suffix('$') {
            expanded.extend([before, &escape(key, opening)]);
            text = rest;
        } else {
            let reference;
            (reference, text) = rest.split_once('}').ok_or("a variable lacks its closing brace")?;
            expanded.extend([before, &escape(key, &look_up(reference)?)]);
        }
    }
    Ok(expanded + text)
}

/// Returns the value for the text between the braces. An empty variable counts as missing, because Compose passes an unset variable on as
/// an empty one, and an empty value would turn off a guard such as `basic-auth-file`.
fn look_up(reference: &str) -> Result<String, String> {
    let reference = reference.strip_prefix("env:").unwrap_or(reference);
    let modifier = reference.trim_start_matches(|each: char| each.is_ascii_alphanumeric() || each == '_');
    let name = &reference[..reference.len() - modifier.len()];
    let operation = modifier.strip_prefix(':').unwrap_or(modifier);
    if name.is_empty()
        || modifier.contains('{')
        || !(modifier.is_empty() || operation.starts_with(['-', '?']))
    {
        return Err("write a variable as ${NAME} or ${NAME:-default}, without further braces".into());
    }
    match (std::env::var(name), operation.split_at_checked(1)) {
        (Ok(value), _) if !value.is_empty() || modifier.starts_with(['-', '?']) => Ok(value),
        (Err(VarError::NotUnicode(_)), _) => Err(format!("the environment variable {name} is not UTF-8")),
        (_, Some(("-", default))) => Ok(default.into()),
        (_, Some((_, message))) => Err(format!("the environment variable {name} is required: {message}")),
        (_, None) => Err(format!(
            "the environment variable {name} is unset or empty; set it, or write ${{{name}:-default}}"
        )),
    }
}

/// Keeps a setting that has placeholders of its own from finding one in `text`.
fn escape(key: &str, text: &str) -> String {
    let (brace, dollar) = match key {
        "request-header" | "response-header" | "file-header" => ("{brace}", "{dollar}"),
        "rewrite" | "location" | "fallback" => ("%7B", "%24"),
        _ => return text.into(),
    };
    text.replace('{', brace).replace('$', dollar)
}
