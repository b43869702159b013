//! The HTTP interface of the balancer and of each unit, and what the page needs.
//!
//! The same [routes] serve all listeners. Where a path means something at both (`/echo`, `/ws`), the listener
//! decides. A unit without a port of its own is reached through the balancer, below `/units/{port}`. What concerns
//! units is sent to their cores; the answer returns with the id of the request.

mod askers;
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
use crate::topology::{NetworkState, UnitId};
use crate::wave::WaveId;
use askers::{Asked, Asker, Destination};
use load_query::LoadQuery;
use machine::{Address, ConnId, Context, CoreId, DisconnectReason, Input, ListenerId, Rng, Seed};
use receivers::Deliveries;
use routes::Endpoint;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use web::{HttpEvent, HttpServer, Message as SocketMessage, RequestId, Response};

/// The topic of live events among the server's event streams.
const LIVE_EVENTS: u16 = 1;

/// Whose interface a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interface {
    /// The balancer's, with the page.
    Balancer,
    /// That of a unit; none when no unit has its port any more.
    Unit(Option<UnitId>),
}

/// A connection to a listener.
#[derive(Clone, Copy, Debug)]
struct Accepted {
    /// The listener's port, as `listeners` has it.
    port: Option<u16>,
    /// Whether the other end is on this machine.
    is_local: bool,
}

#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) server: HttpServer<Endpoint>,
    /// The port of the unit whose interface it is; none for the balancer's.
    listeners: BTreeMap<ListenerId, Option<u16>>,
    connections: BTreeMap<ConnId, Accepted>,
    /// WebSockets of the balancer's interface: they receive the results of waves.
    sockets: BTreeSet<ConnId>,
    queries: BTreeMap<u64, LoadQuery>,
    last_query: u64,
    askers: BTreeMap<u64, Asker>,
    last_asker: u64,
    pub(crate) deliveries: Deliveries,
    /// Hosts besides this one where programs may wait for results.
    receiver_hosts: Vec<Box<str>>,
    /// The names of this machine.
    host_names: Vec<Box<str>>,
    /// The ports of the balancer's interface.
    balancer_ports: Vec<u16>,
    /// Where this network listens, on all cores.
    addresses: Vec<SocketAddr>,
    /// Picks units for tasks that name none.
    rng: Rng,
    /// Each unit is a process, and others send messages to our WebSockets.
    is_multiprocess: bool,
    /// What those have sent and nobody has taken yet.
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
            askers: BTreeMap::new(),
            last_asker: 0,
            deliveries: Deliveries::new(seed.stream("nonces")),
            receiver_hosts: config.receiver_hosts.clone(),
            host_names: config.host_names.clone(),
            balancer_ports: config.http.iter().map(SocketAddr::port).collect(),
            addresses: config.http.iter().chain(&config.units).copied().collect(),
            rng: seed.stream("balance"),
            is_multiprocess: config.is_multiprocess,
            member_messages: Vec::new(),
            is_draining: false,
        }
    }

    /// Listens for the balancer on every core, and for each unit on its own core.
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
        self.server.on_open(conn, cx);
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
                    unreachable!("no route has bodies in parts")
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

    /// Whether all requests are answered after [`drain`](Self::drain).
    pub(crate) fn is_drained(&self) -> bool {
        self.is_draining && self.server.is_empty()
    }

    /// To be called after every event: forgets connections that have ended.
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

    /// A wave was started, or could not be.
    pub(crate) fn wave_started(&mut self, recipient: Recipient, wave: Option<WaveId>, cx: &mut impl Context) {
        let (by, but) = match recipient {
            Recipient::Request(id) | Recipient::ResultRequest(id) => {
                (Asked::Request(RequestId::from_bits(id)), String::new())
            }
            Recipient::Asker(number) => match self.askers.get(&number) {
                Some(Asker { by, destination: Destination::Refused(sentence), .. }) => {
                    (*by, format!("; {sentence}"))
                }
                Some(Asker { by, .. }) => (*by, String::new()),
                None => return,
            },
            Recipient::LoadQuery(_) | Recipient::Nobody => return,
        };
        match (wave, by) {
            (Some(_), Asked::Socket(_)) => {}
            (Some(wave), Asked::Request(id)) => {
                let message = json!(format!("wave {wave} is under way{but}"));
                let text = format!("{{\"status\":\"success\",\"message\":{message},\"wave\":\"{wave}\"}}");
                self.respond(id, text.as_bytes(), cx);
            }
            (None, by) => {
                let sentence = "the wave cannot be started: too many are under way, the unit is dead, or the network is \
                                too large for this algorithm";
                if let Recipient::Asker(number) = recipient {
                    self.askers.remove(&number);
                }
                match by {
                    Asked::Request(id) => self.server.refuse(id, 503, sentence, cx),
                    Asked::Socket(conn) => self.refuse_socket(conn, sentence, cx),
                }
            }
        }
    }

    /// The spanning tree of an echo has come for who waits for it.
    pub(crate) fn spanning_tree(&mut self, recipient: Recipient, tree: &[u8], cx: &mut impl Cx) {
        match recipient {
            Recipient::ResultRequest(id) => self.respond(RequestId::from_bits(id), tree, cx),
            Recipient::Asker(number) => self.answer_asker(number, tree, cx),
            Recipient::Request(_) | Recipient::LoadQuery(_) | Recipient::Nobody => {}
        }
    }

    /// What a request asked for is done, or could not be.
    pub(crate) fn done(&mut self, recipient: Recipient, is_done: bool, cx: &mut impl Context) {
        if let Recipient::Request(id) = recipient {
            let text: &[u8] = if is_done { br#"{"status":"ok"}"# } else { br#"{"status":"error"}"# };
            self.respond(RequestId::from_bits(id), text, cx);
        }
    }

    /// Sends a text to all WebSockets of the balancer's interface.
    pub(crate) fn broadcast(&mut self, text: &[u8], cx: &mut impl Context) {
        let text = String::from_utf8_lossy(text);
        for conn in self.sockets.clone() {
            self.server.send_text(conn, &text, cx);
        }
    }

    /// Sends the live events of a core to the listeners here. Without listeners, all cores are told to send no more.
    pub(crate) fn publish(&mut self, events: &[u8], cx: &mut impl Cx) {
        if self.server.has_listeners(LIVE_EVENTS) {
            self.server.publish(LIVE_EVENTS, "", &String::from_utf8_lossy(events), cx);
        } else {
            cx.send_to_all_cores(Message::Subscribe(false));
        }
    }

    /// Answers with JSON and a line end, for people at a terminal.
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
