//! The same test over many seeds: how simulated tests usually begin.

use crate::{Faults, Setup, Simulation, for_seeds};
use core::time::Duration;
use machine::Service;

/// A test to be run for the seeds 0 to `count` - 1, in a simulation of one node with one core in which nothing goes wrong.
///
/// `RINGWISE_SEED` runs one seed alone, `RINGWISE_SEEDS` others or more; see [`for_seeds`].
#[must_use]
pub fn seeds(count: u64) -> Runs {
    Runs { count, setup: Setup::new(()).all_logs() }
}

/// What a test is run in.
#[derive(Clone, Debug)]
pub struct Runs {
    count: u64,
    setup: Setup<()>,
}

impl Runs {
    /// With so many cores on each node.
    #[must_use]
    pub fn cores(self, cores: u16) -> Self {
        Self { setup: self.setup.cores(cores), ..self }
    }

    /// With so many nodes, every two of them linked.
    #[must_use]
    pub fn nodes(self, nodes: u16) -> Self {
        Self { setup: self.setup.nodes(nodes), ..self }
    }

    /// With this going wrong.
    #[must_use]
    pub fn faults(self, faults: Faults) -> Self {
        Self { setup: self.setup.faults(faults), ..self }
    }

    /// How much virtual time [`run_until`](Simulation::run_until) waits before the test fails (60 s).
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { setup: Setup { patience: timeout, ..self.setup }, ..self }
    }

    /// Runs the test once for each seed.
    ///
    /// # Panics
    /// As the test does, after it was said how to repeat that seed.
    pub fn run<S: Service>(self, config: S::Config, mut test: impl FnMut(&mut Simulation<S>))
    where
        S::Config: Clone,
    {
        for_seeds(self.count, |seed| {
            let mut simulation = Simulation::new(seed, self.setup.clone().with_config(config.clone()));
            simulation.is_strict = false;
            test(&mut simulation);
        });
    }
}
