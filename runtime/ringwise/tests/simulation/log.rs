//! Tests a log on a failing disk: no record that was acknowledged or read may be lost, and no record may be invented.

mod program;

use crate::{SEEDS, ask, sleep_up_to};
use ringwise::sim::{Faults, Runs};
use ringwise::task::{random, spawn};
use ringwise::time::{Duration, timeout};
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
    world::run(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs.faults(Faults { disk_fails: 20, full: 20, full_max: Duration::from_millis(5), ..Faults::none() })
}

pub(crate) async fn test(world: World) {
    let node = world.node("log", program::main);
    node.allow_errors();
    let model = Rc::new(RefCell::default());
    let clients = [(); 4].map(|()| spawn(client(model.clone())));
    for _ in 0..6 {
        sleep_up_to(20).await;
        if random().is_multiple_of(2) {
            node.power_cut().await;
        }
        node.restart().await;
    }
    clients.iter().for_each(|client| client.abort());
    world.stop_faults().await;
    node.restart().await;
    world.connect("log:7000").await;
    read_all(&model).await.expect("the log has recovered");
}

async fn client(model: Rc<RefCell<Model>>) {
    loop {
        let request =
            async { if random().is_multiple_of(8) { read_all(&model).await } else { append(&model).await } };
        let _ = timeout(Duration::from_millis(30), request).await;
        sleep_up_to(2).await;
    }
}

async fn append(model: &RefCell<Model>) -> Option<()> {
    let record = format!("{}:{}", model.borrow().sent.len(), "x".repeat(random() as usize % 600));
    model.borrow_mut().sent.insert(record.clone());
    let reply = ask("log", [&(record.len() as u16).to_le_bytes(), record.as_bytes()].concat()).await.ok()?;
    (reply == "ok").then(|| _ = model.borrow_mut().promised.insert(record))
}

async fn read_all(model: &RefCell<Model>) -> Option<()> {
    let promised = model.borrow().promised.clone();
    let listing = ask("log", READ_ALL).await.ok()?;
    let found = BTreeSet::from_iter(listing.split_terminator(' ').map(String::from));
    let mut model = model.borrow_mut();
    assert!(found.is_subset(&model.sent), "the log has a record that nobody has sent");
    if let Some(lost) = promised.difference(&found).next() {
        panic!("the log has lost record {}", lost.trim_end_matches([':', 'x']));
    }
    model.promised.extend(found);
    Some(())
}
