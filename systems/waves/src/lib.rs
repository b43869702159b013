//! A network of units that each have a queue of tasks. Wave algorithms help to balance the load, and a web page shows the network live.
//!
//! A unit is what the literature on distributed algorithms calls a process: a vertex of a graph that knows only its own links.
//! Units are distributed over cores by consistent hashing. All messages between units use the inter-core channels, even if both
//! units are on the same core. A wave (Echo or Finn) visits all units and collects their loads, and a balancer then moves tasks.
//!
//! | to find | look in |
//! |---|---|
//! | the algorithms, their messages, and the checks of their properties | [`wave`] |
//! | the graph: files, generators, dead units and cut links | [`topology`] |
//! | balancers and measures of imbalance | [`balancing`] |
//! | the HTTP interface | `api` |
//! | running each unit as a separate process | [`multiprocess`] |
//!
//! Invariants:
//!
//! - Without failures, a wave sends no more messages than its algorithm's bound allows, and every unit takes part before the
//!   wave's result is decided. [`wave::monitor`] checks this for each wave.
//! - With failures, a wave still terminates, and its result lists the missing units.
//! - Waves can run concurrently, up to the limit that `WaveLimits::waves_max` sets for each core.
//! - Each task either finishes exactly once, or is lost when its unit dies.
//! - While no unit has a task and no wave is running, no timer is set.

#![forbid(unsafe_code)]

mod api;
pub mod balancing;
mod config;
pub mod message;
pub mod multiprocess;
mod service;
pub mod settings;
mod tasks;
pub mod topology;
pub mod wave;

#[doc(hidden)]
pub use config::Secured;
pub use config::{Config, Security};
pub use service::{Waves, WavesService};
