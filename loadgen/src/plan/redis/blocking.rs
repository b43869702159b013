//! Infers when the blocking commands of a capture were served.
//!
//! A capture shows only when such a command began. The replay sends it without waiting, so it must be sent at the point where it took its
//! element. If the [model](super::queues) has no element for it, it waits here as it did in the server, and moves behind the write that
//! wakes it. A command that nothing wakes keeps its place: either it timed out, or it took an element from before the capture.

use super::divergences::Divergences;
use super::queues::{Queues, Take, stream_option};
use super::words::{Words, is_among, name_of, number};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const BLOCKING: &str = "BLPOP BRPOP BRPOPLPUSH BLMOVE BLMPOP BZPOPMIN BZPOPMAX BZMPOP";
/// An idle Redis checks timeouts ten times per second, so it may still serve a client for this long after its deadline.
const TIMEOUT_PRECISION: Duration = Duration::from_millis(100);
const UNCERTAIN: &str = "the capture does not show whether a blocking command got an element";

/// Returns the timeout of one of the [`BLOCKING`] commands. Zero means no limit.
pub(super) fn timeout_of(name: &str, words: &[Vec<u8>]) -> Option<Duration> {
    let at = if name.ends_with("MPOP") { 1 } else { words.len() - 1 };
    Duration::try_from_secs_f64(number(words, is_among(name, BLOCKING).then_some(at)?)?).ok()
}

/// Removes `BLOCK milliseconds` from `XREAD` or `XREADGROUP`, and returns that timeout.
pub(super) fn remove_block_option(name: &str, words: &mut Words) -> Option<Duration> {
    let at = matches!(name, "XREAD" | "XREADGROUP").then(|| stream_option(words, "BLOCK"))??;
    let timeout = Duration::from_millis(number(words, at + 1)?);
    words.drain(at..at + 2);
    Some(timeout)
}

/// The commands that wait. Each is identified by the number of its request, so the oldest comes first.
#[derive(Default)]
pub(super) struct BlockedClients {
    queues: Queues,
    /// Each command with its deadline.
    waiting: BTreeMap<usize, (Take, Option<Duration>)>,
    by_key: BTreeSet<(u64, usize)>,
    by_pending_list: BTreeSet<(u64, usize)>,
}

fn requests_of(index: &BTreeSet<(u64, usize)>, key: u64) -> Vec<usize> {
    index.range((key, 0)..=(key, usize::MAX)).map(|(_, request)| *request).collect()
}

impl BlockedClients {
    /// Makes a blocking command wait, unless the model has an element for it. Call [`apply`](Self::apply) afterwards in either case.
    pub(super) fn block(
        &mut self,
        request: usize,
        database: u32,
        words: &[Vec<u8>],
        deadline: Option<Duration>,
        divergences: &mut Divergences,
    ) {
        let Some(take) = Take::parse(database, &name_of(words), words) else { return };
        if take.keys.iter().any(|key| self.queues.uncertain.contains(key)) {
            divergences.add(UNCERTAIN);
        }
        if !take.keys.iter().any(|key| self.queues.can_serve(&take, *key)) {
            self.by_key.extend(take.keys.iter().map(|key| (*key, request)));
            self.by_pending_list.extend(take.pending_lists().into_iter().map(|list| (list, request)));
            self.waiting.insert(request, (take, deadline));
        }
    }

    /// Ends the wait of a command that has returned.
    pub(super) fn remove(&mut self, request: usize) {
        let Some((take, _)) = self.waiting.remove(&request) else { return };
        take.keys.iter().for_each(|key| _ = self.by_key.remove(&(*key, request)));
        take.pending_lists().into_iter().for_each(|list| _ = self.by_pending_list.remove(&(list, request)));
    }

    pub(super) fn apply(&mut self, database: u32, name: &str, words: &[Vec<u8>]) {
        // Workers often block on one connection and acknowledge on another. If the job is older than the capture, the queue was not empty.
        if let Some(list) = self.queues.apply(database, name, words) {
            requests_of(&self.by_pending_list, list).into_iter().for_each(|request| self.remove(request));
        }
    }

    /// Serves the commands that the latest request has woken, and returns them in that order.
    pub(super) fn wake(&mut self, now: Duration, divergences: &mut Divergences) -> Vec<usize> {
        let mut woken = Vec::new();
        // A woken `BLMOVE` fills another key.
        while !self.queues.filled.is_empty() {
            for key in core::mem::take(&mut self.queues.filled) {
                for request in requests_of(&self.by_key, key) {
                    let (take, deadline) = &self.waiting[&request];
                    let overdue = deadline.and_then(|deadline| now.checked_sub(deadline));
                    if overdue.map_or(self.queues.uncertain.contains(&key), |time| time < TIMEOUT_PRECISION) {
                        divergences.add(UNCERTAIN);
                    }
                    if overdue.is_some() {
                        self.remove(request);
                    } else if self.queues.can_serve(take, key) {
                        // The command tries its keys in their order, whereas a server may serve it from the key that was filled first.
                        if take.keys.iter().find(|key| self.queues.can_serve(take, **key)) != Some(&key) {
                            divergences.add("one request filled several keys of a blocking command");
                        }
                        self.queues.serve(take);
                        self.remove(request);
                        woken.push(request);
                    }
                }
            }
        }
        woken
    }
}
