//! The queues in which requests wait. A request waits if its replica has reached the limit of requests in flight, if no
//! replica is available, if it needs a rate limit token from another core, or if the balancer is [short](crate::shortage) of resources.

use super::Proxy;
use super::client::Phase;
use super::place::Place;
use super::rate_limiter::TOKEN_TIMEOUT;
use super::stalls::{self, Stalled};
use crate::balancing::{Placement, Waiter};
use crate::message::Context;
use crate::replica_id::{PoolId, ReplicaIndex};
use crate::rules::Bucket;
use crate::shortage::{self, Step};
use crate::timer::Timer;
use machine::shortage::ReserveRequest;
use machine::{ConnId, RuntimeRequests};
use std::time::Duration;

impl Proxy {
    /// Sends a request to a replica or queues it. If no replica is serving and none is expected to serve soon, the request
    /// gets status 503 immediately.
    pub(super) fn place(&mut self, conn: ConnId, cx: &mut impl Context) {
        let login = if self.private_upstreams.is_empty() { None } else { self.private_replica(conn, cx) };
        let Some(client) = self.clients.get_mut(conn) else { return };
        let app = &self.apps[client.app];
        // Each version of an application has its own pool of replicas. The pool is chosen again for each attempt, so a request that waits
        // during a deploy goes to the new version. A request for the canary goes to the active version if the canary is down, or if the
        // request has already failed twice.
        let canary = app.canary_for(client.key, &mut self.rng);
        let canary = canary.filter(|pool| client.attempts < 2 && self.pools[*pool].view.is_serving());
        let Some(pool) = login.map(|(pool, _)| pool).or(canary).or(app.active) else {
            return self.await_replica(conn, app.is_configured, cx);
        };
        if core::mem::replace(&mut client.pool, pool) != pool {
            client.attempts_forgiven = client.attempts;
        }
        let view = &mut self.pools[pool].view;
        let pinned = login.map(|(_, index)| index).or_else(|| client.affinity?.replica_in(view));
        let placement = view.place(client.key, pinned, client.tried(), cx.now(), &mut self.rng);
        let Some(Placement { index, has_place }) = placement else {
            return self.await_replica(conn, self.pools[pool].view.is_expecting(), cx);
        };
        self.timers.schedule(Timer::RequestCheck, stalls::CHECK_INTERVAL, cx);
        let core = cx.shard().core;
        if has_place && view.lender(index, core).is_none() {
            return self.send_request(conn, index, cx);
        }
        let ticket = self.begin_wait(conn, Some(index), cx);
        if let Some(replica) = self.pools[pool].view.replica_mut(index) {
            replica.begin_wait(conn, ticket, has_place);
        }
        if has_place {
            // The request only waits for a connection, so it must not fail because the queue timeout is short or zero.
            let timeouts = &self.config_of(conn).timeouts;
            self.set_deadline(conn, cx.now() + timeouts.connect.max(timeouts.queue), cx);
            self.deliver_place(Place { pool, index, waiter: Waiter { core, ticket } }, cx);
        } else {
            // Another core may have released a place just before the request was queued.
            self.freed.push((pool, index));
        }
    }

    fn await_replica(&mut self, conn: ConnId, is_expected: bool, cx: &mut impl Context) {
        let ticket = self.begin_wait(conn, None, cx);
        if is_expected {
            self.unplaced.push_back((conn, ticket));
        } else {
            self.send_error_response(conn, 503, "No replica is healthy", cx);
        }
    }

    pub(super) fn begin_wait(
        &mut self,
        conn: ConnId,
        queued_for: Option<ReplicaIndex>,
        cx: &mut impl Context,
    ) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let Some(client) = self.clients.get_mut(conn) else { return ticket };
        // A request that moves to another queue keeps its deadline. A request that is queued again for a retry gets a
        // new deadline.
        let is_moving = core::mem::replace(&mut client.phase, Phase::Queued) == Phase::Queued;
        client.queued_for = queued_for;
        client.ticket = ticket;
        let until = if is_moving {
            client.deadline
        } else {
            cx.now() + self.apps[client.app].config_for(client.plan.as_deref()).timeouts.queue
        };
        self.set_deadline(conn, until.max(cx.now()), cx);
        ticket
    }

    /// Sends queued requests to replicas that have gained capacity. This runs after each event and not during it, so
    /// that no request starts while the proxy is still in the middle of finishing another.
    pub(crate) fn send_queued(&mut self, cx: &mut impl Context) {
        while let Some((conn, ticket, step)) = self.starved.next() {
            self.repeat_step(conn, ticket, step, cx);
        }
        while let Some((pool, index)) = self.freed.pop() {
            while let Some(waiter) = self.pools[pool].view.admit(index) {
                self.deliver_place(Place { pool, index, waiter }, cx);
            }
        }
    }

    /// Makes a request wait because the balancer has lacked a descriptor, a port or memory for one of its steps.
    #[cold]
    pub(super) fn starve(&mut self, conn: ConnId, step: Step, cx: &mut impl Context) {
        if matches!(step, Step::Plan) {
            cx.runtime_requests().descriptor_reserve(ReserveRequest::Reclaim);
        }
        let timeouts = self.config_of(conn).timeouts;
        let Some(client) = self.clients.get_mut(conn) else { return };
        let is_first = client.starved_until.is_none();
        let until = *client.starved_until.get_or_insert(cx.now() + timeouts.connect.max(timeouts.queue));
        if is_first {
            self.report_limit(conn, "was delayed", shortage::SETTINGS, cx);
        }
        let ticket = self.begin_wait(conn, None, cx);
        self.set_deadline(conn, until.max(cx.now()), cx);
        self.starved.insert(conn, ticket, step, until);
        self.timers.schedule(Timer::Starved, shortage::RETRY_INTERVAL, cx);
    }

    pub(crate) fn retry_starved(&mut self, cx: &mut impl Context) {
        if self.starved.on_timer() {
            self.timers.schedule(Timer::Starved, shortage::RETRY_INTERVAL, cx);
        }
    }

    #[cold]
    fn repeat_step(&mut self, conn: ConnId, ticket: u64, step: Step, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn).filter(|client| client.is_waiting(ticket)) else {
            return;
        };
        // Any further queue gets a deadline of its own.
        client.phase = Phase::Preparing;
        match step {
            Step::Plan => self.proceed(conn, cx),
            Step::Placement => self.place(conn, cx),
        }
    }

    /// Sends the request that has got a place, or passes the place on to the core that must act next.
    pub(crate) fn deliver_place(&mut self, place: Place, cx: &mut impl Context) {
        let Place { pool, index, waiter } = place;
        let view = &mut self.pools[pool].view;
        let lender = view.lender(index, waiter.core);
        if waiter.core != cx.shard().core {
            if lender.is_none() || !self.lend_upstream(place, cx) {
                place.send(waiter.core, cx);
            }
            return;
        }
        let Some(replica) = view.replica_mut(index).filter(|replica| replica.is_waiting(waiter.ticket))
        else {
            return;
        };
        if let Some(lender) = lender {
            place.send(lender, cx);
        } else if let Some(conn) = replica.end_wait(waiter.ticket) {
            self.send_request(conn, index, cx);
        }
    }

    pub(crate) fn has_unplaced(&self) -> bool {
        !self.unplaced.is_empty()
    }

    /// Tries again to find a replica for the requests that had none.
    pub(crate) fn place_unplaced(&mut self, cx: &mut impl Context) {
        for _ in 0..self.unplaced.len() {
            let Some((conn, ticket)) = self.unplaced.pop_front() else { return };
            let Some(client) = self.clients.get_mut(conn) else { continue };
            if client.is_waiting(ticket) {
                client.attempts_forgiven = client.attempts;
                self.place(conn, cx);
            }
        }
    }

    /// Chooses another replica for each request in this replica's queue, because this replica takes no more requests.
    pub(super) fn redistribute_queue(&mut self, pool: PoolId, index: ReplicaIndex, cx: &mut impl Context) {
        let Some(replica) = self.pools[pool].view.replica(index) else { return };
        for (conn, ticket) in replica.waiting() {
            if self.pools[pool].view.cancel_wait(index, ticket) {
                self.freed.push((pool, index));
            }
            if let Some(client) = self.clients.get_mut(conn).filter(|client| client.is_waiting(ticket)) {
                client.queued_for = None;
                self.place(conn, cx);
            }
        }
    }

    /// Runs periodically while this core has requests at replicas.
    pub(crate) fn check_requests(&mut self, cx: &mut impl Context) {
        if self.pools.iter().any(|pool| pool.view.has_requests()) {
            self.timers.schedule(Timer::RequestCheck, stalls::CHECK_INTERVAL, cx);
        }
        self.check_leaving_replicas(cx);
        self.report_delays(cx);
        self.check_stalls(cx);
    }

    /// Reports each request that has stayed in a replica's queue from one check to the next, once.
    fn report_delays(&mut self, cx: &mut impl Context) {
        let latest = self.checked_tickets.end..self.next_ticket;
        let tickets = core::mem::replace(&mut self.checked_tickets, latest);
        let replicas = self.pools.iter().flat_map(|pool| pool.view.replicas());
        let delayed: Vec<ConnId> =
            replicas.flat_map(|replica| replica.queued_among(tickets.clone())).collect();
        for conn in delayed {
            self.report_limit(conn, "was delayed", "--replica-max", cx);
        }
    }

    /// Finds the stalled and the long-lived requests, and gives their places to queued requests.
    fn check_stalls(&mut self, cx: &mut impl Context) {
        if !self.pools.iter().any(|pool| pool.view.needs_stall_checks()) {
            return;
        }
        let stalled = Stalled::find(&mut self.upstreams, &self.clients, &mut self.pools, cx);
        self.freed.extend(stalled.replicas());
        for conn in stalled.make_room(&self.clients, &mut self.pools) {
            self.time_out_early(conn, cx);
        }
    }

    pub(super) fn request_token(&mut self, conn: ConnId, bucket: Bucket, cx: &mut impl Context) {
        if let Some(wait_ns) = self.rate_limiter.take(bucket, cx) {
            return self.admit_or_refuse(conn, wait_ns, cx);
        }
        let ticket = self.begin_wait(conn, None, cx);
        self.set_deadline(conn, cx.now() + TOKEN_TIMEOUT, cx);
        self.rate_limiter.ask_owner(conn, ticket, bucket, cx);
    }

    pub(crate) fn on_token_response(&mut self, ticket: u64, wait_ns: u64, cx: &mut impl Context) {
        if let Some(conn) = self.rate_limiter.on_response(ticket)
            && let Some(client) = self.clients.get_mut(conn)
            && client.is_waiting(ticket)
        {
            // Leave the `Queued` phase. If the request must now wait for a replica, it then gets the full queue timeout
            // instead of keeping the deadline for the token.
            client.phase = Phase::Idle;
            self.admit_or_refuse(conn, wait_ns, cx);
        }
    }

    fn admit_or_refuse(&mut self, conn: ConnId, wait_ns: u64, cx: &mut impl Context) {
        if wait_ns == 0 {
            self.proceed(conn, cx);
        } else {
            self.report_limit(conn, "was refused", "--rate-limit", cx);
            self.send_retry_later(conn, 429, "Rate limit exceeded", Duration::from_nanos(wait_ns), cx);
        }
    }
}
