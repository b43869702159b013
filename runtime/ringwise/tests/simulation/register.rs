//! Tests two servers that store one value. After a power cut, the value must be whole, and not older than the last acknowledged one.
//!
//! A request is a line with the new value, and its reply is `ok`. An empty line asks for the value.

mod journal;
mod snapshots;

use crate::{SEEDS, ask, read_line, sleep_up_to};
use ringwise::sim::{Faults, Runs};
use ringwise::task::{random, spawn};
use ringwise::time::{Duration, timeout};
use ringwise::world::{self, Node, World};

#[test]
fn the_correct_registers_pass() {
    world::run(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs.faults(Faults { wall_jumps: true, blow_every: Duration::from_millis(100), ..Faults::none() })
}

pub(crate) async fn test(world: World) {
    check(&world, "journal", world.node("journal", journal::main)).await;
    check(&world, "snapshots", world.node("snapshots", snapshots::main)).await;
}

async fn check(world: &World, name: &str, node: Node) {
    // The values that were sent, in order. The server must have the one at `promised` or a later one.
    let mut sent = vec![String::new()];
    let mut promised = 0;
    for _ in 0..4 {
        let mut stream = world.connect(&format!("{name}:7000")).await;
        stream.write_all(b"\n").await.unwrap();
        let value = read_line(&mut stream).await.expect("a reply is missing");
        let found = sent.iter().position(|sent| *sent == value).expect("the value is damaged");
        assert!(found >= promised, "the register has lost value {promised}");
        promised = found;

        let write = async {
            loop {
                let words = if random().is_multiple_of(32) { 40_000 } else { 1 + random() % 500 };
                sent.push(format!("{} ", sent.len()).repeat(words as usize));
                if ask(name, format!("{}\n", sent[sent.len() - 1])).await.is_err() {
                    return;
                }
                promised = sent.len() - 1;
            }
        };
        let own = node.clone();
        let cut = spawn(async move {
            sleep_up_to(20).await;
            own.power_cut().await;
        });
        // A node without power sends no reset, so the writer waits until this timeout.
        let _ = timeout(Duration::from_millis(100), write).await;
        cut.await.unwrap();
        node.restart().await;
        if random().is_multiple_of(2) {
            sleep_up_to(8).await;
            node.power_cut().await;
            node.restart().await;
        }
    }
}
