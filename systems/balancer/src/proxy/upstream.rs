//! Connections to replicas. Each carries one request, is idle in its replica's connection pool, or is kept for one visitor
//! (`private_upstreams`). A `PoolId` refers to a different kind of pool: the replicas of one version of an application.

use super::Proxy;
use super::client::{ATTEMPTS_MAX, Client, Phase};
use super::place::Place;
use super::private_upstreams::{Owner, names_connection_login};
use super::progress::Transfer;
use crate::balancing::{CoreView, Key, ReplicaView, Rotation};
use crate::config::{KeyFrom, response_limits};
use crate::http2::is_stream;
use crate::message::Context;
use crate::replica_id::{PoolId, ReplicaIndex, ReplicaInstance};
use crate::shortage::{OUT_OF_RESOURCES, Step};
use machine::shortage::IDLE_MIN;
use machine::{ConnId, DisconnectReason, Instant, Parcel};
use std::time::Duration;
use wire::fastcgi::ResponseDecoder;
use wire::http::{Body, ResponseHead, ResponseReader};

/// A replica is assumed to keep an idle connection open for at least this long. gunicorn closes idle connections after
/// two seconds, and Node after five.
const FRESH: Duration = Duration::from_secs(1);

const UNANSWERED: &str = "The replica closed the connection without a response";

#[derive(Debug)]
pub(super) struct Upstream {
    pub(super) pool: PoolId,
    pub(super) replica: ReplicaInstance,
    /// The client whose request is on this connection, or `None` if the connection is idle.
    pub(super) client: Option<ConnId>,
    /// The only visitor whom the connection may serve, if there is one.
    pub(super) owner: Option<Box<Owner>>,
    /// The fingerprint of the TLS settings with which the connection was opened.
    pub(super) trust: u64,
    pub(super) reader: ResponseReader,
    /// Set if the replica speaks FastCGI.
    pub(super) fastcgi: Option<Box<ResponseDecoder>>,
    /// The response's body, once its head has arrived.
    pub(super) body: Option<Body>,
    /// Whether the response body is forwarded to the client in chunked encoding.
    pub(super) is_chunked: bool,
    /// The trailers received so far after a chunked body.
    pub(super) trailers: Vec<u8>,
    /// The time until which the response head is held back to wait for the first chunk.
    pub(super) first_chunk_by: Option<Instant>,
    /// Whether another request may follow on the connection.
    pub(super) keep_alive: bool,
    /// Whether a response has broken a rule of HTTP. The connection is then not reused.
    pub(super) is_sloppy: bool,
    pub(super) is_connected: bool,
    /// The connection was taken from the pool, so the replica may have closed it just as the request was sent.
    pub(super) is_reused: bool,
    pub(super) is_paused: bool,
    /// The progress of the current request, if the last check for stalls found that it could stall.
    pub(super) transfer: Option<Transfer>,
    /// Whether the current request has given up its place. See `streams`.
    pub(super) is_parked: bool,
    idle_since: Instant,
}

impl Upstream {
    pub(super) fn new(
        pool: PoolId,
        replica: ReplicaInstance,
        trust: u64,
        client: ConnId,
        now: Instant,
    ) -> Self {
        Self {
            pool,
            replica,
            client: Some(client),
            owner: None,
            trust,
            reader: ResponseReader::without_merging(response_limits()),
            fastcgi: None,
            body: None,
            is_chunked: false,
            trailers: Vec::new(),
            first_chunk_by: None,
            keep_alive: false,
            is_sloppy: false,
            is_connected: false,
            is_reused: false,
            is_paused: false,
            transfer: None,
            is_parked: false,
            idle_since: now,
        }
    }

    /// Gives up the request's place, unless the limit is strict. Returns whether that has freed a place.
    pub(super) fn park(&mut self, view: &CoreView) -> bool {
        let can_park = view.exempts_stalled() && !self.is_parked;
        if can_park {
            self.is_parked = true;
            view.park(self.replica.index);
        }
        can_park
    }

    pub(super) fn unpark(&mut self, view: &CoreView) {
        if core::mem::take(&mut self.is_parked) {
            view.unpark(self.replica.index);
        }
    }

    /// Handles a response with status 401 on the connection `conn`. `visitor` is the real connection of `client`.
    #[cold]
    pub(super) fn on_challenge(
        &mut self,
        conn: ConnId,
        head: &ResponseHead<'_>,
        visitor: ConnId,
        client: &Client,
    ) {
        // A shared stream cannot become private, because its session carries other streams. The login itself will get its own session.
        let can_be_private = self.owner.is_some() || !(is_stream(conn) || client.is_fastcgi());
        if can_be_private && head.fields.all("www-authenticate").any(names_connection_login) {
            self.owner.get_or_insert_with(|| Owner::new(visitor, client)).is_challenged = true;
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.body.as_ref().is_some_and(Body::is_done)
    }
}

/// Whether the request can be retried. A retry requires that none of the body has been sent and that attempts are left. The
/// request must also be idempotent, unless the connection was never established.
fn can_retry(client: &Client, was_connected: bool) -> bool {
    !client.is_body_sent && (client.is_idempotent || !was_connected) && client.attempts < ATTEMPTS_MAX
}

impl Proxy {
    pub(crate) fn on_upstream_open(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.get_mut(conn) else { return };
        upstream.is_connected = true;
        if let Some(replica) = self.pools[upstream.pool].view.replica(upstream.replica.index) {
            replica.shared.failures.on_connected();
        }
        if let Some(client) = upstream.client {
            self.resume_client(client, cx);
        }
    }

    pub(crate) fn on_upstream_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.get_mut(conn) else { return };
        let Some(client) = upstream.client else { return self.end_upstream(conn, cx) };
        if self.clients.get(client).is_some_and(|client| client.phase == Phase::Tunnel) {
            return cx.close_write(client);
        }
        // FastCGI has a record for the end of a response.
        if upstream.fastcgi.is_some() {
            return self.fail_upstream(conn, UNANSWERED, cx);
        }
        self.end_response_body(conn, cx);
    }

    /// Handles the end of a replica's output, which completes a response that has no framing.
    pub(super) fn end_response_body(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.get_mut(conn) else { return };
        let Some((to, client)) = upstream.client.and_then(|to| Some((to, self.clients.get_mut(to)?))) else {
            return;
        };
        match upstream.body.as_mut().map(Body::end) {
            Some(Ok(())) => {
                upstream.keep_alive = false;
                client.write_response_body(to, &[], upstream.is_chunked, Some(&[]), cx);
                self.finish_response(conn, to, cx);
            }
            Some(Err(_)) | None => self.fail_upstream(conn, UNANSWERED, cx),
        }
    }

    pub(crate) fn on_upstream_close(
        &mut self,
        conn: ConnId,
        reason: DisconnectReason,
        cx: &mut impl Context,
    ) {
        let Some(upstream) = self.upstreams.get(conn) else { return };
        let Some(client) = upstream.client else { return self.end_upstream(conn, cx) };
        let message = match reason {
            DisconnectReason::Untrusted => "The TLS connection to the replica failed",
            DisconnectReason::Exhausted if upstream.is_connected => OUT_OF_RESOURCES,
            DisconnectReason::Exhausted => return self.postpone_dial(conn, client, cx),
            _ if upstream.is_connected => UNANSWERED,
            _ => "The replica cannot be reached",
        };
        if upstream.is_connected {
            return self.fail_upstream(conn, message, cx);
        }
        let Upstream { pool, replica: instance, .. } = *upstream;
        if reason == DisconnectReason::TimedOut {
            self.report_limit(client, "could not reach its replica", "--connect-timeout", cx);
        }
        let health = &self.apps[self.pools[pool].app].config.health;
        if let Some(replica) = self.pools[pool].view.replica(instance.index)
            && replica.shared.failures.on_connect_failed(health)
        {
            self.failing.push((pool, instance));
        }
        self.fail_upstream(conn, message, cx);
    }

    /// Takes back an attempt for which the balancer has lacked a descriptor, a port or memory. The replica has seen nothing of it.
    #[cold]
    fn postpone_dial(&mut self, conn: ConnId, to: ConnId, cx: &mut impl Context) {
        self.end_upstream(conn, cx);
        let Some(client) = self.clients.get_mut(to) else { return };
        client.upstream = None;
        client.attempts -= 1;
        // Another replica may have an idle connection or a free port.
        if client.affinity.is_none() && self.apps[client.app].config.balancing.key == KeyFrom::RequestId {
            client.key = Key::random(&mut self.rng);
        }
        self.starve(to, Step::Placement, cx);
    }

    /// Counts a replica's consecutive 5xx responses. At the configured limit, the replica is reported to core 0 as failing.
    pub(super) fn count_response(&mut self, pool: PoolId, index: ReplicaIndex, is_error: bool) {
        let health = &self.apps[self.pools[pool].app].config.health;
        if health.eject_after_5xx > 0
            && let Some(replica) = self.pools[pool].view.replica(index)
            && replica.shared.failures.on_response(is_error, health)
        {
            self.failing.push((pool, replica.instance));
        }
    }

    /// Puts a connection back into the pool after a response. A connection that cannot be reused is closed instead.
    pub(super) fn release_upstream(
        &mut self,
        conn: ConnId,
        is_request_complete: bool,
        cx: &mut impl Context,
    ) {
        let Some(upstream) = self.upstreams.get_mut(conn) else { return };
        if !is_request_complete || !upstream.keep_alive || upstream.is_sloppy {
            return self.end_upstream(conn, cx);
        }
        let Upstream { pool, replica: instance, .. } = *upstream;
        let transfer = upstream.transfer.take();
        let is_parked = core::mem::take(&mut upstream.is_parked);
        upstream.client = None;
        upstream.body = None;
        upstream.trailers.clear();
        upstream.idle_since = cx.now();
        if upstream.is_paused {
            upstream.is_paused = false;
            cx.resume(conn);
        }
        if upstream.owner.is_none() {
            self.starved.on_release();
        }
        self.keep_idle(conn, pool, instance, cx);
        self.finish_request(pool, instance, transfer, is_parked);
    }

    fn keep_idle(&mut self, conn: ConnId, pool: PoolId, instance: ReplicaInstance, cx: &mut impl Context) {
        let view = &mut self.pools[pool].view;
        let private_max = view.connections_max();
        let is_serving = |replica: &&mut ReplicaView| {
            replica.instance == instance && replica.rotation != Rotation::Draining
        };
        let Some(replica) = view.replica_mut(instance.index).filter(is_serving) else {
            return self.end_upstream(conn, cx);
        };
        let Some(owner) = self.upstreams.get(conn).and_then(|upstream| upstream.owner.as_deref()) else {
            return replica.change_idle(|idle| idle.push(conn));
        };
        self.private_upstreams.insert(conn, owner);
        if let Some(oldest) = replica.add_private(conn, private_max) {
            self.end_upstream(oldest, cx);
        }
    }

    /// Returns the replica of the request's application at which its visitor is logged in.
    #[cold]
    pub(super) fn private_replica(&self, conn: ConnId, cx: &impl Context) -> Option<(PoolId, ReplicaIndex)> {
        let client = self.clients.get(conn)?;
        let to = self.private_upstreams.find(cx.carrier(conn), client, |to| {
            let Upstream { pool, replica, owner, .. } = self.upstreams.get(to)?;
            let is_in = self.pools[*pool].view.replica(replica.index)?.rotation == Rotation::In;
            owner.as_deref().filter(|_| is_in && self.apps[client.app].serves_from(*pool))
        })?;
        self.upstreams.get(to).map(|upstream| (upstream.pool, upstream.replica.index))
    }

    /// Takes the visitor's idle connection to a replica. It is used however long it has been idle, because no other connection has the login.
    #[cold]
    pub(super) fn take_private(
        &mut self,
        conn: ConnId,
        pool: PoolId,
        index: ReplicaIndex,
        is_http2: bool,
        cx: &impl Context,
    ) -> Option<ConnId> {
        let wanted = (pool, index, is_http2, self.trust_of(pool));
        let to = self.private_upstreams.find(cx.carrier(conn), self.clients.get(conn)?, |to| {
            let Upstream { pool, replica, trust, owner, .. } = self.upstreams.get(to)?;
            owner.as_deref().filter(|_| (*pool, replica.index, is_stream(to), *trust) == wanted)
        })?;
        let owner = self.upstreams.get_mut(to)?.owner.as_deref_mut()?;
        owner.is_challenged = false;
        self.private_upstreams.remove(to, owner);
        self.pools[pool].view.replica_mut(index)?.remove_private(to);
        Some(to)
    }

    /// Closes the idle private connections of a visitor whose real connection has ended.
    pub(crate) fn close_private_upstreams(&mut self, visitor: ConnId, cx: &mut impl Context) {
        for conn in self.private_upstreams.remove_visitor(visitor) {
            self.end_upstream(conn, cx);
        }
    }

    pub(crate) fn has_private_upstreams(&self, visitor: ConnId) -> bool {
        self.private_upstreams.has_visitor(visitor)
    }

    /// Sends a place to its request's core together with an idle connection. Returns false if there is no connection that can move.
    pub(super) fn lend_upstream(&mut self, place: Place, cx: &mut impl Context) -> bool {
        let replica = self.pools[place.pool].view.replica_mut(place.index);
        let Some(conn) = replica.and_then(|replica| replica.change_idle(Vec::pop)) else { return false };
        let Some(upstream) = self.upstreams.remove(conn) else { return false };
        let state = Parcel::new((place, upstream), size_of::<Upstream>());
        cx.transfer_connection(conn, place.waiter.core, state).inspect_err(|_| cx.close(conn)).is_ok()
    }

    /// Receives the place from [`Self::lend_upstream`], and the connection unless it has ended on the way.
    pub(crate) fn on_upstream_lent(&mut self, conn: Option<ConnId>, state: Parcel, cx: &mut impl Context) {
        let (place, upstream): (Place, Box<Upstream>) =
            state.open().expect("only idle upstreams are transferred");
        if let Some(conn) = conn {
            let instance = upstream.replica;
            self.upstreams.insert(conn, *upstream);
            self.keep_idle(conn, place.pool, instance, cx);
        }
        self.deliver_place(place, cx);
    }

    /// Ends a connection to a replica, and its request if it has one. A connection with a request is reset. An idle
    /// connection is closed gracefully, because many applications write a log message if an idle connection is reset.
    pub(super) fn end_upstream(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.remove(conn) else { return };
        if upstream.client.is_some() {
            if upstream.is_connected {
                self.starved.on_release();
            }
            cx.abort(conn);
            return self.finish_request(
                upstream.pool,
                upstream.replica,
                upstream.transfer,
                upstream.is_parked,
            );
        }
        cx.close(conn);
        if let Some(owner) = &upstream.owner {
            self.private_upstreams.remove(conn, owner);
        }
        if let Some(replica) = self.pools[upstream.pool].view.replica_mut(upstream.replica.index) {
            replica.change_idle(|idle| idle.retain(|other| *other != conn));
            replica.remove_private(conn);
        }
    }

    /// Takes a usable connection from the replica's connection pool. After a connection has been idle for about a second, the
    /// server might close it at any moment. A request that cannot be retried therefore only uses a connection that was
    /// idle for less than [`FRESH`].
    pub(super) fn take_idle(
        &mut self,
        pool: PoolId,
        index: ReplicaIndex,
        can_repeat: bool,
        is_http2: bool,
        cx: &mut impl Context,
    ) -> Option<ConnId> {
        let conn = self.pools[pool].view.replica_mut(index)?.change_idle(Vec::pop)?;
        let upstream = self.upstreams.get(conn)?;
        let idle = cx.now().since(upstream.idle_since);
        if idle < self.config.timeouts.idle
            && (can_repeat || idle < FRESH)
            && is_stream(conn) == is_http2
            && upstream.trust == self.trust_of(pool)
        {
            return Some(conn);
        }
        // Close the unusable connection. The caller opens a new one in its place, so the pool does not grow.
        self.end_upstream(conn, cx);
        None
    }

    /// Returns the fingerprint of a pool's current TLS settings.
    pub(super) fn trust_of(&self, pool: PoolId) -> u64 {
        self.apps[self.pools[pool].app].config.replicas.trust.fingerprint
    }

    fn finish_request(
        &mut self,
        pool: PoolId,
        instance: ReplicaInstance,
        transfer: Option<Transfer>,
        is_parked: bool,
    ) {
        if let Some(since) = transfer.and_then(Transfer::stalled_since)
            && let Some(replica) = self.pools[pool].view.replica(instance.index)
        {
            replica.shared.update_stall(Some(since), None);
        }
        if self.pools[pool].view.finish(instance.index, is_parked) {
            self.freed.push((pool, instance.index));
        }
        if self.pools[pool].view.replica(instance.index).is_some_and(ReplicaView::is_drained) {
            self.idle.push((pool, instance));
        }
    }

    /// Ends connections to replicas that were idle for `timeout`.
    pub(crate) fn close_idle_upstreams(&mut self, timeout: Duration, cx: &mut impl Context) {
        let now = cx.now();
        let is_old = |upstream: &Upstream| {
            // A visitor's own connection may be between two steps of a login.
            let timeout = if upstream.owner.is_some() { timeout.max(IDLE_MIN) } else { timeout };
            upstream.client.is_none() && now.since(upstream.idle_since) >= timeout
        };
        let old: Vec<ConnId> =
            self.upstreams.iter().filter(|(_, upstream)| is_old(upstream)).map(|(conn, _)| conn).collect();
        old.into_iter().for_each(|conn| self.end_upstream(conn, cx));
    }

    /// Stops new requests to a replica. Core 0 is notified once this core has no more requests in flight to the replica.
    pub(crate) fn drain_replica(&mut self, pool: PoolId, index: ReplicaIndex, cx: &mut impl Context) {
        self.pools[pool].view.set_rotation(index, Rotation::Draining);
        self.redistribute_queue(pool, index, cx);
        let Some(replica) = self.pools[pool].view.replica_mut(index) else { return };
        let (instance, idle) = (replica.instance, replica.all_idle());
        idle.into_iter().for_each(|conn| self.end_upstream(conn, cx));
        if self.pools[pool].view.replica(index).is_some_and(ReplicaView::is_drained) {
            self.idle.push((pool, instance));
        }
    }

    /// Removes a replica. Its requests in flight are retried if possible.
    pub(crate) fn remove_replica(&mut self, pool: PoolId, index: ReplicaIndex, cx: &mut impl Context) {
        self.pools[pool].view.set_rotation(index, Rotation::Draining);
        self.redistribute_queue(pool, index, cx);
        let to_replica = self
            .upstreams
            .iter()
            .filter(|(_, upstream)| upstream.pool == pool && upstream.replica.index == index);
        let conns: Vec<ConnId> = to_replica.map(|(conn, _)| conn).collect();
        for conn in conns {
            self.fail_upstream(conn, "The replica died", cx);
        }
        self.pools[pool].view.remove(index);
        self.idle.retain(|(other, instance)| (*other, instance.index) != (pool, index));
    }

    /// Handles a failure on the replica's side by retrying the request or reporting the failure to the client.
    pub(super) fn fail_upstream(&mut self, conn: ConnId, why: &str, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.get(conn) else { return };
        let (to, was_connected) = (upstream.client, upstream.is_connected);
        let pool = upstream.pool;
        let config = &self.apps[self.pools[pool].app].config;
        let has_sessions = config.balancing.key.identifies_client() || config.rules.cookie.is_some();
        let keeps_replica = upstream.is_reused && has_sessions;
        let replica = self.pools[pool].view.replica(upstream.replica.index);
        let is_stopped = replica.is_some_and(|replica| replica.is_stopped);
        self.end_upstream(conn, cx);
        let Some(to) = to else { return };
        let Some(client) = self.clients.get_mut(to) else { return };
        client.upstream = None;
        match client.phase {
            Phase::Sent
                if can_retry(client, was_connected) && self.pools[pool].view.shared.retry_budget.spend() =>
            {
                self.metrics.retries += 1;
                // The failure may only mean that the replica closed an idle pooled connection. In that case the replica
                // is healthy and may still hold the application's session state for this client, so the second attempt is allowed to use
                // the same replica.
                if keeps_replica && client.attempts == 1 {
                    client.attempts_forgiven = 1;
                }
                self.place(to, cx);
            }
            Phase::Sent if is_stopped => {
                self.metrics.count_error(502);
                self.send_refusal(
                    to,
                    502,
                    "The balancer stopped the replica before the request had finished",
                    cx,
                );
            }
            Phase::Responding if is_stopped => self.cut_response(to, cx),
            Phase::Sent => self.send_error_response(to, 502, why, cx),
            Phase::Tunnel => self.close_client(to, cx),
            Phase::Responding => {
                self.log_failure(to, format_args!("a response was cut short"), why, cx);
                self.cut_response(to, cx);
            }
            Phase::Idle
            | Phase::Preparing
            | Phase::Buffering
            | Phase::Gathering
            | Phase::Queued
            | Phase::ReceivingOwn
            | Phase::AwaitingOwn => {}
        }
    }
}
