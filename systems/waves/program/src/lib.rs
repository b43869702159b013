//! The `waves` program: parses the options and starts the network. The vertices of the network's graph are called units.

#![forbid(unsafe_code)]

mod graph;
mod help;
mod security;

use clap::{Args, Parser, Subcommand, ValueEnum};
use cli::doctor::{self, Start};
use cli::network::ports::{self, Guard, MainPort, Ports};
use cli::options::ip_list::IpList;
use cli::options::values;
use cli::options::{self, Common};
use cli::process::logs;
use cli::security::auth;
use graph::{Graph, GraphOptions, UNITS};
use reactor::{ExitError, ProcessSupervisor, RuntimeConfig};
use security::{SecurityOptions, UnitOptions, listen_privately};
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use waves::{
    Balancer, Config, FILE_MAX, MemberConfig, MemberProcess, Network, PROCESSES_MAX, Scenario, Settings,
    UnitSpec, WaveLimits, Waves,
};

/// The number of clients for which `doctor` checks the machine's limits.
const CLIENTS: usize = 1000;

/// How long to wait for unit processes to listen. After this time, READY is printed anyway.
const UNITS_START_TIMEOUT: Duration = Duration::from_secs(10);

/// The default files, which are read from the current directory if they exist.
const TOPOLOGY: &str = "topology.json";
const SETTINGS: &str = "config.json";

#[derive(Parser)]
#[command(
    name = "waves",
    version = env!("RINGWISE_VERSION"),
    about = "A network of nodes (units) that balance tasks with wave algorithms, with a live web view"
)]
struct Cli {
    #[command(subcommand)]
    what: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Run a network in the foreground until SIGTERM
    Up(Box<Up>),
    /// Run one unit of `up --processes`, reading its configuration from standard input
    #[command(hide = true)]
    Unit(Box<UnitOptions>),
    /// Print a topology.json generated from a seed
    Generate(GraphOptions),
    /// Compare the balancing algorithms on the same graph and seed
    Compare(Compare),
    /// Check that this machine meets the requirements, and print the command that fixes each problem
    Doctor(doctor::Certificates),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Balancing {
    Greedy,
    Diffusion,
    Matching,
    None,
}

#[derive(Args)]
struct Up {
    #[command(flatten)]
    common: Common,
    /// Port for the page and the HTTP interface; 0 picks free ports for everything, shown in the READY line, and
    /// `none` leaves only --tls-port
    #[arg(long, env = "RINGWISE_PORT", default_value = "7999")]
    port: MainPort,
    /// A second port for the page; 0 for none [default: 3000, or none with --port 0]
    #[arg(long, env = "RINGWISE_PAGE_PORT")]
    page_port: Option<u16>,
    /// Maximum number of units that get their own port. The others are reachable at /units/PORT/ on the main port
    #[arg(long, env = "RINGWISE_UNIT_PORTS", default_value_t = 256)]
    unit_ports: usize,
    /// File that describes the units and links, as a tree or a graph [default: topology.json, if it exists and none of
    /// --family, --units, --seed and --cpu is set]
    #[arg(long, env = "RINGWISE_TOPOLOGY", value_name = "FILE.json", conflicts_with = "family")]
    topology: Option<PathBuf>,
    /// File that sets max_cpu, task_time and rebalance_interval [default: config.json, if there is one]
    #[arg(long, env = "RINGWISE_SETTINGS", value_name = "FILE.json")]
    settings: Option<PathBuf>,
    /// Run each unit in its own process, for up to 60 units
    #[arg(long, env = "RINGWISE_PROCESSES")]
    processes: bool,
    #[command(flatten)]
    graph: GraphOptions,
    /// Algorithm that moves tasks between units. It runs every rebalance_interval seconds (see --settings)
    #[arg(long, env = "RINGWISE_BALANCER", value_enum, default_value = "greedy")]
    balancer: Balancing,
    /// Origins of other web pages that are allowed to start waves and read responses (CORS)
    #[arg(long, env = "RINGWISE_ORIGINS", value_delimiter = ',', default_value = "http://localhost:3000")]
    origins: Vec<String>,
    /// Hosts, by name or address, to which results of waves may be sent. A client on this machine may always choose this
    /// machine as the receiver
    #[arg(long, env = "RINGWISE_RECEIVER_HOSTS", value_delimiter = ',', value_name = "HOST,…")]
    receiver_hosts: Vec<String>,
    /// File of tokens, one per line. Clients must send one of them, either as Authorization: Bearer TOKEN or as the password
    /// in a browser's login prompt
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    security: SecurityOptions,
    /// Time that a unit waits for a neighbour's response before the wave continues without that neighbour
    #[arg(long, env = "RINGWISE_EDGE_TIMEOUT", default_value = "1s", value_parser = values::span)]
    edge_timeout: Duration,
    /// Maximum duration of a wave
    #[arg(long, env = "RINGWISE_WAVE_MAX", default_value = "30s", value_parser = values::span)]
    wave_max: Duration,
}

#[derive(Args)]
struct Compare {
    #[command(flatten)]
    graph: GraphOptions,
    /// Number of rounds
    #[arg(long, default_value_t = 200)]
    rounds: u32,
    /// Average number of tasks per CPU; initially all tasks are on a tenth of the units
    #[arg(long, default_value_t = 8)]
    tasks: u32,
    /// File for a chart of the discrepancy (highest load minus lowest load) in each round
    #[arg(long, value_name = "FILE.svg")]
    svg: Option<PathBuf>,
}

/// Runs the program and exits.
pub fn main() -> ! {
    let is_server = |cli: &Cli| matches!(cli.what, Action::Up(_) | Action::Unit(_));
    options::run_servers("waves", &help::HELP, is_server, |cli: Cli| match cli.what {
        Action::Up(args) => up(&args),
        Action::Unit(args) => unit(&args),
        Action::Generate(graph) => {
            graph.with_defaults().generate().map(|network| logs::print(&waves::write_topology(&network)))
        }
        Action::Compare(args) => compare(&args),
        Action::Doctor(certificates) => {
            // With --processes, there is one process per unit in addition to the main process.
            let start = Start::on_all_cores(CLIENTS);
            doctor::show_with_trials(
                Start { children: (UNITS as usize + 1).saturating_sub(start.cores), ..start },
                certificates.findings::<Cli>()?,
            )
        }
    })
}

fn compare(args: &Compare) -> Result<(), ExitError> {
    if args.graph.has_cpu() {
        eprintln!("waves compare ignores --cpu, because it gives every unit four CPUs");
    }
    let Graph { family, units, seed, .. } = args.graph.with_defaults();
    let plan = Scenario { family: family.1, units, tasks: args.tasks, rounds: args.rounds, seed };
    let results = waves::compare_balancers(&plan, &waves::all_balancers());
    let title = format!("{} of {units} units, {} tasks per CPU, seed {seed}", family.0, args.tasks);
    let bound = waves::measure_matching_bound(&plan);
    logs::print(&format!("{title}\n{}\n{bound}\n", waves::comparison_table(&results)));
    let Some(file) = &args.svg else { return Ok(()) };
    std::fs::write(file, waves::comparison_chart(&title, &results))
        .map_err(|error| ExitError::misuse(format!("{}: {error}", file.display())))
}

/// Reads the file `named`, or else the default file if it exists. Returns its path and text.
fn text(named: Option<&Path>, default: Option<&str>) -> Result<Option<(PathBuf, String)>, ExitError> {
    let path = match (named, default.map(Path::new).filter(|default| default.exists())) {
        (Some(named), _) => named,
        (None, Some(default)) => default,
        (None, None) => return Ok(None),
    };
    let invalid = |why: String| ExitError::misuse(format!("{}: {why}", path.display()));
    let length = std::fs::metadata(path).map_err(|error| invalid(error.to_string()))?.len();
    if length > FILE_MAX as u64 {
        return Err(invalid(format!("has more than {} bytes", FILE_MAX)));
    }
    let bytes = std::fs::read(path).map_err(|error| invalid(error.to_string()))?;
    let text = waves::decode_file(&bytes).map_err(|error| invalid(error.to_string()))?;
    Ok(Some((path.to_owned(), text)))
}

/// Reads or generates the network. Also returns a label that describes its source.
fn load_network(args: &Up) -> Result<(Network, String), ExitError> {
    match text(args.topology.as_deref(), (!args.graph.is_any_set()).then_some(TOPOLOGY))? {
        Some((path, text)) => {
            let network = waves::read_topology(&text);
            let network =
                network.map_err(|invalid| ExitError::misuse(format!("{}: {invalid}", path.display())))?;
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
            Ok((network, format!("topology={name}")))
        }
        None => {
            let graph = args.graph.with_defaults();
            Ok((graph.generate()?, graph.label()))
        }
    }
}

fn settings(args: &Up) -> Result<Settings, ExitError> {
    let Some((path, text)) = text(args.settings.as_deref(), Some(SETTINGS))? else {
        return Ok(Settings::default());
    };
    waves::read_settings(&text).map_err(|invalid| ExitError::misuse(format!("{}: {invalid}", path.display())))
}

/// Binds the ports of the first `--unit-ports` units. With `--port 0`, free ports are chosen instead. The units of the returned
/// network then have the chosen ports, because a unit is identified by its port.
fn bind_unit_ports(
    args: &Up,
    main_port: u16,
    network: Network,
    (ports, guard): (&Ports, Guard),
) -> Result<(Network, Vec<SocketAddr>), ExitError> {
    let count = args.unit_ports.min(network.units().len());
    let at = |port| SocketAddr::new(args.common.main_address(), port);
    if main_port != 0 {
        let bind = |unit: &UnitSpec| ports.bind("--listen", "unit", at(unit.port), guard);
        let found: Result<Vec<_>, _> = network.units()[..count].iter().map(bind).collect();
        return Ok((network, found?));
    }
    // With --processes, a unit's port is unbound whenever its process is not running. Choose ports below the ephemeral range, so that the
    // kernel does not give them to other sockets in the meantime.
    let found = match args.processes {
        true => ports.bind_lasting("unit", args.common.main_address(), count, guard)?,
        false => ports.bind_each("unit", args.common.main_address(), 0, count, guard)?,
    };
    let mut units: Vec<UnitSpec> = network.units().to_vec();
    for (unit, at) in units.iter_mut().zip(&found) {
        unit.port = at.port();
    }
    let links: Vec<(u32, u32)> = network.links().iter().map(|(a, b)| (a.0, b.0)).collect();
    let network = Network::new(units, &links).map_err(|error| ExitError::misuse(error.to_string()))?;
    Ok((network, found))
}

fn up(args: &Up) -> Result<(), ExitError> {
    let common = &args.common;
    logs::want(common.log_level, common.log_format);
    let full_tokens = auth::tokens(args.auth_file.as_deref())?;
    let (mut ports, guard) = (Ports::on_all_addresses(common), Guard::Token(!full_tokens.is_empty()));
    ports.check("--listen", common.main_address(), guard)?;
    let (port, tokens) = args.security.apply(&mut ports, args.port.0, &full_tokens)?;
    let settings = settings(args)?;
    let (network, label) = load_network(args)?;
    if args.processes && network.units().len() > PROCESSES_MAX {
        let units = network.units().len();
        return Err(ExitError::misuse(format!(
            "--processes is for up to {PROCESSES_MAX} units, but the network has {units}"
        )));
    }
    // The supervisor must be forked before any thread is started.
    let supervisor = args.processes.then(|| ProcessSupervisor::fork(1)).transpose()?;
    let cores = if args.processes { 1 } else { reactor::core_count(&common.cores()) };
    doctor::before_start(cores, CLIENTS)?;
    let bind = |name, port| ports.bind("--listen", name, SocketAddr::new(common.main_address(), port), guard);
    let at = bind("http", port)?;
    let tls_at = ports.bind_tls(at, guard)?;
    let page_port = args.page_port.unwrap_or(if port == 0 { 0 } else { 3000 });
    let mut http = vec![at];
    // Port 3000 is often taken by a development server. That is not fatal, because the main port serves the page too.
    let mut notice = None;
    if page_port != 0 {
        match bind("page", page_port) {
            Ok(page) => http.push(page),
            Err(error) => notice = Some(format!("the page is served only at {at}: {}", error.sentence)),
        }
    }
    // With `--processes`, each unit binds its own port, so the ports are only tested here and then released.
    let probe = Ports::on_all_addresses(common);
    let unit_ports = if args.processes { &probe } else { &ports };
    let (network, units) = bind_unit_ports(args, port, network, (unit_ports, guard))?;
    drop(probe);
    let listed = if units.is_empty() { "none".to_owned() } else { ports::listed(&units) };
    let ready = format!(
        "READY waves http={at} units={listed}{} pid={}",
        ports::tls_field(tls_at),
        std::process::id()
    );
    // The notice follows READY, because scripts expect READY on the first line.
    let announce_ready = move || {
        logs::announce(&ready);
        notice.iter().for_each(|notice| logs::say(logs::Level::Info, notice));
    };
    let max_cpu = settings.max_cpu;
    let config = Config {
        tokens,
        network: Arc::new(network),
        settings,
        balancer: match args.balancer {
            Balancing::Greedy => Some(Balancer::Greedy { max_cpu }),
            Balancing::Diffusion => Some(Balancer::Diffusion),
            Balancing::Matching => Some(Balancer::Matching),
            Balancing::None => None,
        },
        limits: WaveLimits {
            edge_timeout: args.edge_timeout,
            wave_max: args.wave_max,
            ..WaveLimits::default()
        },
        http,
        tls_port: tls_at.map(|at| at.port()),
        units,
        origins: args.origins.iter().map(|origin| origin.as_str().into()).collect(),
        host_names: common.host_names(),
        receiver_hosts: args.receiver_hosts.iter().map(|host| host.as_str().into()).collect(),
        is_multiprocess: args.processes,
        label,
    };
    if let Some(supervisor) = supervisor {
        return up_multiprocess(args, config, full_tokens, at, ports, supervisor, announce_ready);
    }
    let mut plan = common.runtime("waves", config, ports.into_addresses());
    plan.on_ready = Box::new(announce_ready);
    reactor::run::<Waves>(plan).map(drop)
}

/// Runs the main process of `waves up --processes`, in which each unit is a separate process. The main process is called the
/// balancer process. It is unrelated to the `balancer` program.
fn up_multiprocess(
    args: &Up,
    config: Config,
    full_tokens: Vec<Box<str>>,
    balancer_at: SocketAddr,
    ports: Ports,
    supervisor: ProcessSupervisor,
    announce_ready: impl FnOnce() + Send + 'static,
) -> Result<(), ExitError> {
    let common = &args.common;
    let units = config.units.clone();
    let mut member = MemberConfig {
        waves: config,
        member: 0,
        key: options::random().map_err(|error| ExitError::misuse(format!("/dev/urandom: {error}")))?,
        ip: common.main_address(),
        balancer_at,
        socket_directory: None,
        full_tokens,
        program: options::own_program()?,
        unit_arguments: vec![format!("--listen={}", common.addresses()).into()],
        changes: Vec::new(),
        is_late: false,
        warn: |line| logs::say(logs::Level::Warn, line),
    };
    // The temporary directory for the units' sockets is removed when this function returns.
    let _sockets = args.security.prepare_units(&ports, &mut member)?;
    let addresses = ports.into_addresses();
    listen_privately(&addresses, &member, balancer_at)?;
    let mut plan = common.runtime("waves", member, addresses);
    plan.supervisor = Some(supervisor);
    plan.use_one_core(&common.cores(), 0);
    plan.on_ready = Box::new(move || {
        std::thread::spawn(move || {
            // The READY line means that every unit accepts connections, so connect to each unit before printing it.
            let deadline = std::time::Instant::now() + UNITS_START_TIMEOUT;
            let is_up = |at: &SocketAddr| std::net::TcpStream::connect(at).is_ok();
            while !units.iter().all(is_up) {
                if std::time::Instant::now() > deadline {
                    let missing = units.iter().filter(|at| !is_up(at)).count();
                    let line =
                        format!("{missing} of {} units are not listening; see the errors above", units.len());
                    logs::say(logs::Level::Warn, &line);
                    break;
                }
                std::thread::sleep(Duration::from_millis(10));
            }
            announce_ready();
        });
    });
    reactor::run::<MemberProcess>(plan).map(drop)
}

/// Runs one unit, with the configuration that the balancer process writes to this process's standard input.
fn unit(args: &UnitOptions) -> Result<(), ExitError> {
    let mut input = String::new();
    let _ = std::io::stdin().take(FILE_MAX as u64).read_to_string(&mut input);
    let member = MemberConfig::read(&input);
    let mut member =
        member.ok_or_else(|| ExitError::misuse("`waves unit` is started by `waves up --processes`"))?;
    doctor::before_start(1, 0)?;
    let mut ports = Ports::of_child().with_list("--listen", &IpList::new(args.listen.iter().copied()));
    args.apply(&mut ports, &mut member)?;
    let number = usize::from(member.member) - 1;
    if let Some(at) = member.waves.units.get(number) {
        ports.bind("--listen", "unit", *at, Guard::Token(!member.waves.tokens.is_empty()))?;
        listen_privately(&ports.clone().into_addresses(), &member, *at)?;
    }
    let mut plan = RuntimeConfig::new("waves", member);
    plan.listen = ports.into_addresses();
    plan.use_one_core(&[], number);
    reactor::run::<MemberProcess>(plan).map(drop)
}
