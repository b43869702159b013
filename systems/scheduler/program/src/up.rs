//! `scheduler up` runs a whole cluster on one machine, and `scheduler client` runs only the client page, which is the cluster's web front
//! end.
//!
//! Every node must know the ports of all others before it starts. The `up` process therefore chooses the ports, binds each one
//! briefly to check that it is free, and releases it for a node to bind. Free ports are chosen below the kernel's ephemeral
//! range, so that no outgoing connection takes the port of a node that is restarting.

mod node_access;

use super::cluster::ClusterNode;
use super::{CLIENT_PORT, CLIENTS, WORKERS, Work, cron, node, single};
use clap::Args;
use cli::doctor;
use cli::network::free_ports::{self, LASTING};
use cli::network::ports::{self, Guard, MainPort, Ports as Bound, no_port, tls_field};
use cli::options::ip_list::IpList;
use cli::options::values;
use cli::options::{self, Common};
use cli::process::logs;
use cli::process::temporary::TemporaryFolder;
use cli::security::auth;
use cli::security::login_options::LoginOptions;
use cli::security::tls_options::{AcceptOptions, DialOptions};
use node_access::NodeAccess;
use reactor::{ExitError, ListenAddresses, ProcessSupervisor, allowed_cores, fatal};
use scheduler::{Access, ClientPage, ClientPageConfig, LINK_OFFSET, NodeKind, NodeSpec};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;
use web::Tokens;

/// The name of the default data directory is this prefix followed by the number of workers.
const DATA_PREFIX: &str = "scheduler-";

/// `up` extends its own shutdown timeout by this much, because it must wait for its nodes to exit.
const EXTRA_SHUTDOWN_TIME: Duration = Duration::from_secs(2);

#[derive(Args)]
#[command(mut_args = crate::drain::with_default)]
pub(super) struct Up {
    #[command(flatten)]
    common: Common,
    /// Number of workers. One additional node starts as the leader. Later, any worker can be elected leader
    #[arg(long, env = "RINGWISE_WORKERS", default_value_t = WORKERS, value_parser = clap::value_parser!(u16).range(1..=32))]
    workers: u16,
    /// Port for the web front end; 0 picks free ports for everything, shown in the READY line; with none, only --tls-port is opened
    #[arg(long, env = "RINGWISE_PORT", default_value = CLIENT_PORT)]
    port: MainPort,
    /// Port of the initial leader. The first worker uses this port plus 2, and further workers use consecutive ports
    /// [default: 3002]
    #[arg(long, env = "RINGWISE_NODE_PORT", value_name = "PORT")]
    node_port: Option<u16>,
    /// The port of the event log [default: 3003]
    #[arg(long, env = "RINGWISE_LOG_PORT", value_name = "PORT")]
    log_port: Option<u16>,
    /// CPUs and memory that each node offers to jobs, as a comma-separated list of CPU:MIB. The list is repeated if there
    /// are more nodes than entries
    #[arg(long, env = "RINGWISE_NODE_RESOURCES", value_delimiter = ',', value_name = "CPU:MIB", value_parser = resources)]
    node_resources: Vec<(f64, u64)>,
    /// Delay before a node that has died is restarted
    #[arg(long, env = "RINGWISE_RESTART_AFTER", default_value = "3s", value_parser = values::span)]
    restart_after: Duration,
    /// Never restart a node that has died
    #[arg(long, env = "RINGWISE_NO_RESTART")]
    no_restart: bool,
    #[command(flatten)]
    work: Work,
}

#[derive(Args)]
pub(super) struct ClientOptions {
    #[command(flatten)]
    common: Common,
    /// Port for the web front end; 0 picks a free port, shown in the READY line; with none, only --tls-port is opened
    #[arg(long, env = "RINGWISE_PORT", default_value = CLIENT_PORT)]
    port: MainPort,
    /// The HTTP addresses of the nodes, which are tried in turn. If one begins with https://, all connections use TLS
    #[arg(long, env = "RINGWISE_NODES", value_delimiter = ',', value_name = "HOST:PORT", value_parser = node_address, default_values = ["127.0.0.1:3002", "127.0.0.1:3004", "127.0.0.1:3005", "127.0.0.1:3006"])]
    nodes: Vec<NodeAddress>,
    /// File of tokens, one per line. Clients must send one of them: Authorization: Bearer TOKEN
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    logins: LoginOptions,
    #[command(flatten)]
    tls: AcceptOptions,
    #[command(flatten)]
    dial: DialOptions,
}

/// One entry of `--nodes`.
#[derive(Clone)]
struct NodeAddress {
    at: machine::Address,
    is_https: bool,
}

impl Up {
    /// Returns `--data`, or its default for fixed ports.
    pub(super) fn lasting_data(&self) -> Option<PathBuf> {
        self.common.data.clone().or_else(|| options::usual_data(&format!("{DATA_PREFIX}{}", self.workers)))
    }

    /// Returns whether all ports are chosen automatically.
    fn picks_ports(&self) -> bool {
        self.port.0.or(self.work.tls.tls_port) == Some(0)
    }
}

fn resources(text: &str) -> Result<(f64, u64), String> {
    let wrong = || format!("{text:?} is not of the form CPU:MIB, such as 2:4096");
    let (cpu, memory) = text.split_once(':').ok_or_else(wrong)?;
    let cpu = cpu.parse::<f64>().ok().filter(|cpu| *cpu > 0.0).ok_or_else(wrong)?;
    Ok((cpu, options::sizes::mebibytes(memory).map_err(|_| wrong())?))
}

static READY: OnceLock<String> = OnceLock::new();

fn ready() {
    if let Some(line) = READY.get() {
        logs::ready(line);
    }
}

/// Finds unused ports for the cluster.
struct Ports {
    listen: IpAddr,
    free: Box<dyn Iterator<Item = u16>>,
}

impl Ports {
    fn new(listen: &IpList) -> Self {
        Self { listen: listen.main(), free: Box::new(free_ports::find_on_all(listen.clone(), LASTING)) }
    }

    fn free(&mut self) -> Result<SocketAddr, ExitError> {
        let port = self
            .free
            .next()
            .ok_or_else(|| ExitError::taken(format!("no free port at or above {}", LASTING.start)))?;
        Ok(SocketAddr::new(self.listen, port))
    }

    /// Checks that `port` is unused, or picks a free port for `None`.
    fn fixed_or_free(&mut self, port: Option<u16>) -> Result<SocketAddr, ExitError> {
        let Some(port) = port else { return self.free() };
        // Binding is retried for a second, because a process that was just killed may still hold the port. The check for a
        // public address without authentication is skipped here, because the node performs it when it binds the port.
        Bound::of_child().bind("--listen", "node", SocketAddr::new(self.listen, port), Guard::Token(false))
    }
}

/// The directory that holds the data of all nodes.
struct DataDirectory {
    dir: PathBuf,
    /// Set if the directory is temporary, so that it is removed at exit.
    _temporary: Option<TemporaryFolder>,
}

impl DataDirectory {
    fn of(args: &Up) -> Result<Self, ExitError> {
        let (dir, temporary) = match (&args.common.data, args.picks_ports()) {
            (Some(dir), _) => (dir.clone(), None),
            (None, true) => {
                let folder = TemporaryFolder::new("ringwise-scheduler-", 0o700)?;
                (folder.path().to_owned(), Some(folder))
            }
            (None, false) => {
                let state = args.lasting_data().ok_or_else(|| {
                    ExitError::misuse("there is no home directory for the jobs: set --data DIR")
                })?;
                warn_of_other_cluster(&state);
                (state, None)
            }
        };
        reactor::create_private_folder(&dir)
            .map_err(|error| ExitError::unreadable(format!("{}: {error}", dir.display())))?;
        Ok(Self { dir, _temporary: temporary })
    }

    fn is_removed(&self, id: u16, kind: NodeKind) -> bool {
        node::removal::is_removed(&self.dir.join(kind.node_name(id)))
    }

    /// Returns the nodes that have not been removed from the cluster.
    fn remaining(&self, founders: &[ClusterNode]) -> Result<Vec<ClusterNode>, ExitError> {
        let nodes: Vec<_> =
            founders.iter().filter(|node| !self.is_removed(node.id, node.kind)).cloned().collect();
        if nodes.is_empty() {
            return Err(ExitError::misuse(format!(
                "all nodes in {} have been removed from their cluster: run its page with `scheduler client --nodes`",
                self.dir.display()
            )));
        }
        Ok(nodes)
    }

    /// Records the cluster's members at the first start-up. A later start-up with different members fails. If it were allowed,
    /// the cluster could lose committed changes, because a majority of the new members need not overlap with a majority of the
    /// old members.
    fn check_members(&self, nodes: &[ClusterNode]) -> Result<(), ExitError> {
        let path = self.dir.join("members");
        let ids: Vec<String> = nodes.iter().map(ClusterNode::name).collect();
        let wanted = ids.join(" ");
        match std::fs::read_to_string(&path) {
            Ok(found) if found.trim() == wanted => Ok(()),
            Ok(found) => Err(ExitError::unreadable(format!(
                "{} holds the data of a cluster of {}, but this cluster has {wanted}: use another --data DIR, \
                 or the same number of --workers and `scheduler nodes add` or `remove`",
                self.dir.display(),
                found.trim()
            ))),
            Err(_) if super::start::has_log(&self.dir) => Err(ExitError::unreadable(format!(
                "{} holds the data of a single node: run `scheduler serve`, or use another --data DIR",
                self.dir.display()
            ))),
            Err(_) => std::fs::write(&path, wanted)
                .map_err(|error| ExitError::unreadable(format!("{}: {error}", path.display()))),
        }
    }
}

/// Each number of workers has its own default data directory. This function warns if the directory `own` does not exist yet, but
/// the directory for another number of workers does. A user who raises `--workers` to grow a cluster gets a new, empty cluster
/// instead, and might not notice that the old cluster's schedules have stopped running.
fn warn_of_other_cluster(own: &Path) {
    if own.exists() {
        return;
    }
    let Some(Ok(siblings)) = own.parent().map(std::fs::read_dir) else { return };
    let workers = siblings
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.strip_prefix(DATA_PREFIX)?.parse::<u16>().ok());
    if let Some(workers) = workers.min() {
        let warning = format!(
            "this is a new cluster, without the jobs and schedules of `scheduler up --workers {workers}`; \
             to resize that cluster, start it and use `scheduler nodes add` or `remove`"
        );
        logs::say(logs::Level::Warn, &warning);
    }
}

/// Reads a node's address. A host name must resolve at startup, but is kept as a name, so that each connection attempt can try
/// all of the host's addresses.
fn node_address(text: &str) -> Result<NodeAddress, String> {
    let (address, is_https) = super::cluster::split_url(text);
    values::socket(&address).and(values::address(&address)).map(|at| NodeAddress { at, is_https })
}

/// Assigns IDs and ports to the initial leader, the workers and the event log (the node that collects the logs of all nodes).
fn nodes(args: &Up, ports: &mut Ports, directory: &DataDirectory) -> Result<Vec<ClusterNode>, ExitError> {
    let fixed = |port: Option<u16>, default: u16| port.or((!args.picks_ports()).then_some(default));
    let first = fixed(args.node_port, 3002);
    let workers = (0..args.workers).map(|worker| first.map(|first| first.saturating_add(2 + worker)));
    let wanted = std::iter::once(first).chain(workers).chain([fixed(args.log_port, 3003)]);
    let kind = |id| if id == args.workers + 2 { NodeKind::Log } else { NodeKind::Server };
    // A removed node is not started, but it must still be listed with two ports in `--cluster`. Any free ports are used for that
    // entry, because another node may have taken the removed node's old ports.
    let mut assign =
        |id, port: Option<u16>| ports.fixed_or_free(port.filter(|_| !directory.is_removed(id, kind(id))));
    let http = (1..).zip(wanted).map(|(id, port)| assign(id, port)).collect::<Result<Vec<_>, _>>()?;
    let node = |(id, http): (u16, SocketAddr)| {
        let link = assign(id, http.port().checked_add(LINK_OFFSET).filter(|_| !args.picks_ports()))?;
        Ok(ClusterNode { id, kind: kind(id), http, host: None, link, unresolved: None })
    };
    (1..).zip(http).map(node).collect()
}

/// Returns the command that starts a node.
fn node_spec(
    args: &Up,
    node: &ClusterNode,
    all: &[ClusterNode],
    directory: &DataDirectory,
    key: &Path,
) -> Result<NodeSpec, ExitError> {
    let servers = usize::from(args.workers) + 1;
    let (cpu, memory) =
        match args.node_resources.get((usize::from(node.id) - 1) % args.node_resources.len().max(1)) {
            Some((cpu, memory)) => ((cpu * 1000.0) as u64, *memory),
            None => node::resources(&args.work, servers as u64),
        };
    let entries: Vec<String> = all.iter().map(ClusterNode::to_argument).collect();
    let common = &args.common;
    let mut words: Vec<String> = vec![
        if node.kind == NodeKind::Log { "log" } else { "node" }.into(),
        format!("--id={}", node.id),
        format!("--cluster={}", entries.join(",")),
        format!("--data={}", directory.dir.join(node.name()).display()),
        format!("--key-file={}", key.display()),
        format!("--listen={}", common.addresses()),
        format!("--cpu={}", cpu as f64 / 1000.0),
        format!("--memory-mb={memory}"),
        format!("--result-ttl={}s", args.work.result_ttl.as_secs().max(1)),
        format!("--snapshot-every={}", args.work.snapshot_every),
        format!("--spin-us={}", common.spin_us),
        format!("--drain-timeout={}ms", common.shutdown_timeout().as_millis()),
        format!("--hide={}", directory.dir.display()),
        format!("--tcp-keepalive={}ms", common.tcp_keepalive.as_millis()),
    ];
    words.extend(args.work.jobs.arguments());
    words.extend(args.work.allow_unrestricted.then(|| "--allow-unrestricted".into()));
    words.extend(common.insecure_open.then(|| "--insecure-open".into()));
    words.extend(common.host_names.iter().map(|name| format!("--host-name={name}")));
    let cores: Vec<String> = common.cores().iter().map(ToString::to_string).collect();
    words.extend((!cores.is_empty()).then(|| format!("--cores={}", cores.join(","))));
    if let Some(file) = &args.work.auth_file {
        let file = std::fs::canonicalize(file).unwrap_or_else(|_| file.clone());
        words.push(format!("--auth-file={}", file.display()));
    }
    if let Some(point) = args.work.crash {
        let token = directory.dir.join(format!("crashed-{}", std::process::id()));
        words.push(format!("--crash={}", point.name()));
        words.push(format!("--crash-token={}", token.display()));
    }
    let command = machine::Command {
        program: options::own_program()?,
        args: words.into_iter().map(Into::into).chain(args.work.logins.arguments()).collect(),
        env: ["TMPDIR", "SSL_CERT_FILE", "SSL_CERT_DIR"]
            .into_iter()
            .filter_map(|name| Some((name.into(), std::env::var(name).ok()?.into())))
            .collect(),
        pipes: vec![machine::PipeKind::Output, machine::PipeKind::Error],
        ..machine::Command::default()
    };
    Ok(NodeSpec { name: node.name().into(), command })
}

pub(super) fn up(args: &Up) -> Result<(), ExitError> {
    let common = &args.common;
    logs::want(common.log_level, common.log_format);
    let (mut bound, guard) = (Bound::on_all_addresses(common), args.work.guard());
    // Check that the `--listen` address is permitted before searching for free ports, because the search binds ports on that
    // address.
    bound.check("--listen", common.main_address(), guard)?;
    let tokens = auth::tokens(args.work.auth_file.as_deref())?;
    let all_tokens = args.work.logins.tokens(&tokens)?;
    let tls = &args.work.tls;
    let port = bound.secure(tls, tls.config()?, args.port.0)?.ok_or_else(no_port)?;
    if tokens.is_empty() {
        super::node::isolation::warn_of_root();
    }
    let locked_memory = rustix::process::getrlimit(rustix::process::Resource::Memlock);
    doctor::before_start(1, CLIENTS)?;
    // The supervisor must be forked before any file is opened or any thread is started.
    let supervisor = ProcessSupervisor::fork(1)?;
    let mut ports = Ports::new(&common.addresses());
    let wanted = if port == 0 { ports.free()? } else { SocketAddr::new(common.main_address(), port) };
    let client = bound.bind("--listen", "client", wanted, guard)?;
    let tls_field = tls_field(bound.bind_tls(client, guard)?);
    let access = NodeAccess::new(tls, bound.requires_tls(), !tokens.is_empty())?;
    let directory = DataDirectory::of(args)?;
    let founders = nodes(args, &mut ports, &directory)?;
    directory.check_members(&founders)?;
    let all = directory.remaining(&founders)?;
    let key = single::own_key(&directory.dir)?;
    let mut config = ClientPageConfig::new(
        client.into(),
        all.iter().map(|node| (node.name().into(), access.address(node))).collect(),
    );
    let has_free_jobs = args.work.auth_file.is_none() || args.work.allow_unrestricted;
    let launcher = has_free_jobs.then(|| cron::find_or_start_launcher(locked_memory, false)).transpose()?;
    let shared =
        launcher.map(|own| (cron::SHARED_LAUNCHER.into(), serde_json::json!(own).to_string().into()));
    for node in &all {
        let mut spec = node_spec(args, node, &founders, &directory, &key)?;
        spec.command.args.extend(access.arguments(node));
        spec.command.env.extend(shared.clone());
        config.local_nodes.push(spec);
    }
    config.restart_after = (!args.no_restart).then_some(args.restart_after);
    config.own_token = tokens.into_iter().next();
    let servers: Vec<SocketAddr> =
        all.iter().filter(|node| node.kind == NodeKind::Server).map(|node| node.http).collect();
    let log = all.iter().find(|node| node.kind == NodeKind::Log).map_or(client, |node| node.http);
    let line = format!(
        "READY scheduler client={client} log={log} nodes={}{tls_field} pid={}",
        ports::listed(&servers),
        std::process::id()
    );
    let _ = READY.set(line);
    // If nodes require TLS, the page connects only to the nodes that `up` has started, which it reaches through Unix sockets. The
    // page has no certificates for TLS connections to members that join later.
    config.follows_members = !bound.requires_tls();
    serve(common, config, all_tokens, bound.into_addresses(), Some(supervisor))
}

pub(super) fn client(args: &ClientOptions) -> Result<(), ExitError> {
    let common = &args.common;
    logs::want(common.log_level, common.log_format);
    if args.nodes.is_empty() {
        return Err(ExitError::misuse("--nodes is empty: name at least one node as HOST:PORT"));
    }
    let tokens = auth::tokens(args.auth_file.as_deref())?;
    let all_tokens = args.logins.tokens(&tokens)?;
    doctor::before_start(1, CLIENTS)?;
    let dials_tls = args.dial.is_given() || args.nodes.iter().any(|node| node.is_https);
    let mut tls = args.tls.config()?;
    tls.dial = dials_tls.then(|| args.dial.config()).transpose()?;
    let mut bound = Bound::on_all_addresses(common);
    let port = bound.secure(&args.tls, tls, args.port.0)?.ok_or_else(no_port)?;
    let guard = Guard::Token(!tokens.is_empty());
    let at = bound.bind("--listen", "client", SocketAddr::new(common.main_address(), port), guard)?;
    let tls_field = tls_field(bound.bind_tls(at, guard)?);
    let nodes = args.nodes.iter().map(|node| (node.at.to_string().into(), node.at.clone())).collect();
    let mut config = ClientPageConfig::new(at.into(), nodes);
    config.own_token = tokens.into_iter().next();
    let _ = READY.set(format!("READY scheduler client={at}{tls_field} pid={}", std::process::id()));
    let mut addresses = bound.into_addresses();
    if dials_tls {
        addresses.encrypt_dials();
    }
    serve(common, config, all_tokens, addresses, None)
}

fn serve(
    common: &Common,
    mut config: ClientPageConfig,
    tokens: Tokens,
    addresses: ListenAddresses,
    supervisor: Option<ProcessSupervisor>,
) -> Result<(), ExitError> {
    config.access =
        Access { tokens, allow_other_users: common.insecure_open, host_names: common.host_names() };
    config.print_line = node::line;
    let has_nodes = supervisor.is_some();
    if has_nodes {
        config.on_ready = ready;
        config.fail = |status, why| fatal::exit(ExitError { status, sentence: why.to_owned() });
    }
    let chosen = common.cores();
    let count = if chosen.is_empty() { allowed_cores().len() } else { chosen.len() };
    let mut plan = common.runtime("scheduler", config, addresses);
    // The front end needs only one core. It takes the last core, because the nodes take cores from the start of the list.
    plan.use_one_core(&chosen, count.saturating_sub(1));
    plan.supervisor = supervisor;
    plan.limits.buffers = 1024;
    plan.stall_threshold = Duration::from_millis(100);
    if has_nodes {
        plan.shutdown_timeout += EXTRA_SHUTDOWN_TIME;
    } else {
        plan.on_ready = Box::new(ready);
    }
    reactor::run::<ClientPage>(plan).map(drop)
}
