//! Tests that streams do not use up a replica.

use super::{TRAFFIC, fetch, take_head};
use balancer::{Balancer, Config, Driver};
use machine::{Address, NodeId};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

const REPLICA_MAX: usize = 4;
const SECOND: Duration = Duration::from_secs(1);

const WEBSOCKET: &str =
    "GET /socket HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
const EVENTS: &str = "GET /events HTTP/1.1\r\nHost: a\r\n\r\n";
const RECORDS: &str = "GET /records HTTP/1.1\r\nHost: a\r\n\r\n";
const ENDLESS: &str = "GET /endless HTTP/1.1\r\nHost: a\r\n\r\n";
const UNANSWERED: &str = "GET /unanswered HTTP/1.1\r\nHost: a\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

struct Site {
    sim: Simulation<Balancer>,
    /// The replica's connection for each request that it has received.
    received: Rc<RefCell<Vec<Client>>>,
}

impl Site {
    fn new(seed: u64, configure: impl FnOnce(&mut Config)) -> Self {
        let place = Address::Ip(([10, 1, 0, 1], 80).into());
        let mut config = super::config(Driver::Static(vec![place.clone()]), 1);
        config.balancing.replica_max = REPLICA_MAX as u32;
        config.balancing.stalled_max = 1;
        configure(&mut config);
        let cores = if seed.is_multiple_of(2) { 1 } else { 3 };
        let mut sim = Simulation::new(seed, Setup::new(config).cores(cores).faults(Faults::none()));
        let received = Rc::<RefCell<Vec<Client>>>::default();
        let log = received.clone();
        sim.serve_at(place, move |conn: Client, input: &mut Vec<u8>, output: &mut Say| {
            let Some(head) = take_head(input) else { return };
            log.borrow_mut().push(conn);
            let response = match head.split(' ').nth(1) {
                Some("/socket") => "HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
                Some("/events") => "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n",
                Some("/records") => "HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\n\r\n",
                Some("/endless") => "HTTP/1.1 200 OK\r\n\r\n",
                Some("/") => OK,
                _ => return,
            };
            output.bytes(response.as_bytes());
        });
        sim.run_for(SECOND);
        Self { sim, received }
    }

    fn open(&mut self, request: &str) -> Client {
        let client = self.sim.connect(NodeId(0), TRAFFIC);
        self.sim.send(client, request);
        self.sim.run_for(SECOND / 50);
        client
    }

    fn reply(&mut self, request: usize, text: &str) {
        let conn = self.received.borrow()[request];
        if !self.sim.is_closed(conn) {
            self.sim.send(conn, text);
        }
    }

    /// Checks that an overloaded replica, which answers slowly, never gets more requests than its limit.
    fn check_limit(&mut self) {
        let earlier = self.received.borrow().len();
        for _ in 0..2 * REPLICA_MAX {
            self.open(UNANSWERED);
        }
        for answered in earlier..earlier + REPLICA_MAX {
            assert_eq!(self.received.borrow().len(), answered + REPLICA_MAX);
            self.reply(answered, OK);
            self.sim.run_for(2 * SECOND);
        }
    }
}

#[test]
fn streams_count_only_towards_a_strict_limit() {
    for_seeds(2, |seed| {
        for request in [WEBSOCKET, EVENTS, RECORDS, ENDLESS] {
            for (stalled_max, status) in [(1, 200), (0, 503)] {
                let mut site = Site::new(seed, |config| config.balancing.stalled_max = stalled_max);
                let clients = [request; 5 * REPLICA_MAX].map(|request| site.open(request));
                assert_eq!(fetch(&mut site.sim, TRAFFIC, "GET", "/", "").0, status, "{request}");
                clients.into_iter().for_each(|client| site.sim.reset(client));
                site.sim.run_for(SECOND);
                site.check_limit();
            }
        }
    });
}

#[test]
fn a_short_websocket_timeout_ends_only_websockets_and_event_streams() {
    let mut site = Site::new(0, |config| {
        config.timeouts.drain = 15 * SECOND;
        config.timeouts.websocket_drain = Some(SECOND);
    });
    let clients = [WEBSOCKET, EVENTS, ENDLESS].map(|request| site.open(request));
    assert_eq!(fetch(&mut site.sim, TRAFFIC, "DELETE", "/rm", r#"{"n":1}"#).0, 200);
    for (seconds, closed) in [(13, [true, true, false]), (3, [true; 3])] {
        site.sim.run_for(seconds * SECOND);
        assert_eq!(clients.map(|client| site.sim.is_closed(client)), closed);
    }
}
