//! The settings that the executors of all cores share.

use super::process::Process;
use super::task::BoxFuture;
use reactor::{ExitError, RuntimeConfig};
use std::sync::Arc;

#[derive(Clone, Default)]
pub(crate) struct Setup {
    /// `None` in a simulation.
    pub(crate) process: Option<Process>,
    /// `None` in a simulation.
    #[cfg(feature = "tokio-runtime")]
    pub(super) tokio: Option<tokio::runtime::Handle>,
    pub(crate) buffer_budget: Option<usize>,
    /// Creates a background task of core 0. That task starts the future of `block_on` or of a test.
    pub(crate) first_task: Option<Arc<dyn Fn() -> BoxFuture<()> + Send + Sync>>,
}

/// The configuration of a service that has an executor.
pub(crate) trait Program: Clone + Send + 'static {
    fn setup(&mut self) -> &mut Setup;

    /// Returns whether the service starts tasks by itself, such as the handlers of its listeners.
    fn starts_tasks(&self) -> bool {
        false
    }

    /// Checks the runtime's settings, and adapts the configuration to them. The setup already has its process.
    fn prepare(_: &mut RuntimeConfig<Self>) -> Result<(), ExitError> {
        Ok(())
    }
}

impl Program for Setup {
    fn setup(&mut self) -> &mut Setup {
        self
    }
}
