//! A consumer group: its position in the stream, its consumers, and the entries that they have not acknowledged.

use super::id::Id;
use super::tree::{Item, Tree};
use crate::values::block_size::ARC_OVERHEAD;
use std::sync::Arc;

/// The name of the consumer that has the entries which XNACK has released. The consumer is hidden unless a client uses the same name.
pub(crate) const NOBODY: &[u8] = b"";

/// How far a group has read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub last_id: Id,
    /// The number of entries ever added whose ID is at most `last_id`, if that number is known.
    pub entries_read: Option<u64>,
}

/// When a consumer was last active, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// The last attempt to read or claim entries.
    pub(crate) seen_ms: u64,
    /// The last successful attempt.
    pub(crate) active_ms: Option<u64>,
}

/// The last delivery of an entry. The stream may no longer have that entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub id: Id,
    pub time_ms: u64,
    /// The number of deliveries so far.
    pub count: u64,
}

impl Delivery {
    /// Returns the count after one more delivery. `XNACK FATAL` sets the largest count, which must stay.
    pub(crate) fn next_count(self) -> u64 {
        self.count.saturating_add(1).min(i64::MAX as u64)
    }
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Debug)]
pub struct Pending {
    pub delivery: Delivery,
    /// The name of the consumer.
    pub owner: Arc<[u8]>,
}

#[derive(Clone, Debug)]
pub struct Consumer {
    pub name: Arc<[u8]>,
    pub(crate) activity: Activity,
    /// The IDs of this consumer's pending entries. An ID is here exactly if the group's `pending` has it with this consumer as owner.
    pending: Tree<Id>,
}

#[derive(Clone, Debug)]
pub struct Group {
    pub name: Arc<[u8]>,
    pub position: Position,
    consumers: Tree<Consumer>,
    pending: Tree<Pending>,
}

impl Consumer {
    pub(crate) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Iterates over the IDs of the consumer's pending entries, from `start` on.
    pub(crate) fn pending_ids(&self, start: Id) -> impl Iterator<Item = Id> + Clone {
        self.pending.iter_from(move |id| *id < start).copied()
    }
}

impl Group {
    pub(super) fn new(name: &[u8], position: Position) -> Self {
        Self { name: name.into(), position, consumers: Tree::default(), pending: Tree::default() }
    }

    pub(crate) fn consumer_count(&self) -> usize {
        self.consumers.len()
    }

    /// Iterates over the consumers in the order of their names.
    pub fn consumers(&self) -> impl Iterator<Item = &Consumer> + Clone {
        self.consumers.iter()
    }

    /// Like [`consumers`](Self::consumers), without the one that stands for [nobody](NOBODY).
    pub(crate) fn listed_consumers(&self) -> impl Iterator<Item = &Consumer> + Clone {
        self.consumers().filter(|consumer| *consumer.name != *NOBODY || consumer.activity.seen_ms != 0)
    }

    pub(crate) fn consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.consumers.get(name)
    }

    pub(crate) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn pending(&self, id: Id) -> Option<&Pending> {
        self.pending.get(&id)
    }

    pub(crate) fn last_pending(&self) -> Option<&Pending> {
        self.pending.iter_back(|_| true).next()
    }

    /// Iterates over the pending entries from `start` on.
    pub fn pending_from(&self, start: Id) -> impl Iterator<Item = &Pending> + Clone {
        self.pending.iter_from(move |id| *id < start)
    }

    /// Iterates over the pending entries of one of the group's consumers, from `start` on.
    pub(crate) fn pending_of<'a>(
        &'a self,
        consumer: &'a Consumer,
        start: Id,
    ) -> impl Iterator<Item = &'a Pending> + Clone {
        consumer
            .pending_ids(start)
            .map(|id| self.pending(id).expect("the group has the entries of its consumers"))
    }

    /// Sets the activity times of a consumer, which is created if it does not exist.
    pub(crate) fn set_consumer(&mut self, name: &[u8], activity: Activity) {
        if self.consumers.edit(name, |consumer| consumer.activity = activity).is_none() {
            self.consumers.insert(Consumer { name: name.into(), activity, pending: Tree::default() });
        }
    }

    /// Removes a consumer with its pending entries. Returns `None` if it does not exist.
    pub(crate) fn remove_consumer(&mut self, name: &[u8]) -> Option<()> {
        self.consumers.remove(name)?.pending.iter().for_each(|id| _ = self.pending.remove(id));
        Some(())
    }

    /// Makes entries pending for `consumer`. An entry that was pending for another consumer changes its owner. Returns `None` if `consumer`
    /// does not exist.
    pub(crate) fn assign(&mut self, consumer: &[u8], deliveries: &[Delivery]) -> Option<()> {
        let owner = self.consumers.edit(consumer, |consumer| {
            deliveries.iter().for_each(|delivery| _ = consumer.pending.insert(delivery.id));
            Arc::clone(&consumer.name)
        })?;
        for &delivery in deliveries {
            let previous = self.pending.insert(Pending { delivery, owner: Arc::clone(&owner) });
            if let Some(previous) = previous.filter(|previous| !Arc::ptr_eq(&previous.owner, &owner)) {
                self.disown(&previous);
            }
        }
        Some(())
    }

    /// Removes a pending entry. Returns whether it existed.
    pub(crate) fn acknowledge(&mut self, id: Id) -> bool {
        self.pending.remove(&id).map(|pending| self.disown(&pending)).is_some()
    }

    fn disown(&mut self, pending: &Pending) {
        let removed = self.consumers.edit(&pending.owner, |owner| owner.pending.remove(&pending.delivery.id));
        removed.flatten().expect("the owner of a pending entry has its ID");
    }
}

impl Item for Id {
    type Key = Self;

    fn key(&self) -> &Self {
        self
    }
}

impl Item for Pending {
    type Key = Id;

    fn key(&self) -> &Id {
        &self.delivery.id
    }
}

impl Item for Consumer {
    type Key = Arc<[u8]>;

    fn key(&self) -> &Arc<[u8]> {
        &self.name
    }

    fn heap_bytes(&self) -> usize {
        ARC_OVERHEAD + self.name.len() + self.pending.bytes()
    }

    fn free(&mut self, budget: &mut usize) -> bool {
        self.pending.free(budget)
    }
}

impl Item for Group {
    type Key = Arc<[u8]>;

    fn key(&self) -> &Arc<[u8]> {
        &self.name
    }

    fn heap_bytes(&self) -> usize {
        ARC_OVERHEAD + self.name.len() + self.consumers.bytes() + self.pending.bytes()
    }

    fn free(&mut self, budget: &mut usize) -> bool {
        self.pending.free(budget) && self.consumers.free(budget)
    }
}
