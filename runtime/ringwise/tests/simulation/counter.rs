//! Tests a counter with two workers: no number may be issued twice.

mod program;

use crate::{SEEDS, WORK_TIME, pause, try_ask};
use ringwise::sim::{Faults, Runs};
use ringwise::sometimes;
use ringwise::task::spawn;
use ringwise::time::sleep;
use ringwise::world::{self, World};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const WORKERS: [&str; 2] = ["first", "second"];

#[test]
fn the_correct_counter_passes() {
    world::run_in_parallel(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs.faults(Faults::disastrous())
}

pub(crate) async fn test(world: World) {
    world.node("registry", program::registry).allow_errors();
    let issued = Rc::new(RefCell::new(BTreeSet::new()));
    for name in WORKERS {
        world.node(name, program::worker);
        spawn(client(name, issued.clone()));
    }
    sleep(WORK_TIME).await;
    sometimes("the workers issue numbers", issued.borrow().len() > 20);
}

async fn client(worker: &str, issued: Rc<RefCell<BTreeSet<String>>>) {
    loop {
        if let Some(number) = try_ask(worker, "").await {
            assert!(issued.borrow_mut().insert(number.clone()), "the number {number} was issued twice");
        }
        pause().await;
    }
}
