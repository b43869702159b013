//! Parses one line of the output of `MONITOR`: `1339518083.107412 [0 127.0.0.1:60866] "GET" "apples"`.

use super::words::{Words, split_commands};
use std::time::Duration;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct MonitorLine<'a> {
    /// The Unix time at which the server executed the command.
    pub(super) time: Duration,
    pub(super) database: u32,
    /// The client's address, or `lua` for a command that a script called.
    pub(super) client: &'a [u8],
    pub(super) words: Words,
}

/// Returns `None` for a line that does not begin with a time, such as a message of redis-cli.
pub(super) fn parse(line: &[u8]) -> Result<Option<MonitorLine<'_>>, &'static str> {
    // A capture that was made with nc or telnet has the `+` of RESP before each line.
    let line = line.trim_ascii();
    let line = line.strip_prefix(b"+").unwrap_or(line);
    let (time, rest) = split_once(line, b" ").unwrap_or((line, b""));
    let Some(time) = parse_time(time) else { return Ok(None) };
    let (database, client, arguments) = split_origin(rest).ok_or("[DATABASE CLIENT] must follow the time")?;
    let is_quoted = arguments.starts_with(b"\"") && arguments.ends_with(b"\"");
    match <[Words; 1]>::try_from(split_commands(arguments)?) {
        Ok([words]) if is_quoted => Ok(Some(MonitorLine { time, database, client, words })),
        _ => Err("the command and its arguments must be in double quotes"),
    }
}

fn parse_time(text: &[u8]) -> Option<Duration> {
    let (seconds, fraction) = str::from_utf8(text).ok()?.split_once('.')?;
    let unit = 10_u32.pow(9_u32.checked_sub(fraction.len().try_into().ok()?)?);
    Some(Duration::new(seconds.parse::<u32>().ok()?.into(), fraction.parse::<u32>().ok()? * unit))
}

/// Splits `[DATABASE CLIENT] ARGUMENTS`. An IPv6 address contains brackets too, but no space follows them.
fn split_origin(text: &[u8]) -> Option<(u32, &[u8], &[u8])> {
    let (origin, arguments) = split_once(text.trim_ascii_start().strip_prefix(b"[")?, b"] ")?;
    let (database, client) = split_once(origin, b" ")?;
    Some((str::from_utf8(database).ok()?.parse().ok()?, client, arguments.trim_ascii_start()))
}

fn split_once<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(separator.len()).position(|window| window == separator)?;
    Some((&text[..at], &text[at + separator.len()..]))
}
