//! The connection ends that a test controls: clients of a node, and connections accepted by mock servers.
//!
//! A client reads bytes as soon as they arrive, unless it is stalled or slowed down. Its output is queued until the
//! service's receive window has room.

use super::Simulation;
use super::events::Event;
use crate::context::Ends;
use crate::net::{Owner, ip_of};
use crate::server::{Client, Say, Server, ServerAction};
use core::time::Duration;
use machine::id::Key;
use machine::{Address, DisconnectReason, NodeId, Service, TlsSession, User};
use std::net::SocketAddr;

/// Selects the listener of a node to which a client connects.
#[derive(Clone, Debug)]
pub enum Listener {
    /// The listener with this index, counted from 0 in the order of binding.
    Nth(usize),
    /// The listener at this address.
    At(Address),
}

impl From<usize> for Listener {
    fn from(nth: usize) -> Self {
        Self::Nth(nth)
    }
}

impl From<Address> for Listener {
    fn from(at: Address) -> Self {
        Self::At(at)
    }
}

impl From<SocketAddr> for Listener {
    fn from(at: SocketAddr) -> Self {
        Self::At(Address::Ip(at))
    }
}

/// Whether a connection is half-closed or fully closed, as its client sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The service will send nothing more.
    ReadClosed,
    Disconnected(DisconnectReason),
}

/// The state of a connection that the test holds.
#[derive(Debug, Default)]
pub(crate) struct ClientState {
    ends: Option<Ends>,
    /// Bytes sent before the connection opened.
    early: Vec<u8>,
    finish: bool,
    received: Vec<u8>,
    pub(crate) end: Option<End>,
    stalled: bool,
    /// The read rate of a slow client, in bytes per second.
    pace: Option<usize>,
    /// Whether a slow client is waiting for its next read.
    is_resting: bool,
    server: Option<usize>,
    /// The TLS session that the client offers in its handshake, or `None` if the client does not use TLS.
    pub(super) tls: Option<TlsSession>,
    pub(super) user: Option<User>,
}

/// The interval between two reads of a slow client.
const READ_EVERY: Duration = Duration::from_millis(100);

impl<S: Service> Simulation<S> {
    /// Connects to a listener of a node. The client can send immediately. If the connection is refused,
    /// [`disconnected`](Self::disconnected) reports that later.
    ///
    /// # Panics
    /// If the node is running and has no listener with the given index.
    #[track_caller]
    pub fn connect(&mut self, node: NodeId, listener: impl Into<Listener>) -> Client {
        let client = self.clients.len();
        self.clients.push(ClientState::default());
        self.note(None, "client connects", client as u64, u64::from(node.0));
        let at = match listener.into() {
            Listener::At(at) => Some(at),
            Listener::Nth(nth) if self.is_alive(node) => Some(
                self.node(node).listeners.get(nth).unwrap_or_else(|| panic!("no listener {nth}")).at.clone(),
            ),
            Listener::Nth(_) => None,
        };
        let when = self.time + self.packet_delay();
        match at {
            Some(at) => self.schedule_event(when, Event::ConnectRequest(Owner::Client(client), node, at)),
            None => self.schedule_event(when, Event::ClientFails(client, DisconnectReason::Refused)),
        }
        Client(client)
    }

    /// Like [`connect`](Self::connect), but `Context::user` reports `user` instead of `User::Own`.
    #[track_caller]
    pub fn connect_as(&mut self, node: NodeId, listener: impl Into<Listener>, user: User) -> Client {
        let client = self.connect(node, listener);
        self.clients[client.0].user = Some(user);
        client
    }

    /// Connects to the first listener of the first node.
    #[track_caller]
    pub fn client(&mut self) -> Client {
        self.connect(NodeId(0), 0)
    }

    /// Connects `count` [clients](Self::client).
    #[track_caller]
    pub fn clients(&mut self, count: usize) -> Vec<Client> {
        (0..count).map(|_| self.client()).collect()
    }

    /// Sends these bytes.
    pub fn send(&mut self, client: Client, bytes: impl AsRef<[u8]>) {
        let bytes = bytes.as_ref();
        self.note(None, "client sends", client.0 as u64, bytes.len() as u64);
        self.trace.bytes(bytes);
        let state = &mut self.clients[client.0];
        match state.ends {
            None => state.early.extend_from_slice(bytes),
            Some(Ends { wire, side }) => {
                if let Some(found) = self.wires.get_mut(wire) {
                    found.flows[side].waiting.extend(bytes);
                }
                self.pump(wire, side);
            }
        }
    }

    /// Returns the bytes that the client has received and that `take_received` has not removed.
    #[must_use]
    pub fn received(&self, client: Client) -> &[u8] {
        &self.clients[client.0].received
    }

    /// Removes and returns the bytes that the client has received.
    pub fn take_received(&mut self, client: Client) -> Vec<u8> {
        core::mem::take(&mut self.clients[client.0].received)
    }

    /// Returns why the client was disconnected, or `None` while it is connecting or connected.
    #[must_use]
    pub fn disconnected(&self, client: Client) -> Option<DisconnectReason> {
        match self.clients[client.0].end {
            Some(End::Disconnected(reason)) => Some(reason),
            Some(End::ReadClosed) | None => None,
        }
    }

    /// Returns whether the service has shut down its write side or the connection has ended.
    #[must_use]
    pub fn is_closed(&self, client: Client) -> bool {
        self.clients[client.0].end.is_some()
    }

    /// Returns whether the connection is established and has not ended.
    #[must_use]
    pub fn is_open(&self, client: Client) -> bool {
        let state = &self.clients[client.0];
        state.ends.is_some() && !matches!(state.end, Some(End::Disconnected(_)))
    }

    /// Shuts down the client's write side. The client can still receive.
    pub fn finish(&mut self, client: Client) {
        self.note(None, "client finishes", client.0 as u64, 0);
        let state = &mut self.clients[client.0];
        state.finish = true;
        if let Some(Ends { wire, side }) = state.ends {
            if let Some(found) = self.wires.get_mut(wire) {
                found.flows[side].fin_wanted = true;
            }
            self.pump(wire, side);
        }
    }

    /// Resets the connection.
    pub fn reset(&mut self, client: Client) {
        self.note(None, "client resets", client.0 as u64, 0);
        let state = &mut self.clients[client.0];
        state.end = Some(End::Disconnected(DisconnectReason::Reset));
        if let Some(Ends { wire, side }) = state.ends {
            self.abort_end(wire, side, DisconnectReason::Reset);
        }
    }

    /// Limits the client's read rate. The minimum is 10 bytes per second. Unread bytes fill the client's receive window.
    pub fn slow_down(&mut self, client: Client, bytes_per_second: usize) {
        self.note(None, "client slows down", client.0 as u64, bytes_per_second as u64);
        self.clients[client.0].pace = Some(bytes_per_second);
    }

    /// Stops the client from reading until [`unstall`](Self::unstall) is called.
    pub fn stall(&mut self, client: Client) {
        self.note(None, "client stalls", client.0 as u64, 0);
        self.clients[client.0].stalled = true;
    }

    /// Lets a stalled client read again.
    pub fn unstall(&mut self, client: Client) {
        self.note(None, "client reads again", client.0 as u64, 0);
        let state = &mut self.clients[client.0];
        state.stalled = false;
        if let Some(Ends { wire, side }) = state.ends {
            self.client_receives(wire, side);
        }
    }

    /// Starts a mock server that services can dial at this address.
    pub fn serve_at(&mut self, at: impl Into<Address>, server: impl Server) {
        self.servers.push((at.into(), Some(Box::new(server))));
    }

    /// Stops the mock server at this address from accepting connections. Existing connections stay open.
    pub fn unserve(&mut self, at: &Address) {
        for (address, _) in self.servers.iter_mut().filter(|(address, _)| address == at) {
            *address = Address::Name("nowhere".into(), 0);
        }
    }

    /// Returns the connections that services have made to mock servers, oldest first.
    #[must_use]
    pub fn served(&self) -> Vec<Client> {
        let states = self.clients.iter().enumerate();
        states.filter(|(_, state)| state.server.is_some()).map(|(number, _)| Client(number)).collect()
    }

    /// Returns the IP address at which other nodes reach this node's listeners.
    #[must_use]
    pub fn ip(node: NodeId) -> std::net::IpAddr {
        ip_of(node)
    }

    pub(super) fn client_opens(&mut self, client: usize, ends: Ends) {
        let state = &mut self.clients[client];
        if state.end.is_some() {
            return self.abort_end(ends.wire, ends.side, DisconnectReason::Reset);
        }
        state.ends = Some(ends);
        let (early, finish) = (core::mem::take(&mut state.early), state.finish);
        if let Some(wire) = self.wires.get_mut(ends.wire) {
            wire.flows[ends.side].waiting.extend(&early);
            wire.flows[ends.side].fin_wanted |= finish;
        }
        self.pump(ends.wire, ends.side);
    }

    pub(super) fn client_ends(&mut self, client: usize, why: DisconnectReason) {
        let state = &mut self.clients[client];
        if !matches!(state.end, Some(End::Disconnected(_))) {
            state.end = Some(End::Disconnected(why));
            self.note(None, "client ended", client as u64, 0);
        }
    }

    /// Reads the bytes that have arrived at a client's end.
    pub(super) fn client_receives(&mut self, key: Key, side: usize) {
        let Some(wire) = self.wires.get_mut(key) else { return };
        let Owner::Client(client) = wire.ends[side] else { return };
        let state = &mut self.clients[client];
        if state.stalled || state.is_resting {
            return;
        }
        let flow = &mut wire.flows[1 - side];
        let received = match state.pace {
            None => flow.take(usize::MAX, &mut state.received),
            Some(pace) => flow.take((pace / 10).max(1), &mut state.received),
        };
        let is_read_closed = flow.fin_arrived && flow.arrived.is_empty() && state.end.is_none();
        if is_read_closed {
            state.end = Some(End::ReadClosed);
        }
        state.is_resting = state.pace.is_some() && received > 0;
        if state.is_resting {
            self.schedule_event(self.time + READ_EVERY, Event::Reads(client));
        }
        if received > 0 {
            self.note(None, "client receives", client as u64, received as u64);
            self.pump(key, 1 - side);
            self.deliver_to_server(client);
        }
        if is_read_closed {
            self.note(None, "client receives EOF", client as u64, 0);
            self.server(client, |server, client, reply| server.on_end(client, reply));
        }
        self.remove_if_closed(key);
    }

    /// Performs the next read of a slow client.
    pub(super) fn client_reads_on(&mut self, client: usize) {
        let state = &mut self.clients[client];
        state.is_resting = false;
        if let Some(Ends { wire, side }) = state.ends {
            self.client_receives(wire, side);
        }
    }

    /// Makes the client read all bytes that arrived before a reset, ignoring the client's rate limit.
    pub(super) fn client_receives_remaining(&mut self, key: Key, side: usize) {
        if let Some(wire) = self.wires.get(key)
            && let Owner::Client(client) = wire.ends[side]
        {
            let state = &mut self.clients[client];
            (state.pace, state.is_resting) = (None, false);
        }
        self.client_receives(key, side);
    }

    pub(super) fn serve_client(&mut self, server: usize, ends: Ends) -> usize {
        self.clients.push(ClientState { ends: Some(ends), server: Some(server), ..ClientState::default() });
        self.clients.len() - 1
    }

    fn deliver_to_server(&mut self, client: usize) {
        let mut received = core::mem::take(&mut self.clients[client].received);
        self.server(client, |server, client, reply| server.on_bytes(client, &mut received, reply));
        self.clients[client].received = received;
    }

    pub(super) fn server(&mut self, client: usize, event: impl FnOnce(&mut dyn Server, Client, &mut Say)) {
        let Some(number) = self.clients[client].server else { return };
        let Some(mut server) = self.servers[number].1.take() else { return };
        let mut reply = Say::default();
        event(&mut *server, Client(client), &mut reply);
        self.servers[number].1 = Some(server);
        for (after, action) in reply.actions {
            if after == Duration::ZERO {
                self.apply_server_action(client, action);
            } else {
                self.schedule_event(self.time + after, Event::ServerAction(client, action));
            }
        }
    }

    pub(super) fn apply_server_action(&mut self, client: usize, action: ServerAction) {
        if !self.is_open(Client(client)) {
            return;
        }
        match action {
            ServerAction::Bytes(bytes) => self.send(Client(client), &bytes),
            ServerAction::Finish => self.finish(Client(client)),
            ServerAction::Reset => self.reset(Client(client)),
        }
    }
}
