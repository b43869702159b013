//! Keeps stalled transfers from using up a replica's limit on requests in flight.
//!
//! A request is *stalled* if its upload is incomplete or its download waits for the client, and the transfer has hardly
//! advanced for [`STALLED_AFTER`]. Up to `Settings::stalled_max` such requests do not count towards a replica's limit. A request
//! that only waits for the replica's response always counts.
//!
//! A request can be recognized as stalled only after it was sent, so the queue may hold many more that will stall. Their number
//! is large only with HTTP/2, which allows many requests on each connection. Connections therefore take turns in the queue, and
//! those that already have a stalled request go last.
//!
//! The checks run on a timer, and only while a replica is full or has stalled requests.

use super::Proxy;
use super::client::Phase;
use crate::message::Context;
use crate::replica_id::{PoolId, ReplicaIndex};
use machine::{ConnId, Instant, TimerId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// The service's timer for [`Proxy::check_stalls`].
pub(crate) const STALL_CHECK: TimerId = TimerId(7);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A transfer is stalled if it has advanced by less than [`PROGRESS_MIN`] bytes in this time.
const STALLED_AFTER: Duration = Duration::from_secs(1);
const PROGRESS_MIN: u64 = 1024;

/// The last progress of a transfer that the checks have seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    bytes: u64,
    advanced_at: Instant,
    pub(super) is_stalled: bool,
}

impl Transfer {
    fn observe(before: Option<Self>, bytes: u64, now: Instant) -> Self {
        match before.filter(|before| bytes.abs_diff(before.bytes) < PROGRESS_MIN) {
            Some(before) => Self { is_stalled: now.since(before.advanced_at) >= STALLED_AFTER, ..before },
            None => Self { bytes, advanced_at: now, is_stalled: false },
        }
    }
}

/// The stalled requests that one check has found.
#[derive(Default)]
struct Stalled {
    /// The time of each request's last progress, and its client.
    by_replica: BTreeMap<(PoolId, ReplicaIndex), Vec<(Instant, ConnId)>>,
    /// The HTTP/2 connections that carry these requests.
    sessions: BTreeSet<SocketAddr>,
}

impl Proxy {
    pub(super) fn schedule_stall_check(&mut self, cx: &mut impl Context) {
        if !core::mem::replace(&mut self.is_stall_check_due, true) {
            cx.set_timer(STALL_CHECK, CHECK_INTERVAL);
        }
    }

    /// Finds the stalled requests, and gives their places to queued requests.
    pub(crate) fn check_stalls(&mut self, cx: &mut impl Context) {
        self.is_stall_check_due = false;
        let Stalled { by_replica, sessions } = self.find_stalled(cx);
        for ((pool, index), mut requests) in by_replica {
            self.freed.push((pool, index));
            // A few stalled requests are not the reason for a queue, so they do not change its order.
            if !self.pools[pool].view.has_many_stalled(index) {
                continue;
            }
            let preferred = self.reorder_queue(pool, index, &sessions);
            // Stalled requests beyond `stalled_max` keep their places, so the oldest ones must end to make room.
            let excess = self.pools[pool].view.excess_stalled(index) as usize;
            requests.sort_by_key(|(advanced_at, _)| *advanced_at);
            for (_, conn) in requests.into_iter().take(excess.min(preferred)) {
                self.time_out_early(conn, cx);
            }
        }
        if self.pools.iter().any(|pool| pool.view.needs_stall_checks()) {
            self.schedule_stall_check(cx);
        }
    }

    /// Updates the progress of all transfers, and each replica's number of stalled requests.
    fn find_stalled(&mut self, cx: &impl Context) -> Stalled {
        let mut stalled = Stalled::default();
        for (_, upstream) in self.upstreams.iter_mut() {
            let Some(conn) = upstream.client else { continue };
            let Some(client) = self.clients.get(conn) else { continue };
            let view = &mut self.pools[upstream.pool].view;
            // Tunnels and gRPC streams are idle in normal use.
            let can_stall = view.exempts_stalled()
                && upstream.is_connected
                && client.phase != Phase::Tunnel
                && !client.is_streaming_call()
                && (upstream.is_paused || !client.body.is_done());
            let before = upstream.transfer;
            upstream.transfer = can_stall
                .then(|| Transfer::observe(before, client.uploaded + cx.progress(conn).taken, cx.now()));
            let current = upstream.transfer.filter(|transfer| transfer.is_stalled);
            if let Some(replica) = view.replica_mut(upstream.replica.index) {
                replica.stalled += u32::from(current.is_some());
                replica.stalled -= u32::from(before.is_some_and(|transfer| transfer.is_stalled));
            }
            if let Some(transfer) = current {
                let requests = stalled.by_replica.entry((upstream.pool, upstream.replica.index)).or_default();
                requests.push((transfer.advanced_at, conn));
                stalled.sessions.extend(client.address.session);
            }
        }
        stalled
    }

    /// Sorts a replica's queue so that connections take turns, and moves the requests of the `stalled` HTTP/2 connections to
    /// the end. Returns the number of requests before them.
    fn reorder_queue(&mut self, pool: PoolId, index: ReplicaIndex, stalled: &BTreeSet<SocketAddr>) -> usize {
        let Some(replica) = self.pools[pool].view.replica_mut(index) else { return 0 };
        let mut turns: BTreeMap<SocketAddr, u32> = BTreeMap::new();
        let (mut preferred, mut last) = (Vec::new(), Vec::new());
        for entry @ (conn, ticket) in replica.queue.drain(..) {
            let Some(client) = self.clients.get(conn).filter(|client| client.is_waiting(ticket)) else {
                continue;
            };
            match client.address.session {
                Some(session) if stalled.contains(&session) => last.push(entry),
                Some(session) => {
                    preferred.push((*turns.entry(session).and_modify(|turn| *turn += 1).or_default(), entry));
                }
                None => preferred.push((0, entry)),
            }
        }
        // The sort is stable, so the requests of one turn keep their order.
        preferred.sort_by_key(|(turn, _)| *turn);
        replica.queue.extend(preferred.iter().map(|(_, entry)| *entry).chain(last));
        preferred.len()
    }
}
