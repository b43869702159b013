//! Runs a [`Service`](machine::Service) on real cores. [`run()`] starts an instance of the service on every core of a
//! [`RuntimeConfig`], and performs the I/O that the instances request. When all cores have finished, it returns the
//! instances. This is the only crate that uses glommio, flume and io_uring.
//!
//! Each core is a thread with its own io_uring. The thread runs an event loop, one round of which is called a *turn*. A
//! turn handles due timers, messages from other cores, and I/O completions. It then executes the requests that the
//! service made. All code is generic over the service. Cores send each other batches of messages over flume channels.
//!
//! The event loop is the only task of the core's glommio executor, and does not use glommio's sockets or files. Where io_uring is
//! unavailable, the loop runs on epoll, without an executor. Without the default feature `glommio`, it has no executor on io_uring either.
//!
//! This crate is internal. Programs use the items that the library `ringwise` re-exports, and all others may change in any release.
//!
//! | topic | module |
//! |---|---|
//! | the event loop, and sleeping between turns | `turn`, `cores::sleep`, `cores::coalescing` |
//! | the two drivers, and the choice between them | `io_uring`, `epoll`, `driver` |
//! | the executor, and the channels between cores | `cores::executor`, `cores::channels` |
//! | the default number of cores | `cores::ceiling` |
//! | pinning, and unpinning a core whose CPU is contended | `cores::pinning`, `cores::contention` |
//! | accepting, reading, writing, back-pressure | `listeners`, `connections` |
//! | TLS handshakes and records | `connections::tls_handshakes`, `connections::tls_layer` |
//! | symbolic links in the path of a Unix socket | `connections::socket_file` |
//! | links between nodes | `cluster` |
//! | the write-ahead log: its format, detecting truncation, small disks | `wal::disk_format`, `wal::watermark`, `wal::space` |
//! | large values in files | `blob_store` |
//! | blocking work, and the files and UDP sockets of tasks | `work`, `thread_pool`, `file_io`, `udp` |
//! | child processes: their isolation, users and leases | `supervisor` |
//! | shutdown, signals, PID 1, restarting in place, hot upgrade | `lifecycle`, `hot_upgrade` |
//! | heartbeats while a core is busy with a long event | `stall_heartbeats` |
//! | answering clients while data loads | `stand_in` |

mod blob_store;
mod cluster;
mod config;
mod connections;
mod context;
mod cores;
pub mod doctor;
mod driver;
mod epoll;
mod file_io;
mod files;
mod hot_upgrade;
mod io_uring;
mod keepalive;
mod lend;
mod lend_job;
mod lifecycle;
mod limits;
mod listeners;
mod metrics;
mod missing_settings;
mod number_waker;
mod open_files;
mod owned_guards;
mod run;
mod split_arc;
mod stall_detector;
mod stall_heartbeats;
mod stand_in;
pub mod supervisor;
mod syscall;
mod thread_pool;
mod timers;
pub mod tls;
mod turn;
mod udp;
mod unpin;
pub mod wal;
mod work;
mod work_options;

pub use cluster::ClusterConfig;
pub use config::{MetricsHook, ReloadFn, RuntimeConfig};
pub use cores::ceiling::{FILES_PER_CORE, MEMORY_PER_CORE, fit_default_cores, limit_default_cores};
pub use cores::cgroup;
pub use cores::cpu_list::parse_cpu_list;
pub use cores::pinning::{allowed_cores, core_count, default_cores, has_cpu_quota, wake_without_preempting};
pub use driver::driver_name;
pub use files::create_private_folder;
pub use hot_upgrade::{PROTOCOL, UpgradeHandover};
pub use lend::{Lent, consume_lent_bytes, lend, lend_bytes};
pub use lend_job::{Job, lend_job};
pub use lifecycle::fatal::{self, ExitError};
pub use lifecycle::hangup::set_hangup_blocked;
pub use lifecycle::init::{fork_if_init, was_started_as_init};
pub use lifecycle::owner::Owner;
pub use lifecycle::postponement::postpone_exit;
pub use lifecycle::signals::{Signals, check_catchable, raise, signal_numbers, was_interrupted};
pub use lifecycle::signals::{shutdown_requested, terminate, wait_for_shutdown};
pub use limits::Limits;
pub use listeners::in_use::wait_for_dead_listeners;
pub use listeners::preamble::{ParsedPreamble, Preamble};
pub use listeners::{AddressLimit, ListenAddresses, PortPolicy, TlsMode};
pub use metrics::collector::MetricsCollector;
pub use number_waker::{WakeByNumber, number_waker};
pub use open_files::{FileHolder, FileUse};
pub use owned_guards::{OwnedMutexGuard, OwnedReadGuard, OwnedWriteGuard};
pub use run::{run, run_for};
pub use split_arc::{HeaderArc, SplitArc};
pub use stand_in::{StandIn, StandInConfig};
pub use supervisor::ProcessSupervisor;
pub use supervisor::accounts::{Account, with_privilege_in_supervisor};
pub use timers::{clock, fast_clock};
pub use unpin::unpin_this_thread;
pub use wal::WalOptions;
pub use wal::errors::{LogDamage, LogError};
pub use wal::generations::first_snapshot::FirstSnapshot;
pub use wal::generations::{LogSummary, RecoveryScope, inspect_logs};
pub use wal::generations::{lock_directory, read_logs};
pub use wire::advice::option_or_api;
pub use wire::auth;
pub use wire::cluster_auth::Key as ClusterKey;
pub use work_options::WorkOptions;
