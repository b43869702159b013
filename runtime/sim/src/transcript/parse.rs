//! Parses the text of a transcript into steps. Errors carry the line number.

use super::Step;
use core::time::Duration;

type ParseError = (usize, String);

/// The longest name of a connection.
const NAME_MAX: usize = 16;
/// The escape `\(n)c` may repeat the byte `c` at most this many times.
const REPEAT_MAX: usize = 64 << 20;

pub(super) fn steps(text: &str) -> Result<Vec<(usize, String, Step)>, ParseError> {
    let mut steps: Vec<(usize, String, Step)> = Vec::new();
    let mut end: &[u8] = b"\r\n";
    for (index, line) in text.lines().enumerate() {
        let number = index + 1;
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(name) = line.strip_prefix("ends ") {
            end = match name.trim() {
                "crlf" => b"\r\n",
                "lf" => b"\n",
                "nothing" => b"",
                other => {
                    return Err((
                        number,
                        format!("expected the line ending crlf, lf or nothing, found {other}"),
                    ));
                }
            };
            continue;
        }
        let (name, step) = data_line(line, end)
            .or_else(|| directive(line))
            .ok_or_else(|| {
                format!("a line must be input (>), expected output (< or ~) or a directive: {line}")
            })
            .and_then(|(name, step)| Ok((name, step?)))
            .map_err(|what| (number, what))?;
        // Consecutive lines for the same connection are sent together.
        match (steps.last_mut(), step) {
            (Some((_, last, Step::Send(bytes))), Step::Send(more)) if *last == name => bytes.extend(more),
            (_, step) => steps.push((number, name.to_owned(), step)),
        }
    }
    Ok(steps)
}

/// Parses a line of the form `name> bytes`, `name< bytes` or `name~ pattern`.
fn data_line<'a>(line: &'a str, end: &[u8]) -> Option<(&'a str, Result<Step, String>)> {
    let at = line.find(['>', '<', '~'])?;
    let name = &line[..at];
    if name.len() > NAME_MAX || !name.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None;
    }
    let text = &line[at + 1..];
    let text = text.strip_prefix(' ').unwrap_or(text);
    let step = match line.as_bytes()[at] {
        b'>' => bytes(text, end).map(Step::Send),
        b'<' => bytes(text, end).map(Step::Expect),
        _ => like(text, end).map(Step::Like),
    };
    Some((name, step))
}

fn like(text: &str, end: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let mut parts = Vec::new();
    let mut rest = text.split('*').peekable();
    while let Some(part) = rest.next() {
        let last = rest.peek().is_none();
        parts.push(bytes(part, if last { end } else { b"" })?);
    }
    Ok(parts)
}

fn directive(line: &str) -> Option<(&str, Result<Step, String>)> {
    let listener = |nth: &str| match nth.parse() {
        Ok(nth) => Ok(Step::Listener(nth)),
        Err(_) => Err(format!("expected a listener index (from 0), found {nth}")),
    };
    let words: Vec<&str> = line.split_whitespace().collect();
    Some(match words[..] {
        ["wait", time] => ("", span(time).map(Step::Wait)),
        ["quiet", time] => ("", span(time).map(Step::Quiet)),
        ["quiet", name, time] => (name, span(time).map(Step::Quiet)),
        ["finish"] => ("", Ok(Step::Finish)),
        ["finish", name] => (name, Ok(Step::Finish)),
        ["ended"] => ("", Ok(Step::Ended)),
        ["ended", name] => (name, Ok(Step::Ended)),
        ["leave", name] => (name, Ok(Step::Leave)),
        // `door` is an alias of `listener`.
        ["listener" | "door", nth] => ("", listener(nth)),
        ["listener" | "door", name, nth] => (name, listener(nth)),
        _ => return None,
    })
}

fn span(text: &str) -> Result<Duration, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (count, unit) = text.split_at(digits);
    let count: u64 =
        count.parse().map_err(|_| format!("expected a number followed by us, ms or s, found {text}"))?;
    match unit {
        "us" => Ok(Duration::from_micros(count)),
        "ms" => Ok(Duration::from_millis(count)),
        "s" => Ok(Duration::from_secs(count)),
        _ => Err(format!("expected a number followed by us, ms or s, found {text}")),
    }
}

/// Unescapes `text` and appends the line ending, unless the text ends with a lone `\`.
fn bytes(text: &str, end: &[u8]) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(text.len() + end.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        rest = after;
        if *first != b'\\' {
            bytes.push(*first);
            continue;
        }
        if rest.is_empty() {
            return Ok(bytes);
        }
        rest = escape(rest, &mut bytes)?;
    }
    bytes.extend_from_slice(end);
    Ok(bytes)
}

/// Decodes the escape that follows a backslash and returns the remaining input.
fn escape<'a>(rest: &'a [u8], bytes: &mut Vec<u8>) -> Result<&'a [u8], String> {
    let (kind, rest) = rest.split_first().ok_or("incomplete escape at the end of the line")?;
    match kind {
        b'r' => bytes.push(b'\r'),
        b'n' => bytes.push(b'\n'),
        b't' => bytes.push(b'\t'),
        b'0' => bytes.push(0),
        b'\\' => bytes.push(b'\\'),
        b'x' => {
            let (digits, rest) = rest.split_at_checked(2).ok_or("\\x needs two hex digits")?;
            let digits = core::str::from_utf8(digits).map_err(|_| "\\x needs two hex digits")?;
            bytes.push(u8::from_str_radix(digits, 16).map_err(|_| "\\x needs two hex digits")?);
            return Ok(rest);
        }
        b'(' => {
            let close = rest.iter().position(|byte| *byte == b')').ok_or("\\( needs a closing )")?;
            let count =
                core::str::from_utf8(&rest[..close]).ok().and_then(|count| count.parse::<usize>().ok());
            let count = count.filter(|count| *count <= REPEAT_MAX).ok_or("\\(n)c repeats c n times")?;
            let (byte, rest) = rest[close + 1..].split_first().ok_or("\\(n)c repeats c n times")?;
            bytes.resize(bytes.len() + count, *byte);
            return Ok(rest);
        }
        other => return Err(format!("no such escape: \\{}", other.escape_ascii())),
    }
    Ok(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &[(usize, &str, Step)]) {
        let steps = steps(text).unwrap();
        let steps: Vec<_> = steps.iter().map(|(line, name, step)| (*line, &**name, step.clone())).collect();
        assert_eq!(steps, expected);
    }

    #[test]
    fn parses_each_kind_of_line() {
        check("# nothing\n\n> PING\n", &[(3, "", Step::Send(b"PING\r\n".to_vec()))]);
        check("a> x\\", &[(1, "a", Step::Send(b"x".to_vec()))]);
        let sent = |line, name, bytes: &[u8]| (line, name, Step::Send(bytes.to_vec()));
        check("> a\n> b\nc> d", &[sent(1, "", b"a\r\nb\r\n"), sent(3, "c", b"d\r\n")]);
        check("ends lf\n< \\x00\\\\\\(3)a", &[(2, "", Step::Expect(b"\0\\aaa\n".to_vec()))]);
        check("~ +v * w", &[(1, "", Step::Like(vec![b"+v ".to_vec(), b" w\r\n".to_vec()]))]);
        check("wait 10ms", &[(1, "", Step::Wait(Duration::from_millis(10)))]);
        check("listener b 1", &[(1, "b", Step::Listener(1))]);
        check("door b 1", &[(1, "b", Step::Listener(1))]);
    }

    #[test]
    fn syntax_errors_report_the_line_number() {
        for (text, line) in
            [("what", 1), ("> a\nwait long", 2), ("> \\q", 1), ("ends some", 1), ("> \\x1", 1)]
        {
            assert_eq!(steps(text).unwrap_err().0, line, "{text}");
        }
    }
}
