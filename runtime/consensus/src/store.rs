//! The in-memory storage that the Raft library reads. It holds the recent entries, which followers may still need.
//! Older entries have been applied to the service's state and dropped. [`Group`](crate::Group) writes the durable copy
//! to the core's log.

use crate::identity::Identity;
use crate::members::MemberId;
use crate::message::{Entry, Meta};
use crate::record::{Hard, Record, Unreadable};
use core::sync::atomic::{AtomicBool, Ordering};
use raft::eraftpb;
use raft::util::limit_size;
use raft::{GetEntriesContext, RaftState, StorageError};
use std::collections::VecDeque;
use std::sync::Arc;

/// The in-memory part of a group's log.
#[derive(Debug, Default)]
pub(crate) struct Store {
    /// The node's member ID and cluster, as found in the replayed records. The group moves the value out at startup.
    pub(crate) identity: Option<Identity>,
    pub(crate) hard: Hard,
    /// The position and members of the last restored snapshot. Without a snapshot, it holds index 0 and the initial members. At startup,
    /// all entries up to `base.index` count as applied.
    pub(crate) base: Meta,
    /// The index and term of the last entry that was dropped from memory.
    trimmed: (u64, u64),
    entries: VecDeque<eraftpb::Entry>,
    /// The memory that `entries` use, in bytes.
    bytes: usize,
    /// The snapshot for lagging followers, while it is being sent.
    pub(crate) offer: Option<Offer>,
    /// Whether the library has requested a snapshot that is not available. It is atomic only so that a group stays `Sync`.
    pub(crate) wants_offer: AtomicBool,
    /// The pieces of an incomplete snapshot during replay.
    pieces: Vec<u8>,
    /// A complete snapshot that was replayed, which the service must restore.
    pub(crate) replayed: Option<Vec<u8>>,
}

/// The service's serialized state and its position in the log.
#[derive(Clone, Debug)]
pub(crate) struct Offer {
    pub(crate) meta: Meta,
    pub(crate) bytes: Arc<Vec<u8>>,
}

impl Store {
    /// Creates an empty store with the given members.
    pub(crate) fn new(voters: Vec<MemberId>, learners: Vec<MemberId>) -> Self {
        Self { base: Meta { voters, learners, ..Meta::default() }, ..Self::default() }
    }

    /// Applies a stored record.
    ///
    /// # Errors
    /// Fails if the record would leave a gap in the entries, which means that an earlier record was lost.
    pub(crate) fn replay(&mut self, record: Record) -> Result<(), Unreadable> {
        match record {
            Record::Step { hard, entries } => {
                self.check_contiguous(&entries)?;
                self.hard = hard.unwrap_or(self.hard);
                self.append(entries.into_iter().map(Entry::into_raft));
            }
            Record::Piece { meta, offset, total, bytes } => {
                // A new snapshot starts at offset 0, so this discards the pieces of an earlier snapshot that was never completed.
                self.pieces.truncate(offset as usize);
                self.pieces.extend_from_slice(&bytes);
                if self.pieces.len() as u64 >= total {
                    self.replayed = Some(core::mem::take(&mut self.pieces));
                    self.restore(meta);
                }
            }
            Record::Identity(identity) => self.identity = Some(identity),
            Record::Base { identity, hard, meta, entries } => {
                self.identity = identity;
                // The service has stored its state with this record. That state is newer than any snapshot that was received earlier.
                self.replayed = None;
                self.restore(meta);
                self.replay(Record::Step { hard: Some(hard), entries })?;
            }
        }
        Ok(())
    }

    /// Checks that appending `entries` would leave no gap.
    fn check_contiguous(&self, entries: &[Entry]) -> Result<(), Unreadable> {
        let mut last = self.last();
        for entry in entries.iter().filter(|entry| entry.index > self.trimmed.0) {
            if entry.index > last + 1 {
                return Err(Unreadable::Malformed);
            }
            last = entry.index;
        }
        Ok(())
    }

    /// Appends entries. They replace all stored entries from the index of the first new entry onwards.
    pub(crate) fn append(&mut self, entries: impl IntoIterator<Item = eraftpb::Entry>) {
        for entry in entries {
            if entry.index <= self.trimmed.0 {
                continue;
            }
            let keep = (entry.index - self.trimmed.0 - 1) as usize;
            assert!(keep <= self.entries.len(), "entry {} would leave a gap", entry.index);
            self.bytes -= self.entries.drain(keep..).map(|replaced| size_of_entry(&replaced)).sum::<usize>();
            self.bytes += size_of_entry(&entry);
            self.entries.push_back(entry);
        }
    }

    /// Replaces all entries with a snapshot.
    pub(crate) fn restore(&mut self, meta: Meta) {
        self.entries.clear();
        self.bytes = 0;
        self.trimmed = (meta.index, meta.term);
        self.hard.commit = self.hard.commit.max(meta.index);
        self.base = meta;
    }

    /// Drops the entries up to `index`, which must have been applied.
    pub(crate) fn trim(&mut self, index: u64) {
        self.trim_to_size(0, index);
    }

    /// Like [`trim`](Self::trim), but stops as soon as the entries use at most `bytes_max` bytes.
    pub(crate) fn trim_to_size(&mut self, bytes_max: usize, index: u64) {
        while self.bytes > bytes_max
            && let Some(first) = self.entries.pop_front_if(|first| first.index <= index)
        {
            self.trimmed = (first.index, first.term);
            self.bytes -= size_of_entry(&first);
        }
    }

    pub(crate) fn first(&self) -> u64 {
        self.trimmed.0 + 1
    }

    pub(crate) fn last(&self) -> u64 {
        self.trimmed.0 + self.entries.len() as u64
    }

    /// Returns copies of the entries after `index`.
    pub(crate) fn after(&self, index: u64) -> Vec<Entry> {
        let skip = (index + 1).saturating_sub(self.first()) as usize;
        self.entries.iter().skip(skip).map(Entry::from_raft).collect()
    }

    /// Returns the term of an entry in memory, or of the last dropped entry.
    pub(crate) fn term_of(&self, index: u64) -> Option<u64> {
        if index == self.trimmed.0 {
            return Some(self.trimmed.1);
        }
        self.get(index).map(|entry| entry.term)
    }

    pub(crate) fn get(&self, index: u64) -> Option<&eraftpb::Entry> {
        self.entries.get(index.checked_sub(self.first())? as usize)
    }
}

fn size_of_entry(entry: &eraftpb::Entry) -> usize {
    size_of::<eraftpb::Entry>() + entry.data.len()
}

impl raft::Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let hard = eraftpb::HardState {
            term: self.hard.term,
            vote: self.hard.vote,
            commit: self.hard.commit.clamp(self.trimmed.0, self.last()),
            ..Default::default()
        };
        Ok(RaftState::new(hard, self.base.to_raft().get_conf_state().clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        if low < self.first() {
            return Err(StorageError::Compacted.into());
        }
        assert!(
            high <= self.last() + 1,
            "entries before {high} were requested, but the last is {}",
            self.last()
        );
        let max_size = max_size.into();
        // Copy only as many entries as fit in one message, because a follower may be far behind.
        let mut size = 0;
        let limit = max_size.unwrap_or(u64::MAX);
        let range = (low - self.first()) as usize..(high - self.first()) as usize;
        let mut entries: Vec<_> = self
            .entries
            .range(range)
            .take_while(|entry| {
                let fits = size <= limit;
                size += entry.data.len() as u64;
                fits
            })
            .cloned()
            .collect();
        limit_size(&mut entries, max_size);
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let missing =
            if index < self.trimmed.0 { StorageError::Compacted } else { StorageError::Unavailable };
        self.term_of(index).ok_or_else(|| missing.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: MemberId) -> raft::Result<eraftpb::Snapshot> {
        // A member rejects a snapshot that was taken before the member was added. In that case, request a new snapshot.
        let has_member = |meta: &Meta| meta.voters.contains(&to) || meta.learners.contains(&to);
        match &self.offer {
            Some(offer)
                if offer.meta.index >= request_index
                    && offer.meta.index + 1 >= self.first()
                    && has_member(&offer.meta) =>
            {
                let mut snapshot = eraftpb::Snapshot::default();
                snapshot.set_metadata(offer.meta.to_raft());
                Ok(snapshot)
            }
            _ => {
                self.wants_offer.store(true, Ordering::Relaxed);
                Err(StorageError::SnapshotTemporarilyUnavailable.into())
            }
        }
    }
}
