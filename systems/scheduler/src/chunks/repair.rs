//! Finds the chunks (pieces of jobs' files) that this node lacks, by comparing its disk with the *catalog*, the replicated list of all
//! chunks. Chunks are missing, for example, after the node was down, lost its disk, or has just joined the cluster.

use super::copies::{Copies, FETCHES_MAX, Outcome};
use crate::file_set::Digest;
use crate::state_machine::files::Catalog;
use core::time::Duration;
use machine::Instant;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of chunks that one step compares with the disk's contents.
const SCAN_MAX: usize = 16_384;

/// If chunks could not be fetched or stored, the repair tries them again after this pause.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The progress of the repair. Chunks are identified here by the index of the log entry that added them to the catalog.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The chunks up to this index have been compared with the disk's contents.
    scanned: u64,
    pub(super) missing: BTreeMap<u64, Digest>,
    /// The missing chunks that no node had when they were last requested.
    pub(super) lost: BTreeSet<u64>,
    /// The missing chunks up to this index have been tried in the current round.
    tried: u64,
    next_round: Option<Instant>,
    running: BTreeMap<Digest, u64>,
}

impl Repair {
    /// Returns the log index up to which this node has all chunks that still exist.
    pub(super) fn complete_index(&self) -> u64 {
        let first = self.missing.keys().find(|index| !self.lost.contains(index));
        first.map_or(self.scanned, |index| self.scanned.min(index - 1))
    }

    pub(super) fn is_idle(&self, catalog: &Catalog) -> bool {
        self.missing.is_empty() && catalog.chunks_after(self.scanned).next().is_none()
    }

    /// Returns the chunks to obtain now. The caller must report the outcome for each chunk to [`Self::on_outcome`].
    pub(super) fn step(&mut self, catalog: &Catalog, copies: &Copies, now: Instant) -> Vec<Digest> {
        for (index, digest) in catalog.chunks_after(self.scanned).take(SCAN_MAX) {
            self.scanned = index;
            if !copies.present.contains(&digest) {
                self.missing.insert(index, digest);
            }
        }
        if self.running.is_empty() && self.next_round.take_if(|at| now >= *at).is_some() {
            self.tried = 0;
        }
        let mut wanted = Vec::new();
        while self.running.len() < FETCHES_MAX
            && let Some((&index, &digest)) = self.missing.range(self.tried.saturating_add(1)..).next()
        {
            self.tried = index;
            if catalog.index_of(digest) != Some(index) || copies.present.contains(&digest) {
                self.forget(index);
            } else {
                self.running.insert(digest, index);
                wanted.push(digest);
            }
        }
        if !self.running.is_empty() {
            self.next_round = None;
        } else if !self.missing.is_empty() {
            self.next_round.get_or_insert(now + RETRY_AFTER);
        }
        wanted
    }

    pub(super) fn on_outcome(&mut self, digest: Digest, outcome: &Outcome) {
        let Some(index) = self.running.remove(&digest) else { return };
        self.lost.remove(&index);
        match outcome {
            Outcome::Stored(_) => self.forget(index),
            // The disk would refuse the remaining chunks too, so the round ends.
            Outcome::Refused(..) => self.tried = u64::MAX,
            Outcome::Lost => self.lost.extend([index]),
            Outcome::Mismatch | Outcome::Unreachable => {}
        }
    }

    fn forget(&mut self, index: u64) {
        self.missing.remove(&index);
        self.lost.remove(&index);
    }
}
