//! Tests a log on a failing disk: no record that was acknowledged or read may be lost, and no record may be invented.

mod program;

use crate::{SEEDS, WORK_TIME, pause, try_ask};
use ringwise::sim::{Faults, Runs};
use ringwise::task::{random, spawn};
use ringwise::time::sleep;
use ringwise::world::{self, World};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const READ_ALL: [u8; 2] = [0, 0];

#[derive(Default)]
struct Model {
    sent: BTreeSet<String>,
    /// The records that were acknowledged or read.
    promised: BTreeSet<String>,
}

#[test]
fn the_correct_log_passes() {
    world::run_in_parallel(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs.faults(Faults::disastrous())
}

pub(crate) async fn test(world: World) {
    let node = world.node("log", program::main);
    node.allow_errors();
    let model = Rc::new(RefCell::default());
    let clients = [(); 3].map(|()| spawn(client(model.clone())));
    sleep(WORK_TIME).await;
    clients.iter().for_each(|client| client.abort());
    world.stop_faults().await;
    node.restart().await;
    while read_all(&model).await.is_none() {
        pause().await;
    }
}

async fn client(model: Rc<RefCell<Model>>) {
    loop {
        if random().is_multiple_of(8) {
            read_all(&model).await
        } else {
            append(&model).await
        };
        pause().await;
    }
}

async fn append(model: &RefCell<Model>) -> Option<()> {
    let record = format!("{}:{}", model.borrow().sent.len(), "x".repeat(random() as usize % 600));
    model.borrow_mut().sent.insert(record.clone());
    let reply = try_ask("log", [&(record.len() as u16).to_le_bytes(), record.as_bytes()].concat()).await?;
    (reply == "ok").then(|| _ = model.borrow_mut().promised.insert(record))
}

async fn read_all(model: &RefCell<Model>) -> Option<()> {
    let promised = model.borrow().promised.clone();
    let listing = try_ask("log", READ_ALL).await?;
    let found = BTreeSet::from_iter(listing.split_terminator(' ').map(String::from));
    let mut model = model.borrow_mut();
    assert!(found.is_subset(&model.sent), "the log has a record that nobody has sent");
    if let Some(lost) = promised.difference(&found).next() {
        panic!("the log has lost record {}", lost.trim_end_matches([':', 'x']));
    }
    model.promised.extend(found);
    Some(())
}
