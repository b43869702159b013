//! Runs a service in a simulation. One seed determines the behaviour of the clock, the network, the disk, child
//! processes and random numbers.
//!
//! A [`Simulation`] runs a [`machine::Service`] on several nodes and cores, and delivers events in the same order as the real runtime. A
//! test connects [`Client`]s, sends requests, advances virtual time and checks the results. [`seeds()`] repeats the test for many seeds and
//! prints the command that reproduces a failure. [`Faults`] selects the faults to inject. [`BrokenGuarantees`] makes the simulator violate
//! the runtime's guarantees, to show that a test detects such a violation. [`transcript`] runs a file of `> sent` and `< expected` lines
//! against either a simulation or a real process.
//!
//! The simulator must give exactly the guarantees of the real runtime. Stronger guarantees would hide bugs, and weaker ones would make
//! tests report bugs that cannot happen. The tests in `tests/` therefore run the same test service in the simulator and on the real
//! runtime.
//!
//! A [`Simulation`] is independent of any service and uses no real sockets, clocks, threads or files, apart from files that a service has
//! opened itself and sends. [`seeds()`] also keeps the service's own code from using them.
//!
//! | topic | module |
//! |---|---|
//! | the settings of faults, and their injection | `setup`, `simulation` |
//! | the faults of each seed | `faults` |
//! | the search for a failing seed, and its report | `runs`, `trace` |
//! | virtual clocks and random numbers for `std`, and escapes to the real machine | `sandbox` |
//! | nodes with their own configuration, cores and clock rate | `simulation::node_settings`, `clock` |
//! | the system calls that tasks make themselves for bulk data | `direct_socket` |
//! | blocking work, files and UDP | `simulation::work`, `file_system`, `simulation::datagrams` |

#![deny(unsafe_code)]

mod borrowed_output;
mod children;
mod clock;
mod context;
mod counts;
mod direct_socket;
mod disk;
mod event_queue;
mod faults;
mod file_system;
mod link;
mod net;
#[doc(hidden)]
pub mod recording_context;
mod runs;
mod sandbox;
mod seeds;
mod server;
mod setup;
mod simulation;
mod timer_waker;
mod trace;
pub mod transcript;
mod udp;

pub use children::{ChildScript, Fate, Process, Stage};
pub use counts::Counts;
pub use disk::DiskDamage;
pub use runs::{Runs, seeds};
pub use seeds::for_seeds;
pub use server::{Client, Say, Server};
pub use setup::{BrokenGuarantees, Checks, Faults, Limits, Setup};
pub use simulation::{DiskImage, Listener, Simulation};

/// The parts of the sandbox that the library uses.
#[doc(hidden)]
pub mod host {
    pub use crate::runs::recording_panics;
    pub use crate::sandbox::guest::{can_host_guest, next_wait, seed_tokio};
    pub use crate::sandbox::{
        adopt_library, after_blocking, blame, blocked_time, capture_log, fault_point, link, outside,
        sometimes, timer_lead, unwatched,
    };
}
