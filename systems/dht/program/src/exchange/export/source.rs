//! The connection to a server that is being exported, and the differences between the versions of Redis.

use crate::exchange::connection::{Connection, error_text};
use crate::exchange::refusal::{Detail, Refusal};
use reactor::ExitError;
use wire::resp::{Reply, write_request};

/// Special expiry values: `NEVER` for a key or field without an expiry, and `GONE` for one that does not exist.
const NEVER: i64 = -1;
pub(super) const GONE: i64 = -2;

/// An expiry that is computed from TIME and PTTL is inexact, because time passes between the two commands. Two such expiries count as
/// equal if they differ by at most this many milliseconds.
const APART_MS_MAX: u64 = 50;

/// The content of a reply, or the text of an error reply.
pub(super) type Replied<T> = Result<T, String>;

pub(super) struct Source {
    pub(super) server: Connection,
    /// Whether the server has PEXPIRETIME, which Redis added in version 7.
    has_expiretime: bool,
    /// Whether fields of hashes can expire, as in Redis 7.4 and Valkey 9.
    pub(super) has_field_expiry: bool,
}

impl Source {
    pub(super) fn new(mut server: Connection) -> Result<Self, ExitError> {
        let mut knows = |words: &[&[u8]]| {
            let error = server.call(words, error_text)?;
            Ok::<_, ExitError>(
                error.is_none_or(|error| Refusal::of(&error) != Refusal::General(Detail::UnknownCommand)),
            )
        };
        let has_expiretime = knows(&[b"PEXPIRETIME", b""])?;
        let has_field_expiry = knows(&[b"HPEXPIRETIME", b"", b"FIELDS", b"1", b""])?;
        Ok(Self { server, has_expiretime, has_field_expiry })
    }

    pub(super) fn ask_expiry(&self, request: &mut Vec<u8>, key: &[u8]) {
        if self.has_expiretime {
            write_request(request, &[b"PEXPIRETIME", key]);
        } else {
            write_request(request, &[b"TIME"]);
            write_request(request, &[b"PTTL", key]);
        }
    }

    /// Returns the expiry in milliseconds since 1970, or `NEVER` or `GONE`.
    pub(super) fn receive_expiry(&mut self) -> Result<Replied<i64>, ExitError> {
        let now = if self.has_expiretime { Ok(0) } else { self.server.receive(time)? };
        self.server.receive(|reply| match reply {
            Reply::Integer(millis @ 0..) => Ok(now.clone()? + millis),
            Reply::Integer(other) => Ok(other),
            other => Err(describe(other)),
        })
    }

    /// Returns whether a key had the same expiry before and after its value was read.
    pub(super) fn is_same_expiry(&self, before: i64, after: i64) -> bool {
        is_same_expiry(before, after, if self.has_expiretime { 0 } else { APART_MS_MAX })
    }
}

fn is_same_expiry(before: i64, after: i64, apart_max: u64) -> bool {
    match (before, after) {
        (0.., 0..) => before.abs_diff(after) <= apart_max,
        _ => (before, after) == (NEVER, NEVER),
    }
}

/// Converts the reply of TIME into milliseconds since 1970.
pub(super) fn time(reply: Reply<'_>) -> Replied<i64> {
    let parts = strings(reply).map_err(|error| format!("TIME failed: {error}"))?;
    let number = |index: usize| str::from_utf8(parts.get(index)?).ok()?.parse::<u32>().ok().map(i64::from);
    let (seconds, micros) = number(0).zip(number(1)).ok_or_else(|| describe(reply))?;
    Ok(seconds * 1000 + micros / 1000)
}

pub(super) fn string(reply: Reply<'_>) -> Replied<Option<Vec<u8>>> {
    match reply {
        Reply::Bulk(bytes) | Reply::Simple(bytes) => Ok(Some(bytes.to_vec())),
        Reply::Null => Ok(None),
        other => Err(describe(other)),
    }
}

pub(super) fn integer(reply: Reply<'_>) -> Replied<i64> {
    if let Reply::Integer(number) = reply { Ok(number) } else { Err(describe(reply)) }
}

pub(super) fn array<T>(reply: Reply<'_>, convert: fn(Reply<'_>) -> Replied<T>) -> Replied<Vec<T>> {
    let Reply::Array(elements) = reply else { return Err(describe(reply)) };
    elements.iter().map(convert).collect()
}

/// Converts an array of strings that has no nulls.
pub(super) fn strings(reply: Reply<'_>) -> Replied<Vec<Vec<u8>>> {
    array(reply, |element| string(element)?.ok_or_else(|| describe(element)))
}

/// Returns the next cursor and the elements of a reply to SCAN, HSCAN, SSCAN or ZSCAN.
pub(super) fn scan_page(reply: Reply<'_>) -> Replied<(Vec<u8>, Vec<Vec<u8>>)> {
    let Reply::Array(both) = reply else { return Err(describe(reply)) };
    let mut both = both.iter();
    match (both.next(), both.next()) {
        (Some(Reply::Bulk(cursor)), Some(elements)) => Ok((cursor.to_vec(), strings(elements)?)),
        _ => Err(describe(reply)),
    }
}

pub(super) fn describe(reply: Reply<'_>) -> String {
    error_text(reply).unwrap_or_else(|| format!("{reply:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiries_before_and_after_a_read_must_match_within_the_tolerance() {
        for (before, after, apart_max, expected) in [
            (NEVER, NEVER, 0, true),
            (5000, 5000, 0, true),
            (5000, 5001, 0, false),
            (5000, 5001, APART_MS_MAX, true),
            (5000, 9000, APART_MS_MAX, false),
            (5000, NEVER, APART_MS_MAX, false),
            // The key expired or was created between the two requests.
            (5000, GONE, APART_MS_MAX, false),
            (GONE, NEVER, APART_MS_MAX, false),
            (GONE, GONE, APART_MS_MAX, false),
        ] {
            assert_eq!(is_same_expiry(before, after, apart_max), expected, "{before} {after}");
        }
    }
}
