//! Tests against a simulated cluster whose nodes redirect requests for slots that they do not own.

use super::Client;
use super::tests::take_commands;
use crate::client::cluster_routing::slot_of;
use crate::measurement::{ErrorKind, Statistics};
use crate::options::Rate;
use crate::plan::{Load, SLOTS};
use machine::{CoreId, NodeId};
use sim::{Say, Setup, Simulation};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::resp::{Version, Writer};

const NODE: NodeId = NodeId(0);

#[derive(Default)]
struct ClusterState {
    owners: Vec<usize>,
    /// The destination of each migrating slot. That node accepts requests for the slot after ASKING.
    moving: BTreeMap<u16, usize>,
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    redirects: u64,
    /// A node that receives requests but does not reply.
    silent: Option<usize>,
    /// The node of each connection that has sent a request.
    clients: Vec<(usize, sim::Client)>,
    /// Whether the nodes answer CLUSTER SLOTS.
    has_map: bool,
    map_queries: u64,
    /// The delay before each reply. It limits the request rate of a run without `--rate`, which keeps the simulation fast.
    reply_delay: Duration,
}

fn address(node: usize) -> SocketAddr {
    SocketAddr::new([10, 9, 0, node as u8 + 1].into(), 7000)
}

impl ClusterState {
    fn write_slots(&mut self, reply: &mut Writer<'_>) {
        self.map_queries += 1;
        let ranges = || self.owners.chunk_by(usize::eq);
        reply.array(ranges().count());
        let mut first = 0;
        for range in ranges() {
            reply.array(3);
            reply.integer(first);
            first += range.len() as i64;
            reply.integer(first - 1);
            reply.array(2);
            reply.bulk(address(range[0]).ip().to_string().as_bytes());
            reply.integer(7000);
        }
    }

    fn answer(&mut self, node: usize, asking: bool, arguments: &[Vec<u8>], reply: &mut Writer<'_>) {
        let key = arguments.get(1).cloned().unwrap_or_default();
        let slot = slot_of(&key);
        let owner = self.owners[usize::from(slot)];
        match (&arguments[0][..], self.moving.get(&slot)) {
            (b"PING", _) => return reply.simple("PONG"),
            (b"CLUSTER", _) if self.has_map => return self.write_slots(reply),
            (b"CLUSTER", _) => return reply.error("NOPERM no map"),
            (b"ASKING", _) => return reply.ok(),
            (_, Some(to)) if owner == node => {
                self.redirects += 1;
                return reply.error(format!("ASK {slot} {}", address(*to)));
            }
            (_, Some(to)) if *to == node && asking => {}
            _ if owner != node => {
                self.redirects += 1;
                return reply.error(format!("MOVED {slot} {}", address(owner)));
            }
            _ => {}
        }
        match &arguments[0][..] {
            b"GET" => match self.values.get(&key) {
                Some(value) => reply.bulk(value),
                None => reply.null(),
            },
            b"SET" => {
                self.values.insert(key, arguments[2].clone());
                reply.ok();
            }
            other => panic!("{other:?} was not expected"),
        }
    }
}

fn serve(cluster: Rc<RefCell<ClusterState>>, node: usize) -> impl FnMut(sim::Client, &mut Vec<u8>, &mut Say) {
    move |client, received, say| {
        if !cluster.borrow().clients.contains(&(node, client)) {
            cluster.borrow_mut().clients.push((node, client));
        }
        if cluster.borrow().silent == Some(node) {
            return;
        }
        let (mut replies, mut asking) = (Vec::new(), false);
        for command in take_commands(received) {
            let mut cluster = cluster.borrow_mut();
            cluster.answer(node, asking, &command, &mut Writer::new(&mut replies, Version::Two));
            asking = command[0] == b"ASKING";
        }
        say.wait(cluster.borrow().reply_delay);
        say.bytes(&replies);
    }
}

/// Runs against three nodes. The client knows only two of the nodes, and assumes that the first node owns all slots.
fn run(load: Load, owners: Vec<usize>, moving: BTreeMap<u16, usize>) -> (Statistics, u64) {
    let load = Load {
        targets: vec![address(0), address(1)],
        slot_owners: Some(Arc::from([0_u16; SLOTS])),
        keys: 300,
        connections: 6,
        ..load
    };
    let cluster = ClusterState { owners, moving, ..ClusterState::default() };
    let cluster = Rc::new(RefCell::new(cluster));
    let mut simulation: Simulation<Client> = Simulation::new(1, Setup::new(load));
    for node in 0..3 {
        simulation.serve_at(address(node), serve(cluster.clone(), node));
    }
    assert!(simulation.run_within(Duration::from_secs(600), |simulation| simulation.drained(NODE)));
    let result = simulation.shard(NODE, CoreId(0)).result.clone();
    let redirects = cluster.borrow().redirects;
    (result, redirects)
}

fn requests(count: u64) -> Load {
    Load { requests: Some(count), duration: None, ..Load::default() }
}

#[test]
fn a_stale_slot_map_costs_one_redirect_per_slot_and_loses_no_request() {
    let owners = (0..SLOTS).map(|slot| slot % 2).collect();
    let (result, redirects) = run(requests(2_000), owners, BTreeMap::new());
    assert_eq!((result.answered, result.errors.sum()), (2_000, 0));
    assert_eq!(result.preloaded, 300);
    // A slot can cause more than one redirect if several requests for that slot are in flight together.
    assert!(redirects > 100 && redirects < 320, "{redirects}");
}

#[test]
fn an_unknown_node_is_learned_from_a_redirect() {
    let owners = (0..SLOTS).map(|slot| slot % 3).collect();
    let (result, redirects) = run(requests(2_000), owners, BTreeMap::new());
    assert_eq!((result.answered, result.errors.sum()), (2_000, 0));
    assert!(redirects > 150, "{redirects}");
}

#[test]
fn requests_for_a_slot_being_moved_are_redirected_each_time() {
    let moving: BTreeMap<u16, usize> = (0..SLOTS as u16).step_by(2).map(|slot| (slot, 1)).collect();
    let (result, _) = run(requests(2_000), vec![0; SLOTS], moving);
    assert_eq!((result.answered, result.errors.sum()), (2_000, 0));
    let redirected = result.latencies.redirect.len();
    assert!((800..1_200).contains(&redirected), "{redirected}");
    // A redirected request takes two round trips, and its service time includes both.
    let [direct, both] = [0.1, 0.9].map(|quantile| result.latencies.service.value_at_quantile(quantile));
    assert!(both > direct + direct / 2, "{direct} {both}");
}

#[test]
fn a_fixed_rate_is_kept_through_redirects() {
    let load = Load {
        rate: Some(Rate { milli: 1_000_000 }),
        duration: Some(Duration::from_secs(2)),
        ..Load::default()
    };
    let (result, _) = run(load, (0..SLOTS).map(|slot| slot % 3).collect(), BTreeMap::new());
    assert_eq!((result.answered, result.offered), (2_000, Some(2_000)));
    assert_eq!(result.errors.sum(), 0);
}

#[test]
fn endless_redirects_are_counted_as_failures() {
    // Every slot is migrating to the node that already owns it, so redirects never end.
    let moving = (0..SLOTS as u16).map(|slot| (slot, 0)).collect();
    let load = Load { preload: false, ..requests(50) };
    let (result, _) = run(load, vec![0; SLOTS], moving);
    assert_eq!(result.errors.of(ErrorKind::Redirected), result.errors.sum());
    assert_eq!(result.errors.sum(), 50);
}

/// A run of six seconds during which the test changes the cluster. The slots are divided among the first `nodes` nodes, and node 3 is a
/// replica.
struct ChangingCluster {
    simulation: Simulation<Client>,
    state: Rc<RefCell<ClusterState>>,
}

impl ChangingCluster {
    /// Returns after the first 1.5 seconds of the run.
    fn start(nodes: usize, per_second: Option<u64>) -> Self {
        let owners: Vec<usize> = (0..SLOTS).map(|slot| slot * nodes / SLOTS).collect();
        let load = Load {
            targets: (0..nodes).map(address).collect(),
            replicas: vec![address(3)],
            slot_owners: Some(owners.iter().map(|owner| *owner as u16).collect()),
            rate: per_second.map(|rate| Rate { milli: rate * 1000 }),
            duration: Some(Duration::from_secs(6)),
            timeout: Duration::from_secs(2),
            preload: false,
            connections: 3,
            ..Load::default()
        };
        let state = Rc::new(RefCell::new(ClusterState {
            owners,
            has_map: true,
            reply_delay: Duration::from_millis(2),
            ..ClusterState::default()
        }));
        let mut new = Self { simulation: Simulation::new(1, Setup::new(load)), state };
        (0..4).for_each(|node| new.start_node(node));
        new.wait_ms(1500);
        assert_eq!(new.state.borrow().map_queries, 0, "a healthy cluster should not be queried");
        new
    }

    fn wait_ms(&mut self, millis: u64) {
        self.simulation.run_for(Duration::from_millis(millis));
    }

    fn start_node(&mut self, node: usize) {
        self.simulation.serve_at(address(node), serve(self.state.clone(), node));
    }

    fn kill(&mut self, node: usize) {
        self.simulation.unserve(&address(node).into());
        for (_, client) in self.state.borrow_mut().clients.extract_if(.., |(of, _)| *of == node) {
            self.simulation.reset(client);
        }
    }

    fn move_slots(&self, from: usize, to: usize) {
        self.state
            .borrow_mut()
            .owners
            .iter_mut()
            .filter(|owner| **owner == from)
            .for_each(|owner| *owner = to);
    }

    fn finish(mut self) -> Statistics {
        assert!(self.simulation.run_within(Duration::from_secs(60), |simulation| simulation.drained(NODE)));
        self.simulation.shard(NODE, CoreId(0)).result.clone()
    }
}

#[test]
fn a_killed_node_fails_only_its_own_requests() {
    for rate in [Some(600), None] {
        let mut cluster = ChangingCluster::start(3, rate);
        cluster.kill(1);
        cluster.wait_ms(2000);
        cluster.start_node(1);
        let rows = cluster.finish().timeline.rows();
        let (answered, refused) = (rows[2].answered(), rows[2].kinds["dial_refused"].count);
        assert!(answered > rows[0].answered() / 2, "{answered}");
        assert!((25..42).contains(&(100 * refused / (answered + refused))), "{answered} {refused}");
        assert!((3400..3700).contains(&rows[3].kinds["dial_refused"].last_ms));
        assert_eq!(rows[4].errors, 0);
    }
}

#[test]
fn a_silent_node_does_not_delay_other_nodes_at_a_fixed_rate() {
    let cluster = ChangingCluster::start(3, Some(600));
    cluster.state.borrow_mut().silent = Some(1);
    let result = cluster.finish();
    assert!(result.timeline.rows()[2..6].iter().all(|row| (350..450).contains(&row.answered())));
    assert!(result.errors.of(ErrorKind::Timeout) > 400 && result.errors.of(ErrorKind::Unsent) > 300);
    assert_eq!(Some(result.answered + result.errors.sum()), result.offered);
}

#[test]
fn a_replica_is_found_after_the_only_master_is_killed() {
    for rate in [Some(600), None] {
        let mut cluster = ChangingCluster::start(1, rate);
        cluster.kill(0);
        cluster.wait_ms(300);
        cluster.move_slots(0, 3);
        let result = cluster.finish();
        assert!((50..300).contains(&result.errors.sum()), "{:?}", result.errors);
        assert!(result.timeline.rows()[2..6].iter().all(|row| row.errors == 0 && row.answered() > 590));
    }
}

#[test]
fn requests_for_a_silent_master_move_to_its_successor_before_the_timeout() {
    let cluster = ChangingCluster::start(1, Some(600));
    cluster.state.borrow_mut().silent = Some(0);
    cluster.move_slots(0, 3);
    let result = cluster.finish();
    // The run sends 600 requests per second for six seconds. Only three are lost: one on each connection to the old master.
    assert_eq!((result.answered, result.errors.of(ErrorKind::Timeout)), (3597, 3));
    assert!(result.timeline.rows()[2].answered() > 590);
}

#[test]
fn a_drained_node_leaves_and_returns_without_errors() {
    let mut cluster = ChangingCluster::start(2, Some(600));
    cluster.move_slots(1, 2);
    cluster.wait_ms(500);
    cluster.kill(1);
    cluster.wait_ms(1000);
    cluster.start_node(1);
    cluster.move_slots(0, 1);
    let result = cluster.finish();
    assert_eq!((result.answered, result.errors.sum()), (3600, 0));
    assert!(result.latencies.redirect.len() < 100, "the whole map should be fetched after a redirect");
}

#[test]
fn a_request_does_not_wait_for_the_think_time_of_another_connection() {
    let [think_time, duration] = [100, 2_000].map(Duration::from_millis);
    let load = Load { think_time, duration: Some(duration), ..Load::default() };
    let (result, _) = run(load, (0..SLOTS).map(|slot| slot % 2).collect(), BTreeMap::new());
    assert_eq!(result.errors.sum(), 0);
    assert!((110..=120).contains(&result.answered), "{}", result.answered);
    assert!(result.latencies.response.max() < 10_000, "{}", result.latencies.response.max());
}
