//! Tests that choices and limits are the same as with one core when a few clients are spread over many cores.

use super::{TRAFFIC, fetch, send_request, take_head};
use balancer::{Algorithm, Balancer, Config, Driver, Http2};
use machine::{Address, NodeId};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use web::Tokens;

const NODE: NodeId = NodeId(0);
/// A request or a response arrives within this time.
const STEP: Duration = Duration::from_millis(20);
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
const ERROR: &str = "HTTP/1.1 500 Error\r\nContent-Length: 0\r\n\r\n";

/// A request that has reached a replica.
struct Arrival {
    replica: u8,
    conn: Client,
    number: usize,
}

/// A balancer with 16 cores, whose replicas leave their responses to the test.
struct Site {
    sim: Simulation<Balancer>,
    unanswered: Rc<RefCell<VecDeque<Arrival>>>,
}

impl Site {
    fn new(seed: u64, replicas: u8, configure: impl FnOnce(&mut Config)) -> Self {
        let address = |replica: u8| Address::Ip(([10, 1, 0, replica + 1], 80).into());
        let mut config = super::config(Driver::Static((0..replicas).map(address).collect()), replicas.into());
        config.timeouts.slow_start = Duration::ZERO;
        configure(&mut config);
        let mut sim = Simulation::new(seed, Setup::new(config).cores(16).faults(Faults::none()));
        let unanswered = Rc::new(RefCell::new(VecDeque::new()));
        for replica in 0..replicas {
            let unanswered = unanswered.clone();
            sim.serve_at(address(replica), move |conn: Client, input: &mut Vec<u8>, _: &mut Say| {
                if let Some(head) = take_head(input) {
                    let number = head.split(['/', ' ']).nth(2).and_then(|path| path.parse().ok());
                    let number = number.expect("the path is a number");
                    unanswered.borrow_mut().push_back(Arrival { replica, conn, number });
                }
            });
        }
        sim.run_for(Duration::from_secs(1));
        Self { sim, unanswered }
    }

    fn request(&mut self, number: usize) -> Client {
        let client = send_request(&mut self.sim, TRAFFIC, "GET", &format!("/{number}"), "");
        self.sim.run_for(STEP);
        client
    }

    fn in_flight(&self) -> usize {
        self.unanswered.borrow().len()
    }

    fn take_oldest(&self) -> Arrival {
        self.unanswered.borrow_mut().pop_front().expect("no request has arrived")
    }

    fn answer(&mut self, arrival: &Arrival, response: &str) {
        self.sim.send(arrival.conn, response);
        self.sim.run_for(STEP);
    }

    fn answer_oldest(&mut self) -> Arrival {
        let arrival = self.take_oldest();
        self.answer(&arrival, OK);
        arrival
    }
}

#[test]
fn requests_go_to_idle_replicas() {
    for_seeds(2, |seed| {
        for (algorithm, replicas, concurrent) in
            [(Algorithm::Rendezvous, 8, 6), (Algorithm::Maglev, 4, 3), (Algorithm::TwoChoices, 3, 2)]
        {
            let mut site = Site::new(seed, replicas, |config| config.balancing.algorithm = algorithm);
            for number in 0..30 {
                site.request(number);
                let busy: BTreeSet<u8> = site.unanswered.borrow().iter().map(|each| each.replica).collect();
                assert_eq!(busy.len(), concurrent.min(number + 1), "{algorithm:?}");
                if busy.len() == concurrent {
                    site.answer_oldest();
                }
            }
        }
    });
}

#[test]
fn requests_avoid_a_replica_with_a_long_request() {
    for_seeds(2, |seed| {
        let mut site = Site::new(seed, 2, |_| {});
        site.request(0);
        let long = site.take_oldest();
        site.sim.run_for(Duration::from_millis(500));
        for number in 1..20 {
            site.request(number);
            assert_ne!(site.answer_oldest().replica, long.replica);
        }
    });
}

#[test]
fn queued_requests_get_places_and_connections_in_arrival_order_even_during_a_shutdown() {
    for_seeds(4, |seed| {
        let mut site = Site::new(seed, 1, |config| config.balancing.replica_max = 3);
        let clients: Vec<Client> = (0..20).map(|number| site.request(number)).collect();
        let mut connections = BTreeSet::new();
        for (number, client) in clients.iter().enumerate() {
            assert_eq!(site.in_flight(), 3.min(clients.len() - number));
            let arrival = site.answer_oldest();
            assert_eq!(arrival.number, number);
            assert!(site.sim.received(*client).starts_with(b"HTTP/1.1 200 "));
            connections.insert(arrival.conn);
            if number == 10 {
                site.sim.drain(NODE);
            }
        }
        assert_eq!(connections.len(), 3);
    });
}

#[test]
fn a_request_borrows_an_idle_connection_without_being_queued() {
    for_seeds(2, |seed| {
        let mut site = Site::new(seed, 1, |config| {
            config.balancing.replica_max = 1;
            config.timeouts.queue = Duration::ZERO;
        });
        let mut connections = BTreeSet::new();
        for number in 0..20 {
            site.request(number);
            assert_eq!(fetch(&mut site.sim, TRAFFIC, "GET", "/0", "").0, 503);
            connections.insert(site.answer_oldest().conn);
        }
        assert_eq!(connections.len(), 1);
    });
}

#[test]
fn clients_that_leave_while_places_move_leak_none() {
    for_seeds(8, |seed| {
        let mut site = Site::new(seed, 1, |config| config.balancing.replica_max = 3);
        let clients: Vec<Client> = (0..40).map(|number| site.request(number)).collect();
        for arrival in site.unanswered.take() {
            site.sim.send(arrival.conn, OK);
        }
        clients.into_iter().for_each(|client| site.sim.reset(client));
        site.sim.run_for(Duration::from_secs(1));
        site.unanswered.take();
        for number in 1..6 {
            site.request(number);
            assert_eq!(site.in_flight(), number.min(3));
        }
    });
}

#[test]
fn consecutive_failures_are_counted_over_all_cores() {
    for_seeds(2, |seed| {
        let mut site = Site::new(seed, 2, |config| config.health.eject_after_5xx = 3);
        let mut responses = [ERROR, ERROR, OK, ERROR, ERROR, ERROR].into_iter();
        for number in 0..60 {
            site.request(number);
            let arrival = site.take_oldest();
            let response = if arrival.replica == 0 { responses.next() } else { Some(OK) };
            site.answer(&arrival, response.expect("the replica was not ejected"));
        }
        assert_eq!(responses.next(), None, "the replica was ejected too early");
    });
}

#[test]
fn wrong_tokens_are_counted_over_all_cores() {
    let mut config = super::config(Driver::Static(Vec::new()), 0);
    config.admin.tokens = Tokens::new(vec!["right".into()]).with_failed_logins_max(3);
    let mut sim = Simulation::<Http2<Balancer>>::new(0, Setup::new(config).cores(16).faults(Faults::none()));
    sim.run_for(STEP);
    for guess in 0..10 {
        let client = sim.connect(NODE, TRAFFIC);
        sim.send(
            client,
            format!("POST /add HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {guess}\r\n\r\n"),
        );
        sim.run_for(STEP);
    }
    assert_eq!(sim.metrics(NODE).number("web_logins_failed_total"), 3);
    assert_eq!(sim.metrics(NODE).number("web_logins_locked_out_total"), 7);
}
