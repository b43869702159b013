//! The subcommands of the `faas` program.

pub mod restrictions;
pub mod serve;
mod trial;
pub mod worker;

/// The number of clients for which `doctor` checks the machine's limits.
pub const CLIENTS: usize = 1000;
