//! Programs that ask for an echo by other means than `GET /echo`, and where its tree goes: to the WebSocket that asked,
//! and to the address that was named.

use super::receivers::Receiver;
use super::{Accepted, Api, Interface, routes};
use crate::message::{Cx, Message, Recipient, broadcast, send_to_unit};
use crate::topology::{NetworkState, UnitId};
use crate::wave::{Algorithm, Purpose};
use machine::{ConnId, Context};
use serde_json::json;
use web::RequestId;

/// How many may wait. The oldest are forgotten: their initiator has died.
const ASKERS_MAX: usize = 4096;

/// How an asker hears whether the wave has begun.
#[derive(Clone, Copy, Debug)]
pub(super) enum Asked {
    Request(RequestId),
    Socket(ConnId),
}

/// Where the tree is sent, besides to the asker.
#[derive(Debug)]
pub(super) enum Destination {
    /// The text is not an address, or it is the address of a unit.
    Nowhere,
    /// The address is the balancer's own `/ws`, so the tree goes to all WebSockets that are connected there.
    Viewers,
    /// Another program waits at the address.
    Program(Receiver),
    /// The address may not be dialled, for this reason.
    Refused(String),
}

#[derive(Debug)]
pub(super) struct Asker {
    pub(super) by: Asked,
    /// The result of [`Api::destination`] for the address that the asker named.
    pub(super) destination: Destination,
    /// Comes back with the tree, as it was sent.
    pub(super) purpose: String,
}

impl Api {
    /// Decides what an address means when it is named on the connection `asked_by`.
    pub(super) fn destination(&self, text: &str, asked_by: ConnId) -> Destination {
        let Some(receiver) = Receiver::parse(text) else { return Destination::Nowhere };
        let is_listed = receiver.is_on(&self.receiver_hosts);
        // This machine may have names that it does not know, so with one of our ports only a listed host is another one.
        let is_here = !is_listed || receiver.is_local(&self.addresses) || receiver.is_on(&self.host_names);
        if is_here && self.balancer_ports.contains(&receiver.port()) {
            return Destination::Viewers;
        }
        if is_listed {
            return Destination::Program(receiver);
        }
        if self.addresses.iter().any(|own| own.port() == receiver.port()) {
            return Destination::Nowhere;
        }
        // Others would reach by us what only this machine may.
        let is_local = self.connections.get(&asked_by).is_some_and(|asker| asker.is_local);
        if is_local && receiver.is_local(&self.addresses) {
            return Destination::Program(receiver);
        }
        Destination::Refused(format!(
            "{text} is not dialled: `waves up --receiver-hosts` names the hosts that are"
        ))
    }

    /// Starts an echo at a unit for somebody who waits for its tree.
    pub(super) fn start_echo(
        &mut self,
        unit: UnitId,
        asker: Asker,
        network: &NetworkState,
        cx: &mut impl Cx,
    ) {
        if self.askers.len() >= ASKERS_MAX {
            self.askers.pop_first();
        }
        self.last_asker += 1;
        self.askers.insert(self.last_asker, asker);
        let reply_to = super::reply_here(Recipient::Asker(self.last_asker), cx);
        let (algorithm, purpose) = (Algorithm::Echo, Purpose::Status);
        send_to_unit(unit, Message::StartWave { algorithm, purpose, unit: unit.0, reply_to }, network, cx);
    }

    /// The tree has come for that asker.
    pub(super) fn answer_asker(&mut self, number: u64, tree: &[u8], cx: &mut impl Cx) {
        let Some(Asker { by, destination, purpose }) = self.askers.remove(&number) else { return };
        let (tree, purpose) = (String::from_utf8_lossy(tree), json!(purpose));
        let text = format!("{{\"route\":\"echo_back\",\"payload\":{tree},\"purpose\":{purpose}}}");
        if let Destination::Program(receiver) = &destination {
            self.deliveries.send(receiver, text.clone(), cx);
        }
        match by {
            Asked::Socket(conn) if matches!(destination, Destination::Viewers) => {
                // An asker that is itself a viewer receives the broadcast.
                if !self.sockets.contains(&conn) {
                    self.server.send_text(conn, &text, cx);
                }
                broadcast(text, cx);
            }
            Asked::Socket(conn) => drop(self.server.send_text(conn, &text, cx)),
            // As the results of all waves that are started so.
            Asked::Request(_) => broadcast(format!("{{\"route\":\"echo_back\",\"payload\":{tree}}}"), cx),
        }
    }

    /// Refuses what a WebSocket asked for.
    pub(super) fn refuse_socket(&mut self, conn: ConnId, sentence: &str, cx: &mut impl Context) {
        self.server.send_text(conn, &routes::error(sentence), cx);
    }

    /// Whose interface a connection uses.
    pub(super) fn interface_of(&self, conn: ConnId, network: &NetworkState) -> Interface {
        match self.connections.get(&conn) {
            Some(Accepted { port: Some(port), .. }) => Interface::Unit(network.graph.by_port(*port)),
            Some(Accepted { port: None, .. }) | None => Interface::Balancer,
        }
    }
}
