//! The parts of a node's configuration that commands read, report or change. The crate `dht` combines them into its `Config`.

pub mod access_control;
pub mod auth;
pub(crate) mod encoding_parameters;
pub mod eviction_policy;
pub(crate) mod harmless_settings;
pub mod keyspace_events;
mod limits;
pub mod memory_amount;
pub mod message_window;
pub mod network;
pub mod nodes;
pub mod output_limits;
pub mod parameters;
pub mod renamed_commands;
pub mod replica_of;
pub mod settings;
pub mod stored_settings;
pub mod tls;

pub use limits::Limits;
pub use scripting::REDIS_VERSION;

/// The number of databases, as in Redis.
pub const DATABASES: u8 = 16;

/// The failures that an acknowledged write survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Writes are not logged, so a crash loses everything since the last snapshot.
    #[default]
    Memory,
    /// Writes survive a crash or a power failure, except for those of about the last 10 ms.
    Batch,
    /// Writes survive a crash of the process, because they are in the page cache before they are acknowledged. A power failure can lose
    /// those of about the last 250 ms.
    Write,
    /// Writes survive a crash or a power failure, because they are on disk before they are acknowledged.
    Sync,
}

impl Durability {
    /// Returns the name used on the command line and in INFO.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Batch => "batch",
            Self::Write => "write",
            Self::Sync => "sync",
        }
    }

    /// Whether acknowledged writes survive a crash of the process, as Redis's `appendonly yes` promises.
    #[must_use]
    pub const fn survives_kill(self) -> bool {
        matches!(self, Self::Write | Self::Sync)
    }

    /// Whether writes are logged, but reach the disk only after they are acknowledged.
    #[must_use]
    pub const fn syncs_later(self) -> bool {
        matches!(self, Self::Batch | Self::Write)
    }
}
