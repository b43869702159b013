//! Runs a [`Service`](machine::Service) on real cores: [`run()`] starts it on every core of a [`RuntimeConfig`], does what it requests,
//! and gives it back when all cores are done. This is the only crate that knows glommio, io_uring, sockets, threads and files.
//!
//! Each core is a thread with an io_uring of its own, and repeats one [turn]: due timers, messages of other cores, completions; then
//! what the service requested meanwhile. Everything is generic over the service; on the path of a request nothing is dynamic,
//! locked, or shared between cores but the counters of their [channels](cores::channels).

mod blob_store;
mod cluster;
mod config;
mod connections;
mod context;
mod cores;
pub mod doctor;
mod files;
mod hot_upgrade;
mod io_uring;
mod lifecycle;
mod listeners;
mod metrics;
mod released;
mod run;
mod stall_detector;
mod stand_in;
pub mod supervisor;
mod timers;
mod turn;
pub mod wal;

pub use cluster::ClusterConfig;
pub use config::{Limits, MetricsHook, ReloadFn, RuntimeConfig};
pub use cores::cgroup;
pub use cores::pinning::{allowed_cores, core_count, default_cores, has_cpu_quota, wake_without_preempting};
pub use files::create_private_folder;
pub use hot_upgrade::{PROTOCOL, UpgradeHandover};
pub use lifecycle::fatal::{self, ExitError};
pub use lifecycle::signals::{shutdown_requested, terminate, wait_for_shutdown};
pub use listeners::ListenAddresses;
pub use metrics::collector::MetricsCollector;
#[doc(hidden)]
pub use released::*;
pub use run::{run, run_with_stand_in};
pub use stand_in::StandIn;
pub use supervisor::ProcessSupervisor;
pub use wal::WalOptions;
pub use wal::generations::{LogSummary, RecoveryScope, inspect_logs};
pub use wire::auth;
pub use wire::cluster_auth::Key as ClusterKey;
