//! The configuration of a node. Apart from machine and process settings, it is the same on all nodes of a cluster.

use crate::crash_point::CrashPoint;
use crate::lease::WorkerTimeout;
use crate::members::MemberList;
pub(crate) use crate::members::member::port;
pub use crate::members::member::{Member, NodeKind};
use core::time::Duration;
use machine::{Address, Command, NodeId};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use wire::cluster_auth::Key;

/// Functions that act on the node's own process. They are configurable because a node in a simulation has no process of its own.
#[derive(Clone, Copy, Debug)]
pub struct ProcessHooks {
    /// Prints a log line.
    pub print_line: fn(&str),
    /// Kills the process at a `CrashPoint` that a test has selected, unless another node of the cluster has already crashed there.
    pub crash: fn(CrashPoint),
    /// Prints a fatal error and exits the process.
    pub fail: fn(&str),
}

impl ProcessHooks {
    /// Hooks that print nothing, never crash, and panic on a fatal error.
    pub const NONE: Self = Self { print_line: |_| {}, crash: |_| {}, fail: |why| panic!("{why}") };
}

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// All nodes of the cluster, including this one.
    pub members: Vec<Member>,
    /// The node that stands for election first in a new cluster.
    pub first_leader: Option<NodeId>,
    /// The CPU (in thousandths of a CPU) and memory (in MiB) available to jobs on this node.
    pub resources: (u64, u64),
    /// The command that reports the machine's load. Each line of its output has the CPU usage, memory usage and pressure (Linux PSI), in
    /// thousandths.
    pub load_sensor: Option<Command>,
    /// The directory in which jobs get their working directories.
    pub work_dir: Box<str>,
    /// The ID of this process.
    pub pid: u32,
    /// How long ended jobs are stored.
    pub result_ttl: Duration,
    /// The timing and limits of the Raft group.
    pub raft: consensus::Config,
    /// A snapshot is written after this many log entries, and replaces those entries.
    pub snapshot_every: u64,
    /// The point at which to crash, for tests.
    pub crash_point: Option<CrashPoint>,
    /// Clients must present one of these tokens. If there are none, no token is required.
    pub tokens: Vec<Box<str>>,
    /// Whether other users of this machine may submit jobs when there are no tokens. The programs of those jobs run as
    /// the user who owns this process.
    pub allow_other_users: bool,
    /// Host names to accept in addition to `localhost` and IP addresses. Requests for other hosts are rejected.
    pub host_names: Vec<Box<str>>,
    /// The hooks for logging, crashing and exiting.
    pub hooks: ProcessHooks,
}

impl Config {
    /// Returns the default configuration for a cluster of these members.
    #[must_use]
    pub fn new(members: Vec<Member>) -> Self {
        Self {
            first_leader: members.first().map(|member| member.node),
            members,
            resources: (4000, 4096),
            load_sensor: None,
            work_dir: "/".into(),
            pid: 0,
            result_ttl: Duration::from_secs(24 * 3600),
            raft: consensus::Config::default(),
            snapshot_every: 20_000,
            crash_point: None,
            tokens: Vec::new(),
            allow_other_users: false,
            host_names: Vec::new(),
            hooks: ProcessHooks::NONE,
        }
    }

    /// Returns the member with this ID.
    pub(crate) fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }

    /// Returns the name of the node with this ID, which may have been removed.
    pub(crate) fn node_name(&self, node: u16) -> Cow<'_, str> {
        self.member(NodeId(node))
            .map_or_else(|| format!("node-{node}").into(), |member| Cow::from(&*member.name))
    }
}

/// The helpers that the node's program offers for imported jobs.
#[derive(Clone, Debug)]
pub struct Helpers {
    /// `None` if jobs must stay in their sandbox.
    pub launcher: Option<Launcher>,
    /// Whether the machine had a `sendmail` when the node started.
    pub has_sendmail: bool,
}

/// The process that starts jobs outside the node's supervisor.
#[derive(serde::Serialize, serde::Deserialize, Clone, Debug)]
pub struct Launcher {
    /// The name of its abstract Unix socket.
    pub socket: String,
    /// The secret that a request must contain.
    pub token: String,
}

/// The importance of a log line.
#[derive(Clone, Copy, Debug)]
pub enum Severity {
    /// A problem that needs attention.
    Warning,
    /// An ordinary event.
    Info,
    /// A step of the protocol.
    Debug,
}

/// The name under which `scheduler cron` stores its crontab.
pub const FOREGROUND_FILE: &str = "crontab";

/// The settings of `scheduler cron`, whose jobs share the environment and the standard output of the node.
#[derive(Clone, Copy, Debug)]
pub struct Foreground {
    /// Returns whether the crontab has been applied. Until then, the stored schedules may be outdated, and must not start.
    pub is_loaded: fn() -> bool,
    /// Returns why the latest version of the crontab has been refused, if it has.
    pub problem: fn() -> Option<String>,
    /// How the output of the jobs is printed.
    pub style: LineStyle,
}

/// How a line of a job's output is printed.
#[derive(serde::Serialize, serde::Deserialize, Clone, Copy, Debug)]
pub enum LineStyle {
    /// After the job's name.
    Named,
    /// In a JSON object.
    Json,
    /// Unchanged.
    Raw,
}

/// How a shutdown treats the running jobs that are able to outlive the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtShutdown {
    /// They are left running when the shutdown's time is up. With a duration, they alone delay the shutdown only for that long.
    Leave(Option<Duration>),
    /// They are awaited and then stopped, like other jobs.
    Wait,
    /// They get SIGTERM at once, and are then awaited.
    Terminate,
}

/// A [`Config`] with further settings. Create it with `Settings::from`, and run it as `Scheduler<Settings>`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The basic configuration.
    pub config: Config,
    /// The data directory. When its disk is nearly full, the node refuses to store the input and output files of jobs.
    pub data_dir: Option<std::path::PathBuf>,
    /// Each job with input or output files gets a user ID from this range. If the range is empty, the files of those jobs belong to this
    /// process's user.
    pub job_users: core::ops::Range<u32>,
    /// The key that all nodes of the cluster share, if they have one.
    pub cluster_key: Option<Key>,
    /// The path of the file that holds the cluster key. It appears in messages that tell the operator which file to copy to a new node.
    pub key_file: Option<Box<str>>,
    /// For each node in [`Config::members`], the address at which it accepts connections (links) from other nodes. These addresses are
    /// passed on to nodes that join later.
    pub links: BTreeMap<NodeId, Address>,
    /// The address to listen on, if it differs from this node's [`Member::http`].
    pub listen: Option<Address>,
    /// If this node joined a running cluster, the member list that it received when it joined. [`Config::members`] then has only this node.
    pub joined: Option<MemberList>,
    /// Called with a message when the node has been removed from its cluster. The node does nothing afterwards.
    pub on_removed: fn(&str),
    /// The labels by which jobs can select this node. The node adds the label `node`, whose value is the node's name.
    pub labels: BTreeMap<String, String>,
    /// How long this node's jobs keep running without contact to a leader. The default and minimum is one second.
    /// The nodes of a cluster may have different values.
    pub worker_timeout: Duration,
    /// Like `worker_timeout`, for the jobs of runs. The default is five minutes.
    pub scheduled_timeout: Duration,
    /// Identifies the set of processes that `has_exited` can see. If a worker and the leader have the same value, the leader can check the
    /// worker's process directly, and reassigns the worker's jobs as soon as that process has exited. With `None`, the jobs are reassigned
    /// only after the worker timeout.
    pub pid_space: Option<String>,
    /// Returns whether it is certain that no process with this ID is running.
    pub has_exited: fn(u32) -> bool,
    /// Replaces [`Config::tokens`], to add read-only tokens or a limit on failed logins.
    #[doc(hidden)]
    pub tokens: Option<web::Tokens>,
    /// The tokens that have names.
    #[doc(hidden)]
    pub named_tokens: Vec<(String, web::Tokens)>,
    /// The only secrets that the tokens with these names may use. Other nodes adopt these limits, unless they have their own.
    #[doc(hidden)]
    pub token_secrets: BTreeMap<String, BTreeSet<String>>,
    /// The users that a job's option `user` may name, or `None` for all. By default, there are none.
    pub allowed_users: Option<Vec<String>>,
    /// Whether the node still runs the jobs that require an earlier value of its label `host`.
    pub keeps_host_names: bool,
    /// The number of bytes that `keep_output` keeps of each stream. The default is 1 GiB.
    pub kept_output_max: u64,
    /// The program that sends mail.
    pub sendmail: Box<str>,
    /// Without these helpers, imported jobs run like other jobs.
    #[doc(hidden)]
    pub cron_helpers: Option<Helpers>,
    /// Whether the node serves the front end's page, instead of a page about itself.
    pub serves_front_page: bool,
    /// The command-line options that a replacement of this node should have.
    pub options: Vec<String>,
    /// The number of programs for which the node has descriptors and process IDs, if that is known.
    #[doc(hidden)]
    pub slots: Option<u64>,
    /// Replaces [`ProcessHooks::print_line`], and also receives the start and the end of each job.
    #[doc(hidden)]
    pub plain_log: Option<fn(Severity, &str)>,
    /// How a shutdown treats imported jobs.
    #[doc(hidden)]
    pub at_shutdown: AtShutdown,
    /// Set for `scheduler cron`.
    #[doc(hidden)]
    pub foreground: Option<Foreground>,
}

impl From<Config> for Settings {
    fn from(config: Config) -> Self {
        Self {
            config,
            data_dir: None,
            job_users: 0..0,
            cluster_key: None,
            key_file: None,
            links: BTreeMap::new(),
            listen: None,
            joined: None,
            on_removed: |_| {},
            labels: BTreeMap::new(),
            worker_timeout: Duration::from_secs(1),
            pid_space: None,
            has_exited: |_| false,
            tokens: None,
            scheduled_timeout: WorkerTimeout::SCHEDULED.get(),
            named_tokens: Vec::new(),
            token_secrets: BTreeMap::new(),
            allowed_users: Some(Vec::new()),
            keeps_host_names: false,
            kept_output_max: 1 << 30,
            sendmail: "/usr/sbin/sendmail".into(),
            cron_helpers: None,
            serves_front_page: false,
            options: Vec::new(),
            slots: None,
            plain_log: None,
            at_shutdown: AtShutdown::Leave(None),
            foreground: None,
        }
    }
}
