//! Tests a bank with impatient clients and graceful restarts: each transfer must take effect exactly once.

mod program;

use crate::{SEEDS, ask, numbers, sleep_up_to};
use program::ACCOUNTS;
use ringwise::sim::{Faults, Runs};
use ringwise::task::{random, spawn};
use ringwise::time::{Duration, timeout};
use ringwise::world::{self, World};

#[test]
fn the_correct_bank_passes() {
    world::run_in_parallel(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs.faults(Faults::rough()).cores(3)
}

pub(crate) async fn test(world: World) {
    let node = world.node("bank", program::main);
    let clients = [0, 100, 200, 300].map(|first_id| spawn(client(first_id)));
    for _ in 0..2 {
        sleep_up_to(20).await;
        node.terminate().await;
        node.restart().await;
    }
    let mut expected = [0; ACCOUNTS];
    for client in clients {
        for (account, change) in client.await.unwrap() {
            expected[account] += change;
        }
    }
    assert_eq!(numbers(&retry("").await), expected, "the balances do not match the transfers");
}

/// Makes random transfers, and returns the changes that they must cause.
async fn client(first_id: u64) -> Vec<(usize, i64)> {
    let mut changes = Vec::new();
    for id in first_id..first_id + 5 {
        let from = random() as usize % ACCOUNTS;
        let to = (from + 1 + random() as usize % (ACCOUNTS - 1)) % ACCOUNTS;
        let amount = 1 + (random() % 1000) as i64;
        assert_eq!(retry(&format!("{id} {from} {to} {amount}")).await, "ok");
        changes.extend([(from, -amount), (to, amount)]);
    }
    changes
}

async fn retry(request: &str) -> String {
    for _ in 0..500 {
        if let Ok(Ok(reply)) = timeout(Duration::from_millis(20), ask("bank", format!("{request}\n"))).await {
            return reply;
        }
        sleep_up_to(10).await;
    }
    panic!("the request `{request}` has had no reply");
}
