//! Steps of the wall clock on one node. New keys must expire on time, and a key that a client has found expired must not return.

use crate::resp::{Connection, Reply, Request};
use crate::{Dht, NODE, crash, durable_config, racing_setup};
use dht::Durability;
use machine::NodeId;
use sim::{Counts, Faults, Simulation, for_seeds};
use std::time::Duration;

/// The lifetime of the keys. It is long compared with a request, and short compared with the smallest step.
const TTL_MS: u64 = 400;
const KEYS: &str = "relative absolute scripted fields";

/// A client that writes keys with each kind of expiry.
pub(crate) struct Expiring<'a> {
    sim: &'a mut Simulation<Dht>,
    node: NodeId,
    connection: Connection,
}

impl<'a> Expiring<'a> {
    pub(crate) fn on(sim: &'a mut Simulation<Dht>, node: NodeId) -> Self {
        Self { connection: Connection::to(sim, node), sim, node }
    }

    #[track_caller]
    fn ask(&mut self, command: &str) -> Reply {
        let reply = self.connection.ask(self.sim, &[Request::command(command)]).remove(0);
        assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
        reply
    }

    /// Counts the keys in a random way.
    fn count(&mut self) -> usize {
        self.ask("HGET fields field");
        match self.sim.workload().below(4) {
            0 => KEYS.split(' ').filter(|key| self.ask(&format!("PTTL {key}")).number() != -2).count(),
            1 => self.ask(&format!("EXISTS {KEYS}")).number() as usize,
            2 => self.ask("KEYS *").items().len(),
            _ => self.ask("SCAN 0").items()[1].items().len(),
        }
    }

    fn write(&mut self) {
        assert_eq!(self.count(), 0, "an expired key has returned");
        self.ask(&format!("SET relative 1 PX {TTL_MS}"));
        self.ask(&format!("SET absolute 1 PXAT {}", self.sim.now_on(self.node).wall.millis() + TTL_MS));
        self.ask(&format!("EVAL redis.call('SET',KEYS[1],1,'PX',{TTL_MS}) 2 scripted other"));
        self.ask(&format!("HSETEX fields PX {TTL_MS} FIELDS 1 field 1"));
        assert_eq!(self.count(), 4, "a new key has expired early");
    }

    /// Checks that the earlier keys are gone, and that new keys live for as long as they should.
    pub(crate) fn check_lifetimes(&mut self) {
        self.write();
        self.sim.run_for(Duration::from_millis(TTL_MS));
        assert_eq!(self.count(), 0, "a new key has not expired on time");
    }

    /// Finds new keys expired under a clock that is briefly ahead, so that active expiry has no time to remove them.
    pub(crate) fn see_keys_expired(&mut self) {
        self.write();
        if self.sim.workload().below(3) == 0 {
            self.ask("CLIENT PAUSE 100 WRITE");
        }
        self.sim.move_wall(self.node, 60_000_000);
        assert_eq!(self.count(), 0, "a key has outlived its expiry time");
        self.sim.move_wall(self.node, -60_000_000);
    }
}

fn node(seed: u64) -> Simulation<Dht> {
    let mut setup = racing_setup(seed, durable_config(seed, Durability::Sync));
    if seed % 7 == 6 {
        // The stalls of this seed's network would outlast the keys.
        setup.faults = Faults::none();
    }
    Simulation::new(seed, setup)
}

#[test]
fn keys_expire_on_time_and_for_good_across_clock_steps_and_restarts() {
    let mut counts = Counts::new();
    for_seeds(16, |seed| {
        let mut sim = node(seed);
        for _ in 0..6 {
            let restarts = sim.workload().below(3) == 0;
            Expiring::on(&mut sim, NODE).see_keys_expired();
            if restarts {
                crash(&mut sim);
            }
            sim.step_clocks(&[NODE]);
            if restarts {
                sim.restart(NODE);
            }
            Expiring::on(&mut sim, NODE).check_lifetimes();
        }
        counts.add(sim.counts());
    });
    counts.assert_all(&["clock set back", "clock set forward", "restart"]);
}

#[test]
fn transactions_in_flight_during_clock_steps_expire_no_new_key() {
    for_seeds(16, |seed| {
        let mut sim = node(seed);
        let readers = [(); 4].map(|()| Connection::open(&mut sim));
        for _ in 0..6 {
            let reads = vec![Request::command(&format!("MGET {KEYS}")); 8];
            readers.iter().for_each(|reader| reader.send(&mut sim, &reads));
            let head_start = Duration::from_micros(sim.workload().below(300));
            sim.run_for(head_start);
            sim.step_clocks(&[NODE]);
            let mut client = Expiring::on(&mut sim, NODE);
            let writes =
                Vec::from_iter(KEYS.split(' ').map(|key| Request::command(&format!("SET {key} 1 EX 60"))));
            client.connection.ask(client.sim, &writes);
            client.sim.run_for(Duration::from_millis(20));
            assert_eq!(client.ask(&format!("DEL {KEYS}")).number(), 4);
        }
    });
}
