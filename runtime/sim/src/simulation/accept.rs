//! How connections come to be: listeners and knocks. A knock finds a listener of a node, a server of the
//! test's, or nobody.

use super::events::{Event, NodeEvent};
use super::{Bound, Simulation};
use crate::context::{Conn, CoreReport, Ends};
use crate::net::{self, Holder, Wire};
use machine::{Address, ConnId, CoreId, DisconnectReason, ListenerId, Listening, NodeId, Opened, Service};
use std::net::SocketAddr;

/// Bounds of a connection's window: what flies and what has arrived, in bytes.
const WINDOW: (u64, u64) = (4 * 1024, 256 * 1024);
/// The first port given out where 0 was asked for.
const FIRST_PORT: u16 = 40_000;

impl<S: Service> Simulation<S> {
    pub(super) fn listen(&mut self, node: NodeId, core: CoreId, listener: ListenerId, at: Address) {
        let found = self.node_mut(node);
        let what = match at {
            Address::Name(..) => Listening::Failed("a name is never listened on".into()),
            mut at => {
                if let Address::Ip(address) = &mut at
                    && address.port() == 0
                {
                    address.set_port(FIRST_PORT + found.listeners.len() as u16);
                }
                match found.listeners.iter_mut().find(|bound| bound.at == at) {
                    Some(bound) => bound.by.push((core, listener)),
                    None => found.listeners.push(Bound { at: at.clone(), by: vec![(core, listener)] }),
                }
                Listening::Bound(at)
            }
        };
        self.core_mut(node, core).desk.told.push_back(CoreReport::Listening(listener, what));
        self.rouse(node, core);
    }

    /// Somebody at `from` wants to be connected to `at`.
    pub(super) fn knock(&mut self, who: Holder, from: NodeId, at: &Address) {
        if let Holder::Service(node, core, conn) = who {
            let desk = &self.nodes[usize::from(node.0)].cores[core.index()].desk;
            let waits =
                desk.conns.get(conn.0).is_some_and(|found| found.ends.is_none() && found.gone.is_none());
            if !self.node(node).alive || !waits {
                return;
            }
        }
        if matches!(at, Address::Ip(at) if self.unresponsive.contains(&at.ip())) {
            return;
        }
        let window = self.chance.network.between(WINDOW.0, WINDOW.1) as usize;
        if let Some((node, bound)) = self.listener(from, at) {
            if matches!(who, Holder::Service(..)) && node != from && self.links.is_cut(from, node) {
                return;
            }
            let Some((core, listener)) = self.fewest(node, bound) else { return self.refuse(who) };
            let wire = self.wires.insert(Wire::new(who, Holder::Nobody, window));
            let address = match who {
                Holder::Client(client) => net::address_of(client, at),
                _ => Address::Ip(SocketAddr::new(net::ip_of(from), 1024 + (wire.index % 60_000) as u16)),
            };
            let how = Opened::Accepted { listener, from: address, identity: None };
            let conn = self.settle_in(node, core, Ends { wire, side: 1 }, how);
            self.wires.get_mut(wire).expect("it was just made").ends[1] = Holder::Service(node, core, conn);
            self.connected(who, wire);
        } else if let Some(server) = self.servers.iter().position(|(address, _)| address == at) {
            let wire = self.wires.insert(Wire::new(who, Holder::Nobody, window));
            let client = self.serve_client(server, Ends { wire, side: 1 });
            self.wires.get_mut(wire).expect("it was just made").ends[1] = Holder::Client(client);
            self.connected(who, wire);
            self.server(client, |server, client, say| server.on_open(client, say));
        } else {
            self.refuse(who);
        }
    }

    /// A connection of this core, to be told as opened.
    pub(super) fn settle_in(&mut self, node: NodeId, core: CoreId, ends: Ends, how: Opened) -> ConnId {
        let conn = Conn { ends: Some(ends), how: Some(how), ..Conn::default() };
        let desk = &mut self.core_mut(node, core).desk;
        let conn = ConnId(desk.conns.insert(conn));
        desk.activate(conn);
        self.rouse(node, core);
        conn
    }

    fn connected(&mut self, who: Holder, wire: machine::id::Key) {
        let ends = Ends { wire, side: 0 };
        match who {
            Holder::Service(node, core, conn) => {
                let desk = &mut self.core_mut(node, core).desk;
                if let Some(found) = desk.conn(conn) {
                    found.ends = Some(ends);
                    found.how = Some(Opened::Dialled);
                    found.race = None;
                    desk.dirty.push(conn);
                    desk.activate(conn);
                }
                self.rouse(node, core);
            }
            Holder::Client(client) => self.client_opens(client, ends),
            Holder::Child(..) | Holder::Lingering(_) | Holder::Closed | Holder::Nobody | Holder::Coming => {}
        }
    }

    fn refuse(&mut self, who: Holder) {
        let at = self.time + self.way();
        match who {
            Holder::Service(node, core, conn) => {
                self.enter_on(node, at, NodeEvent::DialFails(core, conn, DisconnectReason::Refused));
            }
            Holder::Client(client) => self.enter(at, Event::ClientFails(client, DisconnectReason::Refused)),
            Holder::Child(..) | Holder::Lingering(_) | Holder::Closed | Holder::Nobody | Holder::Coming => {}
        }
    }

    fn listener(&self, from: NodeId, at: &Address) -> Option<(NodeId, usize)> {
        self.nodes.iter().enumerate().filter(|(_, node)| node.alive).find_map(|(number, node)| {
            let id = NodeId(number as u16);
            let found = node.listeners.iter().position(|bound| net::reaches(from, at, id, &bound.at));
            found.map(|found| (id, found))
        })
    }

    /// The core that has fewest connections of those that listen there and still accept.
    fn fewest(&self, node: NodeId, bound: usize) -> Option<(CoreId, ListenerId)> {
        let cores = &self.node(node).cores;
        let max = self.setup.limits.connections_max;
        let open = self.node(node).listeners[bound].by.iter().filter(|(core, _)| {
            let desk = &cores[core.index()].desk;
            !desk.draining && desk.conns.len() < max
        });
        open.min_by_key(|(core, _)| cores[core.index()].desk.conns.len()).copied()
    }
}
