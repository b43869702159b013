//! The counts and queues that all cores share, so that limits and choices do not depend on the cores on which clients land.
//!
//! A request needs one of its replica's *places*. While a place is free and no request waits, taking and releasing it needs no lock.
//! Otherwise the request joins the replica's queue. A core must call [`SharedReplica::admit`] after it has queued a request, and after it
//! has released a place while requests wait. Both counts are in one atomic word, so if two cores do this at once, the later one sees both
//! changes, and no request is left waiting for a free place.

use super::retry_budget::RetryBudget;
use crate::health::FailureCounts;
use crate::replica_id::ReplicaInstance;
use machine::{CoreId, Instant};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// A replica is busy once it has had requests for this long without a pause, as during a slow upload.
const BUSY_AFTER: Duration = Duration::from_millis(300);

/// One queued request in [`Requests::counts`].
const WAITING: u64 = 1 << 32;

/// Gives a value its own cache line, so that writing it does not slow down the readers of its neighbours.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Padded<T>(T);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The shared state of a pool. Core 0 creates it, and sends it to all cores before the pool's first replica.
#[derive(Debug, Default)]
pub(crate) struct SharedPool {
    total: Padded<AtomicU32>,
    pub(crate) retry_budget: RetryBudget,
    replicas: Mutex<BTreeMap<ReplicaInstance, Weak<SharedReplica>>>,
}

impl SharedPool {
    /// Whether any requests other than open streams are unfinished.
    pub(crate) fn has_requests(&self) -> bool {
        self.total().load(Relaxed) > 0
    }

    /// The number of requests, in flight or queued, of all replicas.
    pub(super) fn total(&self) -> &AtomicU32 {
        &self.total.0
    }

    /// Returns the state of a replica, which exists for as long as any core has the replica in its table.
    pub(super) fn replica(&self, instance: ReplicaInstance, cores: u16) -> Arc<SharedReplica> {
        let mut replicas = lock(&self.replicas);
        if let Some(replica) = replicas.get(&instance).and_then(Weak::upgrade) {
            return replica;
        }
        let idle = (0..cores).map(|_| Padded::default()).collect();
        let replica = Arc::new(SharedReplica { idle, ..SharedReplica::default() });
        replicas.retain(|_, replica| replica.strong_count() > 0);
        replicas.insert(instance, Arc::downgrade(&replica));
        replica
    }
}

/// The limits of each replica of a pool, over all cores.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) in_flight: u32,
    /// This many stalled requests do not count towards `in_flight`.
    pub(super) stalled: u32,
}

/// Identifies a request that waits for a place or a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Waiter {
    pub(crate) core: CoreId,
    pub(crate) ticket: u64,
}

/// A request's priority in a queue. Requests of equal rank are admitted in arrival order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// Stalled transfers crowd the replica, and the request's connection has this many earlier requests in the queue.
    Preferred(u32),
    Ordinary,
    /// A stalled request of the same connection was ended to make room. This rank is final, or the backlog would take that room again.
    Last,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    rank: Rank,
    arrival: u64,
}

#[derive(Debug, Default)]
struct Queue {
    waiters: BTreeMap<Position, Waiter>,
    arrivals: u64,
}

impl Queue {
    fn push(&mut self, rank: Rank, waiter: Waiter) -> Position {
        self.arrivals += 1;
        let position = Position { rank, arrival: self.arrivals };
        self.waiters.insert(position, waiter);
        position
    }
}

#[derive(Debug, Default)]
struct Requests {
    /// The taken places in the low half, and the length of the queue in the high half. The latter changes only under the queue's lock.
    counts: AtomicU64,
    /// When the replica last got a request while it had none.
    busy_since_ns: AtomicU64,
}

/// The shared state of one run of a replica.
#[derive(Debug, Default)]
pub(crate) struct SharedReplica {
    requests: Padded<Requests>,
    queue: Padded<Mutex<Queue>>,
    /// The times of the stalled requests' last progress, oldest first.
    stalls: Mutex<VecDeque<Instant>>,
    /// The length of `stalls`, for readers without the lock.
    stalled: AtomicU32,
    /// The number of requests in flight that have given up their places, such as WebSockets.
    pub(super) parked: AtomicU32,
    /// The number of idle connections that belong to one visitor each.
    pub(super) private_connections: AtomicU32,
    pub(crate) failures: FailureCounts,
    /// The number of idle connections of each core. Other cores read it only when a request lacks a connection.
    idle: Box<[Padded<AtomicU32>]>,
}

impl SharedReplica {
    /// Returns the numbers of taken places and of queued requests.
    pub(super) fn counts(&self) -> (u32, u32) {
        let counts = self.requests.0.counts.load(Relaxed);
        (counts as u32, (counts / WAITING) as u32)
    }

    pub(super) fn is_idle(&self) -> bool {
        // A request that is parked or unparked enters one counter before it leaves the other with `Release`.
        let has_no_place = || self.requests.0.counts.load(Acquire) == 0;
        has_no_place() && self.parked.load(Acquire) == 0 && has_no_place()
    }

    pub(super) fn is_busy(&self, now: Instant) -> bool {
        let since = || Instant::ZERO + Duration::from_nanos(self.requests.0.busy_since_ns.load(Relaxed));
        !self.is_idle() && now >= since() + BUSY_AFTER
    }

    fn has_room(&self, counts: u64, limits: Limits) -> bool {
        (counts as u32) < limits.in_flight.saturating_add(self.stalled().min(limits.stalled))
    }

    /// Takes a place, unless none is free or the request would overtake queued ones.
    pub(super) fn take_place(&self, limits: Limits, now: Instant) -> bool {
        let take = |counts| (counts < WAITING && self.has_room(counts, limits)).then_some(counts + 1);
        let before = self.requests.0.counts.try_update(Relaxed, Relaxed, take);
        if before == Ok(0) && self.parked.load(Relaxed) == 0 {
            self.requests.0.busy_since_ns.store(now.nanos_since(Instant::ZERO), Relaxed);
        }
        before.is_ok()
    }

    pub(super) fn force_place(&self) {
        self.requests.0.counts.fetch_add(1, Relaxed);
    }

    /// Returns whether requests are queued.
    pub(super) fn release_place(&self) -> bool {
        let before = self.requests.0.counts.fetch_sub(1, Release);
        debug_assert!(before as u32 > 0, "the request had no place");
        before >= WAITING
    }

    pub(super) fn enqueue(&self, waiter: Waiter) -> Position {
        let mut queue = lock(&self.queue.0);
        self.requests.0.counts.fetch_add(WAITING, Relaxed);
        queue.push(Rank::Ordinary, waiter)
    }

    /// Gives a free place to the first queued request. The caller must notify that request's core.
    pub(super) fn admit(&self, limits: Limits) -> Option<Waiter> {
        let admit =
            |counts| (counts >= WAITING && self.has_room(counts, limits)).then(|| counts - WAITING + 1);
        // Most calls find nothing to do, and need no lock.
        admit(self.requests.0.counts.load(Relaxed))?;
        let mut queue = lock(&self.queue.0);
        self.requests.0.counts.try_update(Relaxed, Relaxed, admit).ok()?;
        Some(queue.waiters.pop_first().expect("a request is counted as queued").1)
    }

    /// Removes a request from the queue. Returns false if it has been admitted, and so has a place.
    pub(super) fn dequeue(&self, position: Position) -> bool {
        let mut queue = lock(&self.queue.0);
        let was_queued = queue.waiters.remove(&position).is_some();
        if was_queued {
            self.requests.0.counts.fetch_sub(WAITING, Relaxed);
        }
        was_queued
    }

    /// A request whose rank changes goes behind the others of that rank, so that one connection's old backlog cannot starve them.
    pub(super) fn set_rank(&self, position: &mut Position, rank: Rank) {
        if position.rank == rank || position.rank == Rank::Last {
            return;
        }
        let mut queue = lock(&self.queue.0);
        if let Some(waiter) = queue.waiters.remove(position) {
            *position = queue.push(rank, waiter);
        }
    }

    /// Counts the queued requests with [`Rank::Preferred`], up to `max`.
    pub(crate) fn preferred(&self, max: usize) -> usize {
        lock(&self.queue.0)
            .waiters
            .keys()
            .take(max)
            .take_while(|position| position.rank < Rank::Ordinary)
            .count()
    }

    /// Returns the number of requests in flight whose transfer has stalled.
    pub(crate) fn stalled(&self) -> u32 {
        self.stalled.load(Relaxed)
    }

    /// Replaces the time since which a request is stalled. `None` means that it is not stalled.
    pub(crate) fn update_stall(&self, before: Option<Instant>, after: Option<Instant>) {
        if before == after {
            return;
        }
        let mut stalls = lock(&self.stalls);
        if let Some(since) = before {
            let position = stalls.binary_search(&since).expect("the stall was recorded");
            stalls.remove(position);
        }
        if let Some(since) = after {
            let position = stalls.partition_point(|other| *other <= since);
            stalls.insert(position, since);
        }
        self.stalled.store(stalls.len() as u32, Relaxed);
    }

    /// Returns when the last of the `count` oldest stalls began.
    pub(crate) fn last_of_oldest_stalls(&self, count: usize) -> Option<Instant> {
        lock(&self.stalls).get(count.checked_sub(1)?).copied()
    }

    pub(super) fn set_idle_connections(&self, core: CoreId, count: usize) {
        self.idle[usize::from(core.0)].0.store(count as u32, Relaxed);
    }

    /// Returns a core with an idle connection, if `borrower` has none for a request with a place, and a new one would exceed the limits.
    /// The counts are not read at one instant, so a race can open an extra connection, which lasts until its idle timeout.
    pub(super) fn lender(&self, borrower: CoreId, limits: Limits) -> Option<CoreId> {
        let idle = |core: u16| self.idle[usize::from(core)].0.load(Relaxed);
        if idle(borrower.0) > 0 {
            return None;
        }
        let mut cores = (borrower.0..self.idle.len() as u16).chain(0..borrower.0);
        let connections = self.counts().0 + cores.clone().map(idle).sum::<u32>();
        if connections <= limits.in_flight.saturating_add(limits.stalled) {
            return None;
        }
        cores.find(|core| idle(*core) > 0).map(CoreId)
    }
}
