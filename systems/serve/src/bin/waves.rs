//! The program `waves`: options, and nothing else.

use clap::{Args, Parser, Subcommand, ValueEnum};
use reactor::{ExitError, ListenAddresses, ProcessSupervisor, RuntimeConfig};
use serve::doctor::{self, Start};
use serve::options::{self, Common};
use serve::ports::{self, Guard, Ports};
use serve::{auth, logs, values};
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use waves::balancing::{Balancer, chart, compare, matching_bound};
use waves::multiprocess::{self, MemberConfig, MemberProcess};
use waves::settings::{self, Settings};
use waves::topology::file;
use waves::topology::generator::Family;
use waves::topology::{Network, UNITS_MAX, UnitSpec, plain_units};
use waves::wave::WaveLimits;
use waves::{Config, Waves};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Clients for which `doctor` asks whether the machine can.
const CLIENTS: usize = 1000;

/// How many units there are, where nobody says it.
const UNITS: u32 = 8;

/// How long units that are processes may take to listen, before READY is said all the same.
const UNITS_START: Duration = Duration::from_secs(10);

/// The files that are read where they are, when nobody names others.
const TOPOLOGY: &str = "topology.json";
const SETTINGS: &str = "config.json";

#[derive(Parser)]
#[command(
    name = "waves",
    version = options::VERSION,
    about = "A network of units, balanced by wave algorithms and watched live"
)]
struct Cli {
    #[command(subcommand)]
    what: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Run a network in the foreground until SIGTERM
    Up(Box<Up>),
    /// Be one unit of `up --processes`: what it is, it reads from standard input
    #[command(hide = true)]
    Unit,
    /// Write a topology.json drawn from a seed
    Generate(Drawn),
    /// Run the balancers side by side on one graph and one seed
    Compare(Compare),
    /// Check this machine's requirements, and print the command that fixes each problem
    Doctor,
}

/// A graph from a seed.
#[derive(Args, Clone)]
struct Drawn {
    #[arg(long, env = "RINGWISE_FAMILY", default_value = "balanced", value_parser = family)]
    #[arg(help = format!("The family of graphs: {}", families()))]
    family: Named,
    /// How many units
    #[arg(long, env = "RINGWISE_UNITS", default_value_t = UNITS, value_parser = clap::value_parser!(u32).range(1..=UNITS_MAX as i64))]
    units: u32,
    /// Seed for all random choices
    #[arg(long, env = "RINGWISE_SEED", default_value_t = 1)]
    seed: u64,
    /// Processors of each unit
    #[arg(long, env = "RINGWISE_CPU", default_value_t = 4)]
    cpu: u32,
}

#[derive(Clone, Copy, Debug)]
struct Named(&'static str, Family);

fn family(text: &str) -> Result<Named, String> {
    let found = Family::ALL.iter().find(|(name, _)| *name == text);
    found.map(|(name, family)| Named(name, *family)).ok_or_else(|| format!("one of {}", families()))
}

fn families() -> String {
    let known: Vec<&str> = Family::ALL.iter().map(|(name, _)| *name).collect();
    known.join(", ")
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
    /// The main port, for the page and the HTTP interface; 0 takes free ports for all, and READY tells them
    #[arg(long, env = "RINGWISE_PORT", default_value_t = 7999)]
    port: u16,
    /// A second port for the page; 0 for none [default: 3000, or none with --port 0]
    #[arg(long, env = "RINGWISE_PAGE_PORT")]
    page_port: Option<u16>,
    /// How many units have a port of their own
    #[arg(long, env = "RINGWISE_UNIT_PORTS", default_value_t = 256)]
    unit_ports: usize,
    /// The units and links, as a tree or a graph [default: topology.json, if there is one and no --family]
    #[arg(long, env = "RINGWISE_TOPOLOGY", value_name = "FILE.json", conflicts_with = "family")]
    topology: Option<PathBuf>,
    /// max_cpu, task_time and rebalance_interval [default: config.json, if there is one]
    #[arg(long, env = "RINGWISE_SETTINGS", value_name = "FILE.json")]
    settings: Option<PathBuf>,
    /// Run each unit as a process of its own, up to 60
    #[arg(long, env = "RINGWISE_PROCESSES")]
    processes: bool,
    #[command(flatten)]
    drawn: Drawn,
    /// How tasks are moved every rebalance_interval seconds
    #[arg(long, env = "RINGWISE_BALANCER", value_enum, default_value = "greedy")]
    balancer: Balancing,
    /// Pages of other origins that may start waves and read answers
    #[arg(long, env = "RINGWISE_ORIGINS", value_delimiter = ',', default_value = "http://localhost:3000")]
    origins: Vec<String>,
    /// Hosts, by name or address, to which results of waves may be sent; local clients may always name this machine
    #[arg(long, env = "RINGWISE_RECEIVER_HOSTS", value_delimiter = ',', value_name = "HOST,…")]
    receiver_hosts: Vec<String>,
    /// File of tokens, one per line. Clients must send one of them: Authorization: Bearer TOKEN, or as a browser's password
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    /// How long a neighbour may be silent in a wave before it is given up
    #[arg(long, env = "RINGWISE_EDGE_TIMEOUT", default_value = "1s", value_parser = values::span)]
    edge_timeout: Duration,
    /// How long a wave may last
    #[arg(long, env = "RINGWISE_WAVE_MAX", default_value = "30s", value_parser = values::span)]
    wave_max: Duration,
}

#[derive(Args)]
struct Compare {
    #[command(flatten)]
    drawn: Drawn,
    /// How many rounds
    #[arg(long, default_value_t = 200)]
    rounds: u32,
    /// Tasks a processor on average; at first they all lie on a tenth of the units
    #[arg(long, default_value_t = 8)]
    tasks: u32,
    /// Draw discrepancy over rounds into this file
    #[arg(long, value_name = "FILE.svg")]
    svg: Option<PathBuf>,
}

fn main() -> ! {
    options::run("waves", |typed: Cli| match typed.what {
        Action::Up(asked) => up(&asked),
        Action::Unit => unit(),
        Action::Generate(drawn) => network(&drawn).map(|network| logs::print(&file::write(&network))),
        Action::Compare(asked) => compare(&asked),
        Action::Doctor => {
            // With --processes each unit is one, and there is one for all.
            let start = Start::on_all_cores(CLIENTS);
            doctor::show(Start { children: (UNITS as usize + 1).saturating_sub(start.cores), ..start })
        }
    })
}

fn network(drawn: &Drawn) -> Result<Network, ExitError> {
    let links = drawn.family.1.links(drawn.units, machine::Seed::new(drawn.seed));
    let units = plain_units(drawn.units as usize, drawn.cpu);
    Network::new(units, &links).map_err(|flaw| ExitError::misuse(flaw.to_string()))
}

fn compare(asked: &Compare) -> Result<(), ExitError> {
    let Drawn { family, units, seed, cpu: _ } = asked.drawn;
    let plan = compare::Scenario { family: family.1, units, tasks: asked.tasks, rounds: asked.rounds, seed };
    let courses = compare::run(&plan, &compare::all_balancers());
    let title = format!("{} of {units} units, {} tasks a processor, seed {seed}", family.0, asked.tasks);
    let beside = matching_bound::measure(&plan);
    logs::print(&format!("{title}\n{}\n{beside}\n", compare::table(&courses)));
    let Some(file) = &asked.svg else { return Ok(()) };
    std::fs::write(file, chart::svg(&title, &courses))
        .map_err(|error| ExitError::misuse(format!("{}: {error}", file.display())))
}

/// A file that was named, or else the one that is read where it is.
fn text(named: Option<&Path>, usual: Option<&str>) -> Result<Option<(PathBuf, String)>, ExitError> {
    let path = match (named, usual.map(Path::new).filter(|usual| usual.exists())) {
        (Some(named), _) => named,
        (None, Some(usual)) => usual,
        (None, None) => return Ok(None),
    };
    let wrong = |why: String| ExitError::misuse(format!("{}: {why}", path.display()));
    let length = std::fs::metadata(path).map_err(|error| wrong(error.to_string()))?.len();
    if length > file::FILE_MAX as u64 {
        return Err(wrong(format!("has more than {} bytes", file::FILE_MAX)));
    }
    let bytes = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
    let text = file::decode(&bytes).map_err(|error| wrong(error.to_string()))?;
    Ok(Some((path.to_owned(), text)))
}

/// The network that was meant, and how it was made.
fn meant(asked: &Up) -> Result<(Network, String), ExitError> {
    let is_drawn = std::env::args().any(|word| word.starts_with("--family") || word.starts_with("--units"));
    match text(asked.topology.as_deref(), Some(TOPOLOGY).filter(|_| !is_drawn))? {
        Some((path, text)) => {
            let network = file::read(&text);
            let network =
                network.map_err(|wrong| ExitError::misuse(format!("{}: {wrong}", path.display())))?;
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
            Ok((network, format!("topology={name}")))
        }
        None => {
            let Drawn { family, units, seed, cpu } = &asked.drawn;
            let label = format!("family={}&units={units}&seed={seed}&cpu={cpu}", family.0);
            Ok((network(&asked.drawn)?, label))
        }
    }
}

fn settings(asked: &Up) -> Result<Settings, ExitError> {
    let Some((path, text)) = text(asked.settings.as_deref(), Some(SETTINGS))? else {
        return Ok(Settings::default());
    };
    settings::read(&text).map_err(|wrong| ExitError::misuse(format!("{}: {wrong}", path.display())))
}

/// The doors of the first units; where any free port will do, units are named by the ports that were found.
fn unit_doors(
    asked: &Up,
    network: Network,
    (ports, guard): (&Ports, Guard),
) -> Result<(Network, Vec<SocketAddr>), ExitError> {
    let count = asked.unit_ports.min(network.units().len());
    let at = |port| SocketAddr::new(asked.common.listen, port);
    if asked.port != 0 {
        let bind = |unit: &UnitSpec| ports.bind("--listen", "unit", at(unit.port), guard);
        let found: Result<Vec<_>, _> = network.units()[..count].iter().map(bind).collect();
        return Ok((network, found?));
    }
    let found = ports.bind_each("unit", asked.common.listen, 0, count, guard)?;
    let mut units: Vec<UnitSpec> = network.units().to_vec();
    for (unit, at) in units.iter_mut().zip(&found) {
        unit.port = at.port();
    }
    let links: Vec<(u32, u32)> = network.links().iter().map(|(a, b)| (a.0, b.0)).collect();
    let network = Network::new(units, &links).map_err(|flaw| ExitError::misuse(flaw.to_string()))?;
    Ok((network, found))
}

fn up(asked: &Up) -> Result<(), ExitError> {
    let common = &asked.common;
    logs::want(common.log_level, common.log_format);
    let tokens = auth::tokens(asked.auth_file.as_deref())?;
    let (ports, guard) = (Ports::new(common), Guard::Token(!tokens.is_empty()));
    ports.check("--listen", common.listen, guard)?;
    let settings = settings(asked)?;
    let (network, label) = meant(asked)?;
    if asked.processes && network.units().len() > multiprocess::PROCESSES_MAX {
        let units = network.units().len();
        let most = multiprocess::PROCESSES_MAX;
        return Err(ExitError::misuse(format!(
            "--processes is for up to {most} units, and these are {units}"
        )));
    }
    // Before the first thread: it is a fork.
    let keeper = asked.processes.then(|| ProcessSupervisor::fork(1)).transpose()?;
    let cores = if asked.processes { 1 } else { reactor::core_count(&common.cores()) };
    doctor::before_start(cores, CLIENTS)?;
    let bind = |name, port| ports.bind("--listen", name, SocketAddr::new(common.listen, port), guard);
    let at = bind("http", asked.port)?;
    let page_port = asked.page_port.unwrap_or(if asked.port == 0 { 0 } else { 3000 });
    let mut http = vec![at];
    // Half the world's development servers are at 3000, and the page is at the other port anyway.
    let mut notice = None;
    if page_port != 0 {
        match bind("page", page_port) {
            Ok(page) => http.push(page),
            Err(error) => notice = Some(format!("the page is served at {at} alone: {}", error.sentence)),
        }
    }
    // The ports of units that are processes are theirs to take: here they are only tried.
    let tried = Ports::new(common);
    let unit_ports = if asked.processes { &tried } else { &ports };
    let (network, units) = unit_doors(asked, network, (unit_ports, guard))?;
    drop(tried);
    let listed = if units.is_empty() { "none".to_owned() } else { ports::listed(&units) };
    let ready = format!("READY waves http={at} units={listed} pid={}", std::process::id());
    // After READY, which is the first line that others read.
    let say_ready = move || {
        logs::announce(&ready);
        notice.iter().for_each(|notice| logs::say(logs::Level::Info, notice));
    };
    let max_cpu = settings.max_cpu;
    let doors = ports.into_addresses();
    let config = Config {
        tokens,
        network: Arc::new(network),
        settings,
        balancer: match asked.balancer {
            Balancing::Greedy => Some(Balancer::Greedy { max_cpu }),
            Balancing::Diffusion => Some(Balancer::Diffusion),
            Balancing::Matching => Some(Balancer::Matching),
            Balancing::None => None,
        },
        limits: WaveLimits {
            edge_timeout: asked.edge_timeout,
            wave_max: asked.wave_max,
            ..WaveLimits::default()
        },
        http,
        units,
        origins: asked.origins.iter().map(|origin| origin.as_str().into()).collect(),
        host_names: common.host_names(),
        receiver_hosts: asked.receiver_hosts.iter().map(|host| host.as_str().into()).collect(),
        is_multiprocess: asked.processes,
        label,
    };
    if let Some(keeper) = keeper {
        return up_multiprocess(asked, config, at, doors, keeper, say_ready);
    }
    let mut plan = common.runtime("waves", config, doors);
    plan.on_ready = Box::new(say_ready);
    reactor::run::<Waves>(plan).map(drop)
}

/// The balancer's process of a network whose units are processes of their own.
fn up_multiprocess(
    asked: &Up,
    config: Config,
    balancer_at: SocketAddr,
    doors: ListenAddresses,
    keeper: ProcessSupervisor,
    say_ready: impl FnOnce() + Send + 'static,
) -> Result<(), ExitError> {
    let common = &asked.common;
    let units = config.units.clone();
    let member = MemberConfig {
        member: 0,
        key: options::random().map_err(|error| ExitError::misuse(format!("/dev/urandom: {error}")))?,
        ip: common.listen,
        balancer_at,
        program: options::own_program()?,
        changes: Vec::new(),
        is_late: false,
        warn: |line| logs::say(logs::Level::Warn, line),
        config,
    };
    let mut plan = common.runtime("waves", member, doors);
    plan.supervisor = Some(keeper);
    plan.use_one_core(&common.cores(), 0);
    plan.on_ready = Box::new(move || {
        std::thread::spawn(move || {
            // Ready is who can be asked, and so each of them is.
            let patience = std::time::Instant::now() + UNITS_START;
            let is_up = |at: &SocketAddr| std::net::TcpStream::connect(at).is_ok();
            while !units.iter().all(is_up) {
                if std::time::Instant::now() > patience {
                    let missing = units.iter().filter(|at| !is_up(at)).count();
                    let line = format!("{missing} of {} units do not listen; why is told above", units.len());
                    logs::say(logs::Level::Warn, &line);
                    break;
                }
                std::thread::sleep(Duration::from_millis(10));
            }
            say_ready();
        });
    });
    reactor::run::<MemberProcess>(plan).map(drop)
}

/// One unit, as its balancer tells it on standard input.
fn unit() -> Result<(), ExitError> {
    let mut told = String::new();
    let _ = std::io::stdin().take(file::FILE_MAX as u64).read_to_string(&mut told);
    let member = MemberConfig::read(&told);
    let member =
        member.ok_or_else(|| ExitError::misuse("`waves unit` is started by `waves up --processes`"))?;
    doctor::before_start(1, 0)?;
    let ports = Ports::of_child();
    let number = usize::from(member.member) - 1;
    if let Some(at) = member.config.units.get(number) {
        ports.bind("--listen", "unit", *at, Guard::Token(!member.config.tokens.is_empty()))?;
    }
    let mut plan = RuntimeConfig::new("waves", member);
    plan.listen = ports.into_addresses();
    plan.use_one_core(&[], number);
    reactor::run::<MemberProcess>(plan).map(drop)
}
