//! The messages that units send to each other in a wave.
//!
//! All messages that one event produces for a core are sent in one batch, which is serialized as two flat arrays and read in
//! place. The first array holds the messages, which have a fixed size. Each message has up to three variable-length lists, for
//! the loads of units, missing units or set updates. The lists are stored in the second array as 32-bit integers, called *words*,
//! so a message needs no allocation of its own.

#![allow(missing_docs, reason = "rkyv derives archived types without documentation")]

use super::info::{Algorithm, Purpose, WaveId, WaveInfo};
use crate::topology::UnitId;
use machine::{CoreId, Instant};
use rkyv::rancor::{Failure, Strategy};
pub use rkyv::rend::u32_le as Word;
use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// In an echo, spreads the wave to a neighbour.
    Explore,
    /// In an echo, returns the result of a subtree to its parent. The result consists of the subtree's numbers of
    /// units, tasks and CPUs, the load of each of its units, and its missing units.
    Echo,
    /// The reply of a unit that takes no part in the wave, because the unit was created or revived after the wave had started.
    Late,
    /// In Finn's algorithm, carries the new members of Inc, NInc and the given-up set. `finn.rs` explains these sets.
    Sets,
    /// The sender is still waiting for others. Heartbeats do not count as messages of the algorithm.
    Heartbeat,
}

impl MessageKind {
    /// Returns the name that the page uses.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Explore => "out",
            Self::Echo => "back",
            Self::Late => "late",
            Self::Sets => "sets",
            Self::Heartbeat => "beat",
        }
    }
}

/// A message from one unit to another.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaveMessage {
    pub wave: u64,
    pub started_at: u64,
    pub from: u32,
    pub to: u32,
    /// The offset of this message's words in the batch.
    pub words_from: u32,
    /// The length of each of the message's three lists, in words.
    pub lists: [u32; 3],
    /// For [`Echo`](MessageKind::Echo), the numbers of units, tasks and CPUs. For [`Sets`](MessageKind::Sets), the
    /// first element is the message's sequence number, counted from 1 for each direction of a link.
    pub sums: [u32; 3],
    pub kind: MessageKind,
    pub algorithm: Algorithm,
    pub purpose: Purpose,
}

impl WaveMessage {
    /// A message without sums and words.
    #[must_use]
    pub fn new(wave: WaveId, info: WaveInfo, kind: MessageKind, from: UnitId, to: UnitId) -> Self {
        Self {
            wave: wave.to_bits(),
            started_at: info.started_at.nanos(),
            from: from.0,
            to: to.0,
            words_from: 0,
            lists: [0; 3],
            sums: [0; 3],
            kind,
            algorithm: info.algorithm,
            purpose: info.purpose,
        }
    }

    pub(crate) fn wave_id(&self) -> WaveId {
        WaveId::from_bits(self.wave)
    }

    pub(crate) fn info(&self) -> WaveInfo {
        WaveInfo {
            algorithm: self.algorithm,
            purpose: self.purpose,
            started_at: Instant::from_nanos(self.started_at),
        }
    }

    pub(crate) fn word_count(&self) -> usize {
        self.lists.iter().map(|len| *len as usize).sum()
    }

    /// Returns this message's slice of the batch's words.
    #[inline]
    #[must_use]
    pub fn words_in<'a>(&self, batch: &'a [Word]) -> &'a [Word] {
        let from = self.words_from as usize;
        batch.get(from..from + self.word_count()).unwrap_or(&[])
    }

    /// Splits the message's words into its three lists.
    pub(crate) fn split<'a>(&self, words: &'a [Word]) -> [&'a [Word]; 3] {
        let (first, rest) = words.split_at_checked(self.lists[0] as usize).unwrap_or_default();
        let (second, third) = rest.split_at_checked(self.lists[1] as usize).unwrap_or_default();
        [first, second, third]
    }
}

/// Copies a part of a message out of its serialized form, rkyv's *archive*.
#[inline]
pub(crate) fn to_native<T>(archived: &T::Archived) -> T
where
    T: Archive,
    T::Archived: Deserialize<T, Strategy<(), Failure>>,
{
    let made = archived.deserialize(Strategy::wrap(&mut ()));
    made.expect("a checked archive can be deserialized")
}

/// Messages for the units of one core.
#[derive(Archive, Serialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageBatch {
    pub messages: Vec<WaveMessage>,
    pub words: Vec<Word>,
}

impl MessageBatch {
    /// Adds a message with its words.
    #[inline]
    pub fn add(&mut self, mut message: WaveMessage, words: &[Word]) {
        debug_assert_eq!(message.word_count(), words.len(), "the lengths of the lists must match the words");
        message.words_from = self.words.len() as u32;
        self.words.extend_from_slice(words);
        self.messages.push(message);
    }
}

impl ArchivedMessageBatch {
    /// All messages with their words.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (WaveMessage, &[Word])> {
        self.messages.iter().map(|message| {
            let message: WaveMessage = to_native(message);
            (message, message.words_in(&self.words))
        })
    }
}

/// The messages that one event causes: a batch for each core.
#[derive(Debug, Default)]
pub(crate) struct OutgoingMessages {
    batches: Vec<MessageBatch>,
}

/// When a batch is taken, its replacement is preallocated with the same capacity, but for no more than this many messages.
const CAPACITY_MAX: usize = 256;

impl OutgoingMessages {
    /// Creates an empty batch for each of `cores` cores.
    #[must_use]
    pub(crate) fn new(cores: u16) -> Self {
        Self { batches: (0..cores).map(|_| MessageBatch::default()).collect() }
    }

    /// Adds a message to the batch for `core`.
    #[inline]
    pub(crate) fn add(&mut self, core: CoreId, message: WaveMessage, words: &[Word]) {
        self.batches[core.index()].add(message, words);
    }

    /// Takes every batch that is not empty.
    pub(crate) fn take(&mut self, mut each: impl FnMut(CoreId, MessageBatch)) {
        for (core, batch) in self.batches.iter_mut().enumerate() {
            if !batch.messages.is_empty() {
                let capacity = batch.messages.capacity().min(CAPACITY_MAX);
                let messages = Vec::with_capacity(capacity);
                let full = core::mem::replace(batch, MessageBatch { messages, words: Vec::new() });
                each(CoreId(core as u16), full);
            }
        }
    }
}
