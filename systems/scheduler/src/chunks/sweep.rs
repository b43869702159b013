//! Deletes the chunks (pieces of jobs' files) that are not in the *catalog*, the replicated list of all chunks.
//!
//! A chunk that is still being written is not in the catalog either, and the writing node may have counted this node's copy towards the
//! majority of copies that a write needs. Deleting that copy at once would be unsafe. A node therefore first chooses candidates for
//! deletion, then proposes a `Sweep` entry, and deletes the candidates only after it has applied that entry. If a candidate has entered the
//! catalog by then, it is kept. Otherwise its writer must count the copies again, because the catalog does not accept a count that began
//! before the latest `Sweep` (see `state_machine/files.rs`). If a writer offers a candidate to this node in the meantime, that chunk stops
//! being a candidate.

use super::copies::Copies;
use crate::file_set::Digest;
use crate::state_machine::JobStore;
use crate::state_machine::files::{FileOperation, UPLOAD_IDLE_MS};
use core::time::Duration;
use machine::{Context, Instant, WallTime};
use state::clock_steps::ClockSteps;
use std::collections::BTreeSet;

/// The interval between searches for garbage is the result TTL, clamped to this range.
const SEARCH_EVERY: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];

/// How long uploaded inputs are kept if no job uses them. The time is the result TTL, clamped to this range.
const UNUSED_KEPT_FOR: [Duration; 2] = [Duration::from_secs(30), Duration::from_secs(3600)];

/// The maximum number of deletions per tick. It is limited because reads and writes of chunks queue behind the deletions.
const REMOVALS_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct Sweeper {
    node: u16,
    result_ttl: Duration,
    next_search: Instant,
    /// Identifies this node's last sweep, so that the node can recognize when the sweep has been applied. It starts at a random value, so
    /// that a restarted node does not reuse a token.
    token: u64,
    is_pending: bool,
    candidates: BTreeSet<Digest>,
}

impl Sweeper {
    pub(super) fn new(node: u16, token: u64, result_ttl: Duration) -> Self {
        Self {
            node,
            result_ttl,
            next_search: Instant::ZERO,
            token,
            is_pending: false,
            candidates: BTreeSet::new(),
        }
    }

    pub(super) fn spare(&mut self, digest: Digest) {
        self.candidates.remove(&digest);
    }

    /// Returns the operation to propose. `missing` is the number of the catalog's chunks that this node lacks, and `time` is the
    /// cluster's time.
    pub(super) fn tick(
        &mut self,
        store: &JobStore,
        (copies, missing): (&mut Copies, usize),
        is_leader: bool,
        (time, steps): (WallTime, &ClockSteps),
        cx: &mut impl Context,
    ) -> Option<FileOperation> {
        let catalog = &store.topics.files;
        let is_garbage =
            |digest, copies: &Copies| catalog.index_of(digest).is_none() && !copies.is_in_use(digest);
        let keep_ms = self.result_ttl.clamp(UNUSED_KEPT_FOR[0], UNUSED_KEPT_FOR[1]).as_millis() as u64;
        let has_expired = || store.expired_files(time.millis(), keep_ms) != Default::default();
        if !self.is_pending && self.candidates.is_empty() && cx.now() >= self.next_search {
            self.next_search = cx.now() + self.result_ttl.clamp(SEARCH_EVERY[0], SEARCH_EVERY[1]);
            if copies.present.len() + missing > catalog.chunk_count() {
                self.candidates =
                    copies.present.iter().copied().filter(|digest| is_garbage(*digest, copies)).collect();
            }
            self.is_pending = !self.candidates.is_empty() || (is_leader && has_expired());
            self.token = self.token.wrapping_add(1);
        }
        self.is_pending &= catalog.sweeps.get(&self.node) != Some(&self.token);
        // After a step of the clock, a sweep would also drop the uploads in progress and the inputs that have just been uploaded.
        if self.is_pending
            && !steps.is_steady_for(Duration::from_millis(keep_ms.max(UPLOAD_IDLE_MS)))
            && has_expired()
        {
            self.is_pending = false;
            self.candidates.clear();
        }
        if self.is_pending {
            return Some(FileOperation::Sweep { node: self.node, token: self.token, keep_ms });
        }
        for digest in core::iter::from_fn(|| self.candidates.pop_first()).take(REMOVALS_MAX) {
            if is_garbage(digest, copies) {
                copies.remove(digest, cx);
            }
        }
        None
    }
}
