//! Recognizes the syntax of nginx, Caddy and shells in a setting that would take it as plain text.

use crate::rules::Variable;
use regex::bytes::{Regex, RegexBuilder};
use std::sync::LazyLock;

/// Each entry has regular expressions for a key and for its value, and the advice.
const HABITS: &[(&str, &str, &str)] = &[
    (
        "",
        r"\{(\$[A-Z]|env\.)[^{}]*\}",
        "has a placeholder of Caddy; write an environment variable as ${NAME}",
    ),
    ("^body$", r"\$\{[A-Z_]{2,}(\}|:-)", "keeps ${…} as text, because it may be a script"),
    ("-header$", r"(?i):.*\S\s+always;?$", "would send nginx's `always` as text; omit it"),
    (
        "-header$",
        r#"(?i)^\+?([\w-]+:\s*('.*'|"")|(access-control-[\w-]+|[\w-]+-(control|options|policy|protection|security|type|proto)):\s*".*");?$"#,
        "would send the quotes as text; omit them, and write `-Name` to remove a header",
    ),
    ("-header$", r"^[^~;]*:\s*[^\s;]+;$", "would send the final semicolon as text; omit it"),
    (
        "-header$",
        r"(?i)^\+?expires:\s*(\+?\d+[a-z]|max|off|epoch)$",
        "needs a date in Expires; write nginx's `expires` as `Cache-Control: max-age=SECONDS`",
    ),
    (
        "^request-header$",
        r"^[\w-]+:\s*$",
        "sends an empty header, which nginx would omit; write `-Name` to remove it",
    ),
    (
        "^(files|index|fallback|rewrite|location|redirect|fastcgi-root|access-log)$",
        ";$",
        "takes the final semicolon as text; omit it",
    ),
    (
        "^(index|fallback)$",
        r"\.\w+\s+\S",
        r#"has one name with a space; write several as a list, such as ["a", "b"]"#,
    ),
    (
        "^response-header$",
        "(?i)^set-cookie:",
        "replaces the application's cookies; write `+Set-Cookie` to add one",
    ),
    ("^host$", "(^|,)_(,|$)", "matches only the name `_`; omit the key to match every host"),
    ("^listen$", r"^[1-9]\d{1,4}$", "takes an address such as 0.0.0.0; the number belongs in `port`"),
    ("^access-log$", r"^off$|\s(main|combined)$", "takes only the name of a file; omit the key for no log"),
    (
        "^redirect$",
        r"\$(\d|\s)|\s(permanent|redirect|temporary)$",
        "takes prefixes and a numeric status; use a route with `pattern` and `location` for groups",
    ),
];

/// Matches `$name` and `{name}`. It also matches `${name}`, so that this is not taken for a placeholder.
const REFERENCE: &str = r"\$[A-Za-z_]\w+|\$?\{[a-z][\w.-]*\}";
/// The usual variables of nginx and placeholders of Caddy. Unlike other names, they are hardly ever meant as text.
const WELL_KNOWN: &str = concat!(
    r"^\$(host|hostname|https|scheme|uri|args|status|request|[a-z]+_[a-z0-9_]+)$|",
    r"^\{(host|hostport|port|scheme|method|uri|path|query|dir|file|remote\w*|client[_-]ip|",
    r"(http|header|labels|path|query|re|vars|args|cookie|err|system|time)\..+)\}$",
);

fn compile(expression: &str) -> Regex {
    RegexBuilder::new(expression).unicode(false).build().expect("the expression is valid")
}

/// Describes the probable mistake in a value of the configuration file, before environment variables are inserted.
#[must_use]
pub fn foreign_syntax(key: &str, text: &str) -> Option<String> {
    static SIGNS: LazyLock<Vec<(Regex, Regex, &str)>> = LazyLock::new(|| {
        HABITS.iter().map(|(key, sign, advice)| (compile(key), compile(sign), *advice)).collect()
    });
    if key.ends_with("-command") {
        // Quotes suggest a script for a shell or another interpreter.
        return (text.contains('$') && !text.contains(['\'', '"']))
            .then(|| format!("no shell runs {key}, so its variables stay text: write sh -c 'exec …'"));
    }
    let habit =
        SIGNS.iter().find(|(keys, sign, _)| keys.is_match(key.as_bytes()) && sign.is_match(text.as_bytes()));
    if let Some((.., advice)) = habit {
        return Some(format!("{key} {advice}"));
    }
    let (name, is_public) = unknown_reference(key, text)?;
    let advice = match (key, name) {
        _ if !name.contains(char::is_lowercase) => "write an environment variable as ${NAME}",
        ("fastcgi-param", _) => "omit the parameters of nginx's fastcgi.conf, which scripts get anyway",
        ("redirect", _) => {
            "a redirect keeps the path and the query by itself, and https-redirect leads to HTTPS"
        }
        ("fallback", _) => "write {path} for the request's path",
        _ if key.ends_with("-header") && Variable::of_nginx(&name[1..], "").is_some() => {
            "within a word, write a placeholder such as {host}"
        }
        (_, "$request_id") => "set request-id = true",
        (_, "$remote_user") => "replicas get the user in X-Forwarded-User",
        _ => "write its value instead, with a route or a section for each case",
    };
    let name = if is_public { name } else { "of that name" };
    Some(format!("{key} has no variable {name}, and takes it as text; {advice}"))
}

/// Also returns whether the name may be logged. Any but a well-known name at the start of a word may be a part of a password.
fn unknown_reference<'a>(key: &str, text: &'a str) -> Option<(&'a str, bool)> {
    static EXPRESSIONS: LazyLock<[Regex; 2]> = LazyLock::new(|| [REFERENCE, WELL_KNOWN].map(compile));
    let [reference, well_known] = &*EXPRESSIONS;
    let is_rule = key.ends_with("-header");
    reference.find_iter(text.as_bytes()).find_map(|found| {
        let name = &text[found.range()];
        let before = &text[..found.start()];
        let is_well_known = well_known.is_match(name.as_bytes());
        let is_mistake = match name.strip_prefix('$') {
            Some(bare)
                if bare.starts_with('{') || (is_rule && Variable::of_nginx(bare, before).is_some()) =>
            {
                false
            }
            // A password, JSON's `$schema` and OData's `/$metadata` have no variable.
            Some(_) => {
                let is_in_word =
                    before.ends_with(|last: char| last.is_alphanumeric() || "$\\".contains(last));
                is_well_known || !(is_in_word || matches!(key, "body" | "path"))
            }
            // The parsers of these settings refuse unknown placeholders, except for those with a number in a header rule.
            None if is_rule => {
                is_well_known && name.contains(char::is_numeric) && !name.starts_with("{header.")
            }
            None => is_well_known && !matches!(key, "rewrite" | "location" | "fallback"),
        };
        is_mistake
            .then_some((name, is_well_known && (before.is_empty() || before.ends_with([' ', ':', '=', '/']))))
    })
}
