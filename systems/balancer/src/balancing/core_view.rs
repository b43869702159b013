//! One core's copy of the replica table. It also counts the requests that this core has in flight to each replica.
//!
//! The table changes only through numbered messages from core 0. A replica is out of rotation while it is draining, or while it
//! is ejected because requests to it failed. Such a replica owns no keys, but it stays in the table because requests may still
//! be in flight to it. If no replica is in rotation, requests go to an ejected replica (fail open).

use super::bounded_load::{FULL_WEIGHT, Load, mean_bound};
use super::choice::{Choice, ChoiceReason, JUMPS_MAX, choose};
use super::key::Key;
use super::key_owners::KeyOwners;
use crate::config::{KeyFrom, Settings};
use crate::health::FailureCounts;
use crate::replica_id::{ReplicaIndex, ReplicaInstance};
use machine::{Address, ConnId, Instant, Rng, Tls};
use std::collections::VecDeque;
use std::time::Duration;

/// The initial weight of a replica in slow start, the period in which a new replica ramps up to its full share of requests.
const WEIGHT_FIRST: u32 = FULL_WEIGHT / 10;

/// A request that would go to a busy replica looks at this many other replicas for an idle one.
const IDLE_CANDIDATES_MAX: usize = 16;

/// For how long this core has had requests in flight to a replica without a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Streak {
    /// There was a pause after the last check.
    None,
    /// The last check found requests.
    Begun,
    /// Two checks have found requests.
    Long,
}

/// Whether a replica gets requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rotation {
    /// The replica gets requests.
    In,
    /// The replica is temporarily out of rotation because requests to it failed.
    Ejected,
    /// The replica is unhealthy or about to be stopped. Core 0 is notified when no requests are in flight to it.
    Draining,
}

/// One core's state for a replica. It includes the connection pool and the queue, so the proxy needs only one lookup.
#[derive(Clone, Debug)]
pub struct ReplicaView {
    /// The replica's index and the id of its current run. Each restart of the replica begins a new run.
    pub instance: ReplicaInstance,
    /// The replica's name.
    pub name: Box<str>,
    pub(crate) address: Address,
    /// The address as text, which affinity cookies use to identify a replica that the balancer does not start itself.
    pub(crate) address_text: Box<str>,
    pub(crate) tls: Option<Tls>,
    pub(crate) is_http2: bool,
    pub(crate) rotation: Rotation,
    /// The pool of idle connections, with the most recently used one last.
    pub(crate) idle: Vec<ConnId>,
    /// The queued requests, in the order in which they will be sent. Each entry holds the client's connection and a number that
    /// identifies the queued request.
    pub(crate) queue: VecDeque<(ConnId, u64)>,
    /// The number of requests in flight whose transfer has stalled.
    pub(crate) stalled: u32,
    pub(crate) failures: FailureCounts,
    streak: Streak,
    /// Whether this core's last report says that the replica is busy.
    is_reported_busy: bool,
    /// The number of cores whose last report says so.
    busy_cores: u16,
    /// When slow start began, or `None` if the replica receives its full share.
    slow_since: Option<Instant>,
}

/// Where a request was placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    /// The request can be sent to this replica now.
    Send(ReplicaIndex),
    /// The request must wait in this replica's queue.
    Wait(ReplicaIndex),
}

/// One core's table of replicas.
#[derive(Debug)]
pub struct CoreView {
    owners: KeyOwners,
    replicas: Vec<Option<ReplicaView>>,
    loads: Vec<Load>,
    total: u32,
    changes: u64,
    max: u32,
    /// This core's portion of [`Settings::stalled_max`].
    stalled_max: u32,
    factor: u32,
    avoids_busy: bool,
    slow_start: Duration,
    /// Whether any replica is serving or is expected to serve soon.
    is_expecting: bool,
}

/// Returns this core's portion of the limit on requests in flight to a replica.
fn core_limit(max: u32, core: u16, cores: u16) -> u32 {
    let (each, rest) = (max / u32::from(cores), max % u32::from(cores));
    each + u32::from(u32::from(core) < rest)
}

/// Whether any replica may get any request, so that a busy replica can be avoided.
fn may_avoid_busy(settings: &Settings) -> bool {
    settings.config.key == KeyFrom::RequestId
        && settings.config.load_factor > 0
        && settings.rules.cookie.is_none()
}

impl CoreView {
    pub(crate) fn new(settings: &Settings, core: u16, cores: u16) -> Self {
        let config = &settings.config;
        Self {
            owners: KeyOwners::new(config.algorithm),
            replicas: Vec::new(),
            loads: Vec::new(),
            total: 0,
            changes: 0,
            max: core_limit(config.replica_max, core, cores),
            stalled_max: core_limit(settings.stalled_max, core, cores),
            factor: config.load_factor,
            avoids_busy: may_avoid_busy(settings),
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

    pub(crate) fn reload(&mut self, settings: &Settings, core: u16, cores: u16) {
        let config = &settings.config;
        self.stalled_max = core_limit(settings.stalled_max, core, cores);
        self.max = core_limit(config.replica_max, core, cores);
        (self.factor, self.slow_start) = (config.load_factor, config.timeouts.slow_start);
        self.avoids_busy = may_avoid_busy(settings);
        for load in &mut self.loads {
            load.max = self.max;
        }
        if config.algorithm != self.owners.algorithm() {
            let members: Vec<ReplicaIndex> = self.owners.members().collect();
            self.owners = KeyOwners::new(config.algorithm);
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
        (address, tls, is_http2): (Address, Option<Tls>, bool),
        is_warm: bool,
        now: Instant,
    ) {
        let index = instance.index.as_usize();
        if self.replicas.len() <= index {
            self.replicas.resize_with(index + 1, || None);
            self.loads.resize(index + 1, Load::NONE);
        }
        let is_warm = is_warm || self.slow_start.is_zero();
        let weight = if is_warm { FULL_WEIGHT } else { WEIGHT_FIRST };
        self.loads[index] = Load { max: self.max, weight, ..Load::NONE };
        self.replicas[index] = Some(ReplicaView {
            instance,
            name: name.into(),
            address_text: address.to_string().into(),
            address,
            tls,
            is_http2,
            rotation: Rotation::In,
            idle: Vec::new(),
            queue: VecDeque::new(),
            stalled: 0,
            failures: FailureCounts::default(),
            streak: Streak::None,
            is_reported_busy: false,
            busy_cores: 0,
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
        if self.replicas.get_mut(index.as_usize()).and_then(Option::take).is_some() {
            debug_assert_eq!(
                self.loads[index.as_usize()].total(),
                0,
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
        self.loads.get(index.as_usize()).copied().unwrap_or(Load::NONE)
    }

    pub(crate) fn in_flight(&self) -> u32 {
        self.loads.iter().map(|load| load.in_flight).sum()
    }

    /// Returns the highest number of requests, in flight or queued, that the replica may have after the next request is placed.
    pub(crate) fn bound(&self, index: ReplicaIndex) -> u32 {
        self.load(index).bound(mean_bound(self.total, self.owners.len(), self.factor))
    }

    /// Chooses a replica that is not in `tried`, and counts the request as in flight to that replica or queued for it. If
    /// `pinned` is given and is not in `tried`, that replica is chosen regardless of its load.
    pub(crate) fn place(
        &mut self,
        key: Key,
        pinned: Option<ReplicaIndex>,
        tried: &[ReplicaIndex],
        rng: &mut Rng,
    ) -> Option<Placement> {
        let index = match pinned {
            Some(index) if !tried.contains(&index) => index,
            _ => {
                let chosen = self.choose(key, tried, rng)?.replica;
                self.idle_instead_of(chosen, tried, rng).unwrap_or(chosen)
            }
        };
        let has_room = self.has_room(index);
        let load = &mut self.loads[index.as_usize()];
        self.total += 1;
        // A new request must not overtake the requests that are already queued.
        if load.waiting == 0 && has_room {
            load.in_flight += 1;
            Some(Placement::Send(index))
        } else {
            load.waiting += 1;
            Some(Placement::Wait(index))
        }
    }

    /// If `chosen` is busy with a long request, returns an idle replica.
    #[inline]
    fn idle_instead_of(
        &self,
        chosen: ReplicaIndex,
        tried: &[ReplicaIndex],
        rng: &mut Rng,
    ) -> Option<ReplicaIndex> {
        let is_busy = |index| self.replica(index).is_some_and(|replica| replica.busy_cores > 0);
        if !self.avoids_busy || !is_busy(chosen) || self.owners.is_empty() {
            return None;
        }
        let count = self.owners.len();
        let first = rng.below(count as u64) as usize;
        let mut others = (first..first + count.min(IDLE_CANDIDATES_MAX))
            .filter_map(|position| self.owners.member(position % count));
        others.find(|index| self.load(*index).total() == 0 && !is_busy(*index) && !tried.contains(index))
    }

    pub(crate) fn avoids_busy(&self) -> bool {
        self.avoids_busy && self.owners.len() > 1
    }

    /// Calls `report` for each replica that has become busy with this core's requests, or has ceased to be so.
    pub(crate) fn check_busy(&mut self, mut report: impl FnMut(ReplicaInstance, bool)) {
        for (replica, load) in self.replicas.iter_mut().zip(&self.loads) {
            let Some(replica) = replica else { continue };
            replica.streak = match replica.streak {
                _ if load.in_flight == 0 => Streak::None,
                Streak::None => Streak::Begun,
                Streak::Begun | Streak::Long => Streak::Long,
            };
            let is_busy = replica.streak == Streak::Long;
            if core::mem::replace(&mut replica.is_reported_busy, is_busy) != is_busy {
                report(replica.instance, is_busy);
            }
        }
    }

    /// Records a report of [`check_busy`](Self::check_busy) from any core.
    pub(crate) fn count_busy(&mut self, instance: ReplicaInstance, is_busy: bool) {
        if let Some(replica) = self.replica_mut(instance.index).filter(|replica| replica.instance == instance)
        {
            replica.busy_cores = replica.busy_cores.saturating_add_signed(if is_busy { 1 } else { -1 });
        }
    }

    /// If the replica has queued requests and is under its in-flight limit, counts one queued request as in flight instead and
    /// returns true.
    pub(crate) fn admit(&mut self, index: ReplicaIndex) -> bool {
        let has_room = self.has_room(index);
        let Some(load) = self.loads.get_mut(index.as_usize()) else { return false };
        let is_admitted = load.waiting > 0 && has_room;
        load.in_flight += u32::from(is_admitted);
        load.waiting -= u32::from(is_admitted);
        is_admitted
    }

    /// Whether the replica is under its in-flight limit.
    #[inline]
    fn has_room(&self, index: ReplicaIndex) -> bool {
        let Load { in_flight, max, .. } = self.load(index);
        in_flight < max || in_flight - max < self.stalled(index).min(self.stalled_max)
    }

    fn stalled(&self, index: ReplicaIndex) -> u32 {
        self.replica(index).map_or(0, |replica| replica.stalled)
    }

    /// Whether stalled requests may be exempt from the in-flight limit.
    pub(crate) fn exempts_stalled(&self) -> bool {
        self.stalled_max > 0
    }

    /// Whether the replica's stalled requests would fill at least half of its in-flight limit.
    pub(crate) fn has_many_stalled(&self, index: ReplicaIndex) -> bool {
        self.stalled(index) >= self.max.div_ceil(2)
    }

    /// Returns the number of the replica's stalled requests that still count towards its in-flight limit.
    pub(crate) fn excess_stalled(&self, index: ReplicaIndex) -> u32 {
        self.stalled(index).saturating_sub(self.stalled_max)
    }

    /// Whether any replica has stalled requests, or is at its in-flight limit and could gain room from finding some.
    pub(crate) fn needs_stall_checks(&self) -> bool {
        let is_full = |index| self.load(index).in_flight >= self.max;
        self.replicas()
            .any(|replica| replica.stalled > 0 || self.exempts_stalled() && is_full(replica.instance.index))
    }

    /// Stops counting a request as queued for the replica.
    pub(crate) fn cancel_wait(&mut self, index: ReplicaIndex) {
        let Some(load) = self.loads.get_mut(index.as_usize()) else { return };
        debug_assert!(load.waiting > 0, "the request was not counted as waiting");
        load.waiting = load.waiting.saturating_sub(1);
        self.total = self.total.saturating_sub(1);
    }

    pub(crate) fn choose(&mut self, key: Key, tried: &[ReplicaIndex], rng: &mut Rng) -> Option<Choice> {
        if self.owners.is_empty() {
            return self.fail_open(tried);
        }
        choose(&mut self.owners, key, &self.loads, self.total, self.factor, tried, rng)
    }

    fn fail_open(&self, tried: &[ReplicaIndex]) -> Option<Choice> {
        let ejected = self.replicas().filter(|replica| replica.rotation == Rotation::Ejected);
        let others = ejected.map(|replica| replica.instance.index).filter(|index| !tried.contains(index));
        let least = others.min_by_key(|index| self.loads[index.as_usize()].total());
        least.map(|replica| Choice { replica, reason: ChoiceReason::LeastLoaded })
    }

    /// Stops counting a request as in flight. Returns true if the replica is draining and this core has no more
    /// requests in flight to it.
    pub(crate) fn finish(&mut self, index: ReplicaIndex) -> bool {
        let Some(load) = self.loads.get_mut(index.as_usize()) else { return false };
        debug_assert!(load.in_flight > 0, "the request was not counted as in flight");
        load.in_flight = load.in_flight.saturating_sub(1);
        self.total = self.total.saturating_sub(1);
        let is_idle = load.in_flight == 0;
        let Some(replica) = self.replica_mut(index).filter(|_| is_idle) else { return false };
        replica.streak = Streak::None;
        replica.rotation == Rotation::Draining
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
        for (replica, load) in self.replicas.iter_mut().zip(&mut self.loads) {
            let Some(replica) = replica else { continue };
            let Some(since) = replica.slow_since else { continue };
            let weight =
                now.since(since).as_millis() * u128::from(FULL_WEIGHT) / self.slow_start.as_millis().max(1);
            load.weight = (weight as u32).clamp(WEIGHT_FIRST, FULL_WEIGHT);
            if load.weight == FULL_WEIGHT {
                replica.slow_since = None;
            }
        }
    }
}
