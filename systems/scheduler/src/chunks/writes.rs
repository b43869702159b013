//! Writes a chunk (a piece of a job's files) to a majority of the nodes, and then adds it to the *catalog*, the replicated list of all
//! chunks.
//!
//! The writer offers the chunk to every member, including itself. Each member fetches the chunk unless it already has an intact copy, and
//! replies after the fsync. Until the chunk is in the catalog, a sweep for garbage may delete those copies. The catalog's *epoch* is the
//! number of sweeps so far. When the epoch changes, the writer therefore discards the replies and starts a new *round* of offers.

use super::copies::Outcome;
use super::{Caller, ChunkStore, Failure, Member};
use crate::message::ChunkMessage;
use crate::state_machine::files::{Catalog, FileOperation, UploadedChunk};
use core::time::Duration;
use machine::{Blob, Context, Instant};
use std::collections::BTreeMap;

/// An offer or a proposal is repeated if it has had no effect after this long.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// The timeout of a client's write. It is shorter than the timeout of the proxy in `client::failover`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);

/// The timeout of a worker's write. It is long, because a timeout fails the job.
const WORKER_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct Write {
    pub(super) chunk: UploadedChunk,
    pub(super) bytes: Blob,
    pub(super) caller: Caller,
    deadline: Instant,
    /// The number and the epoch of the current round.
    round: Option<(u64, u64)>,
    /// The nodes that have replied in this round, each with the reason if it could not store the chunk.
    answers: BTreeMap<u16, Option<String>>,
    offered_at: Option<Instant>,
    proposed_at: Option<Instant>,
    /// Whether this node has checked `bytes` against the digest, or is doing so.
    is_supplied: bool,
    is_mismatch: bool,
}

impl Write {
    pub(super) fn new(chunk: UploadedChunk, bytes: Blob, caller: Caller, now: Instant) -> Self {
        let timeout = if let Caller::Workspace(_) = caller { WORKER_TIMEOUT } else { REQUEST_TIMEOUT };
        Self {
            chunk,
            bytes,
            caller,
            deadline: now + timeout,
            round: None,
            answers: BTreeMap::new(),
            offered_at: None,
            proposed_at: None,
            is_supplied: false,
            is_mismatch: false,
        }
    }

    /// Whether a majority of the members have an answer that satisfies `is_good`.
    fn has_majority(&self, members: &[Member], is_good: impl Fn(Option<&Option<String>>) -> bool) -> bool {
        let voters = members.iter().filter(|member| member.counts);
        2 * voters.clone().filter(|voter| is_good(self.answers.get(&voter.id))).count() > voters.count()
    }

    fn failure(&self, catalog: &Catalog, members: &[Member], now: Instant) -> Option<Failure> {
        if self.is_mismatch {
            return Some((400, "the chunk does not match its SHA-256".into()));
        }
        if catalog.is_full() {
            return Some((
                507,
                "the cluster has reached its limit for stored files: lower --result-ttl".into(),
            ));
        }
        if now < self.deadline && self.has_majority(members, |answer| answer.is_none_or(Option::is_none)) {
            return None;
        }
        let refusal = |(node, why): (&u16, &Option<String>)| Some(format!("node {node}: {}", why.as_ref()?));
        let refusals = self.answers.iter().filter_map(refusal).collect::<Vec<_>>().join("; ");
        Some(match refusals.is_empty() || self.proposed_at.is_some() {
            true => (503, "a majority of the nodes did not store the files in time".into()),
            false => (507, format!("too few nodes can store the files ({refusals})")),
        })
    }
}

/// Returns whether a repeated action is due, and if so sets `last` to `now`.
fn take_turn(last: &mut Option<Instant>, now: Instant) -> bool {
    let is_due = last.is_none_or(|at| now.since(at) >= REPEAT_AFTER);
    if is_due {
        *last = Some(now);
    }
    is_due
}

impl ChunkStore {
    pub(super) fn step_writes(&mut self, catalog: &Catalog, members: &[Member], cx: &mut impl Context) {
        for mut write in core::mem::take(&mut self.writes) {
            if catalog.is_appended(&write.chunk) {
                self.replies.push((write.caller, Ok(Vec::new().into())));
            } else if let Some(failure) = write.failure(catalog, members, cx.now()) {
                self.replies.push((write.caller, Err(failure)));
            } else {
                self.continue_write(&mut write, catalog.epoch, members, cx);
                self.writes.push(write);
            }
        }
    }

    fn continue_write(&mut self, write: &mut Write, epoch: u64, members: &[Member], cx: &mut impl Context) {
        write.round.take_if(|(_, counted_in)| *counted_in != epoch);
        let (round, _) = *write.round.get_or_insert_with(|| {
            write.answers.clear();
            (write.offered_at, write.proposed_at) = (None, None);
            self.last_round = self.last_round.wrapping_add(1);
            (self.last_round, epoch)
        });
        write.is_supplied |= self.copies.supply(write.chunk.digest, &write.bytes, cx);
        if write.has_majority(members, |answer| answer == Some(&None)) {
            if take_turn(&mut write.proposed_at, cx.now()) {
                self.operations.push(FileOperation::Append { chunk: write.chunk, epoch });
            }
        } else if take_turn(&mut write.offered_at, cx.now()) {
            let silent = members.iter().filter(|member| !write.answers.contains_key(&member.id));
            let key = write.chunk.digest.0;
            self.messages.extend(silent.map(|member| (member.id, ChunkMessage::Offer { key, round })));
        }
    }

    fn write_in_round(&mut self, round: u64) -> Option<&mut Write> {
        self.writes.iter_mut().find(|write| write.round.is_some_and(|(number, _)| number == round))
    }

    pub(super) fn on_stored(&mut self, node: u16, round: u64, error: Option<String>) {
        if let Some(write) = self.write_in_round(round) {
            write.answers.insert(node, error);
        }
    }

    /// Handles this node's failure to obtain an offered chunk. If the write's own bytes do not match the digest, the write fails. Otherwise
    /// the write continues, and the offer is repeated.
    pub(super) fn on_offer_failed(&mut self, round: u64, outcome: &Outcome) {
        if let Some(write) = self.write_in_round(round) {
            write.is_mismatch = write.is_supplied && matches!(outcome, Outcome::Mismatch);
        }
    }
}
