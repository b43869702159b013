//! Runs the test in turmoil, with its default tick of 1 ms and a random order of the hosts.

#[path = "key_value.rs"]
#[expect(clippy::duplicate_mod, reason = "each simulator has its own types")]
mod key_value;

use crate::{CRASH_AT, DOWNTIME, LATENCY};
use tokio::task::spawn_local as spawn;
use tokio::time::{sleep, timeout};
use turmoil::net::{TcpListener, TcpStream};

pub fn run(seeds: u64, pause_millis_max: u64) {
    (0..seeds).try_for_each(|seed| run_seed(seed, pause_millis_max)).expect("the test passes");
}

fn run_seed(seed: u64, pause_millis_max: u64) -> turmoil::Result {
    let mut builder = turmoil::Builder::new();
    builder.rng_seed(seed).enable_random_order().min_message_latency(LATENCY).max_message_latency(LATENCY);
    let mut sim = builder.build();
    sim.host("store", async || Ok(key_value::store().await?));
    sim.client("test", async move {
        key_value::clients(seed, pause_millis_max).await;
        Ok(())
    });
    while sim.elapsed() < CRASH_AT {
        sim.step()?;
    }
    sim.crash("store");
    while sim.elapsed() < CRASH_AT + DOWNTIME {
        sim.step()?;
    }
    sim.bounce("store");
    sim.run()
}
