//! Runs the test as `#[ringwise::simulation]` would, with a new thread and a varied order for each seed.

#[path = "key_value.rs"]
mod key_value;

use crate::{CRASH_AT, DOWNTIME, LATENCY};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::sim::Faults;
use ringwise::world::{self, World};
use ringwise::{sleep, spawn, timeout};

pub fn run(seeds: u64, pause_millis_max: u64) {
    let faults = Faults { delay: (LATENCY, LATENCY), ..Faults::none() };
    // The check of determinism would run one seed more than turmoil does.
    let runs = world::seeds(seeds).faults(faults).check_determinism(false);
    world::run_in_parallel(runs, async move |world: World| {
        let store = world.node("store", key_value::store);
        let clients = spawn(key_value::clients(world.seed(), pause_millis_max));
        sleep(CRASH_AT).await;
        store.kill().await;
        sleep(DOWNTIME).await;
        store.restart().await;
        clients.await.expect("no client panics");
    });
}
