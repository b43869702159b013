//! The whole configuration of a node, including the parts that no command reads.

pub(crate) mod container_memory;
pub(crate) mod dumps;
pub(crate) mod exit_cause;
pub(crate) mod replication;

use crate::arrangement::Spread;
use crate::node_config::dumps::DumpSettings;
use crate::node_config::exit_cause::ExitReport;
use crate::node_config::replication::Replication;
use dht_data::config::Config;
use dht_data::config::access_control::AccessControl;
use dht_data::config::renamed_commands::RenamedCommands;
use dht_data::config::settings::Settings;
use dht_data::config::tls::TlsSetup;
use machine::WallTime;

/// The configuration of a [`DhtWithSettings`](crate::DhtWithSettings).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct FullConfig {
    /// The basic configuration, which is also the configuration of a plain [`Dht`](crate::Dht).
    pub base: Config,
    /// The settings that `base` has no fields for.
    pub settings: Settings,
    /// The TLS settings of the client ports.
    pub tls: TlsSetup,
    /// Present if the node is a member of a replicated cluster.
    pub replication: Option<Replication>,
    /// The users with their permissions. If this field is set, clients are authenticated against it instead of against [`Config::users`].
    pub acl: Option<AccessControl>,
    /// The tokens that the status page and the metrics require. By default, they require none.
    pub page_tokens: web::Tokens,
    /// When the node uses more than one core.
    #[doc(hidden)]
    pub spread: Spread,
    #[doc(hidden)]
    pub host: Host,
    #[doc(hidden)]
    pub renamed_commands: RenamedCommands,
    /// Present if the server runs in Redis's place.
    #[doc(hidden)]
    pub dumps: Option<DumpSettings>,
    #[doc(hidden)]
    pub exit_report: ExitReport,
    /// For simulations. If this is set, the service panics after any event that leaves its state inconsistent.
    #[doc(hidden)]
    pub checks_invariants: bool,
    /// For simulations, whose data are small. This replaces the sizes above which the log's replay takes its paths for large data.
    #[doc(hidden)]
    pub small_bytes_max: Option<usize>,
}

impl FullConfig {
    /// Creates a configuration from `base` and `settings`.
    #[must_use]
    pub fn new(base: Config, settings: Settings) -> Self {
        Self {
            base,
            settings,
            tls: TlsSetup::default(),
            replication: None,
            acl: None,
            page_tokens: web::Tokens::default(),
            spread: Spread::default(),
            host: Host::default(),
            renamed_commands: RenamedCommands::default(),
            dumps: None,
            exit_report: ExitReport::default(),
            checks_invariants: false,
            small_bytes_max: None,
        }
    }

    /// Whether the node shares its data with other nodes, through replication or through a ring.
    #[doc(hidden)]
    #[must_use]
    pub fn is_cluster_member(&self) -> bool {
        self.replication.is_some() || !self.base.nodes.is_empty()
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
    /// Random bytes that differ after each start.
    pub run_id: [u8; 20],
    /// The time of the start. Recovered keys count as used at this time.
    pub started_at: WallTime,
}

impl From<Config> for FullConfig {
    fn from(base: Config) -> Self {
        Self::new(base, Settings::default())
    }
}
