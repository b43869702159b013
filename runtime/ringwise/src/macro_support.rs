//! The functions that `#[ringwise::main]` and `#[ringwise::test]` call. They are not part of the API.

use crate::executor::{BoxFuture, LocalCore, Name, Operation, Program, join_handle};
use crate::runtime::block_on::{PlainConfig, PlainService};
use crate::runtime::builder::Builder;
use crate::task::JoinHandle;
use machine::NodeId;
use reactor::fatal;
use sim::{Runs, Simulation};
use std::cell::Cell;
use std::panic::resume_unwind;
use std::process::{ExitCode, Termination};
use std::sync::Arc;
use std::time::Duration;

/// The default limit on the virtual time of a simulated test.
pub const SIMULATION_TIMEOUT: Duration = Duration::from_hours(30 * 24);

/// The limit on the events of one seed. A stuck test with a fast timer would need hours to reach its timeout.
pub(crate) const EVENTS_MAX: u32 = 10_000_000;

/// Runs `main`, and exits if the runtime fails.
pub fn main<F: Future>(runtime: Builder, main: F) -> F::Output {
    runtime.block_on(main).unwrap_or_else(|error| fatal::exit(error))
}

/// Runs a test on real cores.
#[track_caller]
pub fn test<F: Future>(runtime: Builder, test: F) -> F::Output {
    runtime.block_on(test).expect("the runtime has failed")
}

/// Runs a test once for each seed.
pub fn simulate<F: Future<Output: Termination> + 'static>(runs: Runs, test: fn() -> F) {
    sim::host::link::<F>();
    simulate_boxed(runs, &|| Box::pin(async move { test().await.report() == ExitCode::SUCCESS }));
}

fn simulate_boxed(runs: Runs, test: &(dyn Fn() -> BoxFuture<bool> + Sync)) {
    thread_local! {
        /// The configuration of a node must be `Send`, but the test need not be.
        static TEST: Cell<Option<BoxFuture<()>>> = const { Cell::new(None) };
    }
    let config = || {
        let mut config = PlainConfig::default();
        config.setup().first_task = Some(Arc::new(|| TEST.take().unwrap_or_else(|| Box::pin(async {}))));
        config
    };
    runs.stopped().run_on_threads(&config, &|sim: &mut Simulation<PlainService>| {
        let ((completion, handle), test) = (join_handle::channel(), test());
        TEST.set(Some(Box::pin(async move {
            let core = LocalCore::current();
            core.process.keep_default_actions();
            let main = async move {
                LocalCore::current().process.begin_main();
                test.await
            };
            core.queue(Operation::Spawn(completion.into_task(main).named(Name::Fixed("the test"))));
        })));
        sim.restart(NodeId(0));
        let timeout = sim.patience();
        let mut events = 0..EVENTS_MAX;
        sim.run_within(timeout, |_| handle.is_finished() || events.next().is_none());
        assert!(handle.is_finished(), "{}", stuck_message(!events.is_empty(), timeout));
        check_outcome(&handle);
    });
}

pub(crate) fn stuck_message(has_timed_out: bool, timeout: Duration) -> String {
    let limit =
        if has_timed_out { format!("{timeout:?} of virtual time") } else { format!("{EVENTS_MAX} events") };
    format!("the test did not end within {limit}. It is stuck, or it waits for a real thread")
}

/// Panics unless the task of a simulated test, which has ended, has returned true.
pub(crate) fn check_outcome(test: &JoinHandle<bool>) {
    match test.take_result().expect("the test has ended") {
        Ok(has_succeeded) => assert!(has_succeeded, "the test returned an error"),
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => panic!("the test was cancelled, because its node was killed"),
    }
}
