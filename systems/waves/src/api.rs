//! The two HTTP interfaces of `waves`. A unit's interface serves one unit of the network. The balancer's interface is served on
//! the main port, controls the whole network, and includes the endpoints for the web page. That interface is unrelated to the `balancer`
//! program.
//!
//! All listeners share the same [routes]. The paths `/echo` and `/ws` exist in both interfaces, so their meaning depends on which listener
//! accepted the connection. A unit without its own port is reached through the balancer, under `/units/{port}`. The core that
//! receives a request for a unit forwards it to the unit's core. The reply carries the request's ID, so that the forwarding core
//! can send the HTTP response.

mod echo_requests;
pub(crate) mod live_events;
mod load_query;
mod receivers;
mod requests;
mod routes;
mod state;
mod websocket;

pub(crate) use websocket::MemberMessage;

use crate::config::Config;
use crate::message::{COORDINATOR, Cx, Message, Recipient, ReplyTo};
use crate::topology::request::Refusal;
use crate::topology::{NetworkState, UnitId};
use crate::wave::WaveId;
use echo_requests::{Destination, EchoRequest, Requester};
use load_query::LoadQuery;
use machine::{Address, ConnId, Context, CoreId, DisconnectReason, Input, ListenerId, Rng, Seed};
use receivers::Deliveries;
use routes::Endpoint;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use web::{HttpEvent, HttpServer, Message as SocketMessage, RequestId, Response};

/// The topic under which the HTTP server publishes live events to its event streams.
const LIVE_EVENTS: u16 = 1;

/// The interface that a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interface {
    /// The balancer's interface, which includes the web page.
    Balancer,
    /// A unit's interface. The unit is `None` if no unit has the listener's port any more.
    Unit(Option<UnitId>),
}

/// A connection to a listener.
#[derive(Clone, Copy, Debug)]
struct Accepted {
    /// The port of the unit whose listener accepted the connection, or `None` if a listener of the balancer accepted
    /// it.
    port: Option<u16>,
    /// Whether the peer is on this machine.
    is_local: bool,
}

#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) server: HttpServer<Endpoint>,
    /// For each listener, the port of the unit that it serves, or `None` if it serves the balancer.
    listeners: BTreeMap<ListenerId, Option<u16>>,
    connections: BTreeMap<ConnId, Accepted>,
    /// The WebSockets that are connected to the balancer's interface. They receive the results of waves.
    sockets: BTreeSet<ConnId>,
    queries: BTreeMap<u64, LoadQuery>,
    last_query: u64,
    echo_requests: BTreeMap<u64, EchoRequest>,
    /// The WebSockets that have requested a Finn wave, until that wave has started.
    finn_requests: BTreeMap<u64, ConnId>,
    /// The latest number of a [`Recipient::Asker`], which is a key of either `echo_requests` or `finn_requests`.
    last_asker: u64,
    pub(crate) deliveries: Deliveries,
    /// The hosts, apart from this machine, that are allowed to receive the results of waves.
    receiver_hosts: Vec<Box<str>>,
    /// The host names of this machine.
    host_names: Vec<Box<str>>,
    /// The ports of the balancer's interface.
    balancer_ports: Vec<u16>,
    /// The listen addresses of all cores.
    addresses: Vec<SocketAddr>,
    /// Picks a random unit when a request adds tasks without specifying a unit.
    rng: Rng,
    /// Whether each unit runs as a separate process. If so, the other processes send their messages to this server's
    /// WebSockets.
    is_multiprocess: bool,
    /// Messages from the other processes that have not been handled yet.
    pub(crate) member_messages: Vec<MemberMessage>,
    is_draining: bool,
}

impl Api {
    pub(crate) fn new(config: &Config, seed: &Seed) -> Self {
        Self {
            server: routes::server(config),
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            sockets: BTreeSet::new(),
            queries: BTreeMap::new(),
            last_query: 0,
            echo_requests: BTreeMap::new(),
            finn_requests: BTreeMap::new(),
            last_asker: 0,
            deliveries: Deliveries::new(seed.stream("nonces")),
            receiver_hosts: config.receiver_hosts.clone(),
            host_names: config.host_names.clone(),
            balancer_ports: config.http.iter().map(SocketAddr::port).chain(config.tls_port).collect(),
            addresses: config.http.iter().chain(&config.units).copied().collect(),
            rng: seed.stream("balance"),
            is_multiprocess: config.is_multiprocess,
            member_messages: Vec::new(),
            is_draining: false,
        }
    }

    /// Opens this core's listeners. Only a unit's own core listens on that unit's address. Every core listens on the balancer's
    /// addresses, unless each unit is a separate process, in which case only the first process (`COORDINATOR`) does.
    pub(crate) fn listen(&mut self, config: &Config, network: &NetworkState, cx: &mut impl Cx) {
        let is_unit_process = self.is_multiprocess && cx.core() != COORDINATOR;
        if !is_unit_process {
            for at in &config.http {
                self.listeners.insert(cx.listen(Address::Ip(*at)), None);
            }
        }
        for (unit, at) in config.units.iter().enumerate() {
            let unit = UnitId(unit as u32);
            if network.partition.local(unit).is_some() {
                self.listeners.insert(cx.listen(Address::Ip(*at)), Some(at.port()));
            }
        }
    }

    pub(crate) fn on_open(
        &mut self,
        conn: ConnId,
        listener: ListenerId,
        from: &Address,
        cx: &mut impl Context,
    ) {
        let port = self.listeners.get(&listener).copied().flatten();
        let is_local = receivers::is_local(from, &self.addresses);
        self.connections.insert(conn, Accepted { port, is_local });
        self.server.on_open_from(conn, from, cx);
    }

    pub(crate) fn on_bytes(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        network: &NetworkState,
        cx: &mut impl Cx,
    ) {
        if self.deliveries.owns(conn) {
            return self.deliveries.on_bytes(conn, input, cx);
        }
        while let Some(event) = self.server.on_bytes(conn, input, cx) {
            match event {
                HttpEvent::Request(request) => self.on_request(&request, network, cx),
                HttpEvent::Message(conn, SocketMessage::Text(text)) => self.on_text(conn, &text, network, cx),
                HttpEvent::Message(_, SocketMessage::Binary(data)) => self.on_binary(&data),
                HttpEvent::BodyPart(..) | HttpEvent::BodyEnd(_) => {
                    unreachable!("no route has streamed bodies")
                }
            }
        }
    }

    pub(crate) fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.deliveries.on_read_closed(conn, cx);
        self.server.on_read_closed(conn, cx);
    }

    pub(crate) fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        self.deliveries.on_close(conn);
        self.server.on_close(conn, reason, cx);
    }

    /// Accepts no more requests.
    pub(crate) fn drain(&mut self, cx: &mut impl Context) {
        self.is_draining = true;
        self.server.drain(cx);
    }

    /// Whether [`drain`](Self::drain) was called and all requests have been answered.
    pub(crate) fn is_drained(&self) -> bool {
        self.is_draining && self.server.is_empty()
    }

    /// Forgets closed connections. Must be called after every event.
    pub(crate) fn forget_closed(&mut self) {
        while let Some(ended) = self.server.ended() {
            match ended {
                web::Ended::Socket(conn) => drop(self.sockets.remove(&conn)),
                web::Ended::Parts(_) => {}
            }
        }
        if self.connections.len() > self.server.len() {
            self.connections.retain(|conn, _| self.server.owns(*conn));
        }
    }

    /// Responds to a request to start a wave. `wave` is `None` if the wave could not be started.
    pub(crate) fn wave_started(&mut self, recipient: Recipient, wave: Option<WaveId>, cx: &mut impl Context) {
        let (requester, warning) = match recipient {
            Recipient::Request(id) | Recipient::ResultRequest(id) => {
                (Requester::Request(RequestId::from_bits(id)), String::new())
            }
            Recipient::Asker(number) => match self.echo_requests.get(&number) {
                Some(EchoRequest { requester, destination: Destination::Refused(message), .. }) => {
                    (*requester, format!("; {message}"))
                }
                Some(EchoRequest { requester, .. }) => (*requester, String::new()),
                None => match self.finn_requests.remove(&number) {
                    Some(conn) => (Requester::Socket(conn), String::new()),
                    None => return,
                },
            },
            Recipient::LoadQuery(_) | Recipient::Nobody => return,
        };
        match (wave, requester) {
            (Some(_), Requester::Socket(_)) => {}
            (Some(wave), Requester::Request(id)) => {
                let message = json!(format!("wave {wave} is under way{warning}"));
                let text = format!("{{\"status\":\"success\",\"message\":{message},\"wave\":\"{wave}\"}}");
                self.respond(id, text.as_bytes(), cx);
            }
            (None, requester) => {
                let message = "the wave cannot be started: too many are under way, the unit is dead, or the network is \
                                too large for this algorithm";
                if let Recipient::Asker(number) = recipient {
                    self.echo_requests.remove(&number);
                }
                match requester {
                    Requester::Request(id) => self.server.refuse(id, 503, message, cx),
                    Requester::Socket(conn) => self.refuse_socket(conn, message, cx),
                }
            }
        }
    }

    /// Delivers the spanning tree of an echo to its recipient.
    pub(crate) fn spanning_tree(&mut self, recipient: Recipient, tree: &[u8], cx: &mut impl Cx) {
        match recipient {
            Recipient::ResultRequest(id) => self.respond(RequestId::from_bits(id), tree, cx),
            Recipient::Asker(number) => self.deliver_tree(number, tree, cx),
            Recipient::Request(_) | Recipient::LoadQuery(_) | Recipient::Nobody => {}
        }
    }

    /// Responds to a request with the success or failure of its operation.
    pub(crate) fn done(&mut self, recipient: Recipient, is_done: bool, cx: &mut impl Context) {
        if let Recipient::Request(id) = recipient {
            let text: &[u8] = if is_done { br#"{"status":"ok"}"# } else { br#"{"status":"error"}"# };
            self.respond(RequestId::from_bits(id), text, cx);
        }
    }

    /// Responds to a request that was not executed, or whose change was not confirmed in time.
    pub(crate) fn refused(&mut self, recipient: Recipient, refusal: Refusal, cx: &mut impl Context) {
        let Recipient::Request(id) = recipient else { return };
        let id = RequestId::from_bits(id);
        match refusal {
            Refusal::UnknownPort(port) => {
                self.server.refuse(id, 400, &format!("no unit has port {port}"), cx)
            }
            // The HTTP status is 200, because existing clients read the outcome of a valid request from the body.
            Refusal::Conflict(message) => self.respond(id, routes::error(&message).as_bytes(), cx),
        }
    }

    /// Sends a text message to all WebSockets of the balancer's interface.
    pub(crate) fn broadcast(&mut self, text: &[u8], cx: &mut impl Context) {
        let text = String::from_utf8_lossy(text);
        for conn in self.sockets.clone() {
            self.server.send_text(conn, &text, cx);
        }
    }

    /// Writes `events`, a batch of live events from any core, to this core's event streams. If no stream is open any more, this core
    /// unsubscribes from the events of all cores.
    pub(crate) fn publish(&mut self, events: &[u8], cx: &mut impl Cx) {
        if self.server.has_listeners(LIVE_EVENTS) {
            self.server.publish(LIVE_EVENTS, "", &String::from_utf8_lossy(events), cx);
        } else {
            cx.send_to_all_cores(Message::Subscribe(false));
        }
    }

    /// Responds with JSON and a trailing newline, for readability in a terminal.
    fn respond(&mut self, id: RequestId, json: &[u8], cx: &mut impl Context) {
        self.server.respond(id, Response::json(200, &[json, b"\n"].concat()), cx);
    }

    fn refuse_unit(&mut self, id: RequestId, cx: &mut impl Context) {
        self.server.refuse(id, 404, "there is no such unit, or it is dead", cx);
    }
}

fn reply_here(recipient: Recipient, cx: &impl Context) -> ReplyTo {
    let CoreId(core) = cx.core();
    ReplyTo { core, recipient }
}
