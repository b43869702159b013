//! The part of a response that its client has yet to take: the blocks in the file, then those that are being written, and then those
//! in memory.

use super::block_file::{BLOCK_BYTES, BlockFile};
use crate::proxy::plan::RequestKey;
use machine::Instant;
use std::collections::VecDeque;

/// The replica pauses while this many blocks are in memory. A shorter backlog normally needs no file.
const MEMORY_BLOCKS_MAX: usize = 16;

/// How much of their share of the memory the backlogs of all cores use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Usage {
    Low,
    /// Complete responses move to their files, which leaves the memory to those that still occupy a replica.
    OverHalf,
    /// Every full block moves to a file.
    Full,
}

/// How the replica's side of a response has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Complete,
    Cut,
}

#[derive(Debug)]
pub(super) struct Backlog {
    pub(super) key: RequestKey,
    pub(super) created_at: Instant,
    /// This is `None` while the thread pool has the file.
    pub(super) file: Option<BlockFile>,
    /// The number of blocks that the thread pool is writing.
    pub(super) writing: usize,
    /// All blocks but the last are full.
    pub(super) memory: VecDeque<Vec<u8>>,
    pub(super) unsent_bytes: u64,
    /// Set once the last part of the body has been queued.
    pub(super) trailers: Option<Vec<u8>>,
    pub(super) ending: Option<Ending>,
    /// Whether the backlog is in the queue for the thread pool.
    pub(super) is_waiting: bool,
    /// The bytes that are charged to the buffer budget.
    pub(super) charged: usize,
    /// The usage when `charged` was last updated.
    pub(super) usage: Usage,
    /// The bytes that are charged for the client's queue in the kernel, in addition to `charged`.
    pub(super) socket_charge: usize,
    /// When the last read ended, until the client has room for more.
    pub(super) read_at: Option<Instant>,
    /// The number of consecutive reads that the client has taken without a pause.
    pub(super) prompt_reads: u8,
}

impl Backlog {
    pub(super) fn new(key: RequestKey, file: BlockFile, now: Instant) -> Self {
        Self {
            key,
            created_at: now,
            file: Some(file),
            writing: 0,
            memory: VecDeque::new(),
            unsent_bytes: 0,
            trailers: None,
            ending: None,
            is_waiting: false,
            charged: 0,
            usage: Usage::Low,
            socket_charge: 0,
            read_at: None,
            prompt_reads: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unsent_bytes == 0
    }

    pub(super) fn push(&mut self, mut payload: &[u8]) {
        self.unsent_bytes += payload.len() as u64;
        while !payload.is_empty() {
            match self.memory.back_mut().filter(|block| block.len() < BLOCK_BYTES) {
                Some(block) => {
                    let (first, rest) = payload.split_at(payload.len().min(BLOCK_BYTES - block.len()));
                    block.extend_from_slice(first);
                    payload = rest;
                }
                None => self.memory.push_back(Vec::with_capacity(BLOCK_BYTES)),
            }
        }
    }

    /// Takes the oldest block if it is in memory.
    pub(super) fn pop(&mut self) -> Option<Vec<u8>> {
        if self.file.as_ref()?.is_empty() { self.memory.pop_front() } else { None }
    }

    fn full_blocks(&self) -> usize {
        self.memory.len() - usize::from(self.memory.back().is_some_and(|block| block.len() < BLOCK_BYTES))
    }

    pub(super) fn has_room(&self) -> bool {
        self.full_blocks() < if self.usage == Usage::Full { 1 } else { MEMORY_BLOCKS_MAX }
    }

    /// Returns the number of blocks that should move to the file.
    pub(super) fn excess_blocks(&self) -> usize {
        let uses_file = self.file.as_ref().is_some_and(|file| !file.is_empty());
        if self.ending.is_some() && (uses_file || self.usage != Usage::Low) {
            self.memory.len()
        } else if self.has_room() {
            0
        } else {
            self.full_blocks()
        }
    }
}
