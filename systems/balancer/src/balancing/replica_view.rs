//! One core's entry for a replica, with the core's own idle connections and waiting requests.

use super::bounded_load::Load;
use super::shared::{Position, Rank, SharedReplica, Waiter};
use crate::message::Drain;
use crate::replica_id::ReplicaInstance;
use machine::{Address, ConnId, CoreId, Instant, Tls};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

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
    /// Set if the replica drains in order to be stopped.
    pub(crate) drain: Option<Drain>,
    /// Whether the balancer has stopped the replica, and has already reported its remaining requests as interrupted.
    pub(crate) is_stopped: bool,
    pub(crate) shared: Arc<SharedReplica>,
    pub(super) core: CoreId,
    /// The pool of idle connections, with the most recently used one last.
    pub(super) idle: Vec<ConnId>,
    /// The idle connections that belong to one visitor each, in the same order.
    pub(super) private: Vec<ConnId>,
    /// This core's waiting requests, by ticket. A request that is not in the shared queue has a place, which is on its way here.
    pub(super) waiting: BTreeMap<u64, (ConnId, Option<Position>)>,
    /// The number of requests that this core has in flight.
    pub(crate) sent: u32,
    pub(super) weight: u32,
    /// When slow start began, or `None` if the replica receives its full share.
    pub(super) slow_since: Option<Instant>,
}

impl ReplicaView {
    /// Whether the replica is draining, and this core has no more requests in flight to it.
    pub(crate) fn is_drained(&self) -> bool {
        self.rotation == Rotation::Draining && self.sent == 0
    }

    pub(super) fn load(&self, max: u32) -> Load {
        let (in_flight, waiting) = self.shared.counts();
        Load { in_flight, waiting, max, weight: self.weight }
    }

    /// Changes the pool of idle connections, and publishes its size.
    pub(crate) fn change_idle<T>(&mut self, change: impl FnOnce(&mut Vec<ConnId>) -> T) -> T {
        let result = change(&mut self.idle);
        self.shared.set_idle_connections(self.core, self.idle.len());
        result
    }

    /// Returns the idle connections, including the private ones.
    pub(crate) fn all_idle(&self) -> Vec<ConnId> {
        [&self.idle[..], &self.private].concat()
    }

    /// Records an idle private connection. If all cores together then have more than `max`, returns an older one that must be closed.
    pub(crate) fn add_private(&mut self, conn: ConnId, max: u32) -> Option<ConnId> {
        let is_full = self.shared.private_connections.fetch_add(1, Relaxed) >= max;
        let oldest = self.private.first().copied().filter(|_| is_full);
        self.private.push(conn);
        oldest
    }

    pub(crate) fn remove_private(&mut self, conn: ConnId) {
        if let Some(position) = self.private.iter().position(|other| *other == conn) {
            self.private.remove(position);
            self.shared.private_connections.fetch_sub(1, Relaxed);
        }
    }

    /// Records a request that waits in the queue, or only for a connection if it `has_place`.
    pub(crate) fn begin_wait(&mut self, conn: ConnId, ticket: u64, has_place: bool) {
        let position = (!has_place).then(|| self.shared.enqueue(Waiter { core: self.core, ticket }));
        self.waiting.insert(ticket, (conn, position));
    }

    pub(crate) fn is_waiting(&self, ticket: u64) -> bool {
        self.waiting.contains_key(&ticket)
    }

    /// Ends the wait of a request that has a place, and returns its client.
    pub(crate) fn end_wait(&mut self, ticket: u64) -> Option<ConnId> {
        self.waiting.remove(&ticket).map(|(conn, _)| conn)
    }

    /// Returns the clients and tickets of this core's waiting requests, in arrival order.
    pub(crate) fn waiting(&self) -> Vec<(ConnId, u64)> {
        self.waiting.iter().map(|(ticket, (conn, _))| (*conn, *ticket)).collect()
    }

    /// Returns the clients of this core's queued requests that have one of these tickets.
    pub(crate) fn queued_among(&self, tickets: Range<u64>) -> impl Iterator<Item = ConnId> {
        self.waiting.range(tickets).filter_map(|(_, (conn, position))| position.map(|_| *conn))
    }

    /// Ranks this core's queued requests. `rank` gets their clients in arrival order, and returns `None` for no change.
    pub(crate) fn rank_queued(&mut self, mut rank: impl FnMut(ConnId) -> Option<Rank>) {
        for (conn, position) in self.waiting.values_mut() {
            if let Some(position) = position
                && let Some(rank) = rank(*conn)
            {
                self.shared.set_rank(position, rank);
            }
        }
    }
}
