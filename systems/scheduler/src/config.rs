//! The configuration of a node.

pub(crate) mod cron;
pub(crate) mod process;

use crate::lease::WorkerTimeout;
use crate::members::MemberList;
use crate::members::member::Member;
use core::ops::Range;
use core::time::Duration;
use cron::CronConfig;
use machine::{Address, Command, NodeId};
use process::ProcessConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use web::Tokens;
use wire::cluster_auth::Key;

/// The default of [`Config::sendmail`].
pub const SENDMAIL: &str = "/usr/sbin/sendmail";

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The other nodes, and how to reach them.
    pub cluster: ClusterConfig,
    /// The storage and retention settings of the node.
    pub storage: StorageConfig,
    /// The page and the JSON API.
    pub api: ApiConfig,
    /// How the node runs jobs.
    pub worker: WorkerConfig,
    /// How the node treats jobs from a crontab.
    pub cron: CronConfig,
    /// The program that sends notifications and the output of imported jobs as mail.
    pub sendmail: Box<str>,
    /// The node's own process.
    pub process: ProcessConfig,
}

impl Config {
    /// Returns the default configuration for a cluster of these members.
    #[must_use]
    pub fn new(members: Vec<Member>) -> Self {
        Self {
            cluster: ClusterConfig {
                first_leader: members.first().map(|member| member.node),
                members,
                ..ClusterConfig::default()
            },
            storage: StorageConfig::default(),
            api: ApiConfig::default(),
            worker: WorkerConfig::default(),
            cron: CronConfig::default(),
            sendmail: SENDMAIL.into(),
            process: ProcessConfig::default(),
        }
    }
}

/// The cluster as it is known when the node starts. Its members may change later.
#[derive(Clone, Debug, Default)]
pub struct ClusterConfig {
    /// The founders of the cluster, including this node. If the node has joined later, the list has only this node.
    pub members: Vec<Member>,
    /// For each node in `members`, the address at which it accepts connections (links) from other nodes. These addresses are passed on to
    /// nodes that join later.
    pub links: BTreeMap<NodeId, Address>,
    /// If this node joined a running cluster, the member list that it received when it joined.
    pub joined: Option<MemberList>,
    /// Whether this node creates a cluster when its data directory is empty.
    pub founding: Founding,
    /// The node that stands for election first in a new cluster.
    pub first_leader: Option<NodeId>,
    /// The key that all nodes of the cluster share, if they have one.
    pub key: Option<Key>,
    /// The path of the file that holds the key. It appears in messages that tell the operator which file to copy to a new node.
    pub key_file: Option<Box<str>>,
    /// The timing and limits of the Raft group.
    pub raft: consensus::Config,
}

/// Whether a founder with an empty data directory creates a cluster. It cannot distinguish a first start from the loss of its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Founding {
    /// The founders create a cluster when all of them are running and empty.
    #[default]
    Together,
    /// The only founder creates a cluster at once. It admits no node except its replacement, because it would create a second cluster
    /// after the loss of its disk.
    Alone,
    /// The node waits until its cluster contacts it.
    Never,
}

impl ClusterConfig {
    /// Returns the configured member with this ID.
    pub(crate) fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }
}

/// The settings of a node's stored data.
#[derive(Clone, Debug)]
pub struct StorageConfig {
    /// The data directory. When its disk is nearly full, the node refuses to store the input and output files of jobs.
    pub data_dir: Option<PathBuf>,
    /// How long ended jobs are stored. The default is one day.
    pub result_ttl: Duration,
    /// A snapshot is written after this many log entries, and replaces those entries. The default is 20,000.
    pub snapshot_every: u64,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self { data_dir: None, result_ttl: Duration::from_secs(24 * 3600), snapshot_every: 20_000 }
    }
}

/// The settings of a node's HTTP server.
#[derive(Clone, Debug, Default)]
pub struct ApiConfig {
    /// The address to listen on, if it differs from this node's [`Member::http`].
    pub listen: Option<Address>,
    /// The clients that may send requests.
    pub access: Access,
    /// The tokens that have names.
    pub named_tokens: Vec<(String, Tokens)>,
    /// The only secrets that the tokens with these names may use. Other nodes adopt these limits, unless they have their own.
    pub token_secrets: BTreeMap<String, BTreeSet<String>>,
    /// Whether the node serves the front end's page, instead of a page about itself.
    pub serves_front_page: bool,
}

/// The requests that a node or a front end accepts.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Clients must present one of these tokens. If there are none, no token is required.
    pub tokens: Tokens,
    /// Whether other users of this machine may submit jobs when there are no tokens. The programs of those jobs run as the user who owns
    /// the node's process.
    pub allow_other_users: bool,
    /// Host names to accept in addition to `localhost` and IP addresses. Requests for other hosts are rejected.
    pub host_names: Vec<Box<str>>,
}

/// The settings with which a node runs jobs. They may differ between the nodes of a cluster.
#[derive(Clone, Debug)]
pub struct WorkerConfig {
    /// The CPU (in thousandths of a CPU) and memory (in MiB) available to jobs on this node.
    pub resources: (u64, u64),
    /// The number of programs for which the node has descriptors and process IDs, if that is known.
    pub slots: Option<u64>,
    /// The command that reports the machine's load. Each line of its output has the CPU usage, memory usage and pressure (Linux PSI), in
    /// thousandths.
    pub load_sensor: Option<Command>,
    /// The labels by which jobs can select this node. The node adds the label `node`, whose value is the node's name.
    pub labels: BTreeMap<String, String>,
    /// Whether the node still runs the jobs that require an earlier value of its label `host`.
    pub keeps_host_names: bool,
    /// How long this node's jobs keep running without contact to a leader. The default and minimum is one second. The
    /// program sets it to `scheduled_timeout`, except in `scheduler up`.
    pub timeout: Duration,
    /// Like `timeout`, for the jobs of runs. The default is five minutes.
    pub scheduled_timeout: Duration,
    /// The directory in which jobs get their private directories.
    pub work_dir: Box<str>,
    /// Where jobs without a private directory run. It is `None` if all jobs are isolated, which is the default.
    pub account: Option<Account>,
    /// Each job with input or output files gets a user ID from this range. If the range is empty, the files of those jobs belong to this
    /// process's user.
    pub job_users: Range<u32>,
    /// The users that a job's option `user` may name, or `None` for all. By default, there are none.
    pub allowed_users: Option<Vec<String>>,
    /// The number of bytes that `keep_output` keeps of each stream. The default is 1 GiB.
    pub kept_output_max: u64,
    /// The command-line options that a replacement of this node should have.
    pub replacement_options: Vec<String>,
}

/// What cron would give to the jobs of the node's user.
#[derive(Clone, Debug)]
pub struct Account {
    /// The working directory.
    pub directory: Box<str>,
    /// The variables that a job gets unless it sets them itself.
    pub variables: BTreeMap<String, String>,
}

impl Default for WorkerConfig {
    fn default() -> Self {
        Self {
            resources: (4000, 4096),
            slots: None,
            load_sensor: None,
            labels: BTreeMap::new(),
            keeps_host_names: false,
            timeout: Duration::from_secs(1),
            scheduled_timeout: WorkerTimeout::SCHEDULED.get(),
            work_dir: "/".into(),
            account: None,
            job_users: 0..0,
            allowed_users: Some(Vec::new()),
            kept_output_max: 1 << 30,
            replacement_options: Vec::new(),
        }
    }
}
