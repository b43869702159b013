//! A work queue with leases, retries, priorities and fairness between groups. Until an item is completed, it is in one
//! of four states: ready, delayed, leased or dead.
//!
//! Taking an item returns a *lease* with an attempt number. Only the holder of the current attempt can complete the
//! item, and results from earlier attempts are ignored. A lease that ends without a result is called *lost*, and the item is then retried
//! with exponential backoff. When the lease of the last allowed attempt is lost, the item becomes dead and stays in the queue until it is
//! revived or removed.
//!
//! Ready items wait in one FIFO *line* per priority and group. Higher priorities are served first. Within a priority,
//! the groups are served round-robin, so a group with a large backlog does not delay a group with a small one. Items that have an
//! *arrival* are instead served oldest first, and before the other items of their priority.
//!
//! Cancelling an item must not require a search through its line or the delay heap. Each entry in a line or in the heap
//! therefore carries a version number, called a stamp. An item's own stamp changes when the item leaves its line or the heap early. The old
//! entry then no longer matches, and is skipped when it reaches the front.

mod arrivals;
pub mod keys;
#[cfg(test)]
mod tests;

use arrivals::Arrivals;
use core::cmp::Reverse;
use core::time::Duration;
use machine::id::Key;
use machine::{Instant, Slab};
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

pub use keys::Keys;

/// The attempt limit and the backoff for items whose lease is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The number of attempts after which an item is dead. Must be at least 1.
    pub attempts_max: u32,
    /// The delay after the first lost attempt. The delay doubles with each further lost attempt.
    pub pause: Duration,
    /// The maximum delay.
    pub pause_max: Duration,
}

impl RetryPolicy {
    /// Returns how long an item waits for its retry after attempt number `attempt` was lost. The first attempt has the number 1.
    #[must_use]
    pub fn pause_after(&self, attempt: u32) -> Duration {
        let doubled = self.pause.saturating_mul(1 << attempt.saturating_sub(1).min(20));
        doubled.min(self.pause_max)
    }
}

/// The state of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State<H> {
    /// The item can be taken.
    Ready,
    /// The item becomes ready at this time.
    Delayed(Instant),
    /// The item is leased to this holder.
    Leased(H),
    /// The item has used all its attempts.
    Dead,
}

/// A lease on an item, returned by [`Queue::take`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The key that [`Queue::add`] returned for the item.
    pub item: Key,
    /// The attempt number, starting at 1.
    pub attempt: u32,
    /// The token that the caller passed to [`Queue::add`].
    pub token: u64,
}

/// The result of reporting a lost attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// The item will be ready again at this time.
    Again(Instant),
    /// This was the last attempt, so the item is dead.
    Dead,
    /// The lease had already ended, so nothing changed.
    Late,
}

/// The number of items in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Items that can be taken.
    pub ready: usize,
    /// Items that are waiting for a delay to end.
    pub delayed: usize,
    /// Items that are leased.
    pub leased: usize,
    /// Items that have used all their attempts.
    pub dead: usize,
}

#[derive(Clone, Copy, Debug)]
struct Item<H> {
    token: u64,
    line: LineKey,
    arrival: Option<u64>,
    /// The number of attempts started.
    attempt: u32,
    /// The number of attempts that do not count against the limit, such as those before the item was revived.
    forgiven: u32,
    /// Identifies the item's current entry in a line or in the delay heap. Entries with another stamp are stale.
    stamp: u32,
    state: State<H>,
}

/// Identifies a line by priority and group. Higher priorities sort first.
type LineKey = (Reverse<i8>, u32);

/// The ready items of one priority and group. A line exists only while it has a ready item.
#[derive(Debug)]
struct Line {
    /// The items and their stamps in arrival order, including stale entries.
    waiting: VecDeque<(Key, u32)>,
    /// The number of entries that are not stale.
    ready: usize,
    stamp: u64,
}

/// One core's work queue. `H` identifies the holder of a lease.
#[derive(Debug)]
pub struct Queue<H> {
    items: Slab<Item<H>>,
    lines: BTreeMap<LineKey, Line>,
    /// For each priority, the groups in round-robin order, each with the stamp of its line. An entry is skipped if its line has been
    /// removed, or has been replaced by a newer line with a different stamp. There are few priorities, so a priority stays in the map even
    /// when it has no groups left.
    turns: BTreeMap<Reverse<i8>, VecDeque<(u32, u64)>>,
    /// The lines that `pass` has set aside, with their stamps.
    passed: Vec<(LineKey, u64)>,
    /// The number of lines created so far. Each new line uses this count as its stamp.
    lines_created: u64,
    arrivals: Arrivals,
    delayed: BinaryHeap<Reverse<(Instant, Key, u32)>>,
    counts: Counts,
}

impl<H: Copy + Eq> Default for Queue<H> {
    fn default() -> Self {
        Self::new()
    }
}

impl<H: Copy + Eq> Queue<H> {
    /// Creates an empty queue.
    #[must_use]
    pub fn new() -> Self {
        Self {
            items: Slab::new(),
            lines: BTreeMap::new(),
            turns: BTreeMap::new(),
            passed: Vec::new(),
            lines_created: 0,
            arrivals: Arrivals::default(),
            delayed: BinaryHeap::new(),
            counts: Counts::default(),
        }
    }

    /// Returns the number of items in each state.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the state of an item, or `None` if it is not in the queue.
    #[must_use]
    pub fn state(&self, item: Key) -> Option<State<H>> {
        self.items.get(item).map(|item| item.state)
    }

    /// Returns the number of started attempts that count against the item's limit.
    #[must_use]
    pub fn tried(&self, item: Key) -> u32 {
        self.items.get(item).map_or(0, |item| item.attempt - item.forgiven)
    }

    /// Adds a ready item. `token` is returned with each of its leases.
    pub fn add(&mut self, group: u32, token: u64) -> Key {
        let (state, line) = (State::Ready, (Reverse(0), group));
        let key =
            self.items.insert(Item { token, line, arrival: None, attempt: 0, forgiven: 0, stamp: 0, state });
        self.counts.ready += 1;
        self.enqueue(key, line, 0);
        key
    }

    /// Sets the priority of an item, which is 0 by default. Ready items with a higher priority are taken first.
    pub fn prioritize(&mut self, item: Key, priority: i8) {
        let Some(found) = self.items.get_mut(item) else { return };
        let before = found.line;
        found.line.0 = Reverse(priority);
        if found.state == State::Ready && found.line != before {
            found.stamp += 1;
            let (line, stamp) = (found.line, found.stamp);
            self.leave(item, before);
            self.counts.ready += 1;
            self.enqueue(item, line, stamp);
        }
    }

    /// Gives an item a fixed place in its priority: whenever it is ready, it is taken before all items with a higher `arrival`.
    pub fn set_arrival(&mut self, item: Key, arrival: u64) {
        let Some(&Item { line, state, .. }) = self.items.get(item) else { return };
        if state == State::Ready {
            self.leave(item, line);
        }
        if let Some(found) = self.items.get_mut(item) {
            found.arrival = Some(arrival);
        }
        if state == State::Ready {
            self.make_ready(item);
        }
    }

    /// Returns the value that [`set_arrival`](Self::set_arrival) has set.
    #[must_use]
    pub fn arrival(&self, item: Key) -> Option<u64> {
        self.items.get(item)?.arrival
    }

    /// Delays a ready item until `until`. Does nothing if the item is not ready.
    pub fn delay(&mut self, item: Key, until: Instant) {
        let Some(found) = self.items.get_mut(item).filter(|found| found.state == State::Ready) else {
            return;
        };
        found.stamp += 1;
        found.state = State::Delayed(until);
        let (line, stamp) = (found.line, found.stamp);
        self.leave(item, line);
        self.counts.delayed += 1;
        self.delayed.push(Reverse((until, item, stamp)));
    }

    /// Restores an item's attempt counters from storage. `attempt` is the number of attempts that were started, and
    /// `tried` is how many of them count against the limit. The next attempt gets the number `attempt + 1`, so no number is used twice.
    pub fn resume(&mut self, item: Key, attempt: u32, tried: u32) {
        if let Some(found) = self.items.get_mut(item) {
            (found.attempt, found.forgiven) = (attempt, attempt.saturating_sub(tried));
        }
    }

    /// Leases the next ready item to `holder`, or returns `None` if no item is ready. Groups are served round-robin.
    pub fn take(&mut self, holder: H) -> Option<Lease> {
        let (item, _) = self.front()?;
        let found = self.items.get_mut(item)?;
        found.attempt += 1;
        found.stamp += 1;
        found.state = State::Leased(holder);
        let lease = Lease { item, attempt: found.attempt, token: found.token };
        let line = found.line;
        self.counts.leased += 1;
        if found.arrival.is_none() {
            self.pop(line);
        }
        self.leave(item, line);
        Some(lease)
    }

    /// Leases an item to `holder` as attempt number `attempt`, regardless of the item's current state. Use this when a holder continues an
    /// attempt that it began earlier. Any other lease on the item ends. `tried` is as in [`resume`](Self::resume).
    pub fn reassign(&mut self, item: Key, attempt: u32, tried: u32, holder: H) {
        if self.replace_state(item, State::Leased(holder)) {
            self.counts.leased += 1;
            self.resume(item, attempt, tried);
        }
    }

    /// Returns the token of the item that would be taken next.
    pub fn peek(&mut self) -> Option<u64> {
        self.front().map(|(_, token)| token)
    }

    /// Sets aside the line that contains the next item. Call this when no holder can take that item at the moment.
    /// [`peek`](Self::peek) and [`take`](Self::take) skip that line until [`end_passes`](Self::end_passes) is called.
    pub fn pass(&mut self) {
        let Some((item, _)) = self.front() else { return };
        if self.arrival(item).is_some() {
            return self.arrivals.pass();
        }
        let next = self.turns.iter_mut().find(|(_, turns)| !turns.is_empty());
        if let Some((priority, turns)) = next
            && let Some((group, stamp)) = turns.pop_front()
        {
            self.passed.push(((*priority, group), stamp));
        }
    }

    /// Restores the lines that `pass` has set aside, in their previous order.
    pub fn end_passes(&mut self) {
        self.arrivals.end_passes();
        while let Some(((priority, group), stamp)) = self.passed.pop() {
            if let Some(turns) = self.turns.get_mut(&priority) {
                turns.push_front((group, stamp));
            }
        }
    }

    /// Completes and removes an item. Returns `false`, and changes nothing, if the lease has already ended.
    pub fn done(&mut self, item: Key, attempt: u32, holder: H) -> bool {
        let is_held = self.held(item, attempt, holder).is_some();
        if is_held {
            self.items.remove(item);
            self.counts.leased -= 1;
        }
        is_held
    }

    /// Reports that a lease ended without a result. The item is retried or becomes dead, according to `policy`.
    pub fn lost(&mut self, item: Key, attempt: u32, holder: H, policy: &RetryPolicy, now: Instant) -> Lost {
        let Some(found) = self.held(item, attempt, holder) else { return Lost::Late };
        let (tried, stamp) = (found.attempt - found.forgiven, found.stamp);
        let is_dead = tried >= policy.attempts_max;
        let at = now + policy.pause_after(tried);
        found.state = if is_dead { State::Dead } else { State::Delayed(at) };
        self.counts.leased -= 1;
        if is_dead {
            self.counts.dead += 1;
            return Lost::Dead;
        }
        self.counts.delayed += 1;
        self.delayed.push(Reverse((at, item, stamp)));
        Lost::Again(at)
    }

    /// Ends a lease and delays the item until `until`. The attempt does not count against the limit. Returns `false`,
    /// and changes nothing, if the lease has already ended.
    pub fn postpone(&mut self, item: Key, attempt: u32, holder: H, until: Instant) -> bool {
        let Some(found) = self.held(item, attempt, holder) else { return false };
        found.forgiven += 1;
        found.state = State::Delayed(until);
        let stamp = found.stamp;
        self.counts.leased -= 1;
        self.counts.delayed += 1;
        self.delayed.push(Reverse((until, item, stamp)));
        true
    }

    /// Ends a lease whose work was never started. The item becomes ready, and the attempt does not count against the
    /// limit. Returns `false` if the lease has already ended.
    pub fn give_back(&mut self, item: Key, attempt: u32, holder: H) -> bool {
        let Some(found) = self.held(item, attempt, holder) else { return false };
        found.forgiven += 1;
        self.counts.leased -= 1;
        self.make_ready(item);
        true
    }

    /// Marks an item as dead. Use this when restoring the queue from storage.
    pub fn insert_dead(&mut self, item: Key) {
        if self.replace_state(item, State::Dead) {
            self.counts.dead += 1;
        }
    }

    /// Changes an item's state, and decrements the count of the old state. The caller must increment the count of the new state. Returns
    /// `false` if the item is not in the queue.
    fn replace_state(&mut self, item: Key, state: State<H>) -> bool {
        let Some(found) = self.items.get_mut(item) else { return false };
        found.stamp += 1;
        let line = found.line;
        match core::mem::replace(&mut found.state, state) {
            State::Ready => self.leave(item, line),
            State::Delayed(_) => self.counts.delayed -= 1,
            State::Leased(_) => self.counts.leased -= 1,
            State::Dead => self.counts.dead -= 1,
        }
        true
    }

    /// Makes a dead item ready. Its earlier attempts stop counting against the limit. Returns `false` if the item was not dead.
    pub fn revive(&mut self, item: Key) -> bool {
        let Some(found) = self.items.get_mut(item).filter(|found| found.state == State::Dead) else {
            return false;
        };
        found.forgiven = found.attempt;
        self.counts.dead -= 1;
        self.make_ready(item);
        true
    }

    /// Removes an item in any state and returns that state. A lease on the item ends, so its result will be ignored.
    pub fn remove(&mut self, item: Key) -> Option<State<H>> {
        let state = self.state(item)?;
        self.replace_state(item, State::Dead);
        self.items.remove(item);
        Some(state)
    }

    /// Makes every delayed item ready if its delay has ended.
    pub fn wake(&mut self, now: Instant) {
        while self.next_due().is_some_and(|at| at <= now) {
            if let Some(Reverse((_, item, _))) = self.delayed.pop() {
                self.counts.delayed -= 1;
                self.make_ready(item);
            }
        }
    }

    /// Returns the time at which the next delay ends.
    pub fn next_due(&mut self) -> Option<Instant> {
        while let Some(&Reverse((at, item, stamp))) = self.delayed.peek() {
            let found = self.items.get(item).filter(|found| found.stamp == stamp);
            if found.is_some_and(|found| matches!(found.state, State::Delayed(_))) {
                return Some(at);
            }
            self.delayed.pop();
        }
        None
    }

    /// Returns the item if this lease is still valid.
    fn held(&mut self, item: Key, attempt: u32, holder: H) -> Option<&mut Item<H>> {
        let found = self.items.get_mut(item)?;
        (found.attempt == attempt && found.state == State::Leased(holder)).then_some(found)
    }

    fn make_ready(&mut self, item: Key) {
        let Some(found) = self.items.get_mut(item) else { return };
        found.stamp += 1;
        found.state = State::Ready;
        let (line, stamp) = (found.line, found.stamp);
        self.counts.ready += 1;
        self.enqueue(item, line, stamp);
    }

    fn enqueue(&mut self, item: Key, line: LineKey, stamp: u32) {
        if let Some(arrival) = self.arrival(item) {
            return self.arrivals.insert(line, (arrival, item));
        }
        let Self { lines, turns, lines_created, .. } = self;
        let line = lines.entry(line).or_insert_with(|| {
            *lines_created += 1;
            let (priority, group) = line;
            turns.entry(priority).or_default().push_back((group, *lines_created));
            Line { waiting: VecDeque::new(), ready: 0, stamp: *lines_created }
        });
        line.ready += 1;
        line.waiting.push_back((item, stamp));
    }

    /// Records that an item in this line is no longer ready, and removes the line if it has no ready items left.
    fn leave(&mut self, item: Key, line: LineKey) {
        self.counts.ready -= 1;
        if let Some(arrival) = self.arrival(item) {
            return self.arrivals.remove(line, (arrival, item));
        }
        let Some(found) = self.lines.get_mut(&line) else { return };
        found.ready -= 1;
        if found.ready == 0 {
            self.lines.remove(&line);
        }
    }

    /// Returns the first ready item of the next line to serve, discarding stale entries.
    fn front(&mut self) -> Option<(Key, u64)> {
        let Self { items, lines, turns, arrivals, .. } = self;
        let oldest = arrivals.front();
        for (priority, turns) in turns {
            while let Some(&(group, stamp)) = turns.front() {
                let line = lines.get_mut(&(*priority, group)).filter(|line| line.stamp == stamp);
                let waiting = line.map(|line| &mut line.waiting);
                if let Some(front) = waiting.and_then(|waiting| first_ready(waiting, items)) {
                    if oldest.is_none_or(|(other, _)| other > *priority) {
                        return Some(front);
                    }
                    break;
                }
                turns.pop_front();
            }
        }
        let (_, item) = oldest?;
        Some((item, items.get(item)?.token))
    }

    /// Removes the first entry of a line and moves on to the next group.
    fn pop(&mut self, line: LineKey) {
        let (priority, group) = line;
        let Some(turns) = self.turns.get_mut(&priority) else { return };
        turns.pop_front();
        let Some(line) = self.lines.get_mut(&line) else { return };
        line.waiting.pop_front();
        if line.ready > 1 {
            turns.push_back((group, line.stamp));
        }
    }
}

/// Returns the first ready item with its token, after removing the stale entries before it.
fn first_ready<H: PartialEq>(
    waiting: &mut VecDeque<(Key, u32)>,
    items: &Slab<Item<H>>,
) -> Option<(Key, u64)> {
    while let Some(&(key, stamp)) = waiting.front() {
        let item = items.get(key).filter(|item| item.stamp == stamp && item.state == State::Ready);
        if let Some(item) = item {
            return Some((key, item.token));
        }
        waiting.pop_front();
    }
    None
}
