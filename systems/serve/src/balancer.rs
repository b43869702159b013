//! The program `balancer`: what each of its commands does.

mod access_log;
mod check;
pub mod container_cleanup;
mod option_values;
mod options;
mod reload;
mod settings;

use crate::doctor::{self, Start};
use crate::logs::{self, Level};
use crate::ports::{Guard, Ports};
use crate::service_manager;
use balancer::config::HealthCheck;
use balancer::demo_replica::{self, DemoReplica};
use balancer::{Balancer, Settings, metrics};
use machine::Metrics;
use options::{Action, BeReplica, Cli, DriverName, REPLICAS, Serve};
use reactor::{ExitError, ProcessSupervisor, RuntimeConfig, UpgradeHandover};
use reload::Reloader;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long READY waits for the first replicas: who reads it may ask at once, and replicas that do not come are told of
/// by answers.
const REPLICAS_WAITED: Duration = Duration::from_secs(2);

/// Clients for which `doctor` asks whether the machine can.
const CLIENTS: usize = 10_000;

/// What counts as healthy where nobody says: who has replicas that accept connections and answer none must know.
const CONNECT_CHECK: &str = "a replica that accepts connections counts as healthy; a page that it must answer as its heartbeat \
                             is named by --health-path";

/// Whose application has such a page will look for the fault there.
const OWN_PATHS: &str =
    "/rep, /add and /rm are the balancer's own; --control-on-traffic-port off leaves them to the application";

/// The whole program.
pub fn main() -> ! {
    crate::options::run("balancer", |typed: Cli| match typed.what {
        Action::Serve(asked) => serve(&asked),
        Action::Replica(asked) => be_replica(&asked),
        Action::Sweep(engine) => engine.sweep().run().map(|(containers, networks)| {
            logs::print(&format!("{containers} containers and {networks} networks removed\n"));
        }),
        Action::Check { file } => check::run(&file),
        Action::Doctor => doctor::show(Start { children: REPLICAS, ..Start::on_all_cores(CLIENTS) }),
    })
}

fn serve(asked: &Serve) -> Result<(), ExitError> {
    let common = &asked.common;
    logs::want(common.log_level, common.log_format);
    // Before a keeper or an engine is looked for.
    let guard = asked.check_guard()?;
    let count = reactor::core_count(&common.cores());
    // Before anything is opened, and before there is a thread.
    let last_act = match asked.driver_name()? {
        DriverName::Docker => {
            asked.replica.engine.sweep().find_engine()?;
            Some(asked.replica.engine.last_act()?)
        }
        DriverName::Process | DriverName::Static => None,
    };
    let mut handover = UpgradeHandover::take(count)?;
    let keeper = match handover.as_mut().and_then(UpgradeHandover::supervisor) {
        Some(keeper) => keeper,
        None => ProcessSupervisor::fork_with_cleanup(count, last_act)?,
    };
    doctor::before_start(count, CLIENTS)?;
    let addresses = handover.as_mut().map(UpgradeHandover::listen_addresses).unwrap_or_default();
    let ports = Ports::with(common, addresses);
    let traffic = ports.bind("--listen", "http", SocketAddr::new(common.listen, asked.port), guard)?;
    let operators = SocketAddr::new(asked.admin_listen, asked.admin_port);
    let operators = ports.bind("--admin-listen", "admin", operators, guard)?;
    let mut settings = asked.settings(traffic, operators, count)?;
    settings.config.access_log = asked.access_log()?;
    settings.container_output = asked.container_output()?;
    let are_only_connected_to = settings.config.health.check == HealthCheck::Connect;
    let has_own_paths = settings.config.control_on_traffic_port;
    let mut reloader = Reloader::new(asked, &settings, traffic, operators, count);
    let mut plan = common.runtime("balancer", settings, ports.into_addresses());
    plan.shutdown_timeout = asked.shutdown_timeout();
    plan.handover = handover;
    plan.upgrade_timeout = Some(asked.websocket_drain());
    plan.hot_upgrade = true;
    plan.reload = Some(Box::new(move || reloader.reload()));
    plan.supervisor = Some(keeper);
    let gatherer = plan.metrics.clone();
    let ready = move || {
        let ready = format!("READY balancer http={traffic} admin={operators} pid={}", std::process::id());
        logs::ready(&ready);
        if are_only_connected_to {
            logs::say(Level::Info, CONNECT_CHECK);
            if has_own_paths {
                logs::say(Level::Info, OWN_PATHS);
            }
        }
    };
    plan.on_ready = Box::new(move || {
        // The program before this one ends as soon as this returns. What fails here fails with READY too, and is told.
        let _ = service_manager::notify_main_process();
        access_log::start();
        let wait = move || {
            let until = Instant::now() + REPLICAS_WAITED;
            let sum = |cores: &[Metrics], name| cores.iter().map(|core| core.number(name)).sum::<i64>();
            let lacks_some = || {
                let cores = gatherer.gather();
                sum(&cores, metrics::REPLICAS_HEALTHY) < sum(&cores, metrics::REPLICAS)
            };
            while lacks_some() && Instant::now() < until {
                std::thread::sleep(Duration::from_millis(5));
            }
            ready();
        };
        // Where there is no thread for it, nothing is served either, and the operator hears of that.
        let _ = std::thread::Builder::new().name("ready".into()).spawn(wait);
    });
    // Cores hand over their last lines when they are dropped.
    let ended = reactor::run::<Balancer<Settings>>(plan).map(drop);
    access_log::finish();
    ended
}

fn be_replica(asked: &BeReplica) -> Result<(), ExitError> {
    doctor::before_start(1, 0)?;
    // It says hello to whoever asks, and has nothing else: there is nothing to guard.
    let ports = Ports::of_child();
    let at = SocketAddr::new(asked.listen, asked.port);
    let listen = ports.bind("--listen", "hello", at, Guard::Token(false))?;
    let mut plan =
        RuntimeConfig::new("replica", demo_replica::Config { listen: listen.into(), id: asked.id });
    // One core is enough for a hello.
    plan.use_one_core(&[], asked.id as usize);
    // It has little to say, wherever there is room.
    plan.pinned = false;
    (plan.limits.buffers, plan.limits.buffer_bytes) = (256, 4096);
    plan.listen = ports.into_addresses();
    plan.shutdown_timeout = Duration::from_millis(100);
    reactor::run::<DemoReplica>(plan).map(drop)
}
