//! The TLS handshakes that are in progress on a core: the order in which they advance, the limit on their number, and
//! their metrics.

use super::connection::Connection;
use super::tls_layer::Handshake;
use crate::tls::{LinkTls, Provider};
use machine::{ConnId, Instant, Metrics};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Within this interval, a core logs each failure reason only once, and logs at most [`WARNINGS_MAX`] different
/// reasons.
const WARN_EVERY: Duration = Duration::from_secs(60);
const WARNINGS_MAX: usize = 16;

pub(crate) struct Handshakes {
    pub(super) provider: Option<Arc<dyn Provider>>,
    /// The clients whose first handshake message (the hello) has not been answered, keyed by order of arrival.
    hellos: BTreeMap<u64, ConnId>,
    /// The links that were accepted from other nodes and whose handshake can advance. Handshake steps alternate between
    /// these links and all other connections, so that neither links nor clients starve.
    links: VecDeque<ConnId>,
    prefers_link: bool,
    /// All other handshakes that can advance: those of dialled connections, and those of clients whose hello has been
    /// answered. This queue is served before `hellos`, so that new clients cannot starve these handshakes.
    queue: VecDeque<ConnId>,
    /// The accepted connections whose handshake is incomplete, keyed by order of arrival.
    accepted: BTreeMap<u64, ConnId>,
    /// The number of cores among which the limit on incomplete handshakes is divided.
    pub(crate) accepting_cores: usize,
    /// The failure reasons that were logged recently, with the time of the warning.
    warnings: BTreeMap<String, Instant>,
    warn: fn(&str),
    pub(super) completed: u64,
    failed: u64,
    evicted: u64,
}

impl Handshakes {
    pub(crate) fn new(provider: Option<Arc<dyn Provider>>, cores: u16, warn: fn(&str)) -> Self {
        Self {
            accepting_cores: cores.into(),
            hellos: BTreeMap::new(),
            links: VecDeque::new(),
            prefers_link: false,
            provider,
            queue: VecDeque::new(),
            accepted: BTreeMap::new(),
            warnings: BTreeMap::new(),
            warn,
            completed: 0,
            failed: 0,
            evicted: 0,
        }
    }

    fn accepted_max(&self) -> usize {
        self.provider.as_ref().map_or(0, |provider| provider.handshakes_max()).div_ceil(self.accepting_cores)
    }

    pub(crate) fn can_accept(&self) -> bool {
        self.provider.as_ref().is_some_and(|provider| provider.can_accept())
    }

    pub(crate) fn link_tls(&self) -> LinkTls {
        self.provider.as_ref().map_or(LinkTls::Off, |provider| provider.link_tls())
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.queue.is_empty() || !self.hellos.is_empty() || !self.links.is_empty()
    }

    /// Registers the handshake of a new client. If this core then exceeds its share of the handshakes in progress, returns
    /// the connection with the oldest handshake. The caller must drop that connection.
    pub(super) fn admit(&mut self, id: ConnId, handshake: &mut Handshake) -> Option<ConnId> {
        let number = self.accepted.last_key_value().map_or(0, |(last, _)| last + 1);
        handshake.number = Some(number);
        self.accepted.insert(number, id);
        if self.accepted.len() <= self.accepted_max() {
            return None;
        }
        self.evicted += 1;
        self.accepted.values().next().copied()
    }

    /// Schedules a step of the handshake. `is_answered` is true if this process has already sent something to the peer.
    pub(super) fn enqueue(&mut self, id: ConnId, handshake: &mut Handshake, is_answered: bool) {
        if std::mem::replace(&mut handshake.is_queued, true) {
            return;
        }
        if handshake.accepts_link {
            self.links.push_back(id);
        } else if !is_answered && let Some(number) = handshake.number {
            self.hellos.insert(number, id);
        } else {
            self.queue.push_back(id);
        }
    }

    /// Returns the handshake to advance next. Hellos are normally answered oldest first. If more than half of
    /// `accepted_max` are waiting, the newest hello is answered first. Answering the oldest would be wasted work,
    /// because new arrivals would evict that client before it could finish its handshake.
    pub(super) fn next(&mut self) -> Option<ConnId> {
        self.prefers_link = !self.prefers_link;
        if self.prefers_link && !self.links.is_empty() {
            return self.links.pop_front();
        }
        let is_overloaded = self.hellos.len() > self.accepted_max() / 2;
        self.queue.pop_front().or_else(|| {
            let hello = if is_overloaded { self.hellos.pop_last() } else { self.hellos.pop_first() };
            hello.map(|(_, id)| id).or_else(|| self.links.pop_front())
        })
    }

    /// Removes and returns the connection's handshake, if one is in progress.
    pub(super) fn take(&mut self, conn: &mut Connection) -> Option<Box<Handshake>> {
        let handshake = conn.tls.as_mut()?.handshake.take()?;
        if let Some(number) = handshake.number {
            self.accepted.remove(&number);
            self.hellos.remove(&number);
        }
        Some(handshake)
    }

    /// Frees the TLS state of a connection that has ended, including its unencrypted output.
    pub(super) fn discard_tls(&mut self, conn: &mut Connection) {
        self.failed += u64::from(self.take(conn).is_some() && conn.fd.is_some());
        conn.tls = None;
    }

    pub(super) fn warn_of_failure(&mut self, now: Instant, peer: Option<SocketAddr>, why: String) {
        let peer = || peer.map_or_else(String::new, |peer| format!(" with {peer}"));
        self.warn_once(now, why, |why| format!("a TLS connection{} failed: {why}", peer()));
    }

    /// Logs the sentence for a reason, unless that reason was logged recently.
    pub(super) fn warn_once(&mut self, now: Instant, why: String, sentence: impl FnOnce(&str) -> String) {
        self.warnings.retain(|_, at| now.since(*at) < WARN_EVERY);
        if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains_key(&why) {
            (self.warn)(&sentence(&why));
            self.warnings.insert(why, now);
        }
    }

    /// Writes this core's metrics. If `with_certificates` is true, also writes the certificate metrics. These are the
    /// same for all cores, so only one core should add them.
    pub(crate) fn write_metrics(&self, with_certificates: bool, into: &mut Metrics) {
        for (name, help, count) in [
            ("reactor_tls_handshakes_total", "completed TLS handshakes", self.completed),
            (
                "reactor_tls_handshakes_failed_total",
                "connections that ended during their TLS handshake",
                self.failed,
            ),
            (
                "reactor_tls_handshakes_evicted_total",
                "TLS handshakes dropped because too many were in progress",
                self.evicted,
            ),
        ] {
            into.counter(name, help, count);
        }
        let in_progress = self.accepted.len() as i64;
        into.gauge(
            "reactor_tls_handshakes_in_progress",
            "clients whose TLS handshake is incomplete",
            in_progress,
        );
        if with_certificates && let Some(provider) = &self.provider {
            provider.metrics(into);
        }
    }
}
