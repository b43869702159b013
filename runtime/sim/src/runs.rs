//! Runs one test for many seeds. This is the usual entry point for simulation tests.

use crate::seeds::is_single_seed;
use crate::trace::Trace;
use crate::{Faults, Setup, Simulation, for_seeds};
use core::time::Duration;
use machine::Service;

const CAUSES_OF_NONDETERMINISM: &str = "The usual causes are the order of a `HashMap` or a `HashSet`, the clocks of `std::time`, random \
    numbers that do not come from the seed, `tokio::select!` without `biased`, real threads, and a `static` or `thread_local!` value that \
    outlives a run.";

/// Prepares a test run for the seeds `0..count`. By default, the simulation has one node, one core and no faults.
///
/// `RINGWISE_SEED` selects a single seed and `RINGWISE_SEEDS` selects a different range. See [`for_seeds`].
#[must_use]
pub fn seeds(count: u64) -> Runs {
    let mut setup = Setup::new(()).all_logs();
    setup.checks.is_strict = false;
    Runs { count, setup, starts_nodes: true, checks_determinism: false }
}

/// A builder that configures the simulation in which a test runs, once for each seed. Created by [`seeds()`].
#[derive(Clone, Debug)]
pub struct Runs {
    count: u64,
    setup: Setup<()>,
    starts_nodes: bool,
    checks_determinism: bool,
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

    /// Makes every panic in a task, a handler or a blocking closure fail the test. By default, such a panic is handled as on real cores:
    /// it is logged, or passed to the task's handle.
    #[must_use]
    pub fn fail_on_panics(mut self, fails_on_panics: bool) -> Self {
        self.setup.checks.fails_on_panics = fails_on_panics;
        self
    }

    /// Makes the seed vary the orders that the runtime does not promise: which ready task runs next, which core gets a connection, where
    /// input is cut, and which events overtake others. To that end, some seeds delay packets, messages, cores and the disk by a few
    /// milliseconds, even without [faults](Self::faults). By default, tasks run in the order in which they were woken.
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

    /// Runs the test once for each seed.
    ///
    /// # Panics
    /// If the test panics. The command that repeats the failing seed is printed first.
    pub fn run<S: Service>(self, config: S::Config, mut test: impl FnMut(&mut Simulation<S>))
    where
        S::Config: Clone,
    {
        let mut run = |seed, keeps_steps| {
            let setup = self.setup.clone().with_config(config.clone());
            let trace = Trace::new(setup.checks).keeping_steps(keeps_steps);
            let mut simulation = Simulation::<S>::create(seed, trace, setup, self.starts_nodes);
            test(&mut simulation);
            let names: Vec<String> = simulation.node_names().into_iter().map(String::from).collect();
            (core::mem::take(&mut simulation.trace), names)
        };
        let mut runs_twice = self.checks_determinism;
        for_seeds(self.count, |seed| {
            let (first, names) = run(seed, runs_twice);
            if runs_twice && !is_single_seed() {
                let names = Vec::from_iter(names.iter().map(String::as_str));
                if let Some(difference) = first.first_difference(&run(seed, runs_twice).0, &names) {
                    panic!(
                        "the test is not deterministic: two runs of seed {seed} differ. {difference}{CAUSES_OF_NONDETERMINISM}"
                    );
                }
            }
            runs_twice = false;
        });
    }
}
