//! Tests container replicas against a fake Docker Engine that implements the calls the balancer makes.

use super::config;
use balancer::{Balancer, Docker, Driver};
use machine::{Address, CoreId, NodeId};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

const SEEDS: u64 = 40;
const NODE: NodeId = NodeId(0);
pub(super) const SOCKET: &str = "/run/docker.sock";

/// The fake engine's state. `containers` maps each id to the container's name and whether it is running. `calls` lists all
/// API calls in order.
#[derive(Default)]
pub(super) struct Engine {
    containers: BTreeMap<String, (String, bool)>,
    calls: Vec<String>,
    made: usize,
}

impl Engine {
    fn answer(&mut self, call: &str, body: &str) -> (u16, String) {
        self.calls.push(call.to_owned());
        let (method, path) = call.split_once(' ').expect("the call has no method and path");
        if path == "/version" {
            return (200, r#"{"ApiVersion":"1.52","MinAPIVersion":"1.44"}"#.into());
        }
        let path = path.strip_prefix("/v1.44").expect("the call should use the oldest common API version");
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        match (method, parts.as_slice()) {
            ("POST", ["networks", "create"]) => (409, r#"{"message":"it is there"}"#.into()),
            ("GET", ["containers", "json"]) => {
                assert!(query.contains("ringwise.test"), "the list call should filter by our label: {query}");
                let left: Vec<String> =
                    self.containers.keys().map(|id| format!("{{\"Id\":\"{id}\"}}")).collect();
                (200, format!("[{}]", left.join(",")))
            }
            ("POST", ["containers", "create"]) if body.contains("\"Image\":\"none\"") => {
                (404, r#"{"message":"No such image: none"}"#.into())
            }
            ("POST", ["containers", "create"]) => {
                let name = query.strip_prefix("name=").expect("the create call has no name").to_owned();
                if let Some((id, _)) = self.containers.iter().find(|(_, (other, _))| *other == name) {
                    return (409, format!("{{\"message\":\"{name} is in use by {id}\"}}"));
                }
                self.made += 1;
                let id = format!("{:04x}", self.made);
                self.containers.insert(id.clone(), (name, false));
                (201, format!("{{\"Id\":\"{id}\"}}"))
            }
            ("POST", ["containers", id, "start"]) => {
                self.containers.get_mut(*id).expect("the container exists").1 = true;
                (204, String::new())
            }
            ("GET", ["containers", name, "json"]) if !self.containers.contains_key(*name) => {
                let found = self.containers.iter().find(|(_, (other, _))| other == name);
                match found {
                    Some((id, _)) => (200, format!("{{\"Id\":\"{id}\",\"Config\":{{\"Labels\":{{}}}}}}")),
                    None => (404, "{}".into()),
                }
            }
            ("GET", ["containers", id, "json"]) => {
                let number = u16::from_str_radix(id, 16).expect("invalid container id");
                let networks = format!("{{\"net\":{{\"IPAddress\":\"10.2.0.{number}\"}}}}");
                (200, format!("{{\"NetworkSettings\":{{\"Networks\":{networks}}}}}"))
            }
            ("POST", ["containers", id, "stop"]) => {
                self.containers.get_mut(*id).expect("the container exists").1 = false;
                (204, String::new())
            }
            ("DELETE", ["containers", id]) => match self.containers.remove(*id) {
                Some(_) => (204, String::new()),
                None => (404, "{}".into()),
            },
            _ => panic!("unexpected call to the engine: {call}"),
        }
    }
}

pub(super) fn serve(engine: Rc<RefCell<Engine>>) -> impl FnMut(Client, &mut Vec<u8>, &mut Say) + 'static {
    move |_, input, output| {
        let text = String::from_utf8_lossy(input).into_owned();
        let Some((head, body)) = text.split_once("\r\n\r\n") else { return };
        let length = head.split("Content-Length: ").nth(1).and_then(|rest| rest.lines().next());
        if body.len() < length.map_or(0, |length| length.parse().expect("invalid Content-Length")) {
            return;
        }
        let call: Vec<&str> = head.split(' ').take(2).collect();
        if call[1].contains("/events?") {
            input.clear();
            return output.bytes(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
        }
        let (status, answer) = engine.borrow_mut().answer(&call.join(" "), body);
        input.clear();
        let framing =
            if status == 204 { String::new() } else { format!("Content-Length: {}\r\n", answer.len()) };
        output.bytes(format!("HTTP/1.1 {status} X\r\n{framing}\r\n{answer}").as_bytes());
    }
}

fn replica(_: Client, input: &mut Vec<u8>, output: &mut Say) {
    if input.ends_with(b"\r\n\r\n") {
        input.clear();
        output.bytes(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
    }
}

/// Returns a Docker driver for `image` and the engine at [`SOCKET`]. The nth container gets the address 10.2.0.n:5000.
pub(super) fn driver(image: &str) -> Driver {
    Driver::Docker(Docker {
        socket: SOCKET.into(),
        image: image.into(),
        network: "net".into(),
        port: 5000,
        label: "ringwise.test".into(),
        seccomp: None,
    })
}

fn simulation(seed: u64, image: &str, replicas: usize, engine: &Rc<RefCell<Engine>>) -> Simulation<Balancer> {
    let mut config = config(driver(image), replicas);
    // Simulated clients are not on this machine, so they need a token.
    config.admin.tokens = web::Tokens::new(vec!["sesame".into()]);
    let mut sim = Simulation::new(seed, Setup::new(config).cores(2).faults(Faults::rough()));
    sim.serve_at(Address::Unix(SOCKET.into()), serve(engine.clone()));
    for last in 1..20 {
        sim.serve_at(Address::Ip(([10, 2, 0, last], 5000).into()), replica);
    }
    sim
}

fn fetch(sim: &mut Simulation<Balancer>, text: &str) -> String {
    let client = sim.connect(NODE, 0);
    sim.send(client, text.as_bytes());
    sim.run_until(|sim| sim.received(client).ends_with(b"}\n"));
    String::from_utf8_lossy(sim.received(client)).into_owned()
}

fn change(method: &str, path: &str, body: &str) -> String {
    format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer sesame\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn names(engine: &Rc<RefCell<Engine>>) -> Vec<String> {
    let engine = engine.borrow();
    let mut names: Vec<String> =
        engine.containers.values().filter(|(_, runs)| *runs).map(|(name, _)| name.clone()).collect();
    names.sort();
    names
}

#[test]
fn leftover_containers_are_removed_and_add_and_rm_manage_containers() {
    for_seeds(SEEDS, |seed| {
        let engine = Rc::new(RefCell::new(Engine::default()));
        engine.borrow_mut().containers.insert("ffff".into(), ("Server-1".into(), true));
        let mut sim = simulation(seed, "hello", 2, &engine);
        let healthy = |sim: &Simulation<Balancer>| {
            let registry = sim.shard(NODE, CoreId(0)).registry().expect("core 0 has the registry");
            registry
                .replicas()
                .iter()
                .filter(|replica| matches!(replica.status(), "healthy" | "suspect"))
                .count()
        };
        sim.run_until(|sim| healthy(sim) == 2);
        assert_eq!(names(&engine), ["Server-1", "Server-2"]);
        assert!(!engine.borrow().containers.contains_key("ffff"), "the leftover container was not removed");
        let response = fetch(&mut sim, &change("POST", "/add", r#"{"n":1,"hostnames":["S5"]}"#));
        assert!(response.contains(r#"["Server-1","Server-2","S5"]"#), "{response}");
        let response = fetch(&mut sim, &change("DELETE", "/rm", r#"{"n":1,"hostnames":["Server-1"]}"#));
        assert!(response.contains(r#"["Server-2","S5"]"#), "{response}");
        sim.run_until(|_| engine.borrow().containers.len() == 2);
        assert_eq!(names(&engine), ["S5", "Server-2"]);
    });
}

#[test]
fn unlabelled_container_with_the_same_name_is_not_removed() {
    let engine = Rc::new(RefCell::new(Engine::default()));
    let mut sim = simulation(1, "hello", 0, &engine);
    let response = fetch(&mut sim, &change("POST", "/add", r#"{"n":1,"hostnames":["S4"]}"#));
    assert!(response.contains(r#"["S4"]"#), "{response}");
    engine.borrow_mut().containers.insert("ffff".into(), ("S5".into(), true));
    let response = fetch(&mut sim, &change("POST", "/add", r#"{"n":1,"hostnames":["S5"]}"#));
    assert!(
        response.contains("the name S5 is taken by a container that does not belong to network net"),
        "{response}"
    );
    assert_eq!(names(&engine), ["S4", "S5"]);
}

#[test]
fn a_missing_image_is_reported() {
    let engine = Rc::new(RefCell::new(Engine::default()));
    let mut sim = simulation(1, "none", 0, &engine);
    let response = fetch(&mut sim, &change("POST", "/add", r#"{"n":1,"hostnames":["S5"]}"#));
    assert!(
        response.contains("Server `S5` did not start") && response.contains("No such image: none"),
        "{response}"
    );
    let response = fetch(&mut sim, "GET /rep HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert!(response.contains(r#"{"N":0,"replicas":[]}"#), "{response}");
}
