//! Support for the tests that start the real programs, and the checks that every program must pass. The crate is internal.

#![forbid(unsafe_code)]
#![doc(hidden)]

pub mod guards;
pub mod ordinary_user;
mod program;
pub mod same_port;

pub use program::{Program, TIMEOUT, check_refusal, free_port, run, timer_of};
