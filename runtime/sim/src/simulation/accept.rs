//! Listeners and incoming connections. A connection request reaches a node's listener or a mock server, or is refused.

use super::events::{Event, NodeEvent};
use super::tls::Acceptor;
use super::{Bound, Simulation};
use crate::context::{Conn, CoreReport, Ends, Origin};
use crate::net::{self, Owner, Wire};
use machine::id::Key;
use machine::task_sockets::{Binding, SocketEvent};
use machine::{
    Address, ConnId, CoreId, DisconnectReason, ListenerId, Listening, NodeId, Opened, Service, errno,
};
use std::io;
use std::net::{IpAddr, SocketAddr};

/// Each connection gets a receive window whose size in bytes is chosen randomly from this range. The window limits the sum of the bytes in
/// flight and the unread bytes.
const WINDOW: (u64, u64) = (4 * 1024, 256 * 1024);
/// The first port assigned to listeners that ask for port 0.
const FIRST_PORT: u16 = 40_000;

impl<S: Service> Simulation<S> {
    pub(super) fn listen(
        &mut self,
        node: NodeId,
        core: CoreId,
        listener: ListenerId,
        at: Address,
        is_tls: bool,
    ) {
        let report = if self.core_mut(node, core).context.backlogs.contains_key(&listener) {
            let address =
                self.check_free(node, core, &at).map(|()| self.join(node, (core, listener), at, is_tls));
            CoreReport::Socket(SocketEvent::Bound(
                listener,
                address.map(|address| Binding { address, guard: None }),
            ))
        } else if matches!(at, Address::Name(..)) {
            CoreReport::Listening(listener, Listening::Failed("cannot listen on a host name".into()))
        } else {
            CoreReport::Listening(listener, Listening::Bound(self.join(node, (core, listener), at, is_tls)))
        };
        self.core_mut(node, core).context.reports.push_back(report);
        self.wake_soon(node, core);
    }

    /// Checks that a task may bind an address.
    fn check_free(&self, node: NodeId, core: CoreId, at: &Address) -> io::Result<()> {
        if let Address::Ip(at) = at
            && !(at.ip().is_loopback() || at.ip().is_unspecified() || net::is_ip_of(node, at.ip()))
        {
            return Err(errno::EADDRNOTAVAIL.into());
        }
        if let Address::Unix(path) = at {
            self.node(node).files.check_socket_path(path)?;
        }
        let is_in_use = self.node(node).listeners.iter().any(|bound| {
            bound
                .by
                .iter()
                .any(|(owner, _)| if bound.at == *at { *owner == core } else { net::overlap(&bound.at, at) })
        });
        if is_in_use { Err(errno::EADDRINUSE.into()) } else { Ok(()) }
    }

    /// Adds a core's listener to an address. Returns the address with its actual port.
    fn join(&mut self, node: NodeId, by: (CoreId, ListenerId), mut at: Address, is_tls: bool) -> Address {
        let listeners = &mut self.node_mut(node).listeners;
        if let Address::Ip(address) = &mut at
            && address.port() == 0
        {
            let is_used =
                |port| listeners.iter().any(|bound| matches!(bound.at, Address::Ip(at) if at.port() == port));
            let free = (FIRST_PORT + listeners.len() as u16..=u16::MAX).find(|port| !is_used(*port));
            address.set_port(free.expect("the node has used all ports"));
        }
        match listeners.iter_mut().find(|bound| bound.at == at) {
            Some(bound) if bound.by.is_empty() => *bound = Bound { at: at.clone(), is_tls, by: vec![by] },
            Some(bound) => bound.by.push(by),
            None => listeners.push(Bound { at: at.clone(), is_tls, by: vec![by] }),
        }
        at
    }

    /// Handles a request by `caller`, on node `from`, to connect to `at`.
    pub(super) fn connect_request(&mut self, caller: Owner, from: NodeId, at: &Address) {
        if let Owner::Service(node, core, conn) = caller {
            let context = &self.nodes[usize::from(node.0)].cores[core.index()].context;
            let waits =
                context.conns.get(conn.0).is_some_and(|found| found.ends.is_none() && found.gone.is_none());
            if !waits || self.node_at(at).is_some_and(|to| self.is_unreachable(from, to)) {
                return;
            }
        }
        if matches!(at, Address::Ip(at) if self.unresponsive.contains(&at.ip())) {
            return;
        }
        let window = self.rngs.network.between(WINDOW.0, WINDOW.1) as usize;
        if let Some((node, bound)) = self.listener(from, at) {
            let Some((core, listener)) = self.choose_core(node, bound) else {
                return self.refuse(caller, DisconnectReason::Refused);
            };
            let is_tls = self.node(node).listeners[bound].is_tls;
            let session = match self.handshake(caller, Acceptor::Listener { node, is_tls }) {
                Ok(session) => session,
                Err(reason) => return self.refuse(caller, reason),
            };
            let wire = self.wires.insert(Wire::new(caller, Owner::Nobody, window));
            let is_for_task = self.core_mut(node, core).context.backlogs.contains_key(&listener);
            let to = net::destination(at, node);
            let source = match (caller, to) {
                (Owner::Client(client), _) => net::address_of(client, at),
                (_, Some(to)) if is_for_task => source_address(net::source_ip(from, to.ip()), wire),
                _ => source_address(net::ip_of(from), wire),
            };
            let identity = session.as_ref().and_then(|session| session.identity.clone());
            let how = Opened::Accepted { listener, from: source.into(), identity };
            let conn = self.add_connection(node, core, Ends { wire, side: 1 }, how);
            let inserted = self.wires.get_mut(wire).expect("the wire was just inserted");
            inserted.ends[1] = Owner::Service(node, core, conn);
            let is_from_service = matches!(caller, Owner::Service(..));
            inserted.nodes = (is_from_service && from != node).then_some([from, node]);
            let user = if let Owner::Client(client) = caller { self.clients[client].user } else { None };
            let accepted = self.core_mut(node, core).context.conn(conn).expect("it was just added");
            accepted.addresses = to.map(|to| (to, source));
            accepted.user = user;
            accepted.tls_session = session.map(Box::new);
            if is_from_service {
                accepted.local_address = match at {
                    Address::Ip(at) => Some(*at),
                    Address::Name(_, port) => Some(SocketAddr::new(net::ip_of(node), *port)),
                    Address::Unix(_) => None,
                };
            }
            self.core_mut(node, core).context.hold_in_backlog(listener, conn);
            self.connected(caller, wire, to.map(|to| (source, to)));
        } else if let Some(server) = self.servers.iter().position(|(address, _)| address == at) {
            if let Err(reason) = self.handshake(caller, Acceptor::MockServer(at)) {
                return self.refuse(caller, reason);
            }
            let wire = self.wires.insert(Wire::new(caller, Owner::Nobody, window));
            let client = self.serve_client(server, Ends { wire, side: 1 });
            self.wires.get_mut(wire).expect("the wire was just inserted").ends[1] = Owner::Client(client);
            let with_source = |to: SocketAddr| (source_address(net::source_ip(from, to.ip()), wire), to);
            self.connected(caller, wire, net::destination(at, from).map(with_source));
            self.server(client, |server, client, say| server.on_open(client, say));
        } else {
            self.note_missing_socket_file(caller, at);
            self.refuse(caller, DisconnectReason::Refused);
        }
    }

    /// Gives a refused dial the error `ENOENT` if no listener has ever created its socket file.
    fn note_missing_socket_file(&mut self, caller: Owner, at: &Address) {
        if let (Owner::Service(node, core, conn), Address::Unix(_)) = (caller, at)
            && self.node(node).listeners.iter().all(|bound| bound.at != *at)
            && let Some(found) = self.core_mut(node, core).context.conn(conn)
        {
            found.os_error = Some(errno::ENOENT.0);
        }
    }

    /// Returns the node that has this IP address or host name, unless a mock server is registered at the address.
    fn node_at(&self, at: &Address) -> Option<NodeId> {
        if self.servers.iter().any(|(address, _)| address == at) {
            return None;
        }
        (0..self.setup.nodes).map(NodeId).find(|node| match at {
            Address::Ip(at) => net::is_ip_of(*node, at.ip()),
            Address::Name(host, _) => **host == net::name_of(*node),
            Address::Unix(_) => false,
        })
    }

    /// Returns whether a connection attempt from `from` to `to` gets no answer, because `to` has no power or the network between the nodes
    /// is cut. A cut in one direction is enough, because the TCP handshake needs both directions.
    fn is_unreachable(&self, from: NodeId, to: NodeId) -> bool {
        self.node(to).is_powered_off || self.links.is_cut(from, to)
    }

    /// Adds a connection to a core and schedules its `on_open`.
    pub(super) fn add_connection(&mut self, node: NodeId, core: CoreId, ends: Ends, how: Opened) -> ConnId {
        let origin = match how {
            Opened::Accepted { .. } => Origin::Accepted,
            Opened::Dialled => Origin::Dialled,
            Opened::Pipe(..) => Origin::Pipe,
        };
        let conn = Conn { origin, ends: Some(ends), how: Some(how), ..Conn::default() };
        let context = &mut self.core_mut(node, core).context;
        let conn = ConnId(context.conns.insert(conn));
        context.activate(conn);
        self.wake_soon(node, core);
        conn
    }

    fn connected(&mut self, caller: Owner, wire: Key, addresses: Option<(SocketAddr, SocketAddr)>) {
        let ends = Ends { wire, side: 0 };
        match caller {
            Owner::Service(node, core, conn) => {
                let context = &mut self.core_mut(node, core).context;
                if let Some(found) = context.conn(conn) {
                    found.ends = Some(ends);
                    found.how = Some(Opened::Dialled);
                    found.race = None;
                    found.addresses = addresses;
                    context.dirty.push(conn);
                    context.activate(conn);
                }
                self.wake_soon(node, core);
            }
            Owner::Client(client) => self.client_opens(client, ends),
            Owner::Child(..) | Owner::Lingering(..) | Owner::Closed | Owner::Nobody | Owner::Coming => {}
        }
    }

    fn refuse(&mut self, caller: Owner, reason: DisconnectReason) {
        let at = self.time + self.packet_delay();
        match caller {
            Owner::Service(node, core, conn) => {
                self.schedule_on(node, at, NodeEvent::DialFails(core, conn, reason));
            }
            Owner::Client(client) => self.schedule_event(at, Event::ClientFails(client, reason)),
            Owner::Child(..) | Owner::Lingering(..) | Owner::Closed | Owner::Nobody | Owner::Coming => {}
        }
    }

    /// The address keeps its entry, so that the indexes of the other listeners stay valid.
    pub(super) fn close_listener(&mut self, node: NodeId, core: CoreId, listener: ListenerId) {
        for bound in &mut self.node_mut(node).listeners {
            bound.by.retain(|by| *by != (core, listener));
        }
        let backlog = self.core_mut(node, core).context.backlogs.remove(&listener).unwrap_or_default();
        backlog.conns.into_iter().for_each(|conn| self.remove_and_reset(node, core, conn));
    }

    fn listener(&self, from: NodeId, at: &Address) -> Option<(NodeId, usize)> {
        self.nodes.iter().enumerate().filter(|(_, node)| node.alive).find_map(|(number, node)| {
            let id = NodeId(number as u16);
            let found = node
                .listeners
                .iter()
                .position(|bound| !bound.by.is_empty() && net::reaches(from, at, id, &bound.at));
            found.map(|found| (id, found))
        })
    }

    /// Returns the core with the fewest connections, or a random one if the order varies. Only cores that listen on this address and still
    /// accept connections are considered.
    fn choose_core(&mut self, node: NodeId, bound: usize) -> Option<(CoreId, ListenerId)> {
        let super::Node { cores, listeners, .. } = &self.nodes[usize::from(node.0)];
        let max = self.setup.limits.connections_max;
        let open = listeners[bound].by.iter().filter(|(core, listener)| {
            let context = &cores[core.index()].context;
            let is_chosen = !context.delegated_listeners.contains(listener)
                || cores[0].context.accepting_cores.contains(&core.0);
            let has_room = context.conns.len() < max || context.node_listeners.contains(listener);
            is_chosen && !context.draining && has_room
        });
        if self.setup.checks.varies_order {
            return self.rngs.schedule.pick(&Vec::from_iter(open.copied())).copied();
        }
        open.min_by_key(|(core, _)| cores[core.index()].context.conns.len()).copied()
    }
}

fn source_address(ip: IpAddr, wire: Key) -> SocketAddr {
    SocketAddr::new(ip, 1024 + (wire.index % 60_000) as u16)
}
