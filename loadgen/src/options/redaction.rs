//! Finds the credentials in command lines and requests, because reports end up in public logs. A credential is the password of a URL, or
//! the value of a header, query parameter, form field or JSON string whose name suggests a secret.

use std::ops::Range;

/// The byte ranges of the credentials in a text. They are in order and do not overlap.
pub(super) type Secrets = Vec<Range<usize>>;

const SECRET_WORDS: [&str; 10] = [
    "authoriz",
    "authentic",
    "cookie",
    "credential",
    "jwt",
    "passw",
    "secret",
    "session",
    "signature",
    "token",
];
/// These count only at the end of a name, because they also occur in words such as `author` and `keyword`.
const SECRET_ENDINGS: [&str; 7] = ["auth", "csrf", "key", "pass", "pwd", "sid", "sig"];

fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_named = SECRET_WORDS.iter().any(|word| name.contains(word))
        || SECRET_ENDINGS.iter().any(|ending| name.ends_with(ending))
        || name.contains("auth-");
    !matches!(value, "" | "{key}") && (is_named || value.starts_with("Bearer "))
}

/// Returns whether a URL with this scheme is parsed as redis-cli parses it. Its password may then contain `/`, `?` and `#`.
pub(crate) fn is_redis_scheme(scheme: &str) -> bool {
    let names = ["redis", "rediss", "valkey", "valkeys", "resp", "resp-cluster"];
    names.iter().any(|name| scheme.eq_ignore_ascii_case(name))
}

fn shifted(secrets: Secrets, by: usize) -> Secrets {
    secrets.into_iter().map(|range| range.start + by..range.end + by).collect()
}

fn in_url(url: &str) -> Secrets {
    let password = || {
        let (scheme, rest) = url.split_once("://")?;
        let authority = if is_redis_scheme(scheme) { rest } else { rest.split(['/', '?', '#']).next()? };
        let (credentials, _) = authority.rsplit_once('@')?;
        // If the credentials contain no colon, they are a password or a token, so they are hidden entirely.
        let user = credentials.find(':').map_or(0, |colon| colon + 1);
        let start = url.len() - rest.len();
        Some(start + user..start + credentials.len())
    };
    let mut secrets: Secrets = password().filter(|range| !range.is_empty()).into_iter().collect();
    let from = secrets.first().map_or(0, |range| range.end);
    if let Some(query) = url[from..].find('?').map(|mark| from + mark + 1) {
        secrets.extend(shifted(in_form(&url[query..]), query));
    }
    secrets
}

fn in_words(text: &str) -> Secrets {
    let mut start = 0;
    let find = |word: &str| {
        start += word.len() + 1;
        shifted(in_url(word), start - word.len() - 1)
    };
    text.split(' ').flat_map(find).collect()
}

fn in_form(form: &str) -> Secrets {
    let mut start = 0;
    let find = |field: &str| {
        let end = start + field.len();
        start = end + 1;
        let (name, value) = field.split_once('=')?;
        is_secret(name, value).then(|| end - value.len()..end)
    };
    form.split('&').filter_map(find).collect()
}

fn in_json(json: &str) -> Secrets {
    let (mut quotes, mut is_escaped) = (Vec::new(), false);
    for (at, byte) in json.bytes().enumerate() {
        if byte == b'"' && !is_escaped {
            quotes.push(at);
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    let strings: Secrets = quotes.as_chunks().0.iter().map(|&[open, close]| open + 1..close).collect();
    let is_hidden = |name: &Range<usize>, value: &Range<usize>| {
        json[name.end + 1..value.start - 1].trim() == ":"
            && is_secret(&json[name.clone()], &json[value.clone()])
    };
    strings.windows(2).filter(|pair| is_hidden(&pair[0], &pair[1])).map(|pair| pair[1].clone()).collect()
}

fn in_body(body: &str) -> Secrets {
    if body.trim_start().starts_with(['{', '[']) { in_json(body) } else { in_form(body) }
}

fn in_header(header: &str) -> Secrets {
    let Some((name, value)) = header.split_once(':') else { return Secrets::new() };
    let value = value.trim_start();
    let start = header.len() - value.len();
    match is_secret(name, value) {
        true => std::iter::once(start..header.len()).collect(),
        false => shifted(in_url(value), start),
    }
}

/// Returns the credentials in each argument of `loadgen run`.
pub(super) fn in_arguments(arguments: &[String]) -> Vec<Secrets> {
    let mut previous = "";
    let mut all = Vec::new();
    for argument in arguments {
        let (option, value) = match (argument.split_once('='), short_header(argument)) {
            (_, Some(value)) => ("--header", value.strip_prefix('=').unwrap_or(value)),
            (Some((option, value)), None) if option.starts_with("--") => (option, value),
            _ => (previous, &argument[..]),
        };
        let secrets = match option {
            "--header" => in_header(value),
            "--body" => in_body(value),
            "--command" | "--preload-command" => in_words(value),
            _ => in_url(value),
        };
        all.push(shifted(secrets, argument.len() - value.len()));
        previous = if short_header(argument) == Some("") { "--header" } else { argument };
    }
    all
}

/// Returns the text that is attached to the option `-H`, which may follow the flag `-L` in the same argument.
fn short_header(argument: &str) -> Option<&str> {
    argument.strip_prefix('-')?.trim_start_matches('L').strip_prefix('H')
}

pub(super) fn hidden(text: &str, secrets: &Secrets) -> String {
    let mut text = text.to_owned();
    secrets.iter().rev().for_each(|range| text.replace_range(range.clone(), "***"));
    text
}

/// Replaces the credentials in a URL, or in a path with a query, by `***`.
pub(crate) fn redacted(url: &str) -> String {
    hidden(url, &in_url(url))
}

/// Replaces the credentials in the text of HTTP/1.1 requests by `***`.
pub(crate) fn redacted_requests(text: &str) -> String {
    let redact = |line: &str| match line.strip_suffix(" HTTP/1.1") {
        Some(start) => redacted(start) + " HTTP/1.1",
        None => {
            let line = hidden(line, &in_body(line));
            hidden(&line, &in_header(&line))
        }
    };
    text.split("\r\n").map(redact).collect::<Vec<_>>().join("\r\n")
}

/// Removes the arguments that Redis repeats in its error message for an unknown command, because that command may be `AUTH`.
pub(crate) fn without_arguments(error: &[u8]) -> &[u8] {
    const ARGUMENTS: &[u8] = b", with args";
    &error[..error.windows(ARGUMENTS.len()).position(|window| window == ARGUMENTS).unwrap_or(error.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The arguments are separated by `|`.
    fn shown(line: &str) -> String {
        let arguments: Vec<String> = line.split('|').map(str::to_owned).collect();
        let shown =
            arguments.iter().zip(in_arguments(&arguments)).map(|(text, secrets)| hidden(text, &secrets));
        shown.collect::<Vec<_>>().join("|")
    }

    #[test]
    fn credentials_are_redacted() {
        for (line, expected) in [
            ("redis://me:p@s/s?#@host/2", "redis://me:***@host/2"),
            ("--metric=http://token@host/metrics", "--metric=http://***@host/metrics"),
            ("http://a:b@h/?q=é&api_key=x&sig=y", "http://a:***@h/?q=é&api_key=***&sig=***"),
            ("-HAuthorization: Bearer token", "-HAuthorization: ***"),
            ("-LH|Cookie: a=b; c=d|--header=X-Api-Key:x", "-LH|Cookie: ***|--header=X-Api-Key:***"),
            ("--header|Referer: http://h/?token=x", "--header|Referer: http://h/?token=***"),
            (
                "--command|HSET k a https://h b a@b c http://u:p@h",
                "--command|HSET k a https://h b a@b c http://u:***@h",
            ),
            ("--body|user=a&password=b", "--body|user=a&password=***"),
            (r#"--body|{"a":"token","password": "b\"c"}"#, r#"--body|{"a":"token","password": "***"}"#),
        ] {
            assert_eq!(shown(line), expected);
        }
    }

    #[test]
    fn other_arguments_are_kept() {
        let line =
            "http://host:80/people/@ada?author=a&key={key}|--keys=5|--agents|token:1|-H|Host: a|-H|Cookie:";
        assert_eq!(shown(line), line);
    }

    #[test]
    fn repeated_password_is_removed_from_an_error() {
        let error = b"ERR unknown command 'AUTH', with args beginning with: 'secret'";
        assert_eq!(without_arguments(error), b"ERR unknown command 'AUTH'");
    }
}
