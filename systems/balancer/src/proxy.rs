//! The proxy of one core: requests of clients to replicas, and responses back.
//!
//! A client has one request under way at a time (pipelined ones wait unread), and a connection to a replica carries one at a
//! time. Nothing is allocated for a request: heads are rewritten into buffers that live as long as their connections, and
//! bodies are passed on as they arrive, framed anew. The hard thing is that anything may end at any moment; so a request ends in
//! one of three places: [`Proxy::finish_response`] when the response is whole, [`Proxy::fail_upstream`] when the replica's side
//! fails, and [`Proxy::close_client`] when the client's does.
//!
//! Memory is bounded: a side is paused when the other cannot take what it sends, and resumed when that has room again.

mod client;
mod connection_table;
mod control_requests;
mod error_responses;
mod forwarded;
mod hang_up;
mod headers;
mod log_entries;
mod queue;
mod requests;
mod responses;
mod retries;
mod timeouts;
mod upstream;

use crate::access_log::AccessLog;
use crate::balancing::CoreView;
use crate::config::Config;
use crate::message::Context;
use crate::metrics::RequestMetrics;
use crate::replica_id::{ReplicaIndex, ReplicaInstance};
use client::{Client, Phase};
pub(crate) use client::{ClientPort, OwnRequest};
use connection_table::ConnectionTable;
use machine::{ConnId, Metrics, Rng, Seed, ShardInfo};
use retries::RetryBudget;
use std::collections::VecDeque;
use std::time::Duration;
use upstream::Upstream;

/// How long an idle client may still send a request, after another process has taken over.
const LINGER: Duration = Duration::from_secs(1);

/// A request to the balancer itself that has arrived whole.
#[derive(Debug)]
pub(crate) struct ReceivedRequest {
    pub(crate) conn: ConnId,
    pub(crate) request: OwnRequest,
    pub(crate) body: Vec<u8>,
}

/// One core's clients, and its connections to replicas.
#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) config: Config,
    pub(crate) view: CoreView,
    pub(crate) metrics: RequestMetrics,
    pub(crate) access_log: AccessLog,
    clients: ConnectionTable<Client>,
    upstreams: ConnectionTable<Upstream>,
    /// Requests for which there is no replica: connection and ticket. Others wait in the queue of their replica.
    unplaced: VecDeque<(ConnId, u64)>,
    /// Replicas that may have more in flight than before, whose queues are to be looked at.
    freed: Vec<ReplicaIndex>,
    next_ticket: u64,
    retry_budget: RetryBudget,
    rng: Rng,
    /// Where heads are written before they are sent.
    scratch: Vec<u8>,
    pub(crate) received: Vec<ReceivedRequest>,
    /// Draining replicas that have nothing in flight from this core any more.
    pub(crate) idle: Vec<ReplicaInstance>,
    /// Replicas to which requests failed too often.
    pub(crate) failing: Vec<ReplicaInstance>,
    is_shutting_down: bool,
}

impl Proxy {
    pub(crate) fn new(shard: ShardInfo, config: &Config, seed: &Seed) -> Self {
        Self {
            config: config.clone(),
            view: CoreView::new(config, shard.core.0, shard.cores),
            metrics: RequestMetrics::new(),
            access_log: AccessLog::new(config.access_log.as_ref(), seed.stream("access log")),
            clients: ConnectionTable::default(),
            upstreams: ConnectionTable::default(),
            unplaced: VecDeque::new(),
            freed: Vec::new(),
            next_ticket: 0,
            retry_budget: RetryBudget::new(),
            rng: seed.stream("keys"),
            scratch: Vec::new(),
            received: Vec::new(),
            idle: Vec::new(),
            failing: Vec::new(),
            is_shutting_down: false,
        }
    }

    pub(crate) fn reload(&mut self, config: &Config, shard: ShardInfo) {
        self.config = config.clone();
        self.view.reload(config, shard.core.0, shard.cores);
        self.access_log.reload(config.access_log.as_ref());
        self.clients.values_mut().for_each(|client| client.address.set_trust(&config.trusted_proxies));
        // More may be in flight than before.
        self.freed.extend(self.view.replicas().map(|replica| replica.instance.index));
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

    /// Writes the metrics of this core; core 0 adds how many replicas serve and how many there should be.
    pub(crate) fn write_metrics(&self, replicas: Option<(usize, usize)>, into: &mut Metrics) {
        let waiting = self.clients.iter().filter(|(_, client)| client.phase == Phase::Queued).count();
        let clients = self.clients.iter().filter(|(_, client)| client.port == ClientPort::Traffic).count();
        let gauges = [
            ("balancer_clients", "open connections on the traffic port", clients),
            ("balancer_waiting", "requests that wait for a replica", waiting),
            ("balancer_upstreams", "open connections to replicas", self.upstreams.len()),
            ("balancer_in_flight", "requests in flight to replicas", self.view.in_flight() as usize),
            (
                "balancer_changes",
                "the same as balancer_changes_total, as a gauge",
                self.view.changes() as usize,
            ),
        ];
        into.counter("balancer_changes_total", "changes to the table of replicas", self.view.changes());
        self.metrics.write(&gauges, replicas, into);
    }

    /// Each connection ends with the request that it has. After a hot upgrade an idle one may still send a last request, if it
    /// does so soon: a client that learns from a response that the connection ends loses nothing, and one whose request crosses
    /// the close does.
    pub(crate) fn shut_down(&mut self, has_successor: bool, cx: &mut impl Context) {
        self.is_shutting_down = true;
        let is_idle = |client: &Client| client.phase == Phase::Idle && !client.reader.has_begun();
        let idle: Vec<ConnId> =
            self.clients.iter().filter(|(_, client)| is_idle(client)).map(|(conn, _)| conn).collect();
        for conn in idle {
            if has_successor {
                self.set_deadline(conn, cx.now() + LINGER, cx);
            } else {
                self.close_client(conn, cx);
            }
        }
    }

    /// Ends all client connections at the drain timeout. A request whose response has not begun gets status 503.
    pub(crate) fn disconnect_clients(&mut self, cx: &mut impl Context) {
        let clients: Vec<(ConnId, Phase)> =
            self.clients.iter().map(|(conn, client)| (conn, client.phase)).collect();
        for (conn, phase) in clients {
            match phase {
                Phase::Queued | Phase::Sent => self.reject(conn, 503, "The balancer is shutting down", cx),
                _ => self.abort_client(conn, cx),
            }
        }
    }
}
