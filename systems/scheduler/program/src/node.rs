//! `scheduler node` and `scheduler log`: the options and startup of one node.

mod account;
mod config;
pub(super) mod isolation;
mod join;
pub(super) mod removal;
mod slots;

use super::cluster::{self, ClusterNode};
use super::{CLIENTS, Work, load_monitor};
use clap::Args;
use cli::doctor;
use cli::network::ports::{Guard, Ports, tls_field};
use cli::options::Common;
use cli::options::ip_list::IpList;
use cli::process::logs;
use cli::security::auth;
use cli::security::link_options::LinkOptions;
use reactor::supervisor::Isolation;
use reactor::{ClusterConfig, ExitError, ProcessSupervisor, default_cores};
use scheduler::cron::{AtShutdown, Foreground};
use scheduler::{Config, CrashPoint, NodeKind, Scheduler, WorkerConfig};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

/// The version of the protocol between nodes. A release keeps this version, so that a cluster can be upgraded node by
/// node, and raises the feature level in the log instead.
const VERSION: u16 = 4;

/// The version of the stored data. Version 2 adds log entries and snapshot parts that hold JSON. Version 3 adds feature levels.
const DATA_VERSION: u32 = 3;

/// The size of a file of the log. An idle node has two.
const SEGMENT_BYTES: u64 = 2 << 20;

#[derive(Args)]
#[command(mut_args = crate::drain::with_default)]
pub(super) struct NodeOptions {
    #[command(flatten)]
    pub(super) common: Common,
    /// ID of this node in --cluster. With --join, the cluster chooses the ID by default
    #[arg(long, env = "RINGWISE_ID", value_name = "N")]
    pub(super) id: Option<u16>,
    /// The initial nodes of the cluster, as `ID=ADDR:PORT[/LINK-PORT][/log],…`. PORT is the HTTP port. LINK-PORT is for traffic between
    /// nodes, and defaults to PORT plus 10000. `/log` marks an event log node (`scheduler log`). The addresses may change later, but the
    /// IDs must stay the same
    #[arg(long, env = "RINGWISE_CLUSTER", value_delimiter = ',', value_name = "NODES", value_parser = cluster::parse_node)]
    pub(super) cluster: Vec<ClusterNode>,
    #[command(flatten)]
    join: join::JoinOptions,
    #[command(flatten)]
    rejoin: Rejoin,
    /// File with the secret key by which the nodes of a cluster authenticate each other
    #[arg(long, env = "RINGWISE_KEY_FILE", value_name = "FILE")]
    pub(super) key_file: Option<PathBuf>,
    #[command(flatten)]
    links: LinkOptions,
    #[command(flatten)]
    pub(super) work: Work,
    /// Marker file for --crash. The first node that reaches the crash point creates the file, and the other nodes then do not
    /// crash
    #[arg(long, hide = true, value_name = "FILE")]
    pub(super) crash_token: Option<PathBuf>,
    /// Directory to hide from jobs, in addition to the tokens, the key and the data
    #[arg(long, hide = true, value_name = "DIR")]
    pub(super) hide: Vec<PathBuf>,
    /// Unix socket through which the front end of `scheduler up` reaches this node
    #[arg(long, hide = true, value_name = "PATH")]
    page_socket: Option<String>,
    #[arg(skip)]
    is_single: bool,
    /// The settings of `scheduler cron`.
    #[arg(skip)]
    pub(super) foreground: Option<(Foreground, AtShutdown)>,
}

#[derive(Args)]
pub(super) struct Rejoin {
    /// With an empty data directory, wait for the other nodes instead of creating a cluster. Restart the only node of a cluster with this
    /// option before other nodes join it
    #[arg(id = "rejoin", long, env = "RINGWISE_REJOIN")]
    pub(super) is_given: bool,
}

impl NodeOptions {
    /// Returns the options of the only founder of a cluster.
    pub(super) fn single(
        common: Common,
        me: ClusterNode,
        rejoin: Rejoin,
        key_file: PathBuf,
        links: LinkOptions,
        work: Work,
    ) -> Self {
        Self {
            common,
            id: Some(me.id),
            cluster: vec![me],
            join: join::JoinOptions::default(),
            rejoin,
            key_file: Some(key_file),
            links,
            work,
            crash_token: None,
            hide: Vec::new(),
            page_socket: None,
            is_single: true,
            foreground: None,
        }
    }

    /// Returns the host name by which redirects and hyperlinks refer to `node`, or `None` if they use its IP address. With TLS, a name
    /// is preferred, because clients check it against the node's certificate. Under `scheduler up`, all nodes use the first
    /// `--host-name`.
    fn announced_host<'a>(&'a self, node: &'a ClusterNode) -> Option<&'a str> {
        let shared = self.page_socket.as_ref().and(self.common.host_names.first());
        let needs_name = self.work.tls.has_tls() || self.cluster.is_empty() || node.unresolved.is_some();
        node.host.as_ref().or(shared).filter(|_| needs_name).map(|host| &**host)
    }

    /// Returns this node's entry in `--cluster`, or `None` if the node is started with `--join`.
    fn own_entry(&self, kind: NodeKind) -> Result<Option<&ClusterNode>, ExitError> {
        let id = match (self.id, self.cluster.is_empty(), self.join.is_given()) {
            (_, true, true) => return Ok(None),
            (Some(id), false, false) => id,
            _ => {
                return Err(ExitError::misuse(
                    "set either --id and --cluster for a new cluster, --join for a running one, or use `scheduler serve`",
                ));
            }
        };
        cluster::validate(&self.cluster)?;
        self.join.warn_of_unused_options();
        let Some(me) = self.cluster.iter().find(|node| node.id == id) else {
            return Err(ExitError::misuse(format!("--cluster has no node {id}")));
        };
        if me.kind != kind {
            let subcommand = if me.kind == NodeKind::Log { "log" } else { "node" };
            return Err(ExitError::misuse(format!(
                "node {id} of --cluster must be started with: scheduler {subcommand}"
            )));
        }
        // At the first start, all host names must resolve. At a restart, only this node's name must, because the other entries
        // may belong to nodes that have been removed.
        let is_new = !self.common.data.as_deref().is_some_and(join::has_data);
        let mut needed = self.cluster.iter().filter(|node| is_new || node.id == id);
        match needed.find_map(|node| node.unresolved.as_ref()) {
            Some(why) => Err(ExitError::misuse(format!("--cluster: {why}"))),
            None => Ok(Some(me)),
        }
    }

    /// Refuses `--auth-file` without `--key-file`. Anyone who can pose as a node can run programs on all other nodes,
    /// so client tokens alone would protect nothing.
    fn refuse_open_links(&self) -> Result<(), ExitError> {
        if self.work.auth_file.is_none() || self.key_file.is_some() {
            return Ok(());
        }
        Err(ExitError::misuse(
            "--auth-file requires a token from clients, but anyone who reaches the link port could pose as a node, which \
             needs no token: give all nodes the same --key-file, with 32 random bytes",
        ))
    }
}

static CRASH_TOKEN: OnceLock<PathBuf> = OnceLock::new();

/// Aborts the process, unless another node of this cluster has already crashed at the point given by `--crash`.
fn crash_once(point: CrashPoint) {
    let is_first = CRASH_TOKEN.get().is_none_or(|token| std::fs::File::create_new(token).is_ok());
    if is_first {
        let _ = writeln!(std::io::stderr(), "this node kills itself at the --crash point {}", point.name());
        std::process::abort();
    }
}

pub(super) fn line(line: &str) {
    let _ = std::io::stderr().write_all(format!("{line}\n").as_bytes());
}

/// Returns the node's addresses, and the option that sets them. A node's entry in `--cluster` replaces a single `--listen` address, such
/// as the default, and is added to a list.
fn listen_addresses(listen: &IpList, entry: Option<&ClusterNode>) -> (&'static str, IpList) {
    match entry.map(|me| me.http.ip()) {
        Some(own) if listen.others().is_empty() => ("--cluster", IpList::new([own])),
        own => ("--listen", IpList::new(own.into_iter().chain(listen.iter()))),
    }
}

pub(super) fn run(args: &NodeOptions, kind: NodeKind) -> Result<(), ExitError> {
    run_with(args, kind, |ready| logs::announce(&ready))
}

/// Like [`run`], but passes the READY line to `on_ready` instead of printing it.
pub(super) fn run_with(
    args: &NodeOptions,
    kind: NodeKind,
    on_ready: impl FnOnce(String) + Send + 'static,
) -> Result<(), ExitError> {
    let common = &args.common;
    logs::want(common.log_level, common.log_format);
    let founder = args.own_entry(kind)?;
    let (option, listen) = listen_addresses(&common.addresses(), founder.filter(|_| !args.is_single));
    let ip = listen.main();
    let mut ports = Ports::new(common).with_list("--listen", &listen);
    let (guard, link_guard) = (args.work.guard(), Guard::Key(args.key_file.is_some()));
    ports.check(option, ip, guard)?;
    ports.check(option, ip, link_guard)?;
    args.refuse_open_links()?;
    let tokens = args.work.logins.tokens(&auth::tokens(args.work.auth_file.as_deref())?)?;
    let key = args.key_file.as_deref().map(cli::security::key_file::read).transpose()?;
    let Some(data) = &common.data else {
        return Err(ExitError::misuse("a node needs a data directory: set one with --data DIR"));
    };
    removal::check(data)?;
    let mut tls = args.work.tls.config()?;
    tls.dial = Some(args.work.jobs.webhook_tls());
    args.links.add_to(&mut tls, key.as_ref())?;
    let registration = join::registration(args, kind, data, key.as_ref())?;
    let joined = registration.as_ref().map(|registration| registration.node(ip));
    let me = founder.or(joined.as_ref()).expect("a node has either --cluster or --join");
    let nodes = if founder.is_some() { &args.cluster[..] } else { joined.as_slice() };
    ports.secure(&args.work.tls, tls.clone(), Some(me.http.port()))?;
    let locked_memory = rustix::process::getrlimit(rustix::process::Resource::Memlock);
    doctor::before_start(1, CLIENTS)?;
    // The supervisor must be forked before any file is opened or any thread is started.
    let isolation =
        if kind == NodeKind::Log { Isolation::default() } else { isolation::of_node(args, data, &tls)? };
    let job_users = isolation.prepared_users();
    let supervisor = ProcessSupervisor::fork_with_isolation(1, isolation)?;
    let http = ports.bind(option, "http", SocketAddr::new(ip, me.http.port()), guard)?;
    // Under `scheduler up`, the parent process binds `--tls-port` for its web page, so the nodes must not bind it.
    let tls = if args.page_socket.is_some() { None } else { ports.bind_tls_of_node(http, guard)? };
    let link = ports.bind(option, "link", SocketAddr::new(ip, me.link.port()), link_guard)?;
    if let Some(token) = &args.crash_token {
        let _ = CRASH_TOKEN.set(token.clone());
    }
    let folder = isolation::jobs_folder(args, data)?;
    let addresses = ports.into_addresses();
    if let Some(path) = &args.page_socket {
        addresses.reserve_unix(path, Some(0o600), http)?;
    }
    let mut worker = WorkerConfig { job_users, ..config::worker(args, folder.path())? };
    let has_free_jobs = kind == NodeKind::Server && worker.allowed_users.is_none();
    worker.account = has_free_jobs.then(|| account::of_node(args, folder.path()));
    let launcher = has_free_jobs
        .then(|| crate::cron::find_or_start_launcher(locked_memory, args.foreground.is_some()))
        .transpose()?;
    let config = Config {
        cluster: config::cluster(
            args,
            nodes,
            registration.map(|registration| registration.members),
            key.clone(),
        ),
        storage: config::storage(args),
        api: config::api(args, me, http, tokens)?,
        worker,
        cron: config::cron(args, launcher),
        sendmail: args.work.jobs.sendmail(),
        process: config::process(args),
    };
    let mut plan = common.runtime("scheduler", config, addresses);
    plan.node = machine::NodeId(me.id);
    // The replicated log is sequential, so a node runs on one core.
    plan.use_one_core(&common.cores(), usize::from(me.id) - 1);
    plan.data = Some(data.clone());
    plan.log_version = DATA_VERSION;
    plan.wal_options.segment_bytes = SEGMENT_BYTES;
    plan.supervisor = Some(supervisor);
    plan.cluster = Some(ClusterConfig {
        at: link,
        version: VERSION,
        // This list starts empty, because the running node adds a link for each current member.
        nodes: Vec::new(),
        key,
    });
    plan.limits.buffers = 1024;
    plan.stall_threshold = Duration::from_millis(100);
    let ready = format!(
        "READY scheduler {}={http} link={link}{} pid={}",
        me.name(),
        tls_field(tls),
        std::process::id()
    );
    plan.on_ready = Box::new(move || on_ready(ready));
    reactor::run::<Scheduler>(plan).map(drop)
}

/// Returns the CPUs (in thousandths) and the memory (in MiB) that a node offers to jobs when `nodes` nodes share this
/// machine.
pub(super) fn resources(work: &Work, nodes: u64) -> (u64, u64) {
    /// CPUs are overcommitted, because most programs spend more time waiting than computing.
    const OVERCOMMIT: f64 = 2.0;
    let cpus = work.cpu.unwrap_or_else(|| (default_cores().len() as f64 * OVERCOMMIT).max(4.0));
    let memory = work.memory_mb.unwrap_or_else(|| load_monitor::memory_total() / 1024 / nodes.max(1));
    ((cpus * 1000.0) as u64, memory)
}
