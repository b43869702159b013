//! The effects that the source shard of a slot move has queued for a batch of slots. An effect stays in the queue until the target shard
//! has committed it.

use super::protocol::Part;
use dht_data::keyspace::effect::{Effect, Scope};
use dht_data::sharding::slot_ranges::SlotRanges;
use std::collections::VecDeque;

/// Effects are grouped into chunks. A new chunk begins once the current chunk has at least this many bytes. The target applies a chunk in
/// one step.
pub(super) const CHUNK_BYTES: usize = 32 * 1024;
/// A chunk with a very long effect is sent in parts of this size.
const PART_BYTES_MAX: usize = 2 * CHUNK_BYTES;
/// The source stops sending while this many bytes are unacknowledged.
pub(super) const WINDOW_BYTES: u64 = 512 * 1024;

/// A queue of chunks. Each chunk contains the `Effect::Key` for every key that it changes, so it can be applied without the previous chunk.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    unsent: VecDeque<Vec<u8>>,
    /// How many bytes of the first chunk in `unsent` have already been sent as parts.
    partly_sent: usize,
    unconfirmed: VecDeque<Vec<u8>>,
    /// These four fields are byte offsets into the concatenation of all chunks, with `total >= sent >= received >= confirmed`. `confirmed`
    /// is always the start of a chunk.
    total: u64,
    sent: u64,
    received: u64,
    confirmed: u64,
}

impl Backlog {
    /// Adds those effects that concern `slots`, and returns their size.
    pub(super) fn add(&mut self, mut effects: &[u8], slots: &SlotRanges) -> u64 {
        let before = self.total;
        let mut key = None;
        let mut is_named = false;
        while !effects.is_empty() {
            let start = effects;
            let effect = Effect::read(&mut effects).expect("this node has written the effects");
            let encoded = &start[..start.len() - effects.len()];
            match (effect.scope(), key) {
                (Scope::NewKey(slot), _) => {
                    (key, is_named) = (slots.contains(slot.number()).then_some(encoded), false)
                }
                (Scope::Key, Some(key)) => {
                    if self.open_chunk() || !is_named {
                        self.extend(key);
                        is_named = true;
                    }
                    self.extend(encoded);
                }
                (Scope::TwoKeys(both), _) => assert!(
                    !both.iter().any(|slot| slots.contains(slot.number())),
                    "values are logged whole while their slots move"
                ),
                (Scope::Databases, _) => {
                    self.open_chunk();
                    self.extend(encoded);
                    is_named = false;
                }
                (Scope::Key, None) | (Scope::Shard, _) => {}
            }
        }
        self.total - before
    }

    /// Begins a new chunk if there is no unsent chunk or the last one is full. Returns whether a new chunk was begun.
    fn open_chunk(&mut self) -> bool {
        let is_full = self.unsent.back().is_none_or(|chunk| chunk.len() >= CHUNK_BYTES);
        if is_full {
            self.unsent.back_mut().into_iter().for_each(Vec::shrink_to_fit);
            self.unsent.push_back(Vec::new());
        }
        is_full
    }

    fn extend(&mut self, bytes: &[u8]) {
        self.unsent.back_mut().expect("a chunk is open").extend_from_slice(bytes);
        self.total += bytes.len() as u64;
    }

    pub(super) fn append(&mut self, mut later: Self) {
        assert_eq!(later.sent, 0, "chunks are sent in order");
        self.unsent.append(&mut later.unsent);
        self.total += later.total;
    }

    pub(super) fn total(&self) -> u64 {
        self.total
    }

    pub(super) fn is_sent(&self) -> bool {
        self.sent == self.total
    }

    pub(super) fn is_acknowledged(&self) -> bool {
        self.received == self.sent
    }

    /// Returns the next part to send, unless `WINDOW_BYTES` bytes are still unacknowledged.
    pub(super) fn next_part(&mut self) -> Option<Part> {
        let chunk = self.unsent.front().filter(|_| self.sent - self.received < WINDOW_BYTES)?;
        let end = chunk.len().min(self.partly_sent + PART_BYTES_MAX);
        let part = Part {
            offset: self.sent,
            bytes: chunk[self.partly_sent..end].to_vec(),
            ends_chunk: end == chunk.len(),
        };
        self.sent += part.bytes.len() as u64;
        self.partly_sent = if part.ends_chunk { 0 } else { end };
        self.unconfirmed.extend(self.unsent.pop_front_if(|_| part.ends_chunk));
        Some(part)
    }

    /// Records that the target has acknowledged the first `received` bytes. The chunks that lie entirely within those bytes are committed
    /// on the target, so they are freed.
    pub(super) fn acknowledge(&mut self, received: u64) {
        self.received = received.clamp(self.received, self.sent);
        while let Some(chunk) =
            self.unconfirmed.pop_front_if(|chunk| self.confirmed + chunk.len() as u64 <= self.received)
        {
            self.confirmed += chunk.len() as u64;
        }
    }

    pub(super) fn remainder_bytes(&self) -> u64 {
        self.total - self.confirmed
    }

    /// Returns the effects that the target may not have committed yet, preceded by the byte offset at which they begin.
    pub(super) fn remainder(&self) -> (u64, Vec<u8>) {
        let chunks: Vec<_> = self.unconfirmed.iter().chain(&self.unsent).map(Vec::as_slice).collect();
        (self.confirmed, chunks.concat())
    }
}

/// Whether `effects` are well-formed, and change only keys of `slots` when they are imported.
pub(super) fn is_importable(mut effects: &[u8], slots: &SlotRanges) -> bool {
    let mut has_key = false;
    while !effects.is_empty() {
        match Effect::read(&mut effects).map(|effect| effect.scope()) {
            Some(Scope::NewKey(slot)) if slots.contains(slot.number()) => has_key = true,
            Some(Scope::Key) if has_key => {}
            Some(Scope::Databases) => {}
            Some(Scope::NewKey(_) | Scope::Key | Scope::TwoKeys(_) | Scope::Shard) | None => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use state::Slot;

    /// Encodes `effects` for two keys, `stays` and `moves`, and adds them to a backlog that covers only the slot of `moves`. Returns the
    /// backlog and that slot.
    fn backlog_of(effects: &[Effect<'_>]) -> (Backlog, SlotRanges) {
        let slots = SlotRanges::from_iter([Slot::of(b"moves").number()]);
        let mut encoded = Vec::new();
        for name in [b"stays", b"moves"] {
            Effect::Key { database: 0, slot: Slot::of(name), name }.write(&mut encoded);
            effects.iter().chain([&Effect::FlushScripts]).for_each(|effect| effect.write(&mut encoded));
        }
        assert!(!is_importable(&encoded, &slots));
        let mut backlog = Backlog::default();
        backlog.add(&encoded, &slots);
        (backlog, slots)
    }

    #[test]
    fn long_value_is_split_into_chunks_that_each_name_its_key() {
        let insert = Effect::SetElement(0, &[7; 1000]);
        let (mut backlog, slots) = backlog_of(&[insert; 200]);
        let mut inserts = 0;
        while let Some(part) = backlog.next_part() {
            assert!(part.ends_chunk && is_importable(&part.bytes, &slots));
            let mut rest = &part.bytes[..];
            inserts +=
                core::iter::from_fn(|| Effect::read(&mut rest)).filter(|effect| *effect == insert).count();
        }
        assert_eq!(inserts, 200);
    }

    #[test]
    fn effect_longer_than_the_window_stays_in_the_remainder_until_its_last_part_is_acknowledged() {
        let value = vec![7; 3 * WINDOW_BYTES as usize];
        let (mut backlog, _) = backlog_of(&[Effect::Set { value: &value, expiry: None }]);
        let whole = backlog.remainder();
        let mut received = Vec::new();
        for _ in 0..4 {
            assert!(backlog.remainder() == whole);
            received.extend(core::iter::from_fn(|| backlog.next_part()).flat_map(|part| part.bytes));
            backlog.acknowledge(received.len() as u64);
        }
        assert!(received == whole.1);
        assert_eq!(backlog.remainder(), (backlog.total(), Vec::new()));
    }
}
