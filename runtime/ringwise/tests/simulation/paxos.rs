//! Tests a replicated counter with nothing but a preset of faults: its history must be linearizable.

mod program;

use crate::{SEEDS, ask, sleep_up_to};
use program::NODES;
use ringwise::sim::{Faults, Runs};
use ringwise::sometimes;
use ringwise::task::{random, spawn};
use ringwise::time::{Duration, sleep, timeout};
use ringwise::world::{self, History, World};

/// Adds 1, or adds 0 in order to read. The reply is the sum.
#[derive(Debug, PartialEq)]
struct Add(u64);

#[test]
fn the_correct_replicas_pass() {
    world::run_in_parallel(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs.faults(Faults::disastrous())
}

pub(crate) async fn test(world: World) {
    for (id, name) in (0..).zip(NODES) {
        world.node(name, move || program::main(id)).allow_errors();
    }
    let history = History::new();
    for _ in 0..3 {
        spawn(client(history.clone()));
    }
    sleep(Duration::from_secs(3)).await;
    sometimes("the replicas do work", history.acknowledged() > 30);
    history.assert_linearizable(0, |counter: &mut u64, Add(added)| {
        *counter += added;
        *counter
    });
}

async fn client(history: History<Add, u64>) {
    loop {
        let (node, added) = (NODES[random() as usize % NODES.len()], random() % 2);
        let call = history.begin(Add(added));
        match timeout(Duration::from_millis(500), ask(node, format!("add {added}\n")))
            .await
            .ok()
            .and_then(Result::ok)
            .as_deref()
        {
            Some("refused") => call.refuse(),
            Some("unknown") | None => {}
            Some(counter) => call.acknowledge(counter.parse().unwrap()),
        }
        sleep_up_to(200).await;
    }
}
