//! Matches the blocking commands of a capture with the commands that acknowledge their jobs.
//!
//! Workers often block on one connection and acknowledge on another. If the blocking command were replayed after the acknowledgement, its
//! job would stay pending forever.

use super::words::{has_keyword, is_among, name_of};
use std::collections::BTreeMap;

/// These commands remove jobs from the list in their first argument. A command that only reads the list, or adds to it, does not show that
/// a blocking command has returned.
const LIST_REMOVALS: &str = "LREM LPOP RPOP LTRIM LMOVE RPOPLPUSH DEL UNLINK";

/// The place where a job stays until it is acknowledged: a list, or the pending entries of a stream's consumer group.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PendingList {
    database: u32,
    key: Vec<u8>,
    group: Option<Vec<u8>>,
}

impl PendingList {
    /// Returns the lists to which a blocking command adds its jobs.
    fn filled_by(database: u32, words: &[Vec<u8>]) -> Vec<Self> {
        let (keys, group) = match name_of(words).as_str() {
            "BRPOPLPUSH" | "BLMOVE" => (words.get(2..3), None),
            "XREADGROUP" => {
                // The names of the group and the consumer could look like options.
                let Some(group) = (1..words.len()).find(|at| has_keyword(words, *at, "GROUP")) else {
                    return Vec::new();
                };
                let streams = (group + 3..words.len()).find(|at| has_keyword(words, *at, "STREAMS"));
                let keys_and_ids = streams.map(|at| &words[at + 1..]);
                (keys_and_ids.map(|rest| &rest[..rest.len() / 2]), words.get(group + 1))
            }
            _ => (None, None),
        };
        let list = |key: &Vec<u8>| Self { database, key: key.clone(), group: group.cloned() };
        keys.unwrap_or_default().iter().map(list).collect()
    }

    /// Returns the list from which a command removes jobs.
    fn acknowledged_by(database: u32, words: &[Vec<u8>]) -> Option<Self> {
        let group = match name_of(words).as_str() {
            "XACK" | "XACKDEL" => Some(words.get(2)?.clone()),
            name if is_among(name, LIST_REMOVALS) => None,
            _ => return None,
        };
        Some(Self { database, key: words.get(1)?.clone(), group })
    }
}

/// For each pending list, the addresses of the clients whose blocking command adds to it, in the order in which they blocked.
#[derive(Default)]
pub(super) struct BlockedWorkers<'a>(BTreeMap<PendingList, Vec<&'a [u8]>>);

impl<'a> BlockedWorkers<'a> {
    /// Records a client's blocking command.
    pub(super) fn insert(&mut self, address: &'a [u8], database: u32, words: &[Vec<u8>]) {
        for list in PendingList::filled_by(database, words) {
            self.0.entry(list).or_default().push(address);
        }
    }

    /// Reverses [`insert`](Self::insert).
    pub(super) fn remove(&mut self, address: &[u8], database: u32, words: &[Vec<u8>]) {
        for list in PendingList::filled_by(database, words) {
            self.0.entry(list).or_default().retain(|blocked| *blocked != address);
        }
    }

    /// Returns the clients whose job this command may acknowledge. A capture has no replies, so it does not show which of them got the job.
    pub(super) fn acknowledged_by(&self, database: u32, words: &[Vec<u8>]) -> Vec<&'a [u8]> {
        let list = PendingList::acknowledged_by(database, words);
        list.and_then(|list| self.0.get(&list)).cloned().unwrap_or_default()
    }
}
