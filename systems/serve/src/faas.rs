//! The program `faas`: what is typed becomes what is meant.

pub mod restrictions;
pub mod serve;
mod trial;
pub mod worker;

/// Clients for which `doctor` asks whether the machine can.
pub const CLIENTS: usize = 1000;
