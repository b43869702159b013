//! The configuration of a node, which is the same on every core. The program reads it from the command line and the environment.

pub(crate) mod container_memory;
pub(crate) mod dumps;
pub(crate) mod exit_cause;
pub(crate) mod replication;

use crate::arrangement::Spread;
use crate::config::dumps::DumpSettings;
use crate::config::exit_cause::ExitReport;
use crate::config::replication::Replication;
use dht_data::config::Durability;
use dht_data::config::access_control::AccessControl;
use dht_data::config::network::Network;
use dht_data::config::nodes::Node;
use dht_data::config::renamed_commands::RenamedCommands;
use dht_data::config::settings::Settings;
use machine::WallTime;
use std::net::IpAddr;
use std::sync::Arc;

/// The configuration of a [`Dht`](crate::Dht). The default describes a single node that has no listeners, stores nothing on disk, and
/// requires no password.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The addresses for clients.
    pub network: Network,
    /// The values that can change while the service runs.
    pub settings: Settings,
    /// When the node uses more than one core.
    pub spread: Spread,

    /// The users of the configuration, with their permissions.
    pub acl: AccessControl,
    /// The tokens that the status page and the metrics require. By default, they require none.
    pub page_tokens: web::Tokens,
    /// The commands that clients must call by another name, or cannot call at all.
    pub renamed_commands: RenamedCommands,

    /// The failures that an acknowledged write survives. All levels except `Memory` need a runtime that stores logs. At startup, that
    /// runtime must pass every core's log to each core.
    pub durability: Durability,
    /// Whether the runtime has a directory for logs and snapshots.
    pub has_data: bool,
    /// Present if the server runs in Redis's place, and therefore writes Redis's files.
    pub dumps: Option<DumpSettings>,

    /// The fixed list of nodes, including this one, among which the keys are divided by a hash ring. Empty if this node has all keys.
    pub nodes: Vec<Node>,
    /// Present if the node is a member of a replicated cluster.
    pub replication: Option<Replication>,

    /// The facts about the machine and the process.
    pub host: Arc<Host>,
    /// Callbacks into the program that runs the service.
    pub hooks: Hooks,
    /// The settings that only simulations use.
    pub testing: Testing,
}

impl Config {
    /// Whether the node shares its data with other nodes, through replication or through a ring.
    #[must_use]
    pub fn is_cluster_member(&self) -> bool {
        self.replication.is_some() || !self.nodes.is_empty()
    }
}

/// The facts about the machine and the process that the service cannot find out by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// The operating system, its release and the architecture.
    pub os: String,
    /// The memory of the machine.
    pub memory_bytes: u64,
    /// The memory limit of the process's control groups.
    pub container_bytes: Option<u64>,
    /// The absolute path of the data directory, as CONFIG GET shows it.
    pub data_directory: Option<String>,
    /// The process ID, as INFO shows it; 0 if there is no real process, as in a simulation.
    pub pid: u32,
    /// Random bytes that differ after each start.
    pub run_id: [u8; 20],
    /// The secret with which all cores hash the members of large collections. Sets with the same seed can be intersected without hashing.
    /// With `None`, each core chooses its own seed.
    pub hash_seed: Option<u64>,
    /// The time of the start. Recovered keys count as used at this time.
    pub started_at: WallTime,
}

/// Callbacks into the program that runs the service.
#[derive(Clone, Debug, Default)]
pub struct Hooks {
    /// Starts the shutdown of the process and returns immediately. `None` if clients may not request a shutdown.
    pub terminate: Option<fn()>,
    /// Logs a warning for the operator.
    pub warn: Option<fn(&str)>,
    /// If this is set, a client for whose address it returns false is refused while the default user has no password.
    pub is_nearby: Option<fn(IpAddr) -> bool>,
    /// Receives the cause of a failure that the program must handle.
    pub exit_report: ExitReport,
}

/// The settings with which a simulation finds more faults.
#[derive(Clone, Copy, Debug, Default)]
pub struct Testing {
    /// If this is set, the service panics after any event that leaves its state inconsistent.
    pub checks_invariants: bool,
    /// Replaces the sizes above which the log's replay takes its paths for large data, because the data of a simulation are small.
    pub small_bytes_max: Option<usize>,
}
