//! The trait through which the program adds to the list of problems.

use super::Settings;
use crate::problems::Problem;
use std::fmt::Debug;

/// Finds the conditions that only the program or the file system knows.
pub trait Inspector: Debug + Send + Sync {
    /// Returns the current conditions. It may block, because it runs on the thread pool.
    fn inspect(&self, settings: &Settings) -> Vec<Problem>;
}
