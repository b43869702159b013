//! Validates HTTP requests and sends each to the core that executes it.

use super::echo_requests::{Destination, EchoRequest, Requester};
use super::load_query::QueryKind;
use super::routes::Endpoint;
use super::{Api, Interface, LIVE_EVENTS, reply_here};
use crate::message::{COORDINATOR, Cx, Message, Recipient, TaskMove, send_to_unit};
use crate::topology::request::{ChangeRequest, NewUnit};
use crate::topology::{NAME_MAX, NetworkState, UnitId, file};
use crate::wave::{Algorithm, Purpose, WaveId};
use web::RequestId;

/// The maximum number of tasks that one request can add.
const TASKS_MAX: u32 = 10_000;

type Request<'a> = web::Request<'a, Endpoint>;

impl Api {
    pub(super) fn on_request(&mut self, request: &Request<'_>, network: &NetworkState, cx: &mut impl Cx) {
        let (id, interface) = (request.id, self.interface_of(request.id.conn(), network));
        let unit = unit_of(request, interface, network);
        match (request.to, unit) {
            (Endpoint::Echo, _) => {
                let has_no_unit =
                    interface == Interface::Balancer && request.parameters.get("port").is_empty();
                let unit = if has_no_unit { network.alive().next() } else { unit };
                self.start_wave(request, unit, (Algorithm::Echo, Purpose::Status), network, cx);
            }
            (Endpoint::BroadcastEcho, _) => self.broadcast_echo(request, network, cx),
            (Endpoint::Finn, _) => {
                let is_directed = request.query().get("mode").as_deref() == Some("directed");
                let algorithm = if is_directed { Algorithm::Directed } else { Algorithm::Finn };
                let unit = named_unit(request, "unit", network);
                self.start_wave(request, unit, (algorithm, Purpose::Tasks), network, cx);
            }
            (Endpoint::StartWave, _) => match wave_kind(request) {
                Ok(kind) => {
                    self.start_wave(request, named_unit(request, "unit", network), kind, network, cx);
                }
                Err(message) => self.server.refuse(id, 400, message, cx),
            },
            (Endpoint::Imbalance, _) => self.query_loads(id, QueryKind::Imbalance, cx),
            (Endpoint::State, _) => self.query_loads(id, QueryKind::State, cx),
            (Endpoint::Wave, _) => match WaveId::parse(&request.parameters.get("id")) {
                Some(wave) => self.query_loads(id, QueryKind::Wave(wave), cx),
                None => self.server.refuse(id, 400, "a wave id consists of two numbers, such as 0.1", cx),
            },
            (Endpoint::Specs, Some(unit)) => self.query_loads(id, QueryKind::Specs(unit), cx),
            (Endpoint::AddTask, Some(unit)) => add_tasks(unit, 1, id, network, cx),
            (Endpoint::MoveTask, unit) => self.move_task(request, unit, network, cx),
            (Endpoint::Specs | Endpoint::AddTask, None) => self.refuse_unit(id, cx),
            (Endpoint::AddTasks, _) => self.add_tasks(request, network, cx),
            (Endpoint::Socket, _) => {
                if self.server.accept_socket(request, cx) && interface == Interface::Balancer {
                    self.sockets.insert(id.conn());
                }
            }
            (Endpoint::Events, _) => {
                self.server.begin_events(id, LIVE_EVENTS, cx);
                cx.send_to_all_cores(Message::Subscribe(true));
                // The web page waits for the `hello` event below before it requests `/state`. This core has subscribed to all
                // cores by then, so the page misses no update that happens after the state was read.
                let text = format!("{{\"at_us\":{},\"hello\":true}}", cx.now().nanos() / 1000);
                self.server.publish(LIVE_EVENTS, "", &text, cx);
            }
            (Endpoint::Topology, _) if self.is_multiprocess => {
                let message = "the topology cannot be replaced while units run as processes; restart with \
                                `waves up --processes --topology FILE`";
                self.server.refuse(id, 409, message, cx);
            }
            (Endpoint::Topology, _) => match new_topology(request) {
                Ok(change) => request_change(id, change, cx),
                Err(message) => self.server.refuse(id, 400, &message, cx),
            },
            (Endpoint::Kill | Endpoint::Revive | Endpoint::Cut | Endpoint::Heal | Endpoint::AddUnit, _) => {
                match change(request) {
                    Some(change) => request_change(id, change, cx),
                    None => {
                        let message = match request.to {
                            Endpoint::AddUnit => {
                                "port= and cpu= must be numbers, and links= must list ports of existing units"
                            }
                            _ => "unit=, or a= and b=, must be ports of existing units",
                        };
                        self.server.refuse(id, 400, message, cx);
                    }
                }
            }
        }
    }

    /// Starts an echo and sends its result, a spanning tree, to all WebSockets on the main port. The tree also goes to the address in the
    /// query parameter `receiver` if delivery to that address is permitted. If `receiver` is the address of a unit, that unit starts the
    /// echo.
    fn broadcast_echo(&mut self, request: &Request<'_>, network: &NetworkState, cx: &mut impl Cx) {
        let address = request.query().get("receiver").unwrap_or_default();
        let destination = self.destination(&address, request.id.conn());
        if let Destination::Nowhere | Destination::Viewers = destination {
            let unit = named_unit(request, "receiver", network);
            return self.start_wave(request, unit, (Algorithm::Echo, Purpose::Status), network, cx);
        }
        let Some(unit) = network.alive().next() else { return self.refuse_unit(request.id, cx) };
        let (requester, purpose) = (Requester::Request(request.id), Purpose::Status.name().to_owned());
        self.start_echo(unit, EchoRequest { requester, destination, purpose }, network, cx);
    }

    /// Starts a wave at a unit. An `Endpoint::Echo` request is answered with the wave's result. Other requests are answered
    /// as soon as the wave has started.
    fn start_wave(
        &mut self,
        request: &Request<'_>,
        unit: Option<UnitId>,
        (algorithm, purpose): (Algorithm, Purpose),
        network: &NetworkState,
        cx: &mut impl Cx,
    ) {
        let Some(unit) = unit else { return self.refuse_unit(request.id, cx) };
        let id = request.id.to_bits();
        let wants_result = request.to == Endpoint::Echo;
        let recipient = if wants_result { Recipient::ResultRequest(id) } else { Recipient::Request(id) };
        let reply_to = reply_here(recipient, cx);
        send_to_unit(unit, Message::StartWave { algorithm, purpose, unit: unit.0, reply_to }, network, cx);
    }

    fn add_tasks(&mut self, request: &Request<'_>, network: &NetworkState, cx: &mut impl Cx) {
        let count = request.query().get("count").map_or(Some(1), |text| text.parse().ok());
        let Some(count) = count.filter(|count| (1..=TASKS_MAX).contains(count)) else {
            return self.server.refuse(request.id, 400, "count must be a number from 1 to 10000", cx);
        };
        let unit = match request.query().get("unit") {
            Some(_) => named_unit(request, "unit", network),
            None => self.rng.pick(&network.alive().collect::<Vec<_>>()).copied(),
        };
        match unit {
            Some(unit) => add_tasks(unit, count, request.id, network, cx),
            None => self.refuse_unit(request.id, cx),
        }
    }

    /// Moves one task. An invalid request gets the same `{"status":"error"}` response as a valid move that fails, for
    /// example because no task is left. External load-balancing programs that call this endpoint expect every error to have that form.
    fn move_task(
        &mut self,
        request: &Request<'_>,
        from: Option<UnitId>,
        network: &NetworkState,
        cx: &mut impl Cx,
    ) {
        let target = request.query().get("target").and_then(|port| network.graph.by_port(port.parse().ok()?));
        match from.zip(target).filter(|(from, to)| from != to) {
            Some((from, to)) => {
                let moves = vec![TaskMove { from: from.0, to: to.0, count: 1 }];
                let reply_to = reply_here(Recipient::Request(request.id.to_bits()), cx);
                send_to_unit(from, Message::MoveTasks { moves, reply_to }, network, cx);
            }
            None => self.done(Recipient::Request(request.id.to_bits()), false, cx),
        }
    }
}

fn add_tasks(unit: UnitId, count: u32, id: RequestId, network: &NetworkState, cx: &mut impl Cx) {
    let reply_to = reply_here(Recipient::Request(id.to_bits()), cx);
    send_to_unit(unit, Message::AddTasks { unit: unit.0, count, reply_to }, network, cx);
}

/// Returns the algorithm and purpose of a requested wave. The default is an echo that collects all loads.
fn wave_kind(request: &Request<'_>) -> Result<(Algorithm, Purpose), &'static str> {
    let algorithm = match request.query().get("algorithm").as_deref() {
        Some("echo") | None => Algorithm::Echo,
        Some("finn") => Algorithm::Finn,
        Some("directed") => Algorithm::Directed,
        Some(_) => return Err("algorithm must be echo, finn or directed"),
    };
    let purpose = request.query().get("purpose").map_or(Some(Purpose::Status), |name| Purpose::named(&name));
    Ok((algorithm, purpose.ok_or("purpose must be count, status, rebalance or tasks")?))
}

/// Returns the unit that a request addresses. This is the unit whose port is in the path, or else the unit whose
/// listener accepted the connection. Returns `None` if the unit is dead or does not exist.
fn unit_of(request: &Request<'_>, interface: Interface, network: &NetworkState) -> Option<UnitId> {
    let port = request.parameters.get("port");
    let unit = match interface {
        Interface::Unit(unit) if port.is_empty() => unit?,
        Interface::Unit(_) | Interface::Balancer => network.graph.by_port(port.parse().ok()?)?,
    };
    Some(unit).filter(|unit| network.is_alive(*unit))
}

/// Returns the unit that the query parameter `parameter` identifies. The parameter holds either the unit's port, or an address
/// with that port, such as `ws://localhost:8003/ws`.
///
/// If the parameter is missing, or is an address that contains no unit's port, returns the first live unit. Returns
/// `None` if the named unit is dead or does not exist.
fn named_unit(request: &Request<'_>, parameter: &str, network: &NetworkState) -> Option<UnitId> {
    let text = request.query().get(parameter).unwrap_or_default();
    let numbers =
        text.split(|character: char| !character.is_ascii_digit()).filter_map(|part| part.parse().ok());
    match numbers.filter_map(|port| network.graph.by_port(port)).next_back() {
        Some(unit) => Some(unit).filter(|unit| network.is_alive(*unit)),
        None if text.is_empty() || text.contains("://") => network.alive().next(),
        None => None,
    }
}

fn request_change(id: RequestId, request: ChangeRequest, cx: &mut impl Cx) {
    let reply_to = reply_here(Recipient::Request(id.to_bits()), cx);
    cx.send_to_core(COORDINATOR, Message::RequestChange { request, reply_to });
}

/// Parses the request body as a topology file that replaces the network.
fn new_topology(request: &Request<'_>) -> Result<ChangeRequest, String> {
    let network = file::decode(&request.body).and_then(|text| file::read(&text));
    let network = network.map_err(|error| error.to_string())?;
    // The name becomes part of the page's URL.
    let is_plain = |character: &char| character.is_ascii_alphanumeric() || "-_.".contains(*character);
    let name: String =
        request.query().get("name").unwrap_or_default().chars().filter(is_plain).take(NAME_MAX).collect();
    let name = if name.is_empty() { "topology.json".to_owned() } else { name };
    Ok(ChangeRequest::Replace { topology: file::write(&network), label: format!("topology={name}") })
}

fn change(request: &Request<'_>) -> Option<ChangeRequest> {
    let port = |parameter: &str| request.query().get(parameter)?.parse::<u16>().ok();
    match request.to {
        Endpoint::Kill => port("unit").map(ChangeRequest::Kill),
        Endpoint::Revive => port("unit").map(ChangeRequest::Revive),
        Endpoint::Cut => Some(ChangeRequest::Cut(port("a")?, port("b")?)),
        Endpoint::Heal => Some(ChangeRequest::Heal(port("a")?, port("b")?)),
        _ => new_unit(request).map(ChangeRequest::Add),
    }
}

/// Parses a request to add a unit. The query parameter `links` lists the ports of the new unit's neighbours, separated by commas.
fn new_unit(request: &Request<'_>) -> Option<NewUnit> {
    let query = request.query();
    let parse_ports = |text: &str| text.split(',').map(str::parse).collect::<Result<Vec<u16>, _>>();
    Some(NewUnit {
        name: query.get("name").map(Into::into),
        port: query.get("port").map(|port| port.parse()).transpose().ok()?,
        cpu: query.get("cpu").map_or(Some(1), |text| text.parse().ok())?,
        links: query.get("links").map(|text| parse_ports(&text)).transpose().ok()?,
    })
}
