//! The executor of one core: its tasks, timers, sockets, files and thread pool, and the shutdown of all cores.
//!
//! A service owns an [`Executor`], and passes events to it. After each event, the executor polls the tasks that can continue. A task
//! cannot keep the service's `Context`, which is borrowed for only one event. It therefore queues operations on its [`LocalCore`], and
//! the executor starts them right after the poll.
//!
//! The executor knows nothing of HTTP or tables. A service that adds such things is its [`User`].

// Some parts have only the app as their user.
#![cfg_attr(not(feature = "http"), allow(dead_code, unused_imports))]

mod budget;
mod call_polls;
pub(crate) mod calls;
pub(crate) mod cooperation;
mod engine;
pub(crate) mod entered;
pub(crate) mod fs;
pub(crate) mod group;
mod inbox;
pub(crate) mod jobs;
pub(crate) mod join_handle;
mod local_core;
mod lock;
pub(crate) mod main_task;
pub(crate) mod net;
pub(crate) mod oneshot;
pub(crate) mod parked;
mod pool;
mod process;
pub(crate) mod remote;
mod run_queue;
mod scheduler;
pub(crate) mod service;
mod setup;
mod shutdown;
mod shutdown_watchers;
mod signal;
mod simulated;
mod sleep;
mod task;
mod tasks;
pub(crate) mod ticket_queue;
mod timers;
#[cfg(feature = "tokio-runtime")]
pub(crate) mod tokio_runtime;
pub(crate) mod udp;
mod user;
mod wait_list;

pub(crate) use engine::Executor;
pub(crate) use local_core::{Job, LocalCore, Operation};
pub(crate) use lock::Lock;
pub(crate) use process::{Effect, Process};
pub(crate) use run_queue::yield_once;
pub(crate) use setup::{Program, Setup};
pub(crate) use sleep::{Timer, unless, yield_now};
pub(crate) use task::{BoxFuture, Name, Role, Task, log_failure};
pub(crate) use user::User;

/// Returns the error of a socket or a file that has outlived its runtime.
fn runtime_ended() -> std::io::Error {
    std::io::Error::other("the runtime that opened this socket or file has ended")
}
