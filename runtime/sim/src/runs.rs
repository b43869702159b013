//! Runs one test for many seeds. This is the usual entry point for simulation tests.

use crate::{Faults, Setup, Simulation, for_seeds};
use core::time::Duration;
use machine::Service;

/// Prepares a test run for the seeds `0..count`. By default, the simulation has one node, one core and no faults.
///
/// `RINGWISE_SEED` selects a single seed and `RINGWISE_SEEDS` selects a different range. See [`for_seeds`].
#[must_use]
pub fn seeds(count: u64) -> Runs {
    Runs { count, setup: Setup::new(()).all_logs(), starts_nodes: true }
}

/// A builder that configures the simulation in which a test runs, once for each seed. Created by [`seeds()`].
#[derive(Clone, Debug)]
pub struct Runs {
    count: u64,
    setup: Setup<()>,
    starts_nodes: bool,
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

    /// Runs the test once for each seed.
    ///
    /// # Panics
    /// If the test panics. The command that repeats the failing seed is printed first.
    pub fn run<S: Service>(self, config: S::Config, mut test: impl FnMut(&mut Simulation<S>))
    where
        S::Config: Clone,
    {
        for_seeds(self.count, |seed| {
            let setup = self.setup.clone().with_config(config.clone());
            let mut simulation = Simulation::create(seed, setup, self.starts_nodes);
            simulation.is_strict = false;
            test(&mut simulation);
        });
    }
}
