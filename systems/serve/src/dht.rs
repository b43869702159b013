//! The program `dht`: its options, its plan, and the order in which it starts.

pub mod check;
pub mod client;
pub mod exchange;
pub mod limits;
pub mod nodes_file;
pub mod static_nodes;

use crate::auth;
use crate::doctor::{self, Start};
use crate::logs::{self, Level};
use crate::options::{self, Common};
use crate::ports::{self, Guard, Ports};
use ::dht::{Announce, Config, Dht, Durability, Limits};
use clap::{ArgAction, Args, Parser, Subcommand};
use limits::LimitOptions;
use reactor::log::Keeping;
use reactor::{ExitError, RecoveryScope};
use static_nodes::This;
use std::net::SocketAddr;

/// Where RESP is served when nobody says otherwise.
const PORT: u16 = 6379;
/// Where framed text is.
pub(crate) const FRAME_PORT: u16 = 5050;
/// The first core's own port.
const CORE_PORT: u16 = 7000;
/// Where the page and metrics are.
const METRICS_PORT: u16 = 9121;

#[derive(Parser)]
#[command(name = "dht", version = options::VERSION, about = "A distributed hash table: every core owns a part of all keys")]
struct Cli {
    #[command(subcommand)]
    what: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Serve in the foreground until SIGTERM
    Serve(Box<Serve>),
    /// Interactive client for one server or a list of nodes; also reads commands from a pipe
    Client(client::Options),
    /// Check this machine's requirements, and print the command that fixes each problem
    Doctor,
    /// Check that a data directory is readable, and summarize its contents
    Check(check::Options),
    /// Write all keys to standard output, as commands that recreate them
    Export(exchange::export::Options),
    /// Load a file, such as the output of export, into a server
    Import(exchange::import::Options),
}

#[derive(Args)]
struct Serve {
    #[command(flatten)]
    common: Common,
    /// Port for Redis clients (RESP); 0 picks a free port, shown in the READY line [default: 6379, or the port in
    /// --nodes]
    #[arg(long, env = "RINGWISE_PORT", value_name = "PORT")]
    port: Option<u16>,
    /// Port for the framed text protocol [default: 5050, or a free port with --port 0]
    #[arg(long, env = "RINGWISE_FRAME_PORT", value_name = "PORT")]
    frame_port: Option<u16>,
    /// First per-core port; further cores use consecutive ports [default: 7000, or free ports with --port 0]
    #[arg(long, env = "RINGWISE_CORE_PORT", value_name = "PORT")]
    core_port: Option<u16>,
    /// Port for the status page, /metrics and /healthz [default: 9121, or a free port with --port 0]
    #[arg(long, env = "RINGWISE_METRICS_PORT", value_name = "PORT")]
    metrics_port: Option<u16>,
    /// Whether the server presents itself as a Redis cluster in which each core is a node. With `no` it answers like a
    /// standalone Redis, for clients that would otherwise switch to cluster mode
    #[arg(long, env = "RINGWISE_CLUSTER_ENABLED", default_value = "yes", value_name = "yes|no", action = ArgAction::Set,
          value_parser = yes_or_no)]
    cluster_enabled: bool,
    #[command(flatten)]
    several: static_nodes::Options,
    #[command(flatten)]
    limits: LimitOptions,
}

impl Serve {
    /// What was asked for, or else `batch` where there is a folder for it.
    ///
    /// # Errors
    /// Status 2 when there is none for what is to be kept.
    fn durability(&self) -> Result<Durability, ExitError> {
        match (self.limits.durability, &self.common.data) {
            (Some(asked), Some(_)) | (Some(asked @ Durability::Memory), None) => Ok(asked),
            (None, Some(_)) => Ok(Durability::Batch),
            (None, None) => Ok(Durability::Memory),
            (Some(Durability::Batch | Durability::Sync), None) => Err(ExitError::misuse(
                "--durability batch and sync keep what is written: say where with --data DIR".to_owned(),
            )),
        }
    }
}

/// Reads `yes` or `no`, or a truth value of the configuration file.
fn yes_or_no(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "yes" | "true" => Ok(true),
        "no" | "false" => Ok(false),
        _ => Err("it is yes or no".into()),
    }
}

/// The whole program.
pub fn main() -> ! {
    options::run("dht", |typed: Cli| match typed.what {
        Action::Serve(asked) => serve(&asked),
        Action::Client(asked) => client::run(&asked),
        Action::Check(asked) => check::run(&asked),
        Action::Export(asked) => exchange::export::run(&asked),
        Action::Import(asked) => exchange::import::run(&asked),
        Action::Doctor => doctor::show(Start::on_all_cores(Limits::default().clients_max as usize)),
    })
}

fn serve(asked: &Serve) -> Result<(), ExitError> {
    let common = &asked.common;
    logs::want(common.log_level, common.log_format);
    let users = asked.limits.users()?;
    let (ports, guard) = (Ports::new(common), Guard::Token(!users.is_open()));
    ports.check("--listen", common.listen, guard)?;
    let durability = asked.durability()?;
    let this = asked.several.this(common.listen, asked.frame_port.unwrap_or(FRAME_PORT))?;
    let nodes = this.as_ref().map(This::sharing).unwrap_or_default();
    if !asked.cluster_enabled && !nodes.is_empty() {
        return Err(ExitError::misuse(
            "--placement ring sends clients on to the node that has a key, which only clients of a cluster follow: \
             leave out --cluster-enabled no"
                .to_owned(),
        ));
    }
    let cores = match &this {
        Some(this) => this.cores(common.cores(), reactor::allowed_cores())?,
        None => common.cores(),
    };
    let count = reactor::core_count(&cores);
    doctor::before_start(count, asked.limits.max_clients as usize)?;
    let bind = |name, port: u16| ports.bind("--listen", name, SocketAddr::new(common.listen, port), guard);
    // Who takes a free port for one listener wants to meet nobody at the others either.
    let or =
        |port: Option<u16>, default: u16| port.unwrap_or(if asked.port == Some(0) { 0 } else { default });
    let (resp_port, frame_port) = match &this {
        Some(this) => (this.resp_port(asked.port)?, asked.frame_port.or(Some(this.node().frame.port()))),
        None => (asked.port, asked.frame_port),
    };
    let resp = bind("resp", resp_port.unwrap_or(PORT))?;
    let frame = bind("frame", or(frame_port, FRAME_PORT))?;
    let announce = asked.limits.cluster_announce;
    let core_count = if asked.cluster_enabled && announce == Announce::Cores { count } else { 0 };
    let core_port = or(asked.core_port, CORE_PORT);
    let core_ports = ports.bind_each("core", common.listen, core_port, core_count, guard)?;
    let metrics = bind("metrics", or(asked.metrics_port, METRICS_PORT))?;
    let pid = std::process::id();
    let listed = match &core_ports[..] {
        [] => String::new(),
        some => format!(" cores={}", ports::listed(some)),
    };
    let ready = format!("READY dht resp={resp}{listed} frame={frame} metrics={metrics} pid={pid}");
    let config = Config {
        resp: Some(resp),
        frame: Some(frame),
        metrics: Some(metrics),
        host_names: common.host_names(),
        core_ports,
        nodes,
        announce,
        announce_ip: asked.limits.cluster_announce_ip,
        users,
        limits: Limits { cluster_enabled: asked.cluster_enabled, ..asked.limits.limits() },
        durability,
        has_data: common.data.is_some(),
        pid,
        terminate: Some(reactor::terminate),
        warn: Some(|sentence| logs::say(Level::Warn, sentence)),
    };
    let mut plan = common.runtime("dht", config, ports.into_addresses());
    plan.node = this.as_ref().map_or(plan.node, |this| this.id);
    plan.cores = cores;
    plan.data = common.data.clone();
    plan.recovery = RecoveryScope::All;
    plan.log_version = ::dht::LOG_VERSION;
    plan.wal_options =
        Keeping { segment_bytes: asked.limits.log_segment, calls: asked.limits.log_calls.clone() };
    plan.stall_threshold = asked.limits.stall_threshold;
    let prompts = asked.several.prompt;
    let credentials = asked.limits.auth_file.as_deref().map(auth::first_credentials).transpose()?;
    plan.on_ready = Box::new(move || {
        logs::ready(&ready);
        if prompts {
            client::start_in_server(frame, this, credentials);
        }
    });
    reactor::run::<Dht>(plan)?;
    logs::say(Level::Info, "drained");
    Ok(())
}
