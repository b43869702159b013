//! Runs one test for many seeds. This is the usual entry point for simulation tests.

mod attempt;
mod explain;
mod search;
mod shrink;

pub use attempt::recording_panics;

use crate::sandbox::watchdog::Watchdog;
use crate::sandbox::{link, on_bare_thread};
use crate::seeds::test_name;
use crate::{Faults, Setup, Simulation};
use attempt::{Attempt, Outcome};
use core::time::Duration;
use machine::Service;
use search::Search;
use std::panic::resume_unwind;
use std::thread;

/// The default of [`Runs::stall_timeout`].
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The stack of a run's thread is as large as that of a main thread, on which core 0 of a real program runs.
const STACK_BYTES: usize = 8 << 20;

/// Prepares a test run for the seeds `0..count`. By default, the simulation has one node, one core and no faults.
///
/// `RINGWISE_SEED` selects a single seed and `RINGWISE_SEEDS` selects a different range. See [`for_seeds`](crate::for_seeds).
#[must_use]
pub fn seeds(count: u64) -> Runs {
    let mut setup = Setup::new(()).all_logs();
    setup.checks.is_strict = false;
    setup.checks.fails_on_panics = true;
    setup.checks.fails_on_late_shutdown = true;
    Runs {
        count,
        setup,
        starts_nodes: true,
        checks_determinism: false,
        intercepts: true,
        allows_escapes: false,
        is_parallel: true,
        shrinks: true,
        stall_timeout: STALL_TIMEOUT,
    }
}

/// A builder that configures the simulation in which a test runs, once for each seed. Created by [`seeds()`].
#[derive(Clone, Debug)]
pub struct Runs {
    count: u64,
    setup: Setup<()>,
    starts_nodes: bool,
    checks_determinism: bool,
    intercepts: bool,
    allows_escapes: bool,
    is_parallel: bool,
    shrinks: bool,
    stall_timeout: Duration,
}

impl Runs {
    /// Sets the number of cores on each node.
    #[must_use]
    pub fn cores(self, cores: u16) -> Self {
        Self { setup: self.setup.cores(cores), ..self }
    }

    /// Sets the number of nodes. Every pair of nodes is linked.
    #[must_use]
    pub fn nodes(self, nodes: u16) -> Self {
        Self { setup: self.setup.nodes(nodes), ..self }
    }

    /// Leaves all nodes stopped at first, like [`Simulation::stopped`].
    #[must_use]
    pub fn stopped(self) -> Self {
        Self { starts_nodes: false, ..self }
    }

    /// Sets the faults to inject.
    #[must_use]
    pub fn faults(self, faults: Faults) -> Self {
        Self { setup: self.setup.faults(faults), ..self }
    }

    /// Sets how much virtual time [`run_until`](Simulation::run_until) waits before the test fails. The default is 60
    /// s.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { setup: Setup { patience: timeout, ..self.setup }, ..self }
    }

    /// Sets whether every panic in a task, a handler or a blocking closure fails the test, as it does by default. Otherwise, such a panic
    /// is handled as on real cores: it is logged, or passed to the task's handle.
    #[must_use]
    pub fn fail_on_panics(mut self, fails_on_panics: bool) -> Self {
        self.setup.checks.fails_on_panics = fails_on_panics;
        self
    }

    /// Makes the seed vary the orders that the runtime does not promise: which ready task runs next, which core gets a connection, where
    /// input is cut, and which events overtake others. To that end, some seeds delay packets, messages, cores and the disk by a few
    /// milliseconds, even without [faults](Self::faults). By default, tasks run in the order in which they were woken.
    ///
    /// With this setting, each seed also draws its own [mix of faults](Faults::varies), and the faults of a failure are shrunk.
    #[must_use]
    pub fn vary_order(mut self, varies_order: bool) -> Self {
        self.setup.checks.varies_order = varies_order;
        self
    }

    /// Runs the first seed twice, and fails the test with the first step that differs. A seed repeats a failure only if the test is
    /// deterministic. A seed that `RINGWISE_SEED` selects runs only once.
    #[must_use]
    pub fn check_determinism(self, checks_determinism: bool) -> Self {
        Self { checks_determinism, ..self }
    }

    /// Lets the code of the nodes write to real files, and use real sockets, threads and processes. By default, such an *escape* is
    /// refused and fails the test, because no fault affects it and no seed repeats it.
    #[must_use]
    pub fn allow_escapes(self, allows_escapes: bool) -> Self {
        Self { allows_escapes, ..self }
    }

    /// Sets whether the simulator intercepts the C library for the code of the nodes, as it does by default. Without that, `std::time`,
    /// `HashMap` and the system's random numbers do not follow the seed, and no escape, exit or endless loop is reported.
    #[must_use]
    pub fn intercept(self, intercepts: bool) -> Self {
        Self { intercepts, ..self }
    }

    /// Sets the real time for which a node's code may run without returning to the simulator. After that, the seed is printed and the
    /// process exits. The default is 20 s.
    #[must_use]
    pub fn stall_timeout(self, stall_timeout: Duration) -> Self {
        Self { stall_timeout, ..self }
    }

    /// Sets whether the attributes and `world::run_in_parallel` run one seed on each CPU, as they do by default. Turn that off if the
    /// test uses a `static` value.
    #[must_use]
    pub fn parallel(self, is_parallel: bool) -> Self {
        Self { is_parallel, ..self }
    }

    /// Sets whether the random faults of a failure are shrunk, as they are by default. Turn that off in a test that expects to fail.
    #[must_use]
    pub fn shrink(self, shrinks: bool) -> Self {
        Self { shrinks, ..self }
    }

    /// Runs the test once for each seed, on the calling thread. It runs a failing seed again in order to explain it.
    ///
    /// # Panics
    /// If the test panics. A report and the command that repeats the failing seed are printed first.
    pub fn run<S: Service>(self, config: S::Config, mut test: impl FnMut(&mut Simulation<S>))
    where
        S::Config: Clone,
    {
        link::<S>();
        self.run_here(&|| config.clone(), &mut test);
    }

    /// Like [`run`](Self::run), but a generic caller must [link] the interception.
    #[doc(hidden)]
    pub fn run_here<S: Service>(
        self,
        config: &dyn Fn() -> S::Config,
        test: &mut dyn FnMut(&mut Simulation<S>),
    ) {
        Watchdog::guard(self.stall_timeout, |watchdog| {
            let search = Search::new(self.count, self.checks_determinism);
            let mut run = |attempt: Attempt| attempt.run(&self, watchdog, config(), test);
            search.work(&mut run);
            search.conclude(self.shrinks, &mut run);
        });
    }

    /// Like [`run_here`](Self::run_here), but each run has a new thread, and so new `thread_local!` values.
    #[doc(hidden)]
    pub fn run_on_threads<S: Service>(
        self,
        config: &(dyn Fn() -> S::Config + Sync),
        test: &(dyn Fn(&mut Simulation<S>) + Sync),
    ) {
        let name = test_name();
        Watchdog::guard(self.stall_timeout, |watchdog| {
            let search = Search::new(self.count, self.checks_determinism);
            let run = |attempt: Attempt| {
                let is_quiet = attempt.is_quiet();
                let run = || on_new_thread(&name, || attempt.run(&self, watchdog, config(), &mut &*test));
                if is_quiet { on_bare_thread(run) } else { run() }
            };
            let workers =
                thread::available_parallelism().ok().filter(|_| self.is_parallel).map_or(1, usize::from);
            thread::scope(|scope| {
                for _ in 1..workers.min(search.seeds_left()) {
                    scope.spawn(|| search.work(&mut &run));
                }
                search.work(&mut &run);
            });
            search.conclude(self.shrinks, &mut &run);
        });
    }
}

fn on_new_thread(name: &str, run: impl FnOnce() -> Outcome + Send) -> Outcome {
    thread::scope(|scope| {
        let thread =
            thread::Builder::new().name(name.into()).stack_size(STACK_BYTES).spawn_scoped(scope, run);
        thread
            .expect("cannot start a thread for the seed")
            .join()
            .unwrap_or_else(|panic| resume_unwind(panic))
    })
}
