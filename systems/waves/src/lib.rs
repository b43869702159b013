//! A network of units that each have a queue of tasks. Wave algorithms help to balance the load, and a web page shows the network live.
//!
//! A unit is what the literature on distributed algorithms calls a process: a vertex of a graph that knows only its own links.
//! Units are distributed over cores by consistent hashing. All messages between units use the inter-core channels, even if both
//! units are on the same core. A wave (Echo or Finn) visits all units and collects their loads, and a balancer then moves tasks.
//!
//! | to find | look in |
//! |---|---|
//! | the algorithms, their messages, and the checks of their properties | `wave` |
//! | the graph: files, generators, dead units and cut links | `topology` |
//! | balancers and measures of imbalance | `balancing` |
//! | the HTTP interface | `api` |
//! | running each unit as a separate process | `multiprocess` |
//!
//! Invariants:
//!
//! - Without failures, a wave sends no more messages than its algorithm's bound allows, and every unit takes part before the
//!   wave's result is decided. `wave::monitor` checks this for each wave.
//! - With failures, a wave still terminates, and its result lists the missing units.
//! - Waves can run concurrently, up to the limit that `WaveLimits::waves_max` sets for each core.
//! - Each task either finishes exactly once, or is lost when its unit dies.
//! - While no unit has a task and no wave is running, no timer is set.

#![forbid(unsafe_code)]

mod api;
mod balancing;
mod config;
mod message;
mod multiprocess;
mod service;
mod settings;
mod tasks;
mod topology;
mod wave;

// The program uses these items.
pub use balancing::Balancer;
pub use balancing::chart::svg as comparison_chart;
pub use balancing::compare::{Scenario, all_balancers, run as compare_balancers, table as comparison_table};
pub use balancing::matching_bound::measure as measure_matching_bound;
pub use config::Config;
pub use multiprocess::{MemberConfig, MemberProcess, PROCESSES_MAX, SocketDirectory};
pub use service::Waves;
pub use settings::{Settings, read as read_settings};
pub use topology::file::{FILE_MAX, decode as decode_file, read as read_topology, write as write_topology};
pub use topology::generator::Family;
pub use topology::{Network, UNITS_MAX, UnitSpec, plain_units};
pub use wave::WaveLimits;

// The simulation tests and the example use these items to run the algorithms without the service.
pub use message::{ArchivedMessage, Message};
pub use topology::UnitId;
pub use topology::partition::{ComponentSize, Location, Partition, Placement};
pub use wave::algorithm::{UnitState, WaveEvent};
pub use wave::counts::WaveCounts;
pub use wave::message::{MessageKind, WaveMessage, Word};
pub use wave::monitor::{Verdict, Verdicts, evaluate, messages_max};
pub use wave::running::{CoreState, RunningWaves};
pub use wave::{Algorithm, Decision, Purpose, Reading, WaveId, WaveInfo};
