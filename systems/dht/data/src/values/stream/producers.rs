//! The messages that idempotent producers have recently added to a stream, by which XADD recognizes a retry.
//!
//! A message's age follows from the ID of its entry, and the message is remembered even after that entry was deleted. Each producer's
//! messages form a queue, of which only the first can expire or be evicted.

use super::id::Id;
use super::tree::{Item, Tree};
use crate::config::message_window::MessageWindow;
use crate::values::block_size::ARC_OVERHEAD;
use std::sync::Arc;

type Name = Arc<[u8]>;

/// Identifies a message. Redis calls the parts `pid` and `iid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    pub producer: &'a [u8],
    pub name: &'a [u8],
}

/// The numbers of messages since the stream was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub(crate) added: u64,
    pub(crate) duplicates: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Producers {
    window: MessageWindow,
    pub(crate) totals: Totals,
    by_name: Tree<Producer>,
    by_age: Tree<Head>,
    message_count: usize,
}

/// A producer with at least one message.
#[derive(Clone, Debug)]
pub struct Producer {
    pub(crate) name: Name,
    queue: Tree<Queued>,
    positions: Tree<QueuePosition>,
    next_position: u64,
}

#[derive(Clone, Debug)]
struct Queued {
    position: u64,
    name: Name,
    entry: Id,
}

#[derive(Clone, Debug)]
struct QueuePosition {
    name: Name,
    position: u64,
}

/// The time of a producer's first message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    time_ms: u64,
    producer: Name,
}

impl Producers {
    pub(super) fn new(window: MessageWindow, totals: Totals) -> Self {
        Self { window, totals, ..Self::default() }
    }

    pub fn window(&self) -> MessageWindow {
        self.window
    }

    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn message_count(&self) -> usize {
        self.message_count
    }

    /// Iterates over the producers in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Producer> {
        self.by_name.iter()
    }

    /// Returns the ID of the entry that a message has added, unless the message is unknown or has expired.
    pub(crate) fn entry_of(&self, message: Message<'_>, now_ms: u64) -> Option<Id> {
        let producer = self.by_name.get(message.producer)?;
        let entry = producer.queue.get(&producer.positions.get(message.name)?.position)?.entry;
        (self.window.expiry_ms(entry.ms) > now_ms).then_some(entry)
    }

    /// Returns the message that expires next.
    pub(crate) fn oldest(&self) -> Option<(Message<'_>, Id)> {
        self.by_name.get(&self.by_age.iter().next()?.producer)?.messages().next()
    }

    /// The time at which the [oldest](Self::oldest) message expires, in Unix milliseconds.
    pub(crate) fn next_expiry(&self) -> Option<u64> {
        self.by_age.iter().next().map(|head| self.window.expiry_ms(head.time_ms))
    }

    /// Appends a message to its producer's queue. An earlier message of the same name is replaced, and a full queue loses its first.
    pub(crate) fn remember(&mut self, message: Message<'_>, entry: Id) {
        if self.by_name.get(message.producer).is_none() {
            self.by_name.insert(Producer::new(message.producer));
        }
        let size_max = self.window.size_max as usize;
        self.edit(message.producer, |producer| {
            producer.push(message.name.into(), entry);
            if producer.len() > size_max {
                producer.pop();
            }
        });
        self.totals.added = self.totals.added.wrapping_add(1);
    }

    /// Removes the [oldest](Self::oldest) message. Returns `None` if there is no message.
    pub(crate) fn forget_oldest(&mut self) -> Option<()> {
        let name = Arc::clone(&self.by_age.iter().next()?.producer);
        self.edit(&name, Producer::pop);
        Some(())
    }

    /// Lets `edit` change an existing producer, which is removed if it has no messages afterwards.
    fn edit(&mut self, name: &[u8], edit: impl FnOnce(&mut Producer)) {
        let heads = self.by_name.edit(name, |producer| {
            let old = producer.head();
            self.message_count -= producer.len();
            edit(producer);
            self.message_count += producer.len();
            (old, producer.head())
        });
        let (old, new) = heads.expect("the producer exists");
        if old != new {
            match new {
                Some(head) => _ = self.by_age.insert(head),
                None => _ = self.by_name.remove(name),
            }
            if let Some(head) = old {
                self.by_age.remove(&head);
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.by_name.bytes() + self.by_age.bytes()
    }

    pub(super) fn free(&mut self, budget: &mut usize) -> bool {
        self.by_age.free(budget) && self.by_name.free(budget)
    }
}

impl Producer {
    fn new(name: &[u8]) -> Self {
        Self { name: name.into(), queue: Tree::default(), positions: Tree::default(), next_position: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Iterates over the messages and the IDs of their entries, in the order of their arrival.
    pub fn messages(&self) -> impl Iterator<Item = (Message<'_>, Id)> {
        self.queue.iter().map(|queued| (Message { producer: &self.name, name: &queued.name }, queued.entry))
    }

    fn head(&self) -> Option<Head> {
        let first = self.queue.iter().next()?;
        Some(Head { time_ms: first.entry.ms, producer: Arc::clone(&self.name) })
    }

    fn push(&mut self, name: Name, entry: Id) {
        let position = self.next_position;
        self.next_position += 1;
        self.queue.insert(Queued { position, name: Arc::clone(&name), entry });
        if let Some(replaced) = self.positions.insert(QueuePosition { name, position }) {
            self.queue.remove(&replaced.position);
        }
    }

    fn pop(&mut self) {
        let first = self.queue.iter().next().expect("a producer has a message");
        let position = first.position;
        self.positions.remove(&first.name);
        self.queue.remove(&position);
    }
}

impl Item for Producer {
    type Key = Name;

    fn key(&self) -> &Name {
        &self.name
    }

    fn heap_bytes(&self) -> usize {
        ARC_OVERHEAD + self.name.len() + self.queue.bytes() + self.positions.bytes()
    }

    fn free(&mut self, budget: &mut usize) -> bool {
        self.positions.free(budget) && self.queue.free(budget)
    }
}

impl Item for Queued {
    type Key = u64;

    fn key(&self) -> &u64 {
        &self.position
    }

    fn heap_bytes(&self) -> usize {
        ARC_OVERHEAD + self.name.len()
    }
}

impl Item for QueuePosition {
    type Key = Name;

    fn key(&self) -> &Name {
        &self.name
    }
}

impl Item for Head {
    type Key = Self;

    fn key(&self) -> &Self {
        self
    }
}
