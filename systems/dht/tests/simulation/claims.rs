//! Transactions that claim their keys from many cores at once stay atomic and make progress, also among travelling transactions.

use crate::resp::{Connection, Reply, Request};
use crate::{Dht, NODE, always_spread, config, durable_config, node_setup, racing_setup};
use dht::{Durability, Limits};
use machine::{CoreId, Metrics, Rng, Service};
use sim::{Simulation, for_seeds};

const CLIENTS: usize = 32;
const ROUNDS: usize = 6;

/// Counts the parallel transactions, the recalls and the fallbacks of several runs.
#[derive(Debug, Default)]
pub(crate) struct Paths {
    runs: usize,
    counts: [i64; 3],
}

impl Paths {
    pub(crate) fn add(&mut self, simulation: &Simulation<Dht>) {
        self.runs += 1;
        for (count, name) in self.counts.iter_mut().zip(["transactions", "recalls", "fallbacks"]) {
            *count += simulation.metrics(NODE).number(&format!("ringwise_dht_parallel_{name}_total"));
        }
    }

    /// A single seed, as in the repetition of a failure, need not take every path.
    pub(crate) fn assert_all(&self) {
        assert!(self.runs == 1 || !self.counts.contains(&0), "a path was never exercised: {self:?}");
    }
}

/// If there are many accounts, several share a slot.
fn name(account: usize) -> String {
    format!("{{{}}}account{account}", account % 20)
}

fn read_all(accounts: usize) -> Request {
    let names: Vec<_> = (0..accounts).map(name).collect();
    Request::command(&format!("MGET {}", names.join(" ")))
}

/// Returns a request that keeps the sum of all accounts at zero, and applies it to `balances`.
fn draw_request(rng: &mut Rng, balances: &mut [i64]) -> Request {
    let accounts = balances.len() as u64;
    match rng.below(64) {
        0 => Request::command("DBSIZE"),
        1..8 => read_all(balances.len()),
        8..16 => Request::command(&format!("INCRBY {} 0", name(rng.below(accounts) as usize))),
        _ => {
            let amounts = [1, -1, 20, -20, 300, -300].into_iter().take(2 * (1 + rng.below(3) as usize));
            let changes = amounts.map(|amount| {
                let account = rng.below(accounts) as usize;
                balances[account] += amount;
                format!("INCRBY {} {amount}", name(account))
            });
            Request::transaction(&changes.collect::<Vec<_>>())
        }
    }
}

#[test]
fn contended_transfers_are_atomic_and_survive_a_power_cut() {
    let mut paths = Paths::default();
    for_seeds(12, |seed| {
        let setup = racing_setup(seed, durable_config(seed, Durability::Sync)).cores(if seed % 2 == 0 {
            16
        } else {
            5
        });
        let mut simulation: Simulation<Dht> =
            Simulation::new(seed, if seed % 4 == 3 { setup } else { always_spread(setup) });
        let mut balances = vec![0; [5, 30, 120][(seed % 3) as usize]];
        let audit = read_all(balances.len());
        let mut clients: Vec<_> = (0..CLIENTS).map(|_| Connection::open(&mut simulation)).collect();
        for _ in 0..ROUNDS {
            let requests: Vec<_> =
                (0..CLIENTS).map(|_| draw_request(simulation.workload(), &mut balances)).collect();
            for (client, request) in clients.iter().zip(&requests) {
                client.send(&mut simulation, std::slice::from_ref(request));
            }
            for (client, request) in clients.iter_mut().zip(&requests) {
                let reply = client.receive(&mut simulation, request);
                if request.encode() == audit.encode() {
                    assert_eq!(reply.items().iter().map(Reply::number).sum::<i64>(), 0, "{reply:?}");
                }
            }
        }
        paths.add(&simulation);
        simulation.power_cut(NODE);
        simulation.restart(NODE);
        let replies = Connection::open(&mut simulation).ask(&mut simulation, &[audit]);
        assert_eq!(replies[0].items().iter().map(Reply::number).collect::<Vec<_>>(), balances);
    });
    paths.assert_all();
}

#[test]
fn reads_of_many_keys_are_executed_on_all_cores() {
    let mut simulation: Simulation<Dht> =
        Simulation::new(0, always_spread(node_setup(config(Limits::default())).cores(8)));
    for _ in 0..CLIENTS {
        Connection::open(&mut simulation).ask(&mut simulation, &[read_all(20)]);
    }
    for core in (0..8).map(CoreId) {
        let mut metrics = Metrics::default();
        simulation.shard(NODE, core).metrics(&mut metrics);
        assert!(metrics.number("ringwise_dht_misses_total") > 0, "{core:?} has executed nothing");
    }
}
