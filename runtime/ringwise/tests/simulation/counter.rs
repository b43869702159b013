//! Tests a counter whose workers are paused: no number may be issued twice.

mod program;

use crate::{SEEDS, ask, random_duration, sleep_up_to};
use ringwise::sim::Runs;
use ringwise::task::{random, spawn};
use ringwise::world::{self, World};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const WORKERS: [&str; 2] = ["first", "second"];

#[test]
fn the_correct_counter_passes() {
    world::run(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs
}

pub(crate) async fn test(world: World) {
    world.node("registry", program::registry);
    let workers = WORKERS.map(|name| world.node(name, program::worker));
    let issued = Rc::new(RefCell::new(BTreeSet::new()));
    for name in WORKERS {
        spawn(client(name, issued.clone()));
    }
    for _ in 0..6 {
        sleep_up_to(100).await;
        workers[random() as usize % 2].pause(random_duration(100)).await;
    }
    let count = issued.borrow().len();
    while issued.borrow().len() == count {
        sleep_up_to(10).await;
    }
}

async fn client(worker: &str, issued: Rc<RefCell<BTreeSet<String>>>) {
    loop {
        if let Ok(number) = ask(worker, "").await {
            assert!(issued.borrow_mut().insert(number.clone()), "the number {number} was issued twice");
        }
        sleep_up_to(15).await;
    }
}
