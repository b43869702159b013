//! Adds, finds and removes the [waiters](super::waiters) of a key.

use super::{Key, Keyspace};
use crate::keyspace::waiters::Waiter;
use crate::values::Type;
use std::sync::Arc;

impl Keyspace<'_> {
    pub fn add_waiter(&mut self, key: Key<'_>, waiter: Arc<Waiter>) {
        let queue = self.store(key).waiters.queues.entry(key.name.into()).or_default();
        queue.awaits_deletion |= waiter.condition.wanted.is_none();
        queue.waiters.push_back(waiter);
    }

    /// Marks a key as ready, which means that its waiters will be retried. Any change that WATCH would detect marks its key automatically.
    pub(crate) fn signal_waiters(&mut self, key: Key<'_>) {
        self.stores[usize::from(key.store)].waiters.signal(key.database, key.name, &mut self.journal.ready);
    }

    /// Records that a transaction will serve the waiters of a key. Returns false if such a transaction has already been started.
    pub fn begin_waking(&mut self, key: Key<'_>) -> bool {
        let Some(queue) = self.store(key).waiters.queues.get_mut(key.name) else { return false };
        let is_new = queue.waking & 1 << key.database == 0;
        queue.waking |= 1 << key.database;
        is_new
    }

    /// Marks a key as ready, because the transaction that serves its waiters has collected its keys and is now executing.
    pub fn end_waking(&mut self, key: Key<'_>) {
        if let Some(queue) = self.store(key).waiters.queues.get_mut(key.name) {
            queue.waking &= !(1 << key.database);
        }
        self.signal_waiters(key);
    }

    /// Returns the database and the name of the next ready key, and removes its mark.
    pub fn take_ready_key(&mut self) -> Option<(u8, Box<[u8]>)> {
        let (database, name) = self.journal.ready.pop_front()?;
        let queue = self.store(self.key(&name)).waiters.queues.get_mut(&name);
        queue.into_iter().for_each(|queue| queue.ready &= !(1 << database));
        Some((database, name))
    }

    /// Searches the key's queue from `position` on, and returns the first waiter that the key's current value may satisfy. Advances
    /// `position` past that waiter.
    pub fn next_waiter(&mut self, key: Key<'_>, position: &mut usize) -> Option<Arc<Waiter>> {
        let found = self.peek(key).map(|entry| Type::of(&entry));
        let queue = self.store(key).waiters.queues.get(key.name)?;
        if found.is_none() && !queue.awaits_deletion {
            return None;
        }
        let mut candidates = queue.waiters.range(*position..).inspect(|_| *position += 1);
        candidates.find(|waiter| waiter.is_waiting(key.database, found)).cloned()
    }

    /// Whether the clients that are already blocked on a list will take all of its elements. A list can have both elements and waiters only
    /// while the first waiter, such as a BLMOVE, is waiting for the lock on its destination key.
    pub(crate) fn is_list_reserved(&mut self, key: Key<'_>) -> bool {
        if !self.store(key).waiters.queues.contains_key(key.name) {
            return false;
        }
        let length = self.list(key).map_or(0, |list| list.len());
        let waiters = self.store(key).waiters.queues[key.name].waiters.iter();
        let ahead = waiters.filter(|waiter| waiter.condition.wanted.is_some());
        ahead.filter(|waiter| waiter.is_waiting(key.database, Some(Type::List))).take(length).count()
            == length
    }

    /// Whether a key is a list that has no expiry and is not [reserved](Self::is_list_reserved). This never removes an expired key.
    pub fn has_free_element(&mut self, key: Key<'_>) -> bool {
        let is_list = self.find_stored(key).is_some_and(|place| {
            let entry = self.entry(key, place);
            entry.expiry.is_none() && Type::of(&entry) == Type::List
        });
        is_list && !self.is_list_reserved(key)
    }

    /// Records that `count` waits for a key have ended. The queue is compacted once the number of ended waits reaches half its length, so
    /// the amortized cost of each wait is constant.
    pub fn remove_ended_waiters(&mut self, key: Key<'_>, count: usize) {
        let queues = &mut self.store(key).waiters.queues;
        let Some(queue) = queues.get_mut(key.name) else { return };
        while queue.waiters.pop_front_if(|waiter| waiter.token.is_taken()).is_some() {}
        queue.ended += count;
        if queue.ended * 2 >= queue.waiters.len() {
            queue.waiters.retain(|waiter| !waiter.token.is_taken());
            queue.ended = 0;
        }
        if queue.waiters.is_empty() {
            queues.remove(key.name);
        }
    }
}
