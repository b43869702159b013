//! Dials outgoing connections and resolves host names. Also adds the pipes of child processes, and the sockets that listeners have
//! accepted, to the table of connections.
//!
//! A dial to a host name can have several attempts in flight, each with its own socket. The connection takes the socket
//! of the first attempt that succeeds, and the others are cancelled.

use super::connection::{Attempt, Connection, Delivery, Kind, Owner, State};
use super::known_hosts;
use super::resolver;
use super::socket::{disconnect_reason, lacks_source_address, new_client_socket};
use super::socket_file;
use super::tls_layer::Handshake;
use crate::context::{CoreContext, PendingEvent};
use crate::io_uring::{Op, Tag};
use crate::lifecycle::commands::{CoreCommand, Requester};
use crate::listeners::policy::{AddressPermit, TlsMode};
use crate::thread_pool::SYSTEM_CALLS;
use crate::timers::{RuntimeTimer, clock};
use crate::tls::Purpose;
use machine::address_race::AddressRace;
use machine::id::Key;
use machine::shortage::is_shortage;
use machine::{
    Address, ConnId, Dial, DisconnectReason, Instant, LookupError, LookupFailure, Opened, Ticket,
    distinct_addresses,
};
use socket2::SockAddr;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};

fn attempt_tag(attempt: Key) -> Tag {
    Tag::new(Op::Connect, attempt.index, attempt.generation)
}

impl<M> CoreContext<M> {
    pub(crate) fn add_connection(&mut self, fd: OwnedFd, kind: Kind, opened: Opened) -> ConnId {
        let id = self.insert(Connection::new(Some(fd.into()), kind, Owner::Service, State::Open));
        self.pending.push_back(PendingEvent::Opened(id, opened));
        id
    }

    /// Registers an accepted connection.
    pub(crate) fn add_client(
        &mut self,
        fd: OwnedFd,
        opened: Opened,
        tls: TlsMode,
        permit: Option<AddressPermit>,
    ) {
        let owner = if tls == TlsMode::Off { Owner::Service } else { Owner::Listener };
        let number = fd.as_raw_fd();
        let conn = Connection::new(Some(fd.into()), Kind::Socket, owner, State::Open);
        let id = self.insert(Connection { _permit: permit.map(Box::new), is_accepted: true, ..conn });
        self.listeners.note_client(id, number, &self.connections);
        match tls {
            TlsMode::Off => self.pending.push_back(PendingEvent::Opened(id, opened)),
            TlsMode::Optional | TlsMode::Required => self.accept_tls(id, opened, tls == TlsMode::Optional),
        }
    }

    /// Registers the write-only pipe to a child's standard input.
    pub(crate) fn add_input_pipe(&mut self, fd: OwnedFd, opened: Opened) {
        let id = self.add_connection(fd, Kind::Pipe, opened);
        if let Some(conn) = self.connections.table.get_mut(id.0) {
            conn.delivery = Delivery::Paused;
            self.poll_hangup(id);
        }
    }

    pub(super) fn insert(&mut self, conn: Connection) -> ConnId {
        let id = ConnId(self.connections.table.insert(conn));
        self.publish_connection_count();
        id
    }

    pub(crate) fn dial_for_service(&mut self, dial: Dial, protocol: Option<&str>) -> ConnId {
        let id = self.insert(Connection::new(None, Kind::Socket, Owner::Service, State::Connecting));
        if let Some(tls) = dial.tls.or_else(|| self.listeners.addresses.default_tls(&dial.to)) {
            let handshake = Handshake {
                opened: Some(Opened::Dialled),
                dial_deadline: Some(dial.by),
                ..Handshake::default()
            };
            let purpose = match protocol {
                Some(protocol) => Purpose::DialWithProtocol(&tls, protocol),
                None => Purpose::Dial(&tls),
            };
            if !self.begin_handshake(id, purpose, handshake) {
                return id;
            }
        }
        self.runtime_timers.set(RuntimeTimer::Connection(id), dial.by);
        match dial.to {
            Address::Ip(to) => self.connect(id, &SockAddr::from(to), dial.from, None),
            Address::Unix(path) => match socket_file::find(&path, self.listeners.reserve.warn) {
                Ok((to, file)) => self.connect(id, &to, None, file),
                Err(error) if error.raw_os_error().is_some() => self.attempt_failed(id, &error),
                Err(_) => self.disconnect(id, DisconnectReason::Unreachable),
            },
            Address::Name(host, port) => self.resolve_for_dial(id, host, port, dial.from, dial.by),
        }
        id
    }

    /// Resolves the host name of another node, and dials its addresses.
    pub(crate) fn dial_name(&mut self, owner: Owner, host: Box<str>, port: u16, by: Instant) -> ConnId {
        let id = self.insert(Connection::new(None, Kind::Socket, owner, State::Connecting));
        self.runtime_timers.set(RuntimeTimer::Connection(id), by);
        self.remember_addresses(&host);
        self.resolve_for_dial(id, host, port, None, by);
        id
    }

    /// Starts the lookup for a dial. If earlier addresses are known, the connection's timer dials them unless the lookup ends first.
    fn resolve_for_dial(
        &mut self,
        id: ConnId,
        host: Box<str>,
        port: u16,
        from: Option<SocketAddr>,
        by: Instant,
    ) {
        if let Some((addresses, at)) = known_hosts::fallback(&host, port, self.now.at)
            && let Some(conn) = self.connections.usable(id)
        {
            conn.set_race(AddressRace::new(&addresses, from, by));
            if at <= self.now.at {
                // The resolver hangs, so a further lookup would only block a further thread.
                return self.advance_race(id);
            }
            self.runtime_timers
                .set(RuntimeTimer::Connection(id), at.min(self.now.at + by.since(self.now.at) / 2));
        }
        if self.start_lookup(Requester::Dial(id, from, by), host, port).is_err()
            && self.connections.usable(id).is_some_and(|conn| conn.race().is_none())
        {
            self.disconnect(id, DisconnectReason::Exhausted);
        }
    }

    /// Dials addresses that are already known.
    pub(crate) fn dial_any(&mut self, owner: Owner, race: AddressRace) -> ConnId {
        let mut conn = Connection::new(None, Kind::Socket, owner, State::Connecting);
        conn.set_race(race);
        let id = self.insert(conn);
        self.advance_race(id);
        id
    }

    pub(crate) fn resolve_for_service(&mut self, ticket: Ticket, host: &str) {
        self.remember_addresses(host);
        let requester = Requester::Service(ticket);
        if let Err(error) = self.start_lookup(requester, host.into(), 0) {
            self.resolved(requester, Err(resolver::system_error(error)));
        }
    }

    fn remember_addresses(&self, host: &str) {
        if self.remembers_addresses {
            known_hosts::remember(host);
        }
    }

    /// Resolves a host name on a pool thread, because the library call blocks. The result arrives as a core command.
    fn start_lookup(&self, requester: Requester, host: Box<str>, port: u16) -> io::Result<()> {
        let (cores, core) = (self.channels.handles().clone(), self.shard.core);
        SYSTEM_CALLS.try_run(move || {
            // Skip the lookup if its dial has timed out while the lookup waited for a thread. No result is needed,
            // because the connection's timer reports the timeout.
            if matches!(requester, Requester::Dial(_, _, deadline) if deadline <= clock::instant()) {
                return;
            }
            let found = known_hosts::look_up(&host, port);
            cores.command(core, CoreCommand::Resolved(requester, found));
        })
    }

    pub(crate) fn resolved(&mut self, requester: Requester, found: Result<Vec<SocketAddr>, LookupError>) {
        let is_short = found.as_ref().is_err_and(|error| error.kind == LookupFailure::Shortage);
        if is_short {
            self.listeners.report_shortage(self.channels.handles(), self.now.at);
        }
        match requester {
            Requester::Dial(id, from, deadline) => {
                let Some(conn) = self.connections.usable(id) else { return };
                if !matches!(conn.state, State::Connecting) || !conn.attempts().is_empty() {
                    // The dial has gone ahead with the name's last addresses.
                    return;
                }
                if is_short && conn.race().is_none() {
                    return self.disconnect(id, DisconnectReason::Exhausted);
                }
                if found.is_ok() || conn.race().is_none() {
                    conn.set_race(AddressRace::new(&found.unwrap_or_default(), from, deadline));
                }
                self.advance_race(id);
            }
            Requester::Service(ticket) => {
                let found = found.map(|all| distinct_addresses(all.iter().map(SocketAddr::ip)));
                self.pending.push_back(PendingEvent::Resolved(ticket, found));
            }
        }
    }

    /// Advances a dial that has several candidate addresses. Starts the next attempt if one is due, or ends the dial if
    /// it has failed.
    pub(super) fn advance_race(&mut self, id: ConnId) {
        let Some(race) = self.connections.usable(id).and_then(Connection::race) else { return };
        let (next, from) = (race.poll(self.now.at), race.local_address());
        self.runtime_timers.set(RuntimeTimer::Connection(id), race.wake_at());
        match next {
            Ok(Some(to)) => self.connect(id, &SockAddr::from(to), from, None),
            Ok(None) => {}
            Err(reason) => self.disconnect(id, reason),
        }
    }

    /// Starts a connect attempt to one address.
    fn connect(&mut self, id: ConnId, to: &SockAddr, from: Option<SocketAddr>, file: Option<File>) {
        let socket = match new_client_socket(to, from) {
            Ok(socket) => OwnedFd::from(socket),
            Err(error) => return self.attempt_failed(id, &error),
        };
        let fd = socket.as_raw_fd();
        if !self.listeners.admit_dial(fd, self.channels.handles(), self.now.at) {
            drop(socket);
            return self.attempt_failed(id, &io::Error::from_raw_os_error(libc::EMFILE));
        }
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        let timestamps = self.connections.rx_timestamps.as_ref();
        let has_rx_timestamps = timestamps.is_some_and(|timestamps| timestamps.enable(fd).is_ok());
        let attempt =
            Attempt { conn: id, socket, to: Box::new(to.clone()), _socket_file: file, has_rx_timestamps };
        let (address, length) = (attempt.to.as_ptr().cast(), attempt.to.len());
        let key = self.connections.attempts.insert(attempt);
        conn.dialling.get_or_insert_default().attempts.push(key);
        // SAFETY: the address is in a box of the attempt, which only `attempt_completed` removes.
        unsafe { self.ring.connect(fd, address, length, attempt_tag(key)) };
    }

    /// Handles the completion of the connect attempt with this index.
    pub(crate) fn attempt_completed(&mut self, index: u32, result: i32) {
        let key = self.connections.attempts.key_at(index).expect("an attempt lives until it completes");
        let attempt = self.connections.attempts.remove(key).expect("the attempt was just looked up");
        let id = attempt.conn;
        let conn = self.connections.table.get_mut(id.0).expect("a connection outlives its attempts");
        conn.end_attempt(key, result >= 0);
        match conn.state {
            State::Connecting if result < 0 => {
                // A proxy waits for exhausted ports, so it must not take an unreachable address for them.
                let is_unreachable = result == -libc::EADDRNOTAVAIL
                    && self.listeners.is_proxy()
                    && lacks_source_address(&attempt.to);
                let number = if is_unreachable { libc::ENETUNREACH } else { -result };
                self.attempt_failed(id, &io::Error::from_raw_os_error(number));
            }
            State::Connecting => self.open_dialled(attempt),
            State::Dead => self.release(id),
            State::Open | State::Disconnected | State::Flushing(_) | State::Lingering(_) => {}
        }
    }

    fn attempt_failed(&mut self, id: ConnId, error: &io::Error) {
        self.connections.record_error(id, error);
        if is_shortage(error) {
            self.listeners.report_shortage(self.channels.handles(), self.now.at);
        }
        let reason = disconnect_reason(error);
        match self.connections.usable(id).and_then(Connection::race) {
            Some(race) => {
                race.attempt_failed(reason);
                self.advance_race(id);
            }
            None => self.disconnect(id, reason),
        }
    }

    fn open_dialled(&mut self, winner: Attempt) {
        let id = winner.conn;
        let Some(conn) = self.connections.usable(id) else { return };
        conn.state = State::Open;
        conn.fd = Some(winner.socket.into());
        conn.os_error = None;
        conn.has_rx_timestamps = winner.has_rx_timestamps;
        let deadline = conn.handshake().and_then(|handshake| handshake.dial_deadline);
        if conn.delivery == Delivery::Paused {
            self.poll_hangup(id);
        }
        self.cancel_attempts(id);
        self.runtime_timers.set(RuntimeTimer::Connection(id), deadline);
        if self.queue_handshake(id) {
            return;
        }
        self.pending.push_back(PendingEvent::Opened(id, Opened::Dialled));
        self.mark_dirty(id);
    }

    pub(super) fn cancel_attempts(&mut self, id: ConnId) {
        let Some(conn) = self.connections.table.get(id.0) else { return };
        conn.attempts().iter().for_each(|attempt| self.ring.cancel(attempt_tag(*attempt)));
    }
}
