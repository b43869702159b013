//! The part of a response that its client has yet to take: the blocks in the file, then those that are being written, and then those
//! in memory.

use super::block_file::{BLOCK_BYTES, BlockFile};
use crate::message::Context;
use crate::proxy::plan::RequestKey;
use machine::{BufferPressure, Instant};
use std::collections::VecDeque;

/// The replica pauses while this many blocks are in memory. A shorter backlog normally needs no file.
const MEMORY_BLOCKS_MAX: usize = 16;
/// The smaller limit for a core with many backlogs or little memory.
const CROWDED_BLOCKS_MAX: usize = 4;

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

    pub(super) fn has_room(&self, pressure: BufferPressure) -> bool {
        let limit = match pressure {
            BufferPressure::Low => MEMORY_BLOCKS_MAX,
            // Only a few backlogs are being written at any time.
            _ if self.writing > 0 => CROWDED_BLOCKS_MAX,
            _ => 1,
        };
        self.full_blocks() < limit
    }

    /// Returns the number of blocks that should move to the file.
    pub(super) fn excess_blocks(&self, is_crowded: bool, pressure: BufferPressure) -> usize {
        let full = self.full_blocks();
        if self.ending.is_some() && self.file.as_ref().is_some_and(|file| !file.is_empty()) {
            self.memory.len()
        } else if !self.has_room(pressure) || (is_crowded && full >= CROWDED_BLOCKS_MAX) {
            full
        } else {
            0
        }
    }

    /// Updates the charge to the buffer budget.
    pub(super) fn recount(&mut self, cx: &mut impl Context) {
        let bytes = (self.memory.len() + self.writing) * BLOCK_BYTES;
        if bytes != self.charged {
            cx.charge_buffers(self.key.conn, core::mem::replace(&mut self.charged, bytes), bytes);
        }
    }
}
