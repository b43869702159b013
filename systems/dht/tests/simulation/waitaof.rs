//! WAITAOF replies only when the client's earlier writes would survive a power cut.

use crate::{Dht, NODE, ask, check, durable_config, racing_setup};
use dht::Durability;
use sim::{Simulation, for_seeds};

const KEYS: usize = 8;

#[test]
fn writes_before_waitaof_survive_a_power_cut() {
    for_seeds(48, |seed| {
        let durability = if seed % 5 == 0 { Durability::Sync } else { Durability::Batch };
        let mut simulation: Simulation<Dht> =
            Simulation::new(seed, racing_setup(seed, durable_config(seed, durability)));
        // The writer is connected to a different core for different seeds.
        let clients = simulation.clients(1 + seed as usize % 3);
        let writes: String = (0..KEYS).map(|key| format!("SET key{key} 1\r\n")).collect();
        ask(
            &mut simulation,
            clients[clients.len() - 1],
            &format!("{writes}WAITAOF 1 0 0"),
            "*2\r\n:1\r\n:0\r\n",
        );
        simulation.power_cut(NODE);
        simulation.restart(NODE);
        let client = simulation.client();
        check(&mut simulation, client, &[("DBSIZE", &format!(":{KEYS}"))]);
    });
}
