//! The worker program: runs the tasks that the service gives it.
//!
//! It has one core, one connection to the service, one Python process that forks others (the *zygote*), and a pool of *slots*:
//! processes that run one task after the other and connect to a socket of the worker.
//!
//! What always holds:
//! - a task that was received is reported exactly once, unless the session ends in which it was received: then the service
//!   has it again, and nothing that is left of it here counts;
//! - a function that ends, blocks or damages its process costs its own task and no other;
//! - when the worker is killed, no process of its slots is left. The runtime's supervisor ends them, the kernel's
//!   parent-death signal, and where root runs the worker a process namespace for each slot.

mod config;
mod data_files;
mod function_cache;
mod pool;
mod run_times;
mod service;
mod service_connection;
mod slot;
mod slot_protocol;
pub mod trial;
pub mod zygote;

pub use config::{Config, SlotLimits};
pub use data_files::Files;
pub use service::Worker;
