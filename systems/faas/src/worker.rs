//! The worker program: runs the tasks that the service gives it.
//!
//! A worker runs on one core and has one connection to the service. A Python process (the *zygote*) forks a pool of
//! *slots*. Each slot is a process that connects to the worker's socket and runs one task at a time.
//!
//! Invariants:
//! - The worker reports on each task once in the session (the connection to the service) in which it received the task. If the session ends
//!   before the service has acknowledged the result, the worker keeps the task or its result. After the worker has reconnected, the service
//!   either resumes or refuses the attempt.
//! - An attempt starts at most once. See `recall`.
//! - A function that exits, hangs or corrupts its process affects only its own task.
//! - No slot process survives when the worker is killed. The runtime's supervisor and the kernel's parent-death signal
//!   ensure this. If the worker runs as root, each slot also has its own PID namespace, whose processes end with the slot.

mod app;
mod config;
mod data_files;
mod function_cache;
mod incoming_task;
mod kept_reports;
mod output_stream;
mod periodic;
mod pool;
mod recall;
mod relayed_request;
mod return_barrier;
mod run_times;
mod schedule;
mod service;
mod service_connection;
mod slot;
mod slot_protocol;
pub mod trial;
pub mod zygote;

pub use crate::python::{BOOTSTRAP, SOURCE, SOURCE_VARIABLE};
pub use app::AppSettings;
pub use config::{App, Config, Interpreter, Sandbox, SlotLimits};
pub use data_files::Files;
pub use schedule::{DEFAULT_QUEUE, Schedules};
pub use service::Worker;
