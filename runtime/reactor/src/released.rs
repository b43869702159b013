//! Compatibility aliases for names from earlier releases. Do not add new API here.

use crate::{ExitError, Limits, RuntimeConfig, inspect_logs};
use machine::{Command, CoreId, Kept, NodeId, ShardInfo};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use crate::{
    ClusterConfig as Neighbours, ClusterKey as Key, ExitError as Fatal, ListenAddresses as Doors,
    LogSummary as Looked, MetricsCollector as Gatherer, MetricsHook as Watch, ProcessSupervisor as Keeper,
    RecoveryScope as Replays, ReloadFn as Reread, UpgradeHandover as Inheritance,
    shutdown_requested as was_told_to_end, wait_for_shutdown as until_told_to_end,
};

/// Does nothing, because the runtime receives its signals on any thread.
pub fn reclaim_signals() {}

/// The former name of `supervisor`.
pub mod keeper {
    pub use crate::supervisor::{
        CLEANUP_MAX as LAST_ACT_MAX, ChildUpdate as KeeperEvent, ProcessSupervisor as Keeper,
        SupervisorClient as KeeperSeat, *,
    };
}

/// The former name of `wal`.
pub mod log {
    pub use crate::wal::{DiskQueue as Lane, WalOptions as Keeping, *};

    /// The former name of `power_cut`.
    pub mod power {
        pub use crate::wal::power_cut::{PowerCutDisk as Platter, *};
    }
}

impl crate::supervisor::SupervisorClient {
    #[doc(hidden)]
    /// [`is_supervisor_gone`](Self::is_supervisor_gone).
    #[must_use]
    pub fn keeper_is_gone(&self) -> bool {
        self.is_supervisor_gone()
    }
}

#[allow(non_upper_case_globals, reason = "these were variants")]
impl crate::wal::DiskQueue {
    #[doc(hidden)]
    /// The former name of `Records`.
    pub const Groups: Self = Self::Records;
    #[doc(hidden)]
    /// The former name of `Background`.
    pub const Chores: Self = Self::Background;
}

/// Defines forwarding methods under their former names.
macro_rules! renamed {
    ($($old:ident($($name:ident: $type:ty),*) $(-> $result:ty)? => $new:ident;)*) => {
        $(#[doc(hidden)]
        #[doc = concat!("`", stringify!($new), "`.")]
        pub fn $old(&mut self $(, $name: $type)*) $(-> $result)? {
            self.$new($($name),*)
        })*
    };
}

impl crate::wal::Log {
    renamed! {
        mark() -> machine::LogPosition => end;
        safe() -> machine::LogPosition => durable;
        save(part: &[u8]) => write_snapshot;
        saved(upto: machine::LogPosition) => commit_snapshot;
        unsave() => abort_snapshot;
        waiting() -> usize => waiting_record_bytes;
        saving() -> usize => waiting_snapshot_bytes;
    }
}

impl crate::wal::Opening {
    #[doc(hidden)]
    /// [`read`](Self::read).
    ///
    /// # Errors
    /// The errors of `read`.
    pub fn look(
        directory: &Path,
        shard: ShardInfo,
        system: &str,
        version: u32,
        options: &log::Keeping,
        tell: &mut dyn FnMut(Kept<'_>),
    ) -> Result<Self, Fatal> {
        Self::read(directory, shard, system, version, options, &mut |stored| tell(stored.into()))
    }

    #[doc(hidden)]
    /// [`finish`](Self::finish).
    ///
    /// # Errors
    /// The errors of `finish`.
    pub fn go_on(self) -> Result<(log::Log, log::Replayed), Fatal> {
        self.finish()
    }
}

/// The former name of [`inspect_logs`].
///
/// # Errors
/// The errors of `inspect_logs`.
pub fn look(
    data: &Path,
    node: NodeId,
    system: &str,
    version: u32,
    tell: &mut dyn FnMut(u16, Kept<'_>),
) -> Result<Vec<Looked>, Fatal> {
    inspect_logs(data, node, system, version, &mut |core, stored| tell(core, stored.into()))
}

impl Keeper {
    #[doc(hidden)]
    /// The former name of [`fork_with_cleanup`](Self::fork_with_cleanup).
    ///
    /// # Errors
    /// The errors of `fork_with_cleanup`.
    pub fn fork_with_last_act(cores: usize, last_act: Option<Command>) -> Result<Self, ExitError> {
        Self::fork_with_cleanup(cores, last_act)
    }

    renamed! { seat(core: CoreId) -> keeper::KeeperSeat => client; }
}

impl Inheritance {
    renamed! {
        doors() -> Doors => listen_addresses;
        keeper() -> Option<Keeper> => supervisor;
    }
}

/// Defines `Plan` from pairs of a former field name and its current name in [`RuntimeConfig`].
macro_rules! plan {
    ($($old:ident: $type:ty => $new:ident,)*) => {
        /// [`RuntimeConfig`] with the type name and field names of earlier releases.
        pub struct Plan<C> {
            /// `config`.
            pub config: C,
            /// `reload`.
            pub reread: Option<Reread<C>>,
            $(#[doc = concat!("`", stringify!($new), "`.")] pub $old: $type,)*
        }

        impl<C> Plan<C> {
            /// `RuntimeConfig::new`.
            #[must_use]
            pub fn new(name: &'static str, config: C) -> Self {
                let new = RuntimeConfig::new(name, config);
                Self { config: new.config, reread: new.reload, $($old: new.$new,)* }
            }
        }

        impl<C> From<Plan<C>> for RuntimeConfig<C> {
            fn from(plan: Plan<C>) -> Self {
                Self {
                    config: plan.config,
                    reload: plan.reread,
                    $($new: plan.$old,)*
                    must_complete: false,
                    upgrade_timeout: None,
                }
            }
        }
    };
}

type Warn = fn(&str);

plan! {
    name: &'static str => name,
    node: NodeId => node,
    cores: Vec<usize> => cores,
    pinned: bool => pinned,
    seed: u64 => seed,
    doors: Doors => listen,
    data: Option<PathBuf> => data,
    log_version: u32 => log_version,
    keeping: log::Keeping => wal_options,
    replays: Replays => recovery,
    keeper: Option<Keeper> => supervisor,
    inheritance: Option<Inheritance> => handover,
    hands_over: bool => hot_upgrade,
    neighbours: Option<Neighbours> => cluster,
    limits: Limits => limits,
    stamps: bool => rx_timestamps,
    drain: Duration => shutdown_timeout,
    spin: Duration => spin,
    stall: Duration => stall_threshold,
    warn: Warn => warn,
    on_ready: Box<dyn FnOnce() + Send> => on_ready,
    gatherer: Gatherer => metrics,
    watch: Option<(Duration, Watch)> => metrics_hook,
}

// `Log` was automatically `UnwindSafe` in earlier releases. It contains an `io::Error`, which is not `UnwindSafe`, so
// compatibility requires an explicit implementation.
impl std::panic::UnwindSafe for crate::wal::Log {}
