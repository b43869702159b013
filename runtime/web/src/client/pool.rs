//! Assigns requests to connections, and enforces their deadlines.
//!
//! A connection carries one request at a time. The connection is reused only if the whole request was written and no extra bytes followed
//! the response. A request waits only if its origin (scheme, host and port) has no idle connection and has reached
//! `origin_connections_max`.

use super::config::ClientConfig;
use super::decoder::ResponseDecoder;
use super::error::{ClientError, ClientErrorKind};
use super::request::ClientRequest;
use super::response::ClientResponse;
use super::url::NO_SCHEME;
use core::fmt;
use core::time::Duration;
use machine::{Address, ConnId, Context, Dial, DisconnectReason, Input, Instant, Metrics, TimerId, Tls};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// One timer event fails at most this many requests whose deadlines have passed. The next timer event handles the rest.
const DUE_MAX: usize = 64;

/// When there is room for at most `requests_max / RESERVE_DIVISOR` more requests, a request is admitted only if it need not wait for a
/// connection. Otherwise, the queues of a few slow origins could make the requests to all other origins fail.
const RESERVE_DIVISOR: usize = 4;

/// The number of a request. Numbers increase in the order of sending.
type ExchangeId = u64;

/// The server that a request goes to. Requests with the same origin can reuse each other's connections.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Origin {
    address: Address,
    tls_name: Option<Box<str>>,
}

/// The connections to one origin, and the requests that wait for them.
#[derive(Default)]
struct Pool {
    connection_count: usize,
    /// The most recently used connection is last.
    idle: Vec<ConnId>,
    waiting: BTreeSet<ExchangeId>,
}

/// An unfinished request and its response.
struct Exchange<T> {
    tag: T,
    origin: Origin,
    bytes: Vec<u8>,
    written: usize,
    decoder: ResponseDecoder,
    timeout: Duration,
    deadline: Instant,
    conn: Option<ConnId>,
    is_persistent: bool,
    /// Whether the request is sent again if its connection ends. This starts as true for an idempotent request. It
    /// becomes false when a new connection is dialled for the request, or when the response begins to arrive.
    may_retry: bool,
}

enum Connection {
    Dialling(ExchangeId),
    Busy(ExchangeId),
    Idle { origin: Origin, until: Instant },
}

#[derive(Default)]
struct Counts {
    requests: u64,
    failures: u64,
    retries: u64,
    dials: u64,
}

/// The HTTP client of one core. `T` is a tag of the service's choice, which is returned with the request's result.
///
/// The service forwards each of its events (`on_open`, `on_bytes` and so on) to the client's method of the same name. These methods ignore
/// connections that the client does not [own](Self::owns). After forwarding an event, and after [`send`](Self::send), the service calls
/// [`finished`](Self::finished) until it returns `None`.
///
/// A server may close an idle connection just as the client reuses it. If no byte of the response has arrived, an
/// idempotent request (such as GET, PUT or DELETE) is then sent once more, on a new connection. A POST or PATCH is never
/// sent twice.
pub struct HttpClient<T> {
    config: ClientConfig,
    exchanges: BTreeMap<ExchangeId, Box<Exchange<T>>>,
    connections: BTreeMap<ConnId, Connection>,
    pools: BTreeMap<Origin, Pool>,
    deadlines: BTreeSet<(Instant, ExchangeId)>,
    idle_deadlines: BTreeSet<(Instant, ConnId)>,
    finished: VecDeque<(T, Result<ClientResponse, ClientError>)>,
    counts: Counts,
}

impl<T> HttpClient<T> {
    /// Creates a client. It has a timer only while it has requests or connections.
    ///
    /// # Panics
    /// Panics if `origin_connections_max` is 0.
    #[must_use]
    pub fn new(config: ClientConfig) -> Self {
        assert!(config.origin_connections_max > 0, "`origin_connections_max` must be at least 1");
        Self {
            config,
            exchanges: BTreeMap::new(),
            connections: BTreeMap::new(),
            pools: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            idle_deadlines: BTreeSet::new(),
            finished: VecDeque::new(),
            counts: Counts::default(),
        }
    }

    /// Starts a request. Unless the request is cancelled, `finished` returns exactly one result for it. If the request is invalid or the
    /// client is overloaded, that result is available immediately and no event announces it, so call `finished` after this method.
    pub fn send(&mut self, mut request: ClientRequest, tag: T, cx: &mut impl Context) {
        self.counts.requests += 1;
        let id = self.counts.requests;
        // Some public APIs refuse requests without this header.
        if request.header_value("user-agent").is_none() {
            request = request.header("User-Agent", "ringwise");
        }
        if self.config.idle_timeout.is_zero() {
            request = request.header("Connection", "close");
        }
        let (origin, bytes) = match self.admit(&request) {
            Ok(admitted) => admitted,
            Err(error) => return self.report(tag, Err(error)),
        };
        let timeout = request.effective_timeout(&self.config);
        let exchange = Box::new(Exchange {
            tag,
            origin: origin.clone(),
            bytes,
            written: 0,
            decoder: request.decoder(&self.config),
            timeout,
            deadline: cx.now() + timeout,
            conn: None,
            is_persistent: request.is_persistent(),
            may_retry: request.method().is_idempotent(),
        });
        self.deadlines.insert((exchange.deadline, id));
        self.exchanges.insert(id, exchange);
        self.pools.entry(origin.clone()).or_default().waiting.insert(id);
        self.start_waiting(&origin, cx);
        self.schedule_timer(cx);
    }

    /// Returns the tag and the result of the next finished request.
    pub fn finished(&mut self) -> Option<(T, Result<ClientResponse, ClientError>)> {
        self.finished.pop_front()
    }

    /// Cancels every request whose tag satisfies `matches`, and discards its result. The server might still process a request that was
    /// already sent. The cost is linear in the number of requests.
    pub fn cancel(&mut self, mut matches: impl FnMut(&T) -> bool, cx: &mut impl Context) {
        self.finished.retain(|(tag, _)| !matches(tag));
        let matching = self.exchanges.iter().filter(|(_, exchange)| matches(&exchange.tag));
        // Aborting a request may start the next waiting request. Abort the newest first, so that no request is started
        // just before it is cancelled.
        for id in matching.map(|(id, _)| *id).rev().collect::<Vec<_>>() {
            self.abort(id, cx);
        }
    }

    /// Returns the number of requests that are unfinished or whose results `finished` has not returned yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.exchanges.len() + self.finished.len()
    }

    /// Returns whether all requests have ended and `finished` has returned all their results.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the connection belongs to this client.
    #[must_use]
    pub fn owns(&self, conn: ConnId) -> bool {
        self.connections.contains_key(&conn)
    }

    /// Handles an established connection.
    pub fn on_open(&mut self, conn: ConnId, cx: &mut impl Context) {
        if let Some(&Connection::Dialling(id)) = self.connections.get(&conn) {
            self.assign(id, conn, cx);
        }
    }

    /// Continues to write a large request.
    pub fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(&Connection::Busy(id)) = self.connections.get(&conn) else { return };
        let exchange = self.exchange(id);
        loop {
            let rest = &exchange.bytes[exchange.written..];
            let count = rest.len().min(cx.writable_bytes(conn));
            if count == 0 {
                return;
            }
            cx.write(conn, &rest[..count]);
            exchange.written += count;
        }
    }

    /// Handles bytes from a server.
    pub fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        match self.connections.get(&conn) {
            None => return,
            Some(Connection::Idle { .. }) => self.evict(conn, cx),
            Some(&(Connection::Dialling(id) | Connection::Busy(id))) => {
                let exchange = self.exchange(id);
                exchange.may_retry = false;
                match exchange.decoder.read(input) {
                    Ok(false) => return,
                    Ok(true) => self.complete(id, conn, input.bytes().is_empty(), cx),
                    Err(error) => self.fail(id, error.kind().clone(), cx),
                }
            }
        }
        input.consume(input.bytes().len());
    }

    /// Handles a connection whose server has shut down its write side.
    pub fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.on_close(conn, DisconnectReason::Closed, cx);
    }

    /// Handles a connection that has ended or could not be established.
    pub fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        match self.connections.get(&conn) {
            None => {}
            Some(Connection::Idle { .. }) => self.evict(conn, cx),
            Some(&Connection::Dialling(id)) => self.fail(id, ClientErrorKind::Connect(reason), cx),
            Some(&Connection::Busy(id)) if self.exchanges[&id].may_retry => {
                self.counts.retries += 1;
                self.connections.remove(&conn);
                cx.abort(conn);
                self.dial(id, cx);
            }
            Some(&Connection::Busy(id)) => match self.exchange(id).decoder.end(reason) {
                Ok(()) => self.complete(id, conn, false, cx),
                Err(error) => self.fail(id, error.kind().clone(), cx),
            },
        }
    }

    /// Handles a timer, and returns whether it was the client's.
    pub fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) -> bool {
        if timer != self.config.timer {
            return false;
        }
        // Failing a request may start a waiting request, which may have expired too. To avoid dialling for such a
        // request, begin with the latest of the expired deadlines.
        for _ in 0..DUE_MAX {
            let Some(&(_, id)) = self.deadlines.range(..=(cx.now(), ExchangeId::MAX)).next_back() else {
                break;
            };
            self.fail(id, ClientErrorKind::TimedOut(self.exchanges[&id].timeout), cx);
        }
        self.trim_idle(self.config.idle_max, cx);
        true
    }

    /// Closes the connections that carry no request. During a shutdown, call this once the client [is
    /// empty](Self::is_empty).
    pub fn close_idle(&mut self, cx: &mut impl Context) {
        self.trim_idle(0, cx);
    }

    /// Adds the client's metrics, whose names start with `http_client_`.
    pub fn metrics(&self, into: &mut Metrics) {
        let Counts { requests, failures, retries, dials } = self.counts;
        into.counter("http_client_requests_total", "outgoing HTTP requests", requests);
        into.counter(
            "http_client_failures_total",
            "outgoing requests that got no complete response",
            failures,
        );
        into.counter(
            "http_client_retries_total",
            "requests repeated because a reused connection ended",
            retries,
        );
        into.counter("http_client_dials_total", "connection attempts of the HTTP client", dials);
        into.gauge("http_client_unfinished", "unfinished outgoing requests", self.exchanges.len() as i64);
        into.gauge(
            "http_client_connections",
            "connections of the HTTP client",
            self.connections.len() as i64,
        );
    }

    /// Checks the request and the limits. Returns the origin and the serialized request.
    fn admit(&self, request: &ClientRequest) -> Result<(Origin, Vec<u8>), ClientError> {
        let bytes = request.to_bytes()?;
        let address = request.address().ok_or_else(|| ClientErrorKind::InvalidRequest(NO_SCHEME.into()))?;
        let origin = Origin { address: address.clone(), tls_name: request.url.tls_name.clone() };
        let free = self.config.requests_max - self.exchanges.len();
        let needs_reserve = free <= self.config.requests_max / RESERVE_DIVISOR;
        let is_full = |pool: &Pool| {
            pool.connection_count - pool.idle.len() >= self.config.origin_connections_max
                && (needs_reserve || pool.waiting.len() >= self.config.origin_waiting_max)
        };
        if free == 0 || self.pools.get(&origin).is_some_and(is_full) {
            return Err(request.error(ClientErrorKind::Overloaded));
        }
        Ok((origin, bytes))
    }

    /// Gives connections to the origin's waiting requests, and removes the pool if it is unused.
    fn start_waiting(&mut self, origin: &Origin, cx: &mut impl Context) {
        let connections_max = self.config.origin_connections_max;
        loop {
            let pool = self.pool(origin);
            if pool.idle.is_empty() && pool.connection_count >= connections_max {
                return;
            }
            let Some(id) = pool.waiting.pop_first() else { break };
            if let Some(conn) = pool.idle.pop() {
                self.assign(id, conn, cx);
            } else {
                pool.connection_count += 1;
                self.dial(id, cx);
            }
        }
        if self.pool(origin).connection_count == 0 {
            self.pools.remove(origin);
        }
    }

    fn dial(&mut self, id: ExchangeId, cx: &mut impl Context) {
        self.counts.dials += 1;
        let by = cx.now() + self.config.connect_timeout;
        let exchange = self.exchange(id);
        let Origin { address, tls_name } = exchange.origin.clone();
        let tls = tls_name.map(Tls::new);
        let conn = cx.dial(Dial { to: address, from: None, tls, by });
        exchange.conn = Some(conn);
        exchange.may_retry = false;
        self.connections.insert(conn, Connection::Dialling(id));
    }

    /// Starts to write a request to an established connection.
    fn assign(&mut self, id: ExchangeId, conn: ConnId, cx: &mut impl Context) {
        if let Some(Connection::Idle { until, .. }) = self.connections.insert(conn, Connection::Busy(id)) {
            self.idle_deadlines.remove(&(until, conn));
        }
        let exchange = self.exchange(id);
        exchange.conn = Some(conn);
        exchange.written = 0;
        self.on_writable(conn, cx);
    }

    /// Reports a response. `is_clean` is whether the connection is open and has no further input.
    fn complete(&mut self, id: ExchangeId, conn: ConnId, is_clean: bool, cx: &mut impl Context) {
        let Exchange { tag, origin, bytes, written, decoder, is_persistent, .. } = self.remove(id);
        if written < bytes.len() {
            cx.abort(conn);
            self.forget(conn, &origin);
        } else if is_clean && is_persistent && decoder.is_persistent {
            let until = cx.now() + self.config.idle_timeout;
            self.pool(&origin).idle.push(conn);
            self.idle_deadlines.insert((until, conn));
            self.connections.insert(conn, Connection::Idle { origin: origin.clone(), until });
        } else {
            cx.close(conn);
            self.forget(conn, &origin);
        }
        self.report(tag, Ok(decoder.response));
        self.start_waiting(&origin, cx);
        self.trim_idle(self.config.idle_max, cx);
    }

    fn fail(&mut self, id: ExchangeId, kind: ClientErrorKind, cx: &mut impl Context) {
        let exchange = self.abort(id, cx);
        self.report(exchange.tag, Err(ClientError::new(kind, Some(&exchange.origin.address))));
    }

    /// Removes a request, and resets its connection.
    fn abort(&mut self, id: ExchangeId, cx: &mut impl Context) -> Exchange<T> {
        let exchange = self.remove(id);
        self.pool(&exchange.origin).waiting.remove(&id);
        if let Some(conn) = exchange.conn {
            cx.abort(conn);
            self.forget(conn, &exchange.origin);
        }
        self.start_waiting(&exchange.origin, cx);
        self.schedule_timer(cx);
        exchange
    }

    /// Closes the idle connections that have expired, and then the oldest idle connections until at most `count_max` remain.
    fn trim_idle(&mut self, count_max: usize, cx: &mut impl Context) {
        while let Some(&(until, conn)) = self.idle_deadlines.first()
            && (until <= cx.now() || self.idle_deadlines.len() > count_max)
        {
            self.evict(conn, cx);
        }
        self.schedule_timer(cx);
    }

    fn evict(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(Connection::Idle { origin, until }) = self.connections.remove(&conn) else {
            unreachable!("only idle connections are evicted");
        };
        cx.close(conn);
        self.idle_deadlines.remove(&(until, conn));
        let pool = self.pool(&origin);
        pool.idle.retain(|idle| *idle != conn);
        pool.connection_count -= 1;
        self.start_waiting(&origin, cx);
        self.schedule_timer(cx);
    }

    fn forget(&mut self, conn: ConnId, origin: &Origin) {
        self.connections.remove(&conn);
        self.pool(origin).connection_count -= 1;
    }

    fn remove(&mut self, id: ExchangeId) -> Exchange<T> {
        let exchange = self.exchanges.remove(&id).expect("a request ends only once");
        self.deadlines.remove(&(exchange.deadline, id));
        *exchange
    }

    fn report(&mut self, tag: T, result: Result<ClientResponse, ClientError>) {
        self.counts.failures += u64::from(result.is_err());
        self.finished.push_back((tag, result));
    }

    fn schedule_timer(&self, cx: &mut impl Context) {
        let request = self.deadlines.first().map(|(at, _)| *at);
        let idle = self.idle_deadlines.first().map(|(at, _)| *at);
        cx.set_timer_at(self.config.timer, request.into_iter().chain(idle).min());
    }

    fn exchange(&mut self, id: ExchangeId) -> &mut Exchange<T> {
        self.exchanges.get_mut(&id).expect("connections and queues refer only to unfinished requests")
    }

    fn pool(&mut self, origin: &Origin) -> &mut Pool {
        self.pools.get_mut(origin).expect("an origin with a request or a connection has a pool")
    }
}

impl<T> Default for HttpClient<T> {
    fn default() -> Self {
        Self::new(ClientConfig::default())
    }
}

impl<T> fmt::Debug for HttpClient<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpClient")
            .field("requests", &self.len())
            .field("connections", &self.connections.len())
            .finish_non_exhaustive()
    }
}
