//! Parses IDs and counts.

use crate::commands::args::Args;
use crate::protocol::errors::{Error, Result};
use crate::values::stream::Id;

const INVALID_ID: Error = Error::new("ERR Invalid stream ID specified as stream command argument");
/// The length of the longest ID that Redis accepts, in bytes.
const ID_LENGTH_MAX: usize = 127;

/// Parses one part of an ID. Redis falls back on `strtoull`, which accepts leading space, a plus sign and leading zeros.
fn number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text.trim_ascii_start()).ok()?.parse().ok()
}

/// Splits an ID at its first hyphen. Returns the time in milliseconds and, if there is a hyphen, the unparsed bytes after it.
fn split(word: &[u8]) -> Result<(u64, Option<&[u8]>)> {
    let mut parts = word.splitn(2, |byte| *byte == b'-');
    let ms = parts.next().filter(|_| word.len() <= ID_LENGTH_MAX).and_then(number).ok_or(INVALID_ID)?;
    Ok((ms, parts.next()))
}

fn id_with_default(word: &[u8], default_seq: u64) -> Result<Id> {
    let (ms, seq) = split(word)?;
    Ok(Id { ms, seq: seq.map_or(Some(default_seq), number).ok_or(INVALID_ID)? })
}

/// Parses `ms-seq` or `ms`. If the sequence number is omitted, it is 0.
pub(super) fn id(word: &[u8]) -> Result<Id> {
    id_with_default(word, 0)
}

/// Parses an ID, or `-` for the smallest ID, or `+` for the greatest ID. If the sequence number is omitted, it is `default_seq`.
pub(super) fn bound(word: &[u8], default_seq: u64) -> Result<Id> {
    match word {
        b"-" => Ok(Id::MIN),
        b"+" => Ok(Id::MAX),
        _ => id_with_default(word, default_seq),
    }
}

/// Returns the first ID of an interval. A leading parenthesis excludes the given ID.
pub(super) fn start(word: &[u8]) -> Result<Id> {
    match word {
        [b'(', rest @ ..] => id(rest)?.next().ok_or(Error::new("ERR invalid start ID for the interval")),
        _ => bound(word, 0),
    }
}

/// Returns the last ID of an interval. A leading parenthesis excludes the given ID.
pub(super) fn end(word: &[u8]) -> Result<Id> {
    match word {
        [b'(', rest @ ..] => id_with_default(rest, u64::MAX)?
            .previous()
            .ok_or(Error::new("ERR invalid end ID for the interval")),
        _ => bound(word, u64::MAX),
    }
}

/// The ID that XADD asks for.
#[derive(Clone, Copy, Debug)]
pub(super) enum NewId {
    Automatic,
    /// The next sequence number in this millisecond.
    InMillisecond(u64),
    Exact(Id),
}

pub(super) fn new_id(word: &[u8]) -> Result<NewId> {
    if word == b"*" {
        return Ok(NewId::Automatic);
    }
    match split(word)? {
        (ms, Some(b"*")) => Ok(NewId::InMillisecond(ms)),
        _ => id(word).map(NewId::Exact),
    }
}

/// Parses an integer. A negative value is treated as 0.
pub(super) fn clamped_count(args: &Args<'_>, index: usize) -> Result<usize> {
    Ok(args.integer(index)?.try_into().unwrap_or(0))
}

/// Parses an integer that must not be negative.
pub(super) fn natural(args: &Args<'_>, index: usize, if_negative: &'static str) -> Result<usize> {
    args.integer(index)?.try_into().or(Err(Error::new(if_negative)))
}

/// Converts a count for which 0 means that there is no limit.
pub(super) fn unlimited_if_zero(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}

/// Whether the word at `index` is the option `name` and another word follows it.
pub(super) fn is_option(args: &Args<'_>, index: usize, name: &str) -> bool {
    args.is(index, name) && index + 1 < args.len()
}
