//! Handles requests for an echo wave whose result, a spanning tree, is delivered over a WebSocket. (`GET /echo` returns the tree
//! in its HTTP response instead.) If the request arrived on a WebSocket, the tree is sent back on that socket. A request may also
//! contain a *receiver address*, which is the URL of a WebSocket to which the tree is sent as well.

use super::receivers::Receiver;
use super::{Accepted, Api, Interface, routes};
use crate::message::{Cx, Message, Recipient, broadcast, send_to_unit};
use crate::topology::{NetworkState, UnitId};
use crate::wave::{Algorithm, Purpose};
use machine::{ConnId, Context};
use serde_json::json;
use web::RequestId;

/// The maximum number of pending requests. At this limit, the oldest request is dropped, because the unit that started its wave has
/// probably died.
const ECHO_REQUESTS_MAX: usize = 4096;

/// The HTTP request or WebSocket that asked for the wave. It receives an error if the wave cannot be started.
#[derive(Clone, Copy, Debug)]
pub(super) enum Requester {
    Request(RequestId),
    Socket(ConnId),
}

/// Where the tree is sent, in addition to the requester.
#[derive(Debug)]
pub(super) enum Destination {
    /// The tree has no further destination, because the request has no valid address or has the address of a unit.
    Nowhere,
    /// The address is `/ws` on this service's main port, so the tree goes to all WebSockets that are connected there.
    Viewers,
    /// An external program listens at the address.
    Program(Receiver),
    /// Connecting to the address is not allowed. Holds the error message.
    Refused(String),
}

#[derive(Debug)]
pub(super) struct EchoRequest {
    pub(super) requester: Requester,
    /// The result of [`Api::destination`] for the address in the request.
    pub(super) destination: Destination,
    /// The request's `purpose`, which is returned unchanged with the tree.
    pub(super) purpose: String,
}

impl Api {
    /// Classifies a receiver address that was sent on the connection `conn`.
    pub(super) fn destination(&self, text: &str, conn: ConnId) -> Destination {
        let Some(receiver) = Receiver::parse(text) else { return Destination::Nowhere };
        let is_listed = receiver.is_on(&self.receiver_hosts);
        // The host name alone does not show whether an address refers to this service, because this machine may have names that
        // the service does not know. So an address with one of the main ports (`balancer_ports`) is assumed to refer to this service,
        // unless its host is listed in `receiver_hosts` and is not known to be this machine.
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
        // An unlisted receiver on this machine is allowed only if the client is on this machine too. Otherwise a remote client could
        // use this service to reach programs that accept only local connections.
        let is_local = self.connections.get(&conn).is_some_and(|client| client.is_local);
        if is_local && receiver.is_local(&self.addresses) {
            return Destination::Program(receiver);
        }
        Destination::Refused(format!(
            "results may not be sent to {text}: allow its host with `waves up --receiver-hosts`"
        ))
    }

    /// Starts an echo at a unit and registers the request for its tree.
    pub(super) fn start_echo(
        &mut self,
        unit: UnitId,
        request: EchoRequest,
        network: &NetworkState,
        cx: &mut impl Cx,
    ) {
        if self.echo_requests.len() >= ECHO_REQUESTS_MAX {
            self.echo_requests.pop_first();
        }
        self.last_asker += 1;
        self.echo_requests.insert(self.last_asker, request);
        let reply_to = super::reply_here(Recipient::Asker(self.last_asker), cx);
        let (algorithm, purpose) = (Algorithm::Echo, Purpose::Status);
        send_to_unit(unit, Message::StartWave { algorithm, purpose, unit: unit.0, reply_to }, network, cx);
    }

    /// Delivers the tree for the pending request `number`.
    pub(super) fn deliver_tree(&mut self, number: u64, tree: &[u8], cx: &mut impl Cx) {
        let Some(EchoRequest { requester, destination, purpose }) = self.echo_requests.remove(&number) else {
            return;
        };
        let (tree, purpose) = (String::from_utf8_lossy(tree), json!(purpose));
        let text = format!("{{\"route\":\"echo_back\",\"payload\":{tree},\"purpose\":{purpose}}}");
        if let Destination::Program(receiver) = &destination {
            self.deliveries.send(receiver, text.clone(), cx);
        }
        match requester {
            Requester::Socket(conn) if matches!(destination, Destination::Viewers) => {
                // A requester that is connected to the main port's `/ws` gets the tree through the broadcast, so do not
                // send it twice.
                if !self.sockets.contains(&conn) {
                    self.server.send_text(conn, &text, cx);
                }
                broadcast(text, cx);
            }
            Requester::Socket(conn) => drop(self.server.send_text(conn, &text, cx)),
            // If the wave was started over HTTP, its result goes to all WebSockets on the main port.
            Requester::Request(_) => broadcast(format!("{{\"route\":\"echo_back\",\"payload\":{tree}}}"), cx),
        }
    }

    /// Sends an error message to a WebSocket.
    pub(super) fn refuse_socket(&mut self, conn: ConnId, message: &str, cx: &mut impl Context) {
        self.server.send_text(conn, &routes::error(message), cx);
    }

    /// Returns the interface that a connection uses.
    pub(super) fn interface_of(&self, conn: ConnId, network: &NetworkState) -> Interface {
        match self.connections.get(&conn) {
            Some(Accepted { port: Some(port), .. }) => Interface::Unit(network.graph.by_port(*port)),
            Some(Accepted { port: None, .. }) | None => Interface::Balancer,
        }
    }
}
