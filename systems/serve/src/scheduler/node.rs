//! One node: what is typed becomes what is meant.

pub(super) mod isolation;

use super::cluster::{self, One};
use super::{CLIENTS, Work, load_monitor};
use crate::options::{self, Common};
use crate::ports::{Guard, Ports};
use crate::temporary::TemporaryFolder;
use crate::{auth, doctor, logs};
use clap::Args;
use reactor::supervisor::Isolation;
use reactor::{ExitError, Key, Neighbours, ProcessSupervisor, default_cores, fatal};
use scheduler::{Config, CrashPoint, NodeKind, ProcessHooks, Scheduler};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

/// The version of what nodes say to each other. From 2 on a node tells what limits the memory of its jobs. From 3 on Raft
/// messages carry the cluster's identity and member IDs.
const VERSION: u16 = 3;

#[derive(Args)]
pub(super) struct NodeOptions {
    #[command(flatten)]
    pub(super) common: Common,
    /// Which of the nodes of --cluster this is
    #[arg(long, env = "RINGWISE_ID", value_name = "N")]
    pub(super) id: u16,
    /// All nodes: `ID=ADDR:PORT[/LINK-PORT][/log],…`. The addresses may change later, but the IDs may not
    #[arg(long, env = "RINGWISE_CLUSTER", value_delimiter = ',', required = true, value_name = "NODES", value_parser = cluster::one)]
    pub(super) cluster: Vec<One>,
    /// File with the secret key by which the nodes of a cluster authenticate each other
    #[arg(long, env = "RINGWISE_KEY_FILE", value_name = "FILE")]
    pub(super) key_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) work: Work,
    /// Where it is noted that a node has died at --crash, so that no other does
    #[arg(long, hide = true, value_name = "FILE")]
    pub(super) crash_token: Option<PathBuf>,
    /// Where nothing is for jobs, besides the tokens, the key and the data
    #[arg(long, hide = true, value_name = "DIR")]
    pub(super) hide: Vec<PathBuf>,
}

impl NodeOptions {
    /// Who is believed to be a node has programs run on all others: a token for clients guards nothing beside that.
    fn refuse_open_links(&self) -> Result<(), ExitError> {
        if self.work.auth_file.is_none() || self.key_file.is_some() {
            return Ok(());
        }
        Err(ExitError::misuse(
            "with --auth-file clients show a token, but whoever reaches the link port could pass for a node and need \
             none: give all nodes the same --key-file, of 32 random bytes",
        ))
    }
}

static TOKEN: OnceLock<PathBuf> = OnceLock::new();

/// Dies, unless somebody of this cluster has died of the same before.
fn die(point: CrashPoint) {
    let is_first = TOKEN.get().is_none_or(|token| std::fs::File::create_new(token).is_ok());
    if is_first {
        let _ = writeln!(std::io::stderr(), "this process kills itself: {}", point.name());
        std::process::abort();
    }
}

fn refuse(why: &str) {
    fatal::exit(ExitError::unreadable(why));
}

pub(super) fn line(line: &str) {
    let _ = std::io::stderr().write_all(format!("{line}\n").as_bytes());
}

/// Reads the key that the nodes of a cluster share.
fn key(path: &Path) -> Result<Key, ExitError> {
    let wrong = |why: String| ExitError::misuse(format!("{}: {why}", path.display()));
    let bytes = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
    Key::new(bytes.trim_ascii())
        .ok_or_else(|| wrong("it is too short for a key: put 32 random bytes there".into()))
}

pub(super) fn run(asked: &NodeOptions, kind: NodeKind) -> Result<(), ExitError> {
    let common = &asked.common;
    logs::want(common.log_level, common.log_format);
    cluster::checked(&asked.cluster)?;
    let Some(me) = asked.cluster.iter().find(|node| node.id == asked.id) else {
        return Err(ExitError::misuse(format!("--cluster has no node {}", asked.id)));
    };
    if me.kind != kind {
        let word = if me.kind == NodeKind::Log { "log" } else { "node" };
        return Err(ExitError::misuse(format!(
            "node {} of --cluster is started by: scheduler {word}",
            me.id
        )));
    }
    let ports = Ports::new(common);
    let (guard, link_guard) = (asked.work.guard(), Guard::Key(asked.key_file.is_some()));
    ports.check("--cluster", me.http.ip(), guard)?;
    ports.check("--cluster", me.link.ip(), link_guard)?;
    asked.refuse_open_links()?;
    let tokens = auth::tokens(asked.work.auth_file.as_deref())?;
    let key = asked.key_file.as_deref().map(key).transpose()?;
    let Some(data) = &common.data else {
        return Err(ExitError::misuse("a node keeps what it promises: say where with --data DIR"));
    };
    doctor::before_start(1, CLIENTS)?;
    // Before anything is opened, and before there is a thread.
    let isolation =
        if kind == NodeKind::Log { Isolation::default() } else { isolation::of_node(asked, data)? };
    let keeper = ProcessSupervisor::fork_with_isolation(1, isolation)?;
    let http = ports.bind("--cluster", "http", me.http, guard)?;
    let link = ports.bind("--cluster", "link", me.link, link_guard)?;
    if let Some(token) = &asked.crash_token {
        let _ = TOKEN.set(token.clone());
    }
    // Each job has a folder in it, and perhaps a user who has to pass through.
    let folder = TemporaryFolder::new("ringwise-jobs-", 0o711)?;
    let config = Config { tokens, allow_other_users: common.insecure_open, ..config(asked, folder.path())? };
    let others = asked.cluster.iter().filter(|node| node.id != me.id);
    let mut plan = common.runtime("scheduler", config, ports.into_addresses());
    plan.node = machine::NodeId(me.id);
    // The replicated log is one order of entries, so a node runs on one core.
    plan.use_one_core(&common.cores(), usize::from(me.id) - 1);
    plan.data = Some(data.clone());
    plan.supervisor = Some(keeper);
    plan.cluster =
        Some(Neighbours { at: link, version: VERSION, nodes: others.flat_map(One::links).collect(), key });
    plan.limits.buffers = 1024;
    plan.stall_threshold = Duration::from_millis(100);
    let ready = format!("READY scheduler {}={http} link={link} pid={}", me.name(), std::process::id());
    plan.on_ready = Box::new(move || logs::announce(&ready));
    reactor::run::<Scheduler>(plan).map(drop)
}

fn config(asked: &NodeOptions, folder: &Path) -> Result<Config, ExitError> {
    let work = &asked.work;
    let mut config = Config::new(asked.cluster.iter().map(One::member).collect());
    let servers = asked.cluster.iter().filter(|node| node.kind == NodeKind::Server);
    config.first_leader = servers.map(|node| node.id).min().map(machine::NodeId);
    config.resources = room(work, 1);
    config.work_dir = folder.to_string_lossy().into();
    config.pid = std::process::id();
    config.result_ttl = work.result_ttl;
    config.snapshot_every = work.snapshot_every.max(100);
    config.crash_point = work.crash;
    config.host_names = asked.common.host_names();
    config.hooks = ProcessHooks { print_line: line, crash: die, fail: refuse };
    config.load_sensor = Some(machine::Command {
        program: options::own_program()?,
        args: vec!["sense".into()],
        pipes: vec![machine::PipeKind::Output],
        ..machine::Command::default()
    });
    Ok(config)
}

/// What a node may give to jobs, where `nodes` share this machine.
pub(super) fn room(work: &Work, nodes: u64) -> (u64, u64) {
    /// Most programs wait more than they compute.
    const OVER: f64 = 2.0;
    let cpus = work.cpu.unwrap_or_else(|| (default_cores().len() as f64 * OVER).max(4.0));
    let memory = work.memory_mb.unwrap_or_else(|| load_monitor::memory_total() / 1024 / nodes.max(1));
    ((cpus * 1000.0) as u64, memory)
}
