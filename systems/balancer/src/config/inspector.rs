//! The trait through which the program adds to the list of problems.

use super::{Application, Config};
use crate::problems::Problem;
use std::fmt::Debug;

/// Finds the conditions that only the program or the file system knows.
pub trait Inspector: Debug + Send + Sync {
    /// Returns the current conditions. It may block, because it runs on the thread pool.
    fn inspect(&self, config: &Config) -> Vec<Problem>;

    /// Reads the files of an application with a [problem](Application::problem) again, and returns it if the problem has ended. The
    /// configuration file is not read, because it may have changes that nobody has reloaded. This call may block too.
    fn repair(&self, app: &Application) -> Option<Application>;

    /// Whether the process that this one has replaced in a hot upgrade is known to have exited.
    fn has_predecessor_exited(&self) -> bool;
}
