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

struct ClusterState {
    owners: Vec<usize>,
    /// The destination of each migrating slot. That node accepts requests for the slot after ASKING.
    moving: BTreeMap<u16, usize>,
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    redirects: u64,
}

fn address(node: usize) -> SocketAddr {
    SocketAddr::new([10, 9, 0, node as u8 + 1].into(), 7000)
}

impl ClusterState {
    fn answer(&mut self, node: usize, asking: bool, arguments: &[Vec<u8>], reply: &mut Writer<'_>) {
        let key = arguments.get(1).cloned().unwrap_or_default();
        let slot = slot_of(&key);
        let owner = self.owners[usize::from(slot)];
        match (&arguments[0][..], self.moving.get(&slot)) {
            (b"PING", _) => return reply.simple("PONG"),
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
    move |_, received, say| {
        let (mut replies, mut asking) = (Vec::new(), false);
        for command in take_commands(received) {
            let mut cluster = cluster.borrow_mut();
            cluster.answer(node, asking, &command, &mut Writer::new(&mut replies, Version::Two));
            asking = command[0] == b"ASKING";
        }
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
    let cluster = ClusterState { owners, moving, values: BTreeMap::new(), redirects: 0 };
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
