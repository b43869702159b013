//! TLS handshakes. A handshake costs as much CPU time as a hundred requests. Handshake input is therefore not processed
//! when it arrives. It waits in a queue, and each turn spends only a limited time on that queue. The service receives
//! `on_open` when the handshake is complete. A proxy's [preamble](crate::listeners::preamble) comes before the handshake.

use super::awaited_preamble::AwaitedPreamble;
use super::connection::{Connection, Kind, Owner, ReadHalf, State};
use super::tls_layer::{Handshake, TlsLayer};
use crate::context::{CoreContext, PendingEvent};
use crate::listeners::TlsMode;
use crate::missing_settings::no_tls;
use crate::timers::{RuntimeTimer, clock};
use crate::tls::{Purpose, Status};
use crate::turn::Core;
use machine::{ConnId, DisconnectReason, Opened, Service, TlsRole};
use socket2::SockRef;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;

/// A turn starts no further handshake step after it has spent this long on handshakes.
const TURN_BUDGET: Duration = Duration::from_millis(1);
/// A client or another node must complete its handshake within this time, and a proxy its preamble. A dial has its own deadline.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The content type of a handshake record, which is the first byte that every TLS client sends.
const HANDSHAKE_RECORD: u8 = 0x16;

impl<M> CoreContext<M> {
    /// Adds TLS to a connection. If that is impossible, the connection fails, and this returns false.
    pub(super) fn begin_handshake(&mut self, id: ConnId, purpose: Purpose<'_>, handshake: Handshake) -> bool {
        let Some(conn) = self.connections.usable(id) else { return false };
        let provider = self.handshakes.provider.as_ref().ok_or_else(no_tls);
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

    /// Registers an accepted connection that must begin with a preamble.
    pub(crate) fn add_proxy(&mut self, fd: OwnedFd, awaited: AwaitedPreamble) {
        let number = fd.as_raw_fd();
        let conn = Connection::new(Some(fd.into()), Kind::Socket, Owner::Listener, State::Open);
        let id = self.insert(Connection { is_accepted: true, is_opening: true, ..conn });
        self.listeners.note_client(id, number, &self.connections);
        self.connections.preambles.insert(id, awaited);
        self.runtime_timers.set(RuntimeTimer::Connection(id), self.now.at + TIMEOUT);
        self.update_receive(id);
    }

    /// Looks for an awaited preamble in the buffered input. Once it is complete, the port's other rules apply to the client that it names.
    #[cold]
    pub(super) fn read_preamble(&mut self, id: ConnId) {
        let Some(awaited) = self.connections.preambles.get(&id) else { return };
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        let (length, client) = match awaited.read(conn.input.rest.bytes()) {
            Ok(Some(found)) => found,
            Ok(None) => return,
            Err(why) => {
                let proxy = awaited.proxy;
                self.handshakes.warn_once(self.now.at, why.into(), |why| {
                    format!("the connection of the proxy {proxy} was closed: {why}")
                });
                return self.kill(id);
            }
        };
        if let Some(limit) = &awaited.policy.address_limit {
            conn._permit = limit.admit(client.ip()).map(Box::new);
            if conn._permit.is_none() {
                self.counters.refused_by_address += 1;
                return self.kill(id);
            }
        }
        let opened = Opened::Accepted { listener: awaited.listener, from: client.into(), identity: None };
        let tls = awaited.policy.tls;
        let input = std::mem::take(&mut conn.input);
        let rest = &input.rest.bytes()[length..];
        conn.is_opening = false;
        self.connections.preambles.remove(&id);
        if tls == TlsMode::Off {
            return self.finish_handshake(id, Some(opened), rest);
        }
        self.accept_tls(id, opened, tls == TlsMode::Optional);
        if !rest.is_empty() {
            self.queue_handshake_input(id, rest);
        }
    }

    /// Begins the handshake of an accepted connection.
    pub(super) fn accept_tls(&mut self, id: ConnId, opened: Opened, may_be_plain: bool) {
        let handshake =
            Handshake { opened: Some(opened), may_be_plain, active_at: self.now.at, ..Handshake::default() };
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
        if let Some(oldest) = self.handshakes.admit(id, handshake) {
            self.kill(oldest);
        }
    }

    /// Switches an open, unencrypted connection to the mutual TLS of the cluster. `received` is the input that has
    /// already arrived after the last unencrypted message, and becomes the first input of the handshake. The
    /// connection's owner must not process those bytes itself, because they have not been authenticated.
    pub(crate) fn upgrade_link(&mut self, id: ConnId, role: TlsRole, received: &[u8]) {
        if self.connections.usable(id).is_none_or(|conn| conn.tls.is_some() || !conn.input.is_empty()) {
            return self.disconnect(id, DisconnectReason::Broken);
        }
        let accepts_link = matches!(role, TlsRole::Server);
        let handshake = Handshake { input: received.to_vec(), accepts_link, ..Handshake::default() };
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
        self.handshakes.enqueue(id, handshake, is_answered);
        self.update_receive(id);
        true
    }

    /// Adds input to a handshake. The caller passes empty `bytes` when the peer's FIN has arrived.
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
        handshake.active_at = self.now.at;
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
        let peer =
            self.connections.socket(id).and_then(|fd| SockRef::from(&fd).peer_addr().ok()?.as_socket());
        self.handshakes.warn_of_failure(self.now.at, peer, why);
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        self.handshakes.discard_tls(conn);
        if conn.owner == Owner::Listener {
            return self.close_gracefully(id);
        }
        // The connection is about to be reset, so try only once to send the alert.
        if let Some(fd) = &conn.fd {
            let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
            let _ = SockRef::from(fd).send_with_flags(conn.output.first_slice(), flags);
        }
        self.disconnect(id, DisconnectReason::Untrusted);
    }
}

impl<S: Service> Core<S> {
    /// Advances waiting handshakes for at most [`TURN_BUDGET`]. Returns whether any handshake was waiting.
    #[inline(never)]
    pub(crate) fn advance_handshakes(&mut self) -> bool {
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
            Owner::Transfer => unreachable!("a connection is not transferred before it has opened"),
        }
        if let Some(opened) = opened {
            self.service.on_open(id, opened, &mut self.cx);
        }
        self.deliver_buffered(id);
        self.report_read_closed(id);
        self.cx.update_receive(id);
    }
}
