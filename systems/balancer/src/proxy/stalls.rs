//! Keeps stalled transfers from using up a replica's limit on requests in flight.
//!
//! A request is *stalled* if its upload is incomplete or its download waits for the client, and the transfer has hardly
//! advanced for a second. Up to `BalancingConfig::stalled_max` such requests do not count towards a replica's limit. A request
//! that only waits for the replica's response head always counts.
//!
//! A request can be recognized as stalled only after it was sent, so the queue may hold many more that will stall. Their number
//! is large only with HTTP/2, which allows many requests on each connection. Connections therefore take turns in the queue, and
//! those that already have a stalled request go last.
//!
//! Each core checks its own requests on a timer, and only while a replica is full or has stalled requests on any core.

use super::applications::Pools;
use super::client::{Client, Phase};
use super::progress::Transfer;
use super::streams;
use super::upstream::Upstream;
use crate::balancing::{Rank, ReplicaView};
use crate::connection_table::ConnectionTable;
use crate::message::Context;
use crate::replica_id::{PoolId, ReplicaIndex};
use machine::{ConnId, Instant};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The stalled requests that one check has found.
#[derive(Default)]
pub(super) struct Stalled {
    /// The time of each request's last progress, and its client. A replica whose stalled requests are all on other cores has an empty list.
    by_replica: BTreeMap<(PoolId, ReplicaIndex), Vec<(Instant, ConnId)>>,
    /// The HTTP/2 connections that carry these requests.
    sessions: BTreeSet<SocketAddr>,
    /// The replicas that were full when the check began.
    full: BTreeSet<(PoolId, ReplicaIndex)>,
}

impl Stalled {
    pub(super) fn replicas(&self) -> impl Iterator<Item = (PoolId, ReplicaIndex)> {
        self.by_replica.keys().chain(&self.full).copied()
    }

    /// Reorders the queues of replicas with many stalled requests. Returns the clients that must time out to make room.
    pub(super) fn make_room(self, clients: &ConnectionTable<Client>, pools: &mut Pools) -> Vec<ConnId> {
        let mut victims = Vec::new();
        for ((pool, index), mut requests) in self.by_replica {
            let view = &mut pools[pool].view;
            // A few stalled requests are not the reason for a queue, so they do not change its order.
            if !view.has_many_stalled(index) {
                continue;
            }
            // Stalled requests beyond `stalled_max` keep their places, so the oldest ones must end to make room.
            let excess = view.excess_stalled(index) as usize;
            let Some(replica) = view.replica_mut(index) else { continue };
            reorder_queue(replica, clients, &self.sessions);
            let needed = replica.shared.preferred(excess);
            let cutoff = replica.shared.last_of_oldest_stalls(needed);
            requests.retain(|(advanced_at, _)| Some(*advanced_at) <= cutoff);
            requests.sort_by_key(|(advanced_at, _)| *advanced_at);
            requests.truncate(needed);
            let ended: BTreeSet<_> =
                requests.iter().filter_map(|(_, conn)| session_of(clients, *conn)).collect();
            replica.rank_queued(|conn| ended.contains(&session_of(clients, conn)?).then_some(Rank::Last));
            victims.extend(requests.into_iter().map(|(_, conn)| conn));
        }
        victims
    }

    /// Updates the progress of all transfers, and each replica's number of stalled requests. Parks the long-lived requests of full
    /// replicas.
    pub(super) fn find(
        upstreams: &mut ConnectionTable<Upstream>,
        clients: &ConnectionTable<Client>,
        pools: &mut Pools,
        cx: &impl Context,
    ) -> Self {
        let mut stalled = Self::default();
        for (id, pool) in pools.iter_mut() {
            let indices = pool.view.replicas().map(|replica| replica.instance.index);
            stalled.full.extend(indices.filter(|index| pool.view.is_full(*index)).map(|index| (id, index)));
        }
        for (_, upstream) in upstreams.iter_mut() {
            let Some(conn) = upstream.client else { continue };
            let Some(client) = clients.get(conn) else { continue };
            let view = &mut pools[upstream.pool].view;
            // Tunnels and gRPC streams are idle in normal use.
            let can_stall = view.exempts_stalled()
                && upstream.is_connected
                && client.phase != Phase::Tunnel
                && !client.is_streaming_call()
                && (upstream.is_paused || !client.body.is_done());
            if can_stall || upstream.body.as_ref().is_some_and(|body| body.missing_length().is_some()) {
                upstream.unpark(view);
            } else if stalled.full.contains(&(upstream.pool, upstream.replica.index))
                && streams::is_long_lived(upstream, client, cx.now())
            {
                upstream.park(view);
            }
            let before = upstream.transfer;
            upstream.transfer = can_stall
                .then(|| Transfer::observe(before, client.uploaded + cx.progress(conn).taken, cx.now()));
            let current = upstream.transfer.and_then(Transfer::stalled_since);
            if let Some(replica) = view.replica(upstream.replica.index) {
                replica.shared.update_stall(before.and_then(Transfer::stalled_since), current);
            }
            if let Some(since) = current {
                let requests = stalled.by_replica.entry((upstream.pool, upstream.replica.index)).or_default();
                requests.push((since, conn));
                stalled.sessions.extend(client.address.session);
            }
        }
        for (id, pool) in pools.iter_mut() {
            for replica in pool.view.replicas().filter(|replica| replica.shared.stalled() > 0) {
                stalled.by_replica.entry((id, replica.instance.index)).or_default();
            }
        }
        stalled
    }
}

fn session_of(clients: &ConnectionTable<Client>, conn: ConnId) -> Option<SocketAddr> {
    clients.get(conn)?.address.session
}

/// Ranks this core's queued requests so that connections take turns, and the `stalled` HTTP/2 connections go last.
fn reorder_queue(
    replica: &mut ReplicaView,
    clients: &ConnectionTable<Client>,
    stalled: &BTreeSet<SocketAddr>,
) {
    let mut turns: BTreeMap<SocketAddr, u32> = BTreeMap::new();
    replica.rank_queued(|conn| {
        Some(match session_of(clients, conn) {
            Some(session) if stalled.contains(&session) => Rank::Ordinary,
            Some(session) => {
                Rank::Preferred(*turns.entry(session).and_modify(|turn| *turn += 1).or_default())
            }
            None => Rank::Preferred(0),
        })
    });
}
