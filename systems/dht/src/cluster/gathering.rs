//! Combines the replies to a command that several shards execute, such as DBSIZE.
//!
//! The shards execute the command at different moments, so a moving slot could be covered twice or not at all. Each shard therefore reports
//! a digest of its slots before and after the command. The result is exact if no shard's digest has changed, and the digests add up to the
//! digest of all slots.

use crate::cluster::shard_protocol::Control;
use dht_data::commands::row::Command;
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::Reply;
use machine::{Blob, Instant, Piece};
use state::Slot;
use state::hash::hash64;
use std::sync::LazyLock;
use wire::Outcome;
use wire::resp::{self, Replies, ReplyLimits, write_request};

static DIGEST_OF_ALL: LazyLock<i64> = LazyLock::new(|| digest(Slot::all()));

/// Returns the digest of a set of slots. The digest of a union of disjoint sets is the wrapping sum of their digests.
pub(crate) fn digest(slots: impl Iterator<Item = Slot>) -> i64 {
    slots.map(|slot| hash64(&slot.number().to_le_bytes(), 0) as i64).fold(0, i64::wrapping_add)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Combination {
    Sum,
    Concatenation,
    /// One of the replies that are not null.
    Any,
    /// Every shard deletes its keys and replies OK.
    Flush,
    /// The reply that reports the fewest acknowledging replicas, for WAIT and WAITAOF.
    Minimum,
}

impl Combination {
    /// Returns how the replies to a command are combined, or `None` if the command is not one that is sent to several shards.
    pub(crate) fn of(command: &Command) -> Option<Self> {
        match command.name {
            "dbsize" => Some(Self::Sum),
            "keys" => Some(Self::Concatenation),
            "randomkey" => Some(Self::Any),
            "flushall" | "flushdb" => Some(Self::Flush),
            "wait" | "waitaof" => Some(Self::Minimum),
            _ => None,
        }
    }
}

/// A command that waits for the replies of several shards.
#[derive(Debug)]
pub(crate) struct Gathering {
    pub(crate) combination: Combination,
    /// The bytes that each shard receives: a request for its digest, the command, and a second request for the digest.
    pub(crate) request: Blob,
    pub(crate) began_at: Instant,
    /// The number of shards that have yet to reply.
    pub(crate) missing: usize,
    /// A shard has deleted its keys, in this or an earlier attempt.
    pub(crate) has_flushed: bool,
    pub(crate) attempts: usize,
    attempt: Attempt,
}

#[derive(Debug, Default)]
struct Attempt {
    error: Option<Error>,
    digest: i64,
    has_moved: bool,
    /// The sum, the number of elements, the number of candidates or the minimum, depending on the combination.
    number: i64,
    /// The concatenated elements, or the chosen reply.
    bytes: Vec<u8>,
}

impl Gathering {
    /// The number of replies to `request`.
    pub(crate) const REPLIES: usize = 3;

    pub(crate) fn new(combination: Combination, words: &[&[u8]], now: Instant) -> Self {
        let mut request = Vec::new();
        Control::Digest.write(&mut request);
        write_request(&mut request, words);
        Control::Digest.write(&mut request);
        let request = request.into();
        Self {
            combination,
            request,
            began_at: now,
            missing: 0,
            attempts: 0,
            has_flushed: false,
            attempt: Attempt::default(),
        }
    }

    pub(crate) fn begin_attempt(&mut self, shards: usize) {
        self.missing = shards;
        self.attempts += 1;
        self.attempt = Attempt::default();
    }

    /// Adds the replies of one shard. If the combined reply would exceed `reply_max` bytes, the command fails.
    pub(crate) fn add(&mut self, replies: Result<&[u8]>, reply_max: usize) {
        self.missing -= 1;
        if let Err(error) = replies.and_then(|replies| self.combine(replies, reply_max)) {
            self.attempt.error = Some(error);
        }
    }

    fn combine(&mut self, mut replies: &[u8], reply_max: usize) -> Result {
        let (before, _) = take_reply(&mut replies)?;
        let (value, bytes) = take_reply(&mut replies)?;
        let (after, _) = take_reply(&mut replies)?;
        let attempt = &mut self.attempt;
        attempt.has_moved |= before != after;
        attempt.digest = attempt.digest.wrapping_add(last_integer(after));
        match (self.combination, value) {
            (Combination::Sum, _) => attempt.number += last_integer(value),
            (Combination::Concatenation, resp::Reply::Array(elements)) => {
                if attempt.bytes.len() + elements.bytes().len() > reply_max {
                    return Err(Error::REPLY_TOO_LONG);
                }
                attempt.number += elements.len() as i64;
                attempt.bytes.extend_from_slice(elements.bytes());
            }
            // This is reservoir sampling, with a hash as the random number.
            (Combination::Any, resp::Reply::Bulk(key)) => {
                attempt.number += 1;
                if hash64(key, self.began_at.nanos()).is_multiple_of(attempt.number as u64) {
                    attempt.bytes = bytes.to_vec();
                }
            }
            (Combination::Flush, _) => self.has_flushed = true,
            (Combination::Minimum, _) if attempt.bytes.is_empty() || last_integer(value) < attempt.number => {
                attempt.number = last_integer(value);
                attempt.bytes = bytes.to_vec();
            }
            (Combination::Concatenation | Combination::Any | Combination::Minimum, _) => {}
        }
        Ok(())
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.attempt.error.is_some()
    }

    /// Whether a moving slot may have made the result wrong.
    pub(crate) fn is_inexact(&self) -> bool {
        let needs_all_slots = match self.combination {
            Combination::Sum | Combination::Concatenation | Combination::Flush => true,
            Combination::Any => self.attempt.bytes.is_empty(),
            Combination::Minimum => false,
        };
        needs_all_slots && (self.attempt.has_moved || self.attempt.digest != *DIGEST_OF_ALL)
    }

    pub(crate) fn write(self, reply: &mut Reply<'_>) -> Result {
        let is_inexact = self.is_inexact();
        let Attempt { error, number, bytes, .. } = self.attempt;
        error.map_or(Ok(()), Err)?;
        match self.combination {
            // An approximate count is more useful than an error.
            Combination::Sum => reply.integer(number),
            _ if is_inexact => {
                return Err("TRYAGAIN slots kept moving while the shards executed the command".into());
            }
            Combination::Concatenation => reply.array(number as usize),
            Combination::Any if bytes.is_empty() => reply.null(),
            Combination::Flush => reply.ok(),
            Combination::Any | Combination::Minimum => {}
        }
        reply.raw(Piece::Bytes(&bytes));
        Ok(())
    }
}

/// Removes the first reply from `bytes`, and returns its value and its bytes. An error reply becomes an `Err`.
pub(crate) fn take_reply<'a>(bytes: &mut &'a [u8]) -> Result<(resp::Reply<'a>, &'a [u8])> {
    let Outcome::Done { value, used } = Replies::new(ReplyLimits::default()).next(bytes) else {
        return Err(Error::REPLY_TOO_LONG);
    };
    let taken;
    (taken, *bytes) = bytes.split_at(used);
    match value {
        resp::Reply::Error(text) => Err(String::from_utf8_lossy(text).into_owned().into()),
        _ => Ok((value, taken)),
    }
}

fn last_integer(reply: resp::Reply<'_>) -> i64 {
    match reply {
        resp::Reply::Integer(number) => number,
        resp::Reply::Array(elements) => elements.iter().last().map_or(0, last_integer),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_exact_only_if_every_slot_was_covered_once() {
        // The first shard serves slots `0..before` at its first digest, and `0..after` at its second digest. The other shard serves the
        // slots from `start` on.
        for (before, after, start, is_exact) in
            [(9, 9, 9, true), (8, 8, 9, false), (9, 9, 8, false), (8, 9, 9, false)]
        {
            let [before, after] = [before, after].map(|end| digest(Slot::all().take(end)));
            let rest = digest(Slot::all().skip(start));
            let mut gathering = Gathering::new(Combination::Sum, &[b"dbsize"], Instant::ZERO);
            gathering.begin_attempt(2);
            for replies in
                [format!(":{before}\r\n:1\r\n:{after}\r\n"), format!(":{rest}\r\n:2\r\n:{rest}\r\n")]
            {
                gathering.add(Ok(replies.as_bytes()), 100);
            }
            assert_eq!((gathering.attempt.number, !gathering.is_inexact()), (3, is_exact));
        }
    }
}
