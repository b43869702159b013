//! The replication stream: the records of the feed as Redis's commands. All replicas share its *backlog*, which has the bytes that one of
//! them has yet to be sent, and the most recent bytes for a partial resynchronization. An *offset* counts the bytes before a position.

use dht_data::keyspace::effect::translation::{NeedsSnapshot, Requirement, Translator};
use std::collections::{BTreeMap, VecDeque};

/// The backlog grows and shrinks in pieces of this size.
const PIECE_BYTES: usize = 64 * 1024;

pub(super) const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
pub(super) const GETACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n";

#[derive(Debug)]
pub(super) struct Stream {
    /// The replication ID. No other stream has it, so an ID and an offset identify a state of the data.
    pub(super) id: String,
    translator: Translator,
    /// All pieces but the last are full.
    pieces: VecDeque<Vec<u8>>,
    start: u64,
    end: u64,
    /// For each kind of command, the offset after its last use.
    last_uses: BTreeMap<Requirement, u64>,
}

impl Stream {
    pub(super) fn new(id: String, offset: u64) -> Self {
        let (translator, pieces, last_uses) = Default::default();
        Self { id, translator, pieces, start: offset, end: offset, last_uses }
    }

    pub(super) fn start(&self) -> u64 {
        self.start
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// The offset after the last change of the data, or 0.
    pub(super) fn last_write(&self) -> u64 {
        self.last_uses.values().copied().max().unwrap_or(0)
    }

    /// Returns the offset at which a new replica begins. That replica has selected no database, so a SELECT follows.
    pub(super) fn join(&mut self) -> u64 {
        self.translator = Translator::default();
        self.end
    }

    pub(super) fn add_record(&mut self, effects: &[u8]) -> Result<(), NeedsSnapshot> {
        let mut commands = Vec::with_capacity(2 * effects.len().min(PIECE_BYTES) + 64);
        let requirement = self.translator.translate([effects], &mut commands)?;
        if !commands.is_empty() {
            self.add(&commands);
            self.last_uses.insert(requirement, self.end);
        }
        Ok(())
    }

    pub(super) fn add(&mut self, mut commands: &[u8]) {
        self.end += commands.len() as u64;
        while !commands.is_empty() {
            let piece = match self.pieces.back_mut() {
                Some(last) if last.len() < PIECE_BYTES => last,
                _ => self.pieces.push_back_mut(Vec::with_capacity(PIECE_BYTES)),
            };
            let fitting;
            (fitting, commands) = commands.split_at(commands.len().min(PIECE_BYTES - piece.len()));
            piece.extend_from_slice(fitting);
        }
    }

    /// Returns the server that the commands after `offset` need.
    pub(super) fn requirement_after(&self, offset: u64) -> Requirement {
        self.last_uses.iter().rfind(|(_, end)| **end > offset).map(|(needed, _)| *needed).unwrap_or_default()
    }

    /// Returns some of the bytes after `offset`, which must be in the backlog and before its end.
    pub(super) fn bytes_after(&self, offset: u64) -> &[u8] {
        let distance = (offset - self.start) as usize;
        &self.pieces[distance / PIECE_BYTES][distance % PIECE_BYTES..]
    }

    /// Whether the backlog would still have `bytes` without its first piece.
    pub(super) fn exceeds(&self, bytes: u64) -> bool {
        self.end - self.start >= bytes + PIECE_BYTES as u64
    }

    /// Discards the pieces that end at or before `offset`.
    pub(super) fn trim(&mut self, offset: u64) {
        while self.start + PIECE_BYTES as u64 <= offset {
            self.pieces.pop_front();
            self.start += PIECE_BYTES as u64;
        }
    }
}
