//! The cores of a program: on which processors they run, their threads, and how they send each other messages, sleep and wake.

pub(crate) mod barrier;
pub mod cgroup;
pub(crate) mod channels;
pub(crate) mod coalescing;
pub(crate) mod executor;
pub(crate) mod pinning;
pub(crate) mod sleep;
mod wakeup;
