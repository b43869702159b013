//! The tests of the library's features `axum` and `tokio-runtime`.

mod grpc;
mod raft;
mod serve;
mod simulation;
mod tokio_runtime;
mod upgrades;
mod virtual_time;

use ringwise::sim::Faults;
use ringwise::world::{self, World};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

/// Runs 100 seeds twice under all kinds of faults. `test` describes what its clients have seen, which must repeat exactly, and so must the
/// counts of all events.
fn assert_repeats(test: impl AsyncFn(World) -> String + Copy + Send + Sync + 'static) {
    let [first, second] = [(); 2].map(|()| {
        let runs = Arc::new(Mutex::new(BTreeMap::new()));
        let own = runs.clone();
        world::run_in_parallel(world::seeds(100).faults(Faults::disastrous()), async move |world: World| {
            let run = (test(world.clone()).await, world.counts().await);
            own.lock().unwrap().insert(world.seed(), run);
        });
        std::mem::take(&mut *runs.lock().unwrap())
    });
    for (seed, run) in &first {
        assert_eq!(*run, second[seed], "the runs of seed {seed} differ");
    }
    let different = BTreeSet::from_iter(first.values().map(|(seen, _)| seen));
    assert_eq!(different.len(), first.len(), "each seed must have a run of its own");
}
