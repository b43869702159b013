//! One core's proxy, which forwards requests to replicas and responses to clients.
//!
//! Each client connection and each replica connection has one request in progress at a time. Pipelined requests stay in
//! the input buffer until the previous request has ended. A request needs no allocation: heads are rewritten into per-connection buffers,
//! and bodies are re-framed and forwarded as they arrive.
//!
//! Either side can disconnect at any moment. A forwarded request usually ends in one of three places: [`Proxy::finish_response`] when the
//! response is complete, [`Proxy::fail_upstream`] when the replica's side fails, and [`Proxy::close_client`] when the
//! client's side fails.
//!
//! A request that needs more than forwarding, such as a file or a password check, has a plan (`plan`, `steps`).
//!
//! Memory is bounded by backpressure: reading from one side pauses until the other side can accept more. The response for a
//! slow client is first buffered (`buffering`).

mod access;
mod applications;
mod authorization;
mod buffering;
mod cached_files;
mod caller;
mod change_log;
mod client;
mod compressing;
mod control_requests;
mod delivery;
mod downloads;
mod drain;
mod entity_tags;
mod error_responses;
mod failure_log;
mod fastcgi;
mod forward_auth;
mod forwarded;
mod framing;
mod guarding;
mod hang_up;
mod headers;
mod https;
mod interruptions;
mod log_entries;
mod logins;
mod lookalikes;
mod place;
mod plan;
mod private_upstreams;
mod progress;
mod queue;
mod rate_limiter;
mod replica_redirects;
mod request_values;
mod requests;
mod responses;
mod site_rules;
mod stalls;
mod steps;
mod streams;
mod timeouts;
mod uploads;
mod upstream;
mod visitor;

use crate::access_log::AccessLog;
use crate::compression::LongResponses;
use crate::config::{Config, Timeouts};
use crate::connection_table::ConnectionTable;
use crate::message::{ArchivedPoolChange, Context, Drain, LeavingStep, Survey};
use crate::metrics::RequestMetrics;
use crate::replica_id::{PoolId, ReplicaIndex, ReplicaInstance};
use crate::shortage::Starved;
use crate::timer::Timers;
use access::AdminAccess;
pub(crate) use access::SharedLogins;
use applications::{Apps, Pools};
pub(crate) use buffering::BUFFER_WORK;
use buffering::ResponseBuffers;
use cached_files::CachedFiles;
pub(crate) use caller::Caller;
pub(crate) use client::{AdminRequest, ClientPort, OwnRequest};
use client::{Client, Phase};
use drain::Shutdown;
use error_responses::DateCache;
use forward_auth::Approvals;
use interruptions::Timeout;
use logins::PasswordChecks;
use machine::{ConnId, Instant, Metrics, Rng, Seed, ShardInfo};
pub(crate) use place::Place;
pub(crate) use plan::PROXY_WORK;
use plan::{Jobs, SpoolDisk};
use private_upstreams::PrivateUpstreams;
use rate_limiter::RateLimiter;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use upstream::Upstream;

/// An application's position in this core's table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AppIndex(usize);

impl AppIndex {
    /// The nameless application with the top-level settings. Every request belongs to it until the request is routed.
    pub(crate) const DEFAULT: Self = Self(0);
}

/// A completely received request to the balancer itself.
#[derive(Debug)]
pub(crate) struct ReceivedRequest {
    pub(crate) conn: ConnId,
    pub(crate) request: OwnRequest,
    pub(crate) body: Vec<u8>,
}

/// One core's clients, and its connections to replicas.
#[derive(Debug)]
pub(crate) struct Proxy {
    /// The server-wide configuration. The configuration of each application is in `apps`.
    pub(crate) config: Config,
    pub(crate) apps: Apps,
    pub(crate) pools: Pools,
    /// The number of `ReplicaChanged` messages that this core has applied.
    pub(crate) changes: u64,
    pub(crate) metrics: RequestMetrics,
    pub(crate) access_log: AccessLog,
    pub(crate) admin_access: AdminAccess,
    clients: ConnectionTable<Client>,
    upstreams: ConnectionTable<Upstream>,
    private_upstreams: PrivateUpstreams,
    /// The requests for which no replica is available, each with its connection and its ticket, a number that identifies the queue entry. A
    /// request that already has a replica waits in that replica's queue instead.
    unplaced: VecDeque<(ConnId, u64)>,
    /// Replicas that may have both a free place and a queued request, so their queues must be checked.
    freed: Vec<(PoolId, ReplicaIndex)>,
    starved: Starved,
    next_ticket: u64,
    /// The tickets that were issued between the last two periodic checks.
    checked_tickets: Range<u64>,
    pub(crate) timers: Timers,
    pub(crate) rate_limiter: RateLimiter,
    jobs: Jobs,
    pub(crate) cached_files: CachedFiles,
    pub(crate) approvals: Approvals,
    password_checks: PasswordChecks,
    spool_disk: SpoolDisk,
    response_buffers: ResponseBuffers,
    compressing: compressing::StepQueue,
    long_responses: LongResponses,
    date: DateCache,
    /// A buffer for a request target from which the application's path prefix has been removed.
    stripped_target: String,
    rng: Rng,
    /// A buffer for writing heads before they are sent.
    scratch: Vec<u8>,
    pub(crate) received: Vec<ReceivedRequest>,
    /// Draining replicas that need not wait for any request of this core.
    pub(crate) idle: Vec<(PoolId, ReplicaInstance)>,
    /// Replicas to which requests failed too often.
    pub(crate) failing: Vec<(PoolId, ReplicaInstance)>,
    /// Set once the ports are closed.
    shutdown: Option<Shutdown>,
}

impl Proxy {
    pub(crate) fn new(shard: ShardInfo, config: &Config, seed: &Seed) -> Self {
        Self {
            config: config.clone(),
            apps: Apps::new(config),
            pools: Pools::new(config),
            changes: 0,
            metrics: RequestMetrics::new(),
            access_log: AccessLog::new(config.logs.access.as_ref(), seed.stream("access log")),
            admin_access: AdminAccess::default(),
            clients: ConnectionTable::default(),
            upstreams: ConnectionTable::default(),
            private_upstreams: PrivateUpstreams::default(),
            unplaced: VecDeque::new(),
            freed: Vec::new(),
            starved: Starved::default(),
            next_ticket: 0,
            checked_tickets: 0..0,
            timers: Timers::default(),
            rate_limiter: RateLimiter::default(),
            jobs: plan::new_jobs(),
            cached_files: CachedFiles::new(config, shard),
            approvals: forward_auth::new_client(),
            password_checks: PasswordChecks::default(),
            spool_disk: SpoolDisk::new(config),
            response_buffers: ResponseBuffers::new(config, shard),
            compressing: compressing::StepQueue::default(),
            long_responses: LongResponses::default(),
            date: DateCache::default(),
            stripped_target: String::new(),
            rng: seed.stream("keys"),
            scratch: Vec::new(),
            received: Vec::new(),
            idle: Vec::new(),
            failing: Vec::new(),
            shutdown: None,
        }
    }

    pub(crate) fn reload(&mut self, config: &Config, shard: ShardInfo) {
        self.config = config.clone();
        self.apps.reload(config);
        self.cached_files.reload(config, shard);
        self.access_log.reload(config.logs.access.as_ref());
        self.spool_disk.bytes_max = config.buffers.disk;
        self.response_buffers.reload(config, shard);
        self.clients.values_mut().for_each(|client| client.address.set_trust(&config.traffic));
        for (id, pool) in self.pools.iter_mut() {
            pool.view.reload(&self.apps[pool.app].config);
            // The in-flight limit may have been raised.
            self.freed.extend(pool.view.replicas().map(|replica| (id, replica.instance.index)));
        }
    }

    pub(crate) fn is_client(&self, conn: ConnId) -> bool {
        self.clients.get(conn).is_some()
    }

    pub(crate) fn is_upstream(&self, conn: ConnId) -> bool {
        self.upstreams.get(conn).is_some()
    }

    pub(crate) fn has_clients(&self) -> bool {
        self.clients.len() > 0
    }

    /// Writes this core's metrics. On core 0, `replicas` holds the number of serving replicas and the number of all replicas,
    /// including unhealthy ones.
    pub(crate) fn write_metrics(&self, replicas: Option<(usize, usize)>, into: &mut Metrics) {
        let waiting = self.clients.iter().filter(|(_, client)| client.phase == Phase::Queued).count();
        let clients = self
            .clients
            .iter()
            .filter(|(_, client)| client.port == ClientPort::Traffic && !client.address.is_http2)
            .count();
        let in_flight = self.pools.iter().map(|pool| pool.view.in_flight() as usize).sum();
        let gauges = [
            ("balancer_clients", "open HTTP/1 connections on the traffic port", clients),
            ("balancer_waiting", "requests queued until a replica is available", waiting),
            ("balancer_upstreams", "open connections to replicas", self.upstreams.len()),
            ("balancer_in_flight", "requests in flight to replicas", in_flight),
        ];
        into.counter("balancer_changes_total", "updates applied to the replica table", self.changes);
        self.cached_files.write_metrics(replicas.is_some(), into);
        self.metrics.write(&gauges, replicas, into);
        self.response_buffers.write_metrics(into);
        self.pools.iter().for_each(|pool| pool.responses.write(into));
        self.apps.configured().for_each(|app| app.metrics.write(&app.name, into));
        // Only core 0 reports shared counts.
        if replicas.is_some() {
            self.admin_access.write_metrics(into);
        }
    }

    /// Begins the shutdown: each connection closes after its current request.
    pub(crate) fn shut_down(&mut self, drain: Drain, cx: &mut impl Context) {
        self.shutdown = Some(Shutdown::new(drain));
        for ticket in self.rate_limiter.isolate() {
            self.on_token_response(ticket, 0, cx);
        }
        for conn in self.clients_where(|_, client| client.phase == Phase::Idle && !client.reader.has_begun())
        {
            let Some((shutdown, client)) = self.shutdown.as_ref().zip(self.clients.get(conn)) else {
                continue;
            };
            match shutdown.idle_time(client, &self.config.timeouts) {
                Some(span) => self.set_deadline(conn, cx.now() + span, cx),
                // After an orderly close, the runtime would wait for a response whose time is over.
                None if client.has_open_request(conn, cx)
                    && !drain.awaits(client, self.timeouts_of(client), cx.now()) => {}
                None => self.close_client(conn, cx),
            }
        }
    }

    /// Ends all client connections once the shutdown need not wait for any of them, or if it `is_overdue`. A request whose response has
    /// not begun gets status 503.
    pub(crate) fn continue_shutdown(&mut self, is_overdue: bool, cx: &mut impl Context) {
        let since = self.shutdown.as_ref().map(|shutdown| shutdown.drain.since);
        self.close_overdue_streams(|_, _| since, cx);
        let Some(shutdown) = &mut self.shutdown else { return };
        shutdown.report_unread(self.config.longest(|timeouts| timeouts.drain), is_overdue, cx);
        if !is_overdue && shutdown.awaits_any(&self.clients, &self.apps, cx) {
            return;
        }
        let open = self.clients_where(|conn, client| client.has_open_request(conn, cx));
        self.report_interruptions(&open, Timeout::Drain, cx);
        for conn in self.clients_where(|_, _| true) {
            match self.clients.get(conn).map(|client| client.phase) {
                Some(
                    Phase::Preparing | Phase::Buffering | Phase::Gathering | Phase::Queued | Phase::Sent,
                ) => self.reject(conn, 503, "The balancer is shutting down", cx),
                _ => self.interrupt(conn, cx),
            }
        }
    }

    fn interrupt(&mut self, conn: ConnId, cx: &mut impl Context) {
        match self.clients.get(conn) {
            // An orderly close would wait for a client that does not read.
            Some(client) if client.output.is_behind() || !cx.progress(conn).is_delivered => {
                self.abort_client(conn, cx)
            }
            Some(client) if matches!(client.phase, Phase::Responding | Phase::Tunnel) => {
                self.cut_response(conn, cx)
            }
            _ => self.close_client(conn, cx),
        }
    }

    /// Returns whether this core has requests for which a stop should keep serving.
    pub(crate) fn on_survey(&mut self, survey: &Survey, cx: &mut impl Context) -> bool {
        let app = survey.app.as_deref().map(|name| self.apps.find(name));
        // The other requests of an application can wait for its next version.
        let is_affected =
            |client: &Client| app.is_none_or(|app| app == Some(client.app) && client.upstream.is_some());
        // Without a timeout of their own, streams stay open for as long as the workers keep the replicas serving.
        let has_timeout = |proxy: &Self, client: &Client| proxy.timeouts_of(client).websocket_drain.is_some();
        let since = |proxy: &Self, client: &Client| {
            (is_affected(client) && has_timeout(proxy, client)).then_some(survey.since)
        };
        self.close_overdue_streams(since, cx);
        let is_awaited = |client: &Client| {
            is_affected(client)
                && (client.received_at <= survey.begun_by || client.has_stream())
                && cx.now() < survey.since + self.timeouts_of(client).drain
        };
        self.clients.iter().any(|(conn, client)| is_awaited(client) && client.has_open_request(conn, cx))
            || (app.is_none() && cx.is_delivering(survey.begun_by))
    }

    pub(crate) fn on_leaving(
        &mut self,
        pool: PoolId,
        index: ReplicaIndex,
        step: LeavingStep,
        cx: &mut impl Context,
    ) {
        let Some(replica) = self.pools[pool].view.replica_mut(index) else { return };
        match step {
            LeavingStep::Draining(drain) => replica.drain = Some(drain),
            LeavingStep::Stopping if replica.sent == 0 => {}
            LeavingStep::Stopping => {
                replica.is_stopped = true;
                self.close_overdue_streams(|proxy, client| Some(proxy.drain_of(client)?.since), cx);
                let open = self.clients_where(|_, client| self.replica_of(client) == Some((pool, index)));
                self.report_interruptions(&open, Timeout::Drain, cx);
            }
        }
    }

    /// Applies the timeouts to the requests of the replicas that are to be stopped, and reports the replicas that need not wait any longer.
    fn check_leaving_replicas(&mut self, cx: &mut impl Context) {
        let mut leaving = Vec::new();
        for (id, pool) in self.pools.iter_mut() {
            let busy = pool.view.replicas().filter(|replica| replica.drain.is_some() && replica.sent > 0);
            leaving.extend(busy.map(|replica| (id, replica.instance)));
        }
        if leaving.is_empty() {
            return;
        }
        self.close_overdue_streams(|proxy, client| Some(proxy.drain_of(client)?.since), cx);
        let is_awaited = |client: &&Client| {
            self.drain_of(client)
                .is_some_and(|drain| drain.awaits(client, self.timeouts_of(client), cx.now()))
        };
        let awaited = self.clients.iter().map(|(_, client)| client).filter(is_awaited);
        let needed: BTreeSet<_> = awaited.filter_map(|client| self.replica_of(client)).collect();
        leaving.retain(|(pool, instance)| !needed.contains(&(*pool, instance.index)));
        self.idle.append(&mut leaving);
    }

    /// Closes the WebSockets and event streams whose time is over. `since` returns when the stop of a stream began, if it has.
    fn close_overdue_streams(
        &mut self,
        since: impl Fn(&Self, &Client) -> Option<Instant>,
        cx: &mut impl Context,
    ) {
        for timeout in [Timeout::Drain, Timeout::WebSocketDrain] {
            let overdue = self.clients_where(|_, client| {
                let timeouts = self.timeouts_of(client);
                client.has_stream()
                    && timeouts.websocket_drain.is_some() == (timeout == Timeout::WebSocketDrain)
                    && since(self, client).is_some_and(|since| since + timeouts.stream_drain() <= cx.now())
            });
            self.report_interruptions(&overdue, timeout, cx);
            overdue.into_iter().for_each(|conn| self.interrupt(conn, cx));
        }
    }

    fn report_interruptions(&mut self, conns: &[ConnId], timeout: Timeout, cx: &mut impl Context) {
        let mut counts: BTreeMap<AppIndex, usize> = BTreeMap::new();
        for conn in conns {
            let Some(client) = self.clients.get_mut(*conn).filter(|client| client.is_traffic) else {
                continue;
            };
            if let Some(entry) = &mut client.log {
                entry.error = Some(timeout.effect().into());
                // Another request may still get a complete response, from a retry or from the balancer.
                entry.is_cut = client.phase == Phase::Tunnel;
            }
            *counts.entry(client.app).or_default() += 1;
        }
        for (app, count) in counts {
            timeout.report(&self.apps[app].name, count, cx);
        }
    }

    fn clients_where(&self, holds: impl Fn(ConnId, &Client) -> bool) -> Vec<ConnId> {
        self.clients.iter().filter(|(conn, client)| holds(*conn, client)).map(|(conn, _)| conn).collect()
    }

    fn replica_of(&self, client: &Client) -> Option<(PoolId, ReplicaIndex)> {
        self.upstreams.get(client.upstream?).map(|upstream| (upstream.pool, upstream.replica.index))
    }

    /// Returns the stop of the replica that has a client's request.
    fn drain_of(&self, client: &Client) -> Option<Drain> {
        let (pool, index) = self.replica_of(client)?;
        self.pools[pool].view.replica(index)?.drain
    }

    fn timeouts_of(&self, client: &Client) -> &Timeouts {
        &self.apps[client.app].config.timeouts
    }

    /// Returns the settings of the application or the route to which a client's current request belongs.
    fn config_of(&self, conn: ConnId) -> &Config {
        match self.clients.get(conn) {
            Some(client) => self.apps[client.app].config_for(client.plan.as_deref()),
            None => &self.config,
        }
    }

    pub(crate) fn change_pool(&mut self, id: PoolId, change: &ArchivedPoolChange, cx: &mut impl Context) {
        self.pools.change(id, change, &mut self.apps);
        self.place_unplaced(cx);
    }
}
