//! Turns the options of a node into the parts of its [`Config`](scheduler::Config).

use super::{NodeOptions, crash_once, line, removal, resources, slots};
use crate::cluster::ClusterNode;
use cli::options;
use cli::process::logs::{self, Level};
use machine::NodeId;
use reactor::{ExitError, fatal};
use scheduler::cron::{CronConfig, Helpers, Launcher};
use scheduler::{
    Access, ApiConfig, ClusterConfig, Founding, Logger, MemberList, NodeKind, ProcessConfig, Severity,
    StorageConfig, WorkerConfig,
};
use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use web::Tokens;
use wire::cluster_auth::Key;

/// `nodes` are the founders, or only this node if it has joined later.
pub(super) fn cluster(
    args: &NodeOptions,
    nodes: &[ClusterNode],
    joined: Option<MemberList>,
    key: Option<Key>,
) -> ClusterConfig {
    let servers = args.cluster.iter().filter(|node| node.kind == NodeKind::Server);
    let key_file = args.key_file.as_ref().and_then(|path| std::path::absolute(path).ok());
    ClusterConfig {
        members: nodes.iter().map(|node| node.member(args.announced_host(node))).collect(),
        links: nodes.iter().map(|node| (NodeId(node.id), node.link_address())).collect(),
        joined,
        founding: match args.cluster.len() {
            1.. if args.rejoin.is_given => Founding::Never,
            1 => Founding::Alone,
            _ => Founding::Together,
        },
        first_leader: servers.map(|node| node.id).min().map(NodeId),
        key,
        key_file: key_file.map(|path| path.to_string_lossy().into()),
        ..ClusterConfig::default()
    }
}

pub(super) fn storage(args: &NodeOptions) -> StorageConfig {
    StorageConfig {
        data_dir: args.common.data.clone(),
        result_ttl: args.work.result_ttl,
        snapshot_every: args.work.snapshot_every.max(100),
    }
}

pub(super) fn api(
    args: &NodeOptions,
    me: &ClusterNode,
    listen: SocketAddr,
    tokens: Tokens,
) -> Result<ApiConfig, ExitError> {
    let mut host_names = args.common.host_names();
    host_names.extend(args.announced_host(me).map(Into::into));
    let mut config = ApiConfig {
        listen: Some(listen.into()),
        access: Access { tokens, allow_other_users: args.common.insecure_open, host_names },
        serves_front_page: args.is_single,
        ..ApiConfig::default()
    };
    if let Some(file) = &args.work.auth_file {
        args.work.jobs.add_token_limits(&mut config, file)?;
    }
    Ok(config)
}

/// The jobs get their private directories in `folder`.
pub(super) fn worker(args: &NodeOptions, folder: &Path) -> Result<WorkerConfig, ExitError> {
    let work = &args.work;
    let load_sensor = machine::Command {
        program: options::own_program()?,
        args: [Path::new("sense"), Path::new("--"), folder]
            .into_iter()
            .chain(args.common.data.as_deref())
            .map(|word| word.to_string_lossy().into())
            .collect(),
        pipes: vec![machine::PipeKind::Output],
        ..machine::Command::default()
    };
    let is_isolated = work.auth_file.is_some() && !work.allow_unrestricted;
    // Only `scheduler up` passes `--hide`.
    let is_demo = !args.hide.is_empty();
    Ok(WorkerConfig {
        resources: resources(work, 1),
        slots: Some(slots::of_this_process()),
        load_sensor: Some(load_sensor),
        work_dir: folder.to_string_lossy().into(),
        replacement_options: replacement_options(args),
        ..work.jobs.worker_config(is_isolated, is_demo)
    })
}

fn replacement_options(args: &NodeOptions) -> Vec<String> {
    let work = &args.work;
    let mut options = work.jobs.arguments_without_labels();
    options.extend(work.cpu.map(|cpus| format!("--cpu={cpus}")));
    options.extend(work.memory_mb.map(|mib| format!("--memory-mb={mib}")));
    options.push(format!("--result-ttl={}s", work.result_ttl.as_secs().max(1)));
    options.push(format!("--drain-timeout={}ms", args.common.shutdown_timeout().as_millis()));
    options.extend(work.allow_unrestricted.then(|| "--allow-unrestricted".into()));
    options.extend(
        work.logins.read_token_file.iter().map(|file| format!("--read-token-file={}", file.display())),
    );
    options
}

pub(super) fn cron(args: &NodeOptions, launcher: Option<Launcher>) -> CronConfig {
    let (foreground, at_shutdown) = args.foreground.unzip();
    CronConfig {
        helpers: Some(Helpers { launcher, has_sendmail: args.work.jobs.has_sendmail() }),
        at_shutdown: at_shutdown
            .unwrap_or_else(|| crate::drain::of_imported_jobs(args.common.shutdown_timeout())),
        foreground,
    }
}

pub(super) fn process(args: &NodeOptions) -> ProcessConfig {
    ProcessConfig {
        pid: std::process::id(),
        pid_space: pid_space(),
        has_exited,
        logger: if args.is_single { Logger::Plain(plain_line) } else { Logger::Cluster(line) },
        crash_point: args.work.crash,
        crash: crash_once,
        fail: exit_unreadable,
        on_removed: removal::exit,
    }
}

fn exit_unreadable(why: &str) {
    fatal::exit(ExitError::unreadable(why));
}

fn plain_line(severity: Severity, line: &str) {
    let level = match severity {
        Severity::Warning => Level::Warn,
        Severity::Info => Level::Info,
        Severity::Debug => Level::Debug,
    };
    logs::say(level, line);
}

/// Returns an identifier that two nodes share only if they see the same process IDs. It consists of the kernel's boot ID, the PID
/// namespace and the user ID, and changes at each boot of a machine or a container.
/// The user matters because `/proc` may hide the processes of other users.
fn pid_space() -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = fs::read_link("/proc/self/ns/pid").ok()?;
    let user = fs::metadata("/proc/self").ok()?.uid();
    let is_own_proc = fs::read_link("/proc/self").ok()?.to_str()?.parse() == Ok(std::process::id());
    // Linux reuses the numbers of namespaces, so the start time of process 1 is added.
    let first = fs::read_to_string("/proc/1/stat").unwrap_or_default();
    let started = first.rsplit(')').next()?.split_whitespace().nth(19).unwrap_or_default();
    is_own_proc.then(|| format!("{} {} {started} {user}", boot.trim(), namespace.display()))
}

/// Whether the process is gone, or is a zombie.
fn has_exited(pid: u32) -> bool {
    match fs::read_to_string(format!("/proc/{pid}/stat")) {
        Ok(stat) => stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('Z')),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}
