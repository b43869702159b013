//! Tests two servers that store one value. The value must be whole, and not older than the last acknowledged one.
//!
//! A request is a line with the new value, and its reply is `ok`. An empty line asks for the value.

mod journal;
mod snapshots;

use crate::{SEEDS, WORK_TIME, pause, read_line, try_ask};
use ringwise::sim::{Faults, Runs};
use ringwise::task::{random, spawn};
use ringwise::time::sleep;
use ringwise::world::{self, Node, World};

const NAMES: [&str; 2] = ["journal", "snapshots"];

#[test]
fn the_correct_registers_pass() {
    world::run_in_parallel(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs.faults(Faults::disastrous())
}

pub(crate) async fn test(world: World) {
    let nodes = [world.node(NAMES[0], journal::main), world.node(NAMES[1], snapshots::main)];
    nodes.iter().for_each(Node::allow_errors);
    let clients = NAMES.map(|name| spawn(client(name)));
    sleep(WORK_TIME).await;
    clients.iter().for_each(|client| client.abort());
    world.stop_faults().await;
    for (name, node) in NAMES.into_iter().zip(nodes) {
        node.restart().await;
        let mut stream = world.connect(&format!("{name}:7000")).await;
        stream.write_all(b"\n").await.unwrap();
        read_line(&mut stream).await.expect("a reply is missing, although the faults have ended");
    }
}

/// Reads the value before each write.
async fn client(name: &str) {
    let mut sent = vec![String::new()];
    let mut acknowledged = 0;
    // A write without a reply may take effect at any later time.
    let mut unknown = Vec::new();
    loop {
        pause().await;
        let Some(value) = try_ask(name, "\n").await else { continue };
        let Some(found) = sent.iter().position(|sent| *sent == value) else {
            panic!("the value is damaged: {name} has {} bytes, which begin with {value:.12}", value.len());
        };
        assert!(
            found == acknowledged || unknown.contains(&found),
            "the register has lost value {acknowledged}: {name} has value {found}"
        );
        let number = sent.len();
        let words = if random().is_multiple_of(100) { 40_000 } else { 1 + random() % 500 };
        sent.push(format!("{number} ").repeat(words as usize));
        match try_ask(name, format!("{}\n", sent[number])).await {
            Some(_) => acknowledged = number,
            None => unknown.push(number),
        }
    }
}
