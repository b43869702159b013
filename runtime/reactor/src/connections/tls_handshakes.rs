//! TLS handshakes. A handshake costs as much as a hundred requests, so its input waits in a queue, and each turn spends
//! only a limited time on that queue. The service receives `on_open` when the handshake is complete.

use super::connection::{Connection, Owner, ReadHalf};
use super::tls_layer::{Handshake, TlsLayer};
use crate::context::{CoreContext, PendingEvent};
use crate::timers::{RuntimeTimer, clock};
use crate::tls::{LinkTls, Provider, Purpose, Status};
use crate::turn::Core;
use machine::{ConnId, DisconnectReason, Instant, Metrics, Opened, Service, TlsRole};
use socket2::SockRef;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// A turn starts no further handshake step after it has spent this long on handshakes.
const TURN_BUDGET: Duration = Duration::from_millis(1);
/// The time that a client or another node has to complete its handshake. A dial has its own deadline.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The content type of a handshake record, which is the first byte that every TLS client sends.
const HANDSHAKE_RECORD: u8 = 0x16;
/// A core logs each reason for a failure once in this interval, and at most [`WARNINGS_MAX`] reasons.
const WARN_EVERY: Duration = Duration::from_secs(60);
const WARNINGS_MAX: usize = 16;

pub(crate) struct Handshakes {
    provider: Option<Arc<dyn Provider>>,
    /// The clients whose hello has not been answered, by their number.
    hellos: BTreeMap<u64, ConnId>,
    /// The other handshakes that can take a step. They go first, so that new clients cannot starve them.
    queue: VecDeque<ConnId>,
    /// The accepted connections whose handshake is incomplete, by their number.
    accepted: BTreeMap<u64, ConnId>,
    accepted_max: usize,
    /// The reasons that were logged recently, with the time of the warning.
    warnings: BTreeMap<String, Instant>,
    warn: fn(&str),
    completed: u64,
    failed: u64,
    evicted: u64,
}

impl Handshakes {
    pub(crate) fn new(provider: Option<Arc<dyn Provider>>, cores: u16, warn: fn(&str)) -> Self {
        Self {
            accepted_max: provider
                .as_ref()
                .map_or(0, |provider| provider.handshakes_max())
                .div_ceil(cores.into()),
            hellos: BTreeMap::new(),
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

    pub(crate) fn can_accept(&self) -> bool {
        self.provider.as_ref().is_some_and(|provider| provider.can_accept())
    }

    pub(crate) fn link_tls(&self) -> LinkTls {
        self.provider.as_ref().map_or(LinkTls::Off, |provider| provider.link_tls())
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.queue.is_empty() || !self.hellos.is_empty()
    }

    /// Returns the handshake to advance next. Near the limit, the newest hello is answered first, because the oldest
    /// clients would be dropped before they could finish.
    fn next(&mut self) -> Option<ConnId> {
        let is_overloaded = self.hellos.len() > self.accepted_max / 2;
        self.queue.pop_front().or_else(|| {
            let hello = if is_overloaded { self.hellos.pop_last() } else { self.hellos.pop_first() };
            hello.map(|(_, id)| id)
        })
    }

    /// Removes and returns the connection's handshake, if one is in progress.
    fn take(&mut self, conn: &mut Connection) -> Option<Box<Handshake>> {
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

    /// Writes this core's metrics. One core also writes those of the certificates.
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

impl<M> CoreContext<M> {
    /// Adds TLS to a connection. If that is impossible, the connection fails, and this returns false.
    pub(super) fn begin_handshake(&mut self, id: ConnId, purpose: Purpose<'_>, handshake: Handshake) -> bool {
        let Some(conn) = self.connections.usable(id) else { return false };
        let provider = self.handshakes.provider.as_ref().ok_or_else(|| "TLS is not configured".to_owned());
        match provider.and_then(|provider| provider.begin(purpose)) {
            Ok(stream) => {
                conn.tls = Some(TlsLayer::new(stream, handshake));
                true
            }
            Err(why) => {
                self.fail_tls(id, why);
                false
            }
        }
    }

    /// Begins the handshake of an accepted connection.
    pub(super) fn accept_tls(&mut self, id: ConnId, opened: Opened, may_be_plain: bool) {
        let handshake = Handshake { opened: Some(opened), may_be_plain, ..Handshake::default() };
        if self.begin_handshake(id, Purpose::Accept, handshake) {
            self.runtime_timers.set(RuntimeTimer::Connection(id), self.now.at + TIMEOUT);
            self.update_receive(id);
            if !may_be_plain {
                self.count_handshake(id);
            }
        }
    }

    /// Counts a client towards the limit on handshakes. At the limit, the oldest handshake is dropped instead of the new
    /// one, so that clients that never finish cannot lock out the others.
    fn count_handshake(&mut self, id: ConnId) {
        let Some(handshake) = self.connections.usable(id).and_then(Connection::handshake) else { return };
        let accepted = &mut self.handshakes.accepted;
        let number = accepted.last_key_value().map_or(0, |(last, _)| last + 1);
        handshake.number = Some(number);
        accepted.insert(number, id);
        if accepted.len() > self.handshakes.accepted_max
            && let Some((_, &oldest)) = accepted.first_key_value()
        {
            self.handshakes.evicted += 1;
            self.kill(oldest);
        }
    }

    /// Switches an open plain connection to the mutual TLS of the cluster. `received` is the input that followed the
    /// plain part. The owner must discard that input, because it has not been authenticated.
    pub(crate) fn upgrade_link(&mut self, id: ConnId, role: TlsRole, received: &[u8]) {
        if self.connections.usable(id).is_none_or(|conn| conn.tls.is_some() || !conn.input.is_empty()) {
            return self.disconnect(id, DisconnectReason::Broken);
        }
        let handshake = Handshake { input: received.to_vec(), ..Handshake::default() };
        if self.begin_handshake(id, Purpose::Link(role), handshake) {
            self.runtime_timers.set(RuntimeTimer::Connection(id), self.now.at + TIMEOUT);
            self.queue_handshake(id);
        }
    }

    /// Schedules the next step of the connection's handshake. Returns false if no handshake is in progress.
    pub(super) fn queue_handshake(&mut self, id: ConnId) -> bool {
        let Some(conn) = self.connections.usable(id) else { return false };
        let is_answered = conn.sent_bytes > 0;
        let Some(handshake) = conn.handshake() else { return false };
        if !std::mem::replace(&mut handshake.is_queued, true) {
            match handshake.number.filter(|_| !is_answered) {
                Some(number) => _ = self.handshakes.hellos.insert(number, id),
                None => self.handshakes.queue.push_back(id),
            }
        }
        self.update_receive(id);
        true
    }

    /// Adds input to a handshake. Empty input stands for the peer's FIN.
    pub(super) fn queue_handshake_input(&mut self, id: ConnId, bytes: &[u8]) {
        let Some(handshake) = self.connections.usable(id).and_then(Connection::handshake) else { return };
        handshake.input.extend_from_slice(bytes);
        if handshake.may_be_plain && bytes.first() == Some(&HANDSHAKE_RECORD) {
            handshake.may_be_plain = false;
            self.count_handshake(id);
        }
        if !self.open_as_plain(id) {
            self.queue_handshake(id);
        }
    }

    /// Gives a connection to the service without TLS, if its port allows that and the client has not begun a handshake.
    pub(super) fn open_as_plain(&mut self, id: ConnId) -> bool {
        let Some(conn) = self.connections.usable(id) else { return false };
        if !conn.handshake().is_some_and(|handshake| handshake.may_be_plain) {
            return false;
        }
        let handshake = self.handshakes.take(conn).expect("the handshake was just inspected");
        conn.tls = None;
        self.finish_handshake(id, handshake.opened, &handshake.input);
        true
    }

    /// Queues the events that give the connection and its first input to the owner.
    fn finish_handshake(&mut self, id: ConnId, opened: Option<Opened>, input: &[u8]) {
        let Some(conn) = self.connections.usable(id) else { return };
        if conn.owner == Owner::Listener
            && (self.lifecycle.is_finished() || self.lifecycle.is_shutting_down())
        {
            return self.kill(id);
        }
        self.runtime_timers.set(RuntimeTimer::Connection(id), None);
        if !input.is_empty() {
            conn.input.keep(input);
        }
        conn.is_opening = true;
        self.pending.push_back(PendingEvent::HandshakeDone(id, opened));
    }

    /// Processes the waiting input of a handshake.
    fn step_handshake(&mut self, id: ConnId) {
        let Some(conn) = self.connections.usable(id) else { return };
        let Some(TlsLayer { stream, handshake: Some(handshake), awaits_request, .. }) =
            conn.tls.as_deref_mut()
        else {
            return;
        };
        handshake.is_queued = false;
        let mut input = std::mem::take(&mut handshake.input);
        let mut plaintext = Vec::new();
        match conn.output.append_with(|records| stream.decrypt(&mut input, &mut plaintext, records)) {
            Err(why) => self.fail_tls(id, why),
            Ok(Status::Handshaking) if conn.read_half == ReadHalf::Open => {}
            Ok(Status::Handshaking) => self.disconnect(id, DisconnectReason::Reset),
            Ok(status @ (Status::Open | Status::PeerClosed)) => {
                *awaits_request &= plaintext.is_empty();
                let mut opened = handshake.opened.take();
                if let Some(Opened::Accepted { identity, .. }) = &mut opened {
                    *identity = stream.session().identity;
                }
                if status == Status::PeerClosed {
                    conn.read_half = ReadHalf::Closed;
                }
                self.handshakes.take(conn);
                self.handshakes.completed += 1;
                self.finish_handshake(id, opened, &plaintext);
            }
        }
        self.mark_dirty(id);
        self.update_receive(id);
    }

    /// Logs a TLS error and ends the connection, after sending the alert that gives the peer the reason.
    pub(super) fn fail_tls(&mut self, id: ConnId, why: String) {
        self.warn_of_tls_failure(id, why);
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        self.handshakes.discard_tls(conn);
        if conn.owner == Owner::Listener {
            return self.close_gracefully(id);
        }
        // The connection is reset next, so the alert gets only this one attempt.
        if let Some(fd) = &conn.fd {
            let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
            let _ = SockRef::from(fd).send_with_flags(conn.output.first_slice(), flags);
        }
        self.disconnect(id, DisconnectReason::Untrusted);
    }

    fn warn_of_tls_failure(&mut self, id: ConnId, why: String) {
        let warnings = &mut self.handshakes.warnings;
        warnings.retain(|_, at| self.now.at.since(*at) < WARN_EVERY);
        if warnings.len() < WARNINGS_MAX && !warnings.contains_key(&why) {
            let peer =
                self.connections.socket(id).and_then(|fd| SockRef::from(&fd).peer_addr().ok()?.as_socket());
            let peer = peer.map_or_else(String::new, |peer| format!(" with {peer}"));
            (self.handshakes.warn)(&format!("a TLS connection{peer} failed: {why}"));
            warnings.insert(why, self.now.at);
        }
    }
}

impl<S: Service> Core<S> {
    /// Advances waiting handshakes for at most [`TURN_BUDGET`]. Returns whether there were any.
    pub(crate) fn advance_handshakes(&mut self) -> bool {
        if !self.cx.handshakes.has_work() {
            return false;
        }
        let until = clock::instant() + TURN_BUDGET;
        while let Some(id) = self.cx.handshakes.next() {
            self.cx.step_handshake(id);
            if clock::instant() >= until {
                break;
            }
        }
        true
    }

    /// Calls `on_open`, and then delivers the input that arrived with the end of the handshake.
    pub(crate) fn deliver_handshake_done(&mut self, id: ConnId, opened: Option<Opened>) {
        let Some(conn) = self.cx.connections.usable(id) else { return };
        conn.is_opening = false;
        match conn.owner {
            Owner::Listener | Owner::Service => conn.owner = Owner::Service,
            Owner::Cluster => self.cx.link_is_encrypted(id),
        }
        if let Some(opened) = opened {
            self.service.on_open(id, opened, &mut self.cx);
        }
        self.deliver_buffered(id);
        self.report_read_closed(id);
        self.cx.update_receive(id);
    }
}
