//! Functions as a service: clients register functions, workers run them, and clients fetch the results.
//!
//! A function is a pickled Python callable, which the service never unpickles. A task is one call of a function. Every
//! core knows all functions. A consistent-hash ring maps each task's ID to the core that owns and queues it. Any core
//! accepts any request and forwards it to the owner. A worker connects to one core, which leases tasks to it and
//! receives its results. A core whose workers can take more tasks borrows tasks from the other cores.
//!
//! Invariants:
//! - An accepted task ends exactly once, even if the service, a worker or a function's process is killed.
//! - The result of an attempt whose lease has ended is ignored. A lease ends with its worker's session (connection), unless the
//!   worker resumes it in its next session. Each result carries its session number, which is unique even across restarts.
//! - A durable service sends no response or result that a power failure could undo.
//! - An idle service without a shared store (such as Redis) uses no CPU: nothing polls, and a timer is set only when something is due.
//!
//! | topic | module |
//! |---|---|
//! | routing of runtime events to the modules below | `service` |
//! | REST interface: routes, validation, responses | `api` |
//! | the task queue, retries, results, and clients that wait for results | `tasks` |
//! | which worker gets a task, leases, heartbeats, the protocol with workers | `dispatch` |
//! | log, snapshots, recovery, and dependencies between tasks and concurrency limits across cores | `persistence` |
//! | the connection to a shared store, and Sentinel discovery | `redis` |
//! | functions, tasks and results in Redis, Valkey or `dht`, shared by several services | `shared_store`, `api::shared` |
//! | large arguments and results | `data`, `persistence::data_files` |
//! | the worker program: connection to the service, process pool | [`worker`] |
//! | the Python code that runs functions, and its sandbox | `python`, `restrictions` |
//! | tasks that a worker resumes in its next session | `dispatch::resuming`, `tasks::resuming` |
//! | tasks that submit tasks | `worker::pool::relay`, `worker::pool::sizing` |
//! | periodic tasks: the stored schedules, and their occurrences | `schedules`, `worker::periodic` |
//! | the output of running tasks | `live_output` |
//! | log lines about failed and interrupted tasks | `failure_log` |
//! | the summary of tasks without a worker, and of evicted results | `summary` |

#![forbid(unsafe_code)]

mod api;
mod apps;
pub mod base64;
mod config;
mod counts_by_name;
mod data;
mod dispatch;
mod encoding;
mod failure_log;
mod functions;
mod live_output;
mod message;
mod metrics;
mod ownership;
mod persistence;
mod pickle;
mod python;
mod redis;
mod restrictions;
mod schedules;
mod service;
mod shared_store;
mod summary;
mod task_routes;
mod tasks;
mod uuid;
pub mod worker;
mod worker_kinds;

pub use config::{
    Access, ApiCompatibility, Config, FailureFormat, Limits, LocalWorkers, Mode, RedisUrl, RetryPolicy, Role,
    SharedStore, Storage, Tokens, Workers,
};
pub use restrictions::restrictions_of;
pub use service::Faas;

// The parsers of untrusted input, for the simulations and the fuzz targets.
pub use api::validation;
pub use dispatch::protocol;
pub use pickle::{PickleError, PickleInfo, inspect as inspect_pickle, inspect_function};
pub use uuid::Uuid;
