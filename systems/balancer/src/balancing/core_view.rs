//! One core's copy of the replica table. It places this core's requests according to the loads of all cores.
//!
//! The table changes only through numbered messages from core 0. A replica is out of rotation while it is draining, or while it
//! is ejected because requests to it failed. Such a replica owns no keys, but it stays in the table because requests may still
//! be in flight to it. If no replica is in rotation, requests go to an ejected replica (fail open).

use super::bounded_load::{FULL_WEIGHT, Load, mean_bound};
use super::choice::{Choice, ChoiceReason, JUMPS_MAX, choose_by};
use super::key::Key;
use super::key_owners::KeyOwners;
use super::replica_view::{ReplicaView, Rotation};
use super::shared::{Limits, SharedPool, Waiter};
use crate::config::{Config, KeyFrom};
use crate::message::Endpoint;
use crate::replica_id::{ReplicaIndex, ReplicaInstance};
use machine::{CoreId, Instant, Rng, ShardInfo, Tls};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::time::Duration;

/// The initial weight of a replica in slow start, the period in which a new replica ramps up to its full share of requests.
const WEIGHT_FIRST: u32 = FULL_WEIGHT / 10;

/// A request that would go to a busy replica looks at this many other replicas for an idle one.
const IDLE_CANDIDATES_MAX: usize = 16;

/// Where a request was placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) index: ReplicaIndex,
    /// Without a place, the request must wait in the replica's queue.
    pub(crate) has_place: bool,
}

/// One core's table of replicas.
#[derive(Debug)]
pub struct CoreView {
    owners: KeyOwners,
    replicas: Vec<Option<ReplicaView>>,
    pub(crate) shared: Arc<SharedPool>,
    changes: u64,
    limits: Limits,
    factor: u32,
    avoids_busy: bool,
    slow_start: Duration,
    /// Whether any replica is serving or is expected to serve soon.
    is_expecting: bool,
}

fn limits(config: &Config) -> Limits {
    Limits { in_flight: config.balancing.replica_max, stalled: config.balancing.stalled_max }
}

/// Whether any replica may get any request, so that a busy replica can be avoided.
fn may_avoid_busy(config: &Config) -> bool {
    config.balancing.key == KeyFrom::RequestId
        && config.balancing.load_factor > 0
        && config.rules.cookie.is_none()
}

impl CoreView {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            owners: KeyOwners::new(config.balancing.algorithm),
            replicas: Vec::new(),
            shared: Arc::default(),
            changes: 0,
            limits: limits(config),
            factor: config.balancing.load_factor,
            avoids_busy: may_avoid_busy(config),
            slow_start: config.timeouts.slow_start,
            is_expecting: true,
        }
    }

    /// Records whether core 0 expects any replica to serve.
    pub(crate) fn set_expecting(&mut self, is_expecting: bool) {
        self.is_expecting = is_expecting;
    }

    /// Whether requests should be queued, rather than rejected, while no replica is available.
    pub(crate) fn is_expecting(&self) -> bool {
        self.is_expecting
    }

    pub(crate) fn reload(&mut self, config: &Config) {
        self.limits = limits(config);
        (self.factor, self.slow_start) = (config.balancing.load_factor, config.timeouts.slow_start);
        self.avoids_busy = may_avoid_busy(config);
        if config.balancing.algorithm != self.owners.algorithm() {
            let members: Vec<ReplicaIndex> = self.owners.members().collect();
            self.owners = KeyOwners::new(config.balancing.algorithm);
            for index in members {
                if let Some(replica) = self.replicas.get(index.as_usize()).and_then(Option::as_ref) {
                    self.owners.join(&replica.name, index);
                }
            }
        }
    }

    /// Records that the change with this sequence number has arrived.
    ///
    /// # Panics
    /// Panics if a change was lost or duplicated, because the cores' tables would then differ.
    pub(crate) fn count_change(&mut self, number: u64) {
        assert_eq!(number, self.changes, "a change was lost, duplicated or reordered");
        self.changes += 1;
    }

    /// Whether any replica is in rotation.
    pub(crate) fn is_serving(&self) -> bool {
        !self.owners.is_empty()
    }

    pub(crate) fn join(
        &mut self,
        instance: ReplicaInstance,
        name: &str,
        Endpoint { address, server_name, is_http2 }: Endpoint,
        is_warm: bool,
        shard: ShardInfo,
        now: Instant,
    ) {
        let index = instance.index.as_usize();
        if self.replicas.len() <= index {
            self.replicas.resize_with(index + 1, || None);
        }
        let is_warm = is_warm || self.slow_start.is_zero();
        let weight = if is_warm { FULL_WEIGHT } else { WEIGHT_FIRST };
        self.replicas[index] = Some(ReplicaView {
            instance,
            name: name.into(),
            address_text: address.to_string().into(),
            address,
            tls: server_name.map(Tls::new),
            is_http2,
            rotation: Rotation::In,
            drain: None,
            is_stopped: false,
            shared: self.shared.replica(instance, shard.cores),
            core: shard.core,
            idle: Vec::new(),
            private: Vec::new(),
            waiting: BTreeMap::new(),
            sent: 0,
            weight,
            slow_since: (!is_warm).then_some(now),
        });
        self.owners.join(name, instance.index);
    }

    pub(crate) fn set_rotation(&mut self, index: ReplicaIndex, rotation: Rotation) {
        let Some(replica) = self.replicas.get_mut(index.as_usize()).and_then(Option::as_mut) else { return };
        let (was_in, is_in) = (replica.rotation == Rotation::In, rotation == Rotation::In);
        replica.rotation = rotation;
        if was_in && !is_in {
            self.owners.leave(index);
        } else if is_in && !was_in {
            self.owners.join(&replica.name, index);
        }
    }

    /// Removes a replica. It must have no requests in flight.
    pub(crate) fn remove(&mut self, index: ReplicaIndex) {
        self.set_rotation(index, Rotation::Draining);
        if let Some(replica) = self.replicas.get_mut(index.as_usize()).and_then(Option::take) {
            debug_assert!(
                replica.sent == 0 && replica.waiting.is_empty(),
                "the removed replica still has requests"
            );
        }
    }

    pub(crate) fn replica(&self, index: ReplicaIndex) -> Option<&ReplicaView> {
        self.replicas.get(index.as_usize())?.as_ref()
    }

    pub(crate) fn replica_mut(&mut self, index: ReplicaIndex) -> Option<&mut ReplicaView> {
        self.replicas.get_mut(index.as_usize())?.as_mut()
    }

    /// Returns all replicas in index order.
    pub fn replicas(&self) -> impl Iterator<Item = &ReplicaView> {
        self.replicas.iter().flatten()
    }

    pub(crate) fn load(&self, index: ReplicaIndex) -> Load {
        self.replica(index).map_or(Load::NONE, |replica| replica.load(self.limits.in_flight))
    }

    /// Returns the number of requests that this core has in flight.
    pub(crate) fn in_flight(&self) -> u32 {
        self.replicas().map(|replica| replica.sent).sum()
    }

    /// Whether this core has requests in flight or waiting.
    pub(crate) fn has_requests(&self) -> bool {
        self.replicas().any(|replica| replica.sent > 0 || !replica.waiting.is_empty())
    }

    /// Returns the highest number of requests, in flight or queued, that the replica may have after the next request is placed.
    pub(crate) fn bound(&self, index: ReplicaIndex) -> u32 {
        self.load(index).bound(mean_bound(self.shared.total().load(Relaxed), self.owners.len(), self.factor))
    }

    /// Chooses a replica that is not in `tried`, and takes a place if one is free. The caller must send the request or let it wait. If
    /// `pinned` is given and is not in `tried`, that replica is chosen regardless of its load.
    pub(crate) fn place(
        &mut self,
        key: Key,
        pinned: Option<ReplicaIndex>,
        tried: &[ReplicaIndex],
        now: Instant,
        rng: &mut Rng,
    ) -> Option<Placement> {
        let index = match pinned {
            Some(index) if !tried.contains(&index) => index,
            _ => {
                let chosen = self.choose(key, tried, rng)?.replica;
                self.idle_instead_of(chosen, tried, now, rng).unwrap_or(chosen)
            }
        };
        let has_place = self.replica(index)?.shared.take_place(self.limits, now);
        self.shared.total().fetch_add(1, Relaxed);
        Some(Placement { index, has_place })
    }

    /// If `chosen` is busy with a long request, returns an idle replica.
    #[inline]
    fn idle_instead_of(
        &self,
        chosen: ReplicaIndex,
        tried: &[ReplicaIndex],
        now: Instant,
        rng: &mut Rng,
    ) -> Option<ReplicaIndex> {
        if !self.avoids_busy || self.owners.len() < 2 || !self.replica(chosen)?.shared.is_busy(now) {
            return None;
        }
        let count = self.owners.len();
        let first = rng.below(count as u64) as usize;
        let mut others = (first..first + count.min(IDLE_CANDIDATES_MAX))
            .filter_map(|position| self.owners.member(position % count));
        // Under load, this core's own count spares it most reads of shared memory.
        let is_idle = |replica: &ReplicaView| replica.sent == 0 && replica.shared.is_idle();
        others.find(|index| self.replica(*index).is_some_and(is_idle) && !tried.contains(index))
    }

    /// Gives a free place to the replica's first queued request, which may belong to any core.
    pub(crate) fn admit(&self, index: ReplicaIndex) -> Option<Waiter> {
        self.replica(index)?.shared.admit(self.limits)
    }

    /// Returns the core from which `borrower` must get an idle connection, because the replica may have no more connections.
    pub(crate) fn lender(&self, index: ReplicaIndex, borrower: CoreId) -> Option<CoreId> {
        self.replica(index).filter(|replica| !replica.is_http2)?.shared.lender(borrower, self.limits)
    }

    /// Returns the number of connections that a replica is expected to hold.
    pub(crate) fn connections_max(&self) -> u32 {
        self.limits.in_flight.saturating_add(self.limits.stalled)
    }

    fn stalled(&self, index: ReplicaIndex) -> u32 {
        self.replica(index).map_or(0, |replica| replica.shared.stalled())
    }

    /// Whether stalled requests and open streams may be exempt from the in-flight limit.
    pub(crate) fn exempts_stalled(&self) -> bool {
        self.limits.stalled > 0
    }

    /// Whether the replica's stalled requests would fill at least half of its in-flight limit.
    pub(crate) fn has_many_stalled(&self, index: ReplicaIndex) -> bool {
        self.stalled(index) >= self.limits.in_flight.div_ceil(2)
    }

    /// Returns the number of the replica's stalled requests that still count towards its in-flight limit.
    pub(crate) fn excess_stalled(&self, index: ReplicaIndex) -> u32 {
        self.stalled(index).saturating_sub(self.limits.stalled)
    }

    pub(crate) fn is_full(&self, index: ReplicaIndex) -> bool {
        self.load(index).in_flight >= self.limits.in_flight
    }

    /// Releases the place of a request that stays in flight. The caller must then admit queued requests.
    pub(crate) fn park(&self, index: ReplicaIndex) {
        let Some(replica) = self.replica(index) else { return };
        replica.shared.parked.fetch_add(1, Relaxed);
        replica.shared.release_place();
        self.shared.total().fetch_sub(1, Relaxed);
    }

    /// Gives a parked request a place again, even beyond the limit.
    pub(crate) fn unpark(&self, index: ReplicaIndex) {
        let Some(replica) = self.replica(index) else { return };
        replica.shared.force_place();
        replica.shared.parked.fetch_sub(1, Release);
        self.shared.total().fetch_add(1, Relaxed);
    }

    /// Whether any replica has stalled requests, or is at its in-flight limit and could gain room from finding some.
    pub(crate) fn needs_stall_checks(&self) -> bool {
        self.replicas().any(|replica| {
            replica.shared.stalled() > 0 || self.exempts_stalled() && self.is_full(replica.instance.index)
        })
    }

    /// Forgets a waiting request. Returns true if that frees a place for a queued request.
    #[must_use]
    pub(crate) fn cancel_wait(&mut self, index: ReplicaIndex, ticket: u64) -> bool {
        let Some(replica) = self.replica_mut(index) else { return false };
        let Some((_, position)) = replica.waiting.remove(&ticket) else { return false };
        let was_queued = position.is_some_and(|position| replica.shared.dequeue(position));
        let is_wanted = !was_queued && replica.shared.release_place();
        self.shared.total().fetch_sub(1, Relaxed);
        is_wanted
    }

    pub(crate) fn choose(&mut self, key: Key, tried: &[ReplicaIndex], rng: &mut Rng) -> Option<Choice> {
        if self.owners.is_empty() {
            return self.fail_open(tried);
        }
        let load = |index: ReplicaIndex| {
            self.replicas[index.as_usize()]
                .as_ref()
                .map_or(Load::NONE, |replica| replica.load(self.limits.in_flight))
        };
        choose_by(&mut self.owners, key, load, self.shared.total().load(Relaxed), self.factor, tried, rng)
    }

    fn fail_open(&self, tried: &[ReplicaIndex]) -> Option<Choice> {
        let ejected = self.replicas().filter(|replica| replica.rotation == Rotation::Ejected);
        let others = ejected.map(|replica| replica.instance.index).filter(|index| !tried.contains(index));
        let least = others.min_by_key(|index| self.load(*index).total());
        least.map(|replica| Choice { replica, reason: ChoiceReason::LeastLoaded })
    }

    /// Stops counting a request as in flight. Returns true if requests are queued for its place.
    #[must_use]
    pub(crate) fn finish(&mut self, index: ReplicaIndex, is_parked: bool) -> bool {
        let Some(replica) = self.replica_mut(index) else { return false };
        replica.sent -= 1;
        if is_parked {
            replica.shared.parked.fetch_sub(1, Relaxed);
            return false;
        }
        let is_wanted = replica.shared.release_place();
        self.shared.total().fetch_sub(1, Relaxed);
        is_wanted
    }

    /// Returns the candidate replicas for a key in order of preference, without duplicates.
    pub(crate) fn candidates(&mut self, key: Key) -> Vec<ReplicaIndex> {
        let mut order: Vec<ReplicaIndex> = Vec::new();
        for jump in 0..JUMPS_MAX {
            match self.owners.owner(key.jump(jump)) {
                Some(owner) if !order.contains(&owner) => order.push(owner),
                Some(_) => {}
                None => break,
            }
        }
        let rest: Vec<ReplicaIndex> = self.owners.members().filter(|index| !order.contains(index)).collect();
        order.extend(rest);
        order
    }

    /// The replicas in rotation with their exact shares of all keys.
    pub(crate) fn shares(&mut self) -> Vec<(ReplicaIndex, f64)> {
        let shares = self.owners.shares();
        self.owners.members().zip(shares).collect()
    }

    pub(crate) fn has_slow_starts(&self) -> bool {
        self.replicas().any(|replica| replica.slow_since.is_some())
    }

    /// Raises the weight of each replica in slow start in proportion to the elapsed time.
    pub(crate) fn advance_slow_starts(&mut self, now: Instant) {
        for replica in self.replicas.iter_mut().flatten() {
            let Some(since) = replica.slow_since else { continue };
            let weight =
                now.since(since).as_millis() * u128::from(FULL_WEIGHT) / self.slow_start.as_millis().max(1);
            replica.weight = (weight as u32).clamp(WEIGHT_FIRST, FULL_WEIGHT);
            if replica.weight == FULL_WEIGHT {
                replica.slow_since = None;
            }
        }
    }
}
