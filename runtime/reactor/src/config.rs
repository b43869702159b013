//! The configuration that a program passes to [`run`](crate::run()).

use crate::cluster::ClusterConfig;
use crate::hot_upgrade::UpgradeHandover;
use crate::lifecycle::fatal::{self, ExitError};
use crate::limits::Limits;
use crate::listeners::ListenAddresses;
use crate::metrics::collector::MetricsCollector;
use crate::stand_in::StandInConfig;
use crate::supervisor::ProcessSupervisor;
use crate::wal::WalOptions;
use crate::wal::errors::LogError;
use crate::wal::generations::RecoveryScope;
use crate::work_options::WorkOptions;
use machine::{Metrics, NodeId};
use std::path::PathBuf;
use std::time::Duration;

/// The settings of the runtime and its service. [`RuntimeConfig::new`] provides defaults that need no setup of the
/// host.
pub struct RuntimeConfig<C> {
    /// The name of the program or service. It is written to the data files, and sent in the handshake with other nodes.
    pub name: &'static str,
    /// The configuration of the service, the same on every core.
    pub config: C,
    /// The ID of this node.
    pub node: NodeId,
    /// The CPUs to run on, as numbered by the kernel. Each gets one thread. If empty,
    /// [`default_cores`](crate::default_cores) is used.
    pub cores: Vec<usize>,
    /// Whether each thread is pinned to its CPU. A mostly idle program can leave placement to the kernel. If this is
    /// true and `cores` is empty, the runtime temporarily unpins a thread while other threads compete for its CPU.
    /// The cores of an `App` are pinned only if it also sets `cores` or calls `Runtime::adaptive_pinning`.
    pub pinned: bool,
    /// The seed of all random numbers. By default it comes from the operating system.
    pub seed: u64,
    /// The listen addresses that were reserved before startup, and the TLS settings.
    pub listen: ListenAddresses,
    /// The data directory. If it is `None`, a service that appends a record gets `DiskFailed`.
    pub data: Option<PathBuf>,
    /// The format version of the records that the service appends to its log.
    pub log_version: u32,
    /// Options for the write-ahead logs.
    pub wal_options: WalOptions,
    /// Which logs a core recovers at startup.
    pub recovery: RecoveryScope,
    /// Converts the error of a failed recovery into a message for the operator.
    #[doc(hidden)]
    pub recovery_advice: fn(LogError) -> ExitError,
    /// Answers clients while the cores recover their data. It is not used if the recovery is quick.
    #[doc(hidden)]
    pub stand_in: Option<StandInConfig>,
    /// The supervisor that starts child processes. It must be forked before any thread is spawned.
    pub supervisor: Option<ProcessSupervisor>,
    /// The state and sockets inherited from the previous process in a hot upgrade.
    pub handover: Option<UpgradeHandover>,
    /// Whether SIGUSR2 starts a new process of this program that takes over. State that the service does not export is
    /// lost, so enable this only for services that implement `on_upgrade`.
    pub hot_upgrade: bool,
    /// Reloads the configuration on SIGHUP or at a service's request. If this is `None` and the program has no TLS
    /// certificates to reload, SIGHUP has no effect.
    pub reload: Option<ReloadFn<C>>,
    /// Whether SIGHUP keeps its default action, which ends the process. This is for clients, which should end with their terminal.
    pub ends_on_hangup: bool,
    /// The cluster configuration, or `None` if the service runs on a single node.
    pub cluster: Option<ClusterConfig>,
    /// Whether a dial uses the last addresses of a host name while the resolver fails. This applies to the names of other nodes, and to
    /// those that the service has passed to `Context::resolve`.
    pub remembers_addresses: bool,
    /// The settings of the threads that run blocking work.
    pub work: WorkOptions,
    /// Limits on the buffers and queues of each core.
    pub limits: Limits,
    /// Whether input on dialled connections carries the kernel's receive timestamp. This costs about 100 ns per
    /// receive.
    pub rx_timestamps: bool,
    /// How long a shutdown may take.
    pub shutdown_timeout: Duration,
    /// Computes the new `shutdown_timeout` after each reload.
    pub reloaded_shutdown_timeout: Option<fn(&C) -> Duration>,
    /// How long this process may keep serving its clients after a hot upgrade. Defaults to `shutdown_timeout`. If a
    /// termination signal arrives during this period, the remaining time is cut to `shutdown_timeout`, and the
    /// service's `on_shutdown` is not called again. If no more than `shutdown_timeout` remains, the signal makes the
    /// process exit immediately.
    pub upgrade_timeout: Option<Duration>,
    /// If true, the run fails when a service has not completed its shutdown by the deadline. If false, the service is
    /// stopped at the deadline without an error. That suits services that wait for their clients to disconnect.
    pub must_complete: bool,
    /// How long an idle core spins before it sleeps.
    pub spin: Duration,
    /// Whether a core that has sent to another core briefly spins for the answer, as long as that costs less CPU time than sleeping.
    #[doc(hidden)]
    pub spins_for_answers: bool,
    /// If one event, or one phase of the event loop, takes longer than this, it is counted as a stall and causes a warning.
    pub stall_threshold: Duration,
    /// Receives warnings. The default prints them to standard error.
    pub warn: fn(&str),
    /// Called when all cores have started and have processed their services' startup requests, such as `listen`.
    pub on_ready: Box<dyn FnOnce() + Send>,
    /// Collects metrics from the running cores. Clone it before calling `run`.
    pub metrics: MetricsCollector,
    /// An interval and a hook. At this interval, the main thread calls the hook with every core's metrics. The hook is
    /// meant for live displays, and each call wakes every core.
    pub metrics_hook: Option<(Duration, MetricsHook)>,
}

/// The default stall threshold. A longer event delays the core's other clients enough to warrant investigation.
const STALL_THRESHOLD: Duration = Duration::from_millis(10);

/// Reloads the configuration. It runs on the main thread.
///
/// # Errors
/// Returns a description of the problem. The current configuration then stays in effect.
pub type ReloadFn<C> = Box<dyn FnMut() -> Result<C, ExitError> + Send>;

/// Receives the metrics of every core.
pub type MetricsHook = Box<dyn FnMut(&[Metrics]) + Send>;

impl<C> RuntimeConfig<C> {
    /// A configuration with defaults.
    #[must_use]
    pub fn new(name: &'static str, config: C) -> Self {
        let mut seed = [0; 8];
        // SAFETY: `seed` is valid for its length. If the call fails, the seed stays 0, which is a valid seed.
        unsafe { libc::getrandom(seed.as_mut_ptr().cast(), seed.len(), 0) };
        Self {
            name,
            config,
            node: NodeId(0),
            cores: Vec::new(),
            pinned: true,
            seed: u64::from_ne_bytes(seed),
            listen: ListenAddresses::default(),
            data: None,
            log_version: 1,
            wal_options: WalOptions::default(),
            recovery: RecoveryScope::Own,
            recovery_advice: ExitError::from,
            stand_in: None,
            supervisor: None,
            handover: None,
            hot_upgrade: false,
            reload: None,
            ends_on_hangup: false,
            cluster: None,
            remembers_addresses: true,
            work: WorkOptions::default(),
            limits: Limits::default(),
            rx_timestamps: false,
            shutdown_timeout: Duration::from_secs(10),
            reloaded_shutdown_timeout: None,
            upgrade_timeout: None,
            must_complete: false,
            spin: Duration::ZERO,
            spins_for_answers: false,
            stall_threshold: STALL_THRESHOLD,
            warn: fatal::print_line,
            on_ready: Box::new(|| {}),
            metrics: MetricsCollector::default(),
            metrics_hook: None,
        }
    }
}
