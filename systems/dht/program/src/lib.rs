//! The `dht` program: its options and its startup sequence.
//!
//! The module `loading` answers clients while the data loads. `exchange` has `dht import` and `dht export`, for the data files of Redis.
//! `volume` loads those files at start-up, and keeps them current.

#![forbid(unsafe_code)]

mod acl;
mod check;
mod client;
mod cluster;
mod daemon;
mod data_directory;
mod exchange;
mod help;
mod host;
mod limits;
mod listeners;
mod loading;
mod nearby;
mod nodes_file;
mod picked_ports;
mod redis_options;
mod redis_server;
mod replica_of;
mod replication;
mod restart_memory;
mod salvage;
mod shard_map;
mod small_disk;
mod static_nodes;
mod storage;
mod tls_setup;
mod volume;

use acl::AclOptions;
use clap::{ArgAction, Args, Parser, Subcommand};
use cli::doctor::{self, Start};
use cli::network::ports::{Guard, Ports};
use cli::options::{self, Common};
use cli::process::logs::{self, Level};
use cli::security::auth;
use dht::{Announce, Config, Dht, Hooks, Limits, Network, Settings, Spread};
use exchange::import::redis_files::yes_or_no;
use limits::LimitOptions;
use listeners::PortOptions;
use loading::Loading;
use picked_ports::PickedPorts;
use reactor::{ExitError, RecoveryScope, WalOptions};
use redis_options::RedisOptions;
use replica_of::ReplicaOfOptions;
use replication::ReplicationOptions;
use static_nodes::This;
use std::path::Path;
use storage::{Endpoint, Storage};
use tls_setup::TlsSetupOptions;
use volume::Volume;

#[derive(Parser)]
#[command(name = "dht", version = env!("RINGWISE_VERSION"), about = "A distributed hash table: every core owns a part of all keys")]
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
    /// Show or change the members of a replicated cluster
    Cluster(cluster::Options),
    /// Check that this machine meets the requirements, and print the command that fixes each problem
    Doctor(doctor::Certificates),
    /// Check that a data directory is readable, and summarize its contents
    Check(check::Options),
    /// Write a new data directory with everything before the damage in an old one, or before a FLUSHALL or FLUSHDB
    Salvage(salvage::Options),
    /// Write all keys to standard output, as commands that recreate them or as an RDB file
    Export(exchange::export::Options),
    /// Load a file, such as the output of export, into a server
    Import(exchange::import::Options),
}

#[derive(Args)]
struct Serve {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    ports: PortOptions,
    #[command(flatten)]
    tls: TlsSetupOptions,
    /// Whether the server presents itself to clients as a Redis cluster. On a single server, each core appears as one node. With `no`, the
    /// server answers like a standalone Redis. A cluster with several shards always uses `yes` [default: yes with --shard or --placement
    /// ring, and on a single server with a fixed --core-port or a --cluster-announce option; otherwise no]
    #[arg(long, env = "RINGWISE_CLUSTER_ENABLED", value_name = "yes|no", action = ArgAction::Set,
          value_parser = yes_or_no)]
    cluster_enabled: Option<bool>,
    /// While the keys are spread over several cores, execute the commands of a pipeline in parallel. That is faster, but only commands on
    /// the same key keep their order: other clients can see a later write without an earlier one, and a crash can keep only the later one
    #[arg(long, env = "RINGWISE_PARALLEL_PIPELINES")]
    parallel_pipelines: bool,
    /// Execute the commands of a pipeline in order, as Redis does. This is the default, and overrides --parallel-pipelines
    #[arg(long, env = "RINGWISE_STRICT_PIPELINES")]
    strict_pipelines: bool,
    /// When the server uses more than one core. With `auto`, one core does all the work for as long as that is fastest. With `always`,
    /// each core always has an equal share of the keys and of the connections, except that with a log and at least 8 cores, core 0
    /// serves only its own port
    #[arg(long, env = "RINGWISE_SPREAD", value_name = "auto|always", default_value = "auto", value_parser = spread)]
    spread: Spread,
    #[command(flatten)]
    cluster: static_nodes::Options,
    #[command(flatten)]
    replication: ReplicationOptions,
    #[command(flatten)]
    limits: LimitOptions,
    #[command(flatten)]
    redis: RedisOptions,
    #[command(flatten)]
    replica_of: ReplicaOfOptions,
    #[command(flatten)]
    acl: AclOptions,
    #[command(flatten)]
    daemon: daemon::DaemonOptions,
}

impl Serve {
    /// Refuses options that contradict each other. `is_on_ring` is true if the keys are divided between this node and other nodes
    /// (`--placement ring`).
    fn check(&self, has_nodes: bool, is_on_ring: bool) -> Result<(), ExitError> {
        let conflict = if is_on_ring && self.cluster_enabled == Some(false) {
            "--placement ring redirects clients to the node that has a key, and only cluster clients follow: leave \
             out --cluster-enabled no"
        } else if is_on_ring && self.acl.defines_users() && self.limits.auth_file.is_none() {
            "nodes cannot authenticate to each other with `user` lines or an ACL file: use --auth-file"
        } else if self.ports.cluster_client_port.is_some() && !self.replication.is_enabled() {
            "--cluster-client-port is for replication, which needs --key-file FILE"
        } else if self.ports.sentinel_port.is_some() && !self.replication.is_enabled() {
            "--sentinel-port is for replication, which needs --key-file FILE"
        } else if is_on_ring && self.replica_of.settings()?.primary.is_some() {
            "nodes that share their keys through --nodes cannot follow a Redis server: use dht export and dht import"
        } else if (has_nodes || self.cluster.prompt) && !self.ports.has_tcp() {
            "--nodes and --prompt need TCP, which --port none turns off"
        } else {
            return Ok(());
        };
        Err(ExitError::misuse(conflict.to_owned()))
    }

    /// Refuses options that contradict `--key-file`.
    fn check_replicated(&self) -> Result<(), ExitError> {
        let conflict = if self.common.data.is_none() {
            "a replicated node needs a data directory: set one with --data DIR"
        } else if self.cluster.nodes.is_some() {
            "--nodes divides the keys among nodes, while --key-file gives every node all keys: use only one of them"
        } else if self.ports.cluster_client_port.is_some()
            && self.limits.cluster_announce == Some(Announce::Node)
        {
            "--cluster-announce node sends cluster clients to --port: leave out --cluster-client-port"
        } else if self.ports.core_port.is_some() {
            "the cores of a replicated node have no ports of their own: leave out --core-port"
        } else if !self.ports.has_tcp() {
            "replication needs TCP, which --port none turns off"
        } else {
            return Ok(());
        };
        Err(ExitError::misuse(conflict.to_owned()))
    }

    /// Whether the server presents itself as a cluster.
    fn is_cluster_enabled(&self, is_on_ring: bool) -> bool {
        // `--core-port 0` does not count: it only keeps the ports out of the way, and leaves no address that a client could rely on.
        let has_option_for_cluster_clients = self.ports.core_port.is_some_and(|port| port != 0)
            || self.limits.cluster_announce.is_some()
            || self.limits.cluster_announce_ip.is_some()
            || self.tls.has_announcement();
        // A replicated node also announces its address to Sentinel clients, so those options say nothing about its clients.
        let default = if self.replication.is_enabled() {
            self.replication.shard.is_some()
        } else {
            is_on_ring || has_option_for_cluster_clients
        };
        // Cluster clients address nodes by their ports.
        self.cluster_enabled.unwrap_or(default) && self.ports.has_tcp()
    }

    /// Returns the place at which clients find the server, or `None` if it picks a free port.
    fn endpoint<'a>(&'a self, this: Option<&'a This>) -> Option<Endpoint<'a>> {
        match (self.ports.requested_port(), this) {
            (Some(0), _) => None,
            (_, Some(this)) => Some(Endpoint::StaticNode(this)),
            (Some(port), None) => Some(Endpoint::Port(self.common.main_address(), port)),
            (None, None) => self.redis.unixsocket.as_deref().map(|path| Endpoint::Socket(path.as_ref())),
        }
    }
}

fn spread(text: &str) -> Result<Spread, &'static str> {
    match text {
        "auto" => Ok(Spread::Auto),
        "always" => Ok(Spread::Always),
        // For tests. The mean interval between changes is half the maximum.
        "random" => Ok(Spread::Random(core::time::Duration::from_millis(100))),
        _ => Err("use auto or always"),
    }
}

/// Runs the program and exits.
pub fn main() -> ! {
    redis_server::answer_version();
    let is_server = |cli: &Cli| matches!(cli.what, Action::Serve(_));
    options::run_servers("dht", &help::HELP, is_server, |cli: Cli| match cli.what {
        Action::Serve(args) => args.daemon.run(args.replication.is_enabled(), || serve(&args)),
        Action::Client(args) => client::run(&args),
        Action::Cluster(args) => cluster::run(&args),
        Action::Check(args) => check::run(&args),
        Action::Salvage(args) => salvage::run(&args),
        Action::Export(args) => exchange::export::run(&args),
        Action::Import(args) => exchange::import::run(&args),
        Action::Doctor(certificates) => doctor::show_with_trials(
            Start::on_all_cores(Limits::default().clients_max as usize),
            certificates.findings::<Cli>()?,
        ),
    })
}

fn serve(args: &Serve) -> Result<(), ExitError> {
    logs::want(args.common.log_level, args.common.log_format);
    let users = args.limits.users()?;
    let mut settings = Settings {
        logins: args.acl.login_settings(),
        replica_of: args.replica_of.settings()?,
        ..args.redis.settings(args.limits.limits(), &args.common)
    };
    let acl = args.acl.access_control(&args.limits, &users)?;
    let mut common = args.common.clone();
    let refuses_public = args.ports.open_nearby && !common.insecure_open;
    common.insecure_open |= refuses_public;
    if args.ports.as_redis_server && args.ports.has_tcp() && acl.is_open() {
        redis_server::protect(&mut common, refuses_public);
    }
    let common = &common;
    let (mut ports, guard) = (Ports::on_all_addresses(common), Guard::Token(!acl.is_open()));
    if args.ports.has_tcp() {
        ports.check("--listen", common.main_address(), guard)?;
    }
    let mut durability = args.limits.durability;
    if args.replication.is_enabled() {
        args.check_replicated()?;
        durability = Some(storage::replicated_durability(durability, args.redis.files())?);
    }
    let key = args.replication.key()?;
    let own_addresses: Vec<_> = common.addresses().iter().collect();
    let this = args.cluster.find(&own_addresses, args.ports.frame_port, args.ports.given_port())?;
    let nodes = this.as_ref().map(This::sharing).unwrap_or_default();
    args.check(this.is_some(), !nodes.is_empty())?;
    let cores = match &this {
        Some(this) => this.cores(common.cores(), reactor::allowed_cores())?,
        None => common.cores(),
    };
    args.limits.limit_default_cores();
    args.limits.choose_allocator();
    let count = reactor::core_count(&cores);
    doctor::before_start(count, args.limits.max_clients as usize)?;
    let storage = Storage::choose(common, durability, args.redis.files(), args.endpoint(this.as_ref()))?;
    let announce = args.limits.cluster_announce.unwrap_or(Announce::Cores);
    let cluster_enabled = args.is_cluster_enabled(!nodes.is_empty());
    let core_count = if cluster_enabled && announce == Announce::Cores { count } else { 0 };
    let mut picked = common.data.as_deref().filter(|_| key.is_some()).map(PickedPorts::read);
    let mut tls_config = args.ports.tls.config()?;
    args.replication.links.add_to(&mut tls_config, key.as_ref())?;
    if args.ports.tls.has_tls() || args.tls.dial.is_given() || settings.replica_of.uses_tls {
        tls_config.dial = Some(args.tls.dial_config(&args.ports.tls)?);
    }
    let main = args.ports.secure(&mut ports, tls_config, this.as_ref())?;
    args.replication.check_ports(&ports)?;
    let mut listeners = match picked.as_mut().zip(main) {
        Some((picked, main)) => args.ports.bind_replicated(
            &ports,
            main,
            common.main_address(),
            guard,
            args.replication.link_port,
            picked,
        )?,
        None => args.ports.bind(&ports, main, common.main_address(), guard, this.as_ref(), core_count)?,
    };
    if let Some((picked, main)) = picked.as_mut().zip(main).filter(|_| announce == Announce::Cores) {
        listeners.cluster_clients =
            Some(args.ports.bind_cluster_client_port(&ports, main, &listeners, guard, picked)?);
    }
    let addresses = ports.into_addresses();
    listeners.add_unix_socket(&args.redis, &addresses)?;
    let tls = args.tls.setup(&args.ports.tls, &listeners, this.as_ref(), args.cluster.tls_addresses()?)?;
    storage.prepare()?;
    settings.limits.cluster_enabled = cluster_enabled;
    settings.limits.md5_share = this.as_ref().and_then(This::md5_share);
    settings.limits.has_parallel_pipelines = args.parallel_pipelines && !args.strict_pipelines;
    let pid = std::process::id();
    let ready = format!("READY dht {listeners} pid={pid}");
    // The Sentinel port is left out, so it refuses connections while the data load. Its clients then try the next node at once.
    let resp_addresses =
        [&[listeners.resp], &listeners.cores[..], listeners.cluster_clients.as_slice()].concat();
    let prompt_tls =
        if args.cluster.prompt { args.tls.prompt_credentials(&args.ports.tls, &tls)? } else { None };
    let prompt_tls = prompt_tls.map(|credentials| client::Tls { credentials, nodes: tls.nodes.clone() });
    let mut replication =
        key.zip(listeners.links).map(|(key, links)| args.replication.config(key, links)).transpose()?;
    if let Some(replication) = &mut replication {
        replication.cluster_client_port = listeners.cluster_clients;
        replication.sentinel_port = listeners.sentinel;
    }
    let config = Config {
        network: Network {
            resp: Some(listeners.resp),
            other_addresses: common.addresses().others().to_vec(),
            frame: listeners.frame,
            core_ports: listeners.cores,
            metrics: listeners.metrics,
            host_names: common.host_names(),
            announce,
            announce_ip: args.limits.cluster_announce_ip,
            tls,
        },
        settings,
        spread: args.spread,
        acl,
        page_tokens: args.acl.page_tokens(&args.limits)?,
        renamed_commands: args.redis.renamed_commands()?,
        durability: storage.durability,
        has_data: storage.directory.is_some(),
        nodes,
        replication,
        host: host::describe(storage.shown_directory()).into(),
        hooks: Hooks {
            terminate: Some(reactor::terminate),
            warn: Some(|sentence| logs::say(Level::Warn, sentence)),
            is_nearby: refuses_public.then_some(nearby::is_nearby),
            ..Hooks::default()
        },
        ..Config::default()
    };
    let loading = Loading::new(&config);
    let mut plan = common.runtime("dht", config, addresses);
    plan.node = this.as_ref().map_or(plan.node, |this| this.id);
    plan.cores = cores;
    // Load Redis's data files only after binding the ports. If a Redis server with the same redis.conf is still running, binding
    // fails, so files that are still in use are not loaded.
    let volume = Volume::open(args.redis.files(), storage.directory.as_deref(), plan.node, &mut plan.config)?;
    plan.data = volume.log_directory().map(Path::to_owned);
    plan.recovery = RecoveryScope::All;
    plan.log_version = dht::LOG_VERSION;
    plan.wal_options =
        WalOptions { segment_bytes: args.limits.log_segment, calls: args.limits.log_calls.clone() };
    if let Some(data) = plan.data.as_deref().filter(|_| plan.config.dumps.is_some()) {
        plan.wal_options.segment_bytes = args.limits.log_segment.min(small_disk::segment_bytes_max(data));
    }
    plan.stall_threshold = args.limits.stall_threshold;
    args.limits.enlarge_buffers(&mut plan.limits);
    let prompt_at = listeners.frame.filter(|_| args.cluster.prompt);
    let credentials = args.limits.auth_file.as_deref().map(auth::first_credentials).transpose()?;
    let on_recovered = volume.on_recovered();
    let as_redis_server = args.ports.as_redis_server;
    let has_tcp = args.ports.has_tcp();
    plan.on_ready = Box::new(move || {
        on_recovered();
        picked.iter().for_each(PickedPorts::save);
        logs::ready(&ready);
        if as_redis_server {
            redis_server::announce_ready(has_tcp);
        }
        if let Some(frame) = prompt_at {
            client::start_prompt(frame, this, credentials, prompt_tls);
        }
    });
    let exit_report = plan.config.hooks.exit_report.clone();
    plan.recovery_advice = data_directory::advise;
    plan.stand_in = Some(reactor::StandInConfig::new(resp_addresses, loading));
    let outcome = reactor::run::<Dht>(plan);
    let cause = exit_report.cause();
    volume.close(outcome.map(drop), cause).map_err(|error| replication::exit_error(error, cause))?;
    logs::say(Level::Info, "drained");
    Ok(())
}
