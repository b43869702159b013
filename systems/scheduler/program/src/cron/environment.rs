//! The variables that `pam_env` gives to the jobs of cron. The files are read for each run, as under cron.
//!
//! PAM passes the bytes of a value on in any encoding. The files are therefore parsed as Latin-1, which has a character for each byte.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

pub(crate) fn machine_variables() -> BTreeMap<String, OsString> {
    let lines = |path| {
        without_comments(
            &std::fs::read(path).unwrap_or_default().into_iter().map(char::from).collect::<String>(),
        )
    };
    let mut variables = BTreeMap::new();
    for line in lines("/etc/security/pam_env.conf") {
        let Some((name, rules)) = line.split_once([' ', '\t']) else { continue };
        let value = |key| rule(rules, key).map(|text| expand(text, &variables));
        if let Some(value) = value("OVERRIDE=").filter(|text| !text.is_empty()).or_else(|| value("DEFAULT="))
        {
            variables.insert(name.to_owned(), value);
        }
    }
    for line in ["/etc/environment", "/etc/default/locale"].into_iter().flat_map(lines) {
        variables.extend(assignment(&line).map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    let bytes = |value: String| OsString::from_vec(value.chars().map(|each| each as u8).collect());
    variables.into_iter().map(|(name, value)| (name, bytes(value))).collect()
}

/// Returns the lines of one of PAM's files, without comments. As in PAM, `#` starts a comment even between quotes.
pub(super) fn without_comments(text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().filter_map(|line| line.split(['#', '\0']).next()).collect();
    lines.join("\n").replace("\\\n", "").lines().map(|line| line.trim_start().to_owned()).collect()
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    const QUOTES: [char; 2] = ['"', '\''];
    let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
    let is_valid = !name.is_empty() && name.chars().all(|each| each.is_ascii_alphanumeric() || each == '_');
    let value = value.strip_prefix(QUOTES).map_or(value, |rest| rest.strip_suffix(QUOTES).unwrap_or(rest));
    is_valid.then_some((name, value))
}

/// Returns the word or the quoted text after `key`. Rules that refer to the items of PAM, such as `@{PAM_RHOST}`, are ignored.
fn rule<'a>(rules: &'a str, key: &str) -> Option<&'a str> {
    let rest = rules.split_once(key)?.1;
    let text = match rest.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => rest.split([' ', '\t']).next().filter(|word| !word.is_empty()),
    };
    text.filter(|text| !text.contains("@{"))
}

/// Replaces each `${NAME}` with the variable's value.
fn expand(text: &str, variables: &BTreeMap<String, String>) -> String {
    let mut parts = text.split("${");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for (name, rest) in parts.filter_map(|part| part.split_once('}')) {
        expanded.extend([variables.get(name).map_or("", String::as_str), rest]);
    }
    expanded.replace(r"\@", "@").replace(r"\$", "$")
}
