//! The `balancer` program and its subcommands. The module `acme` obtains and renews certificates.

#![forbid(unsafe_code)]

mod access_log;
mod acme;
mod applications;
mod check;
mod command_line;
mod command_options;
mod commands;
mod config;
mod container_cleanup;
mod directory_warnings;
mod env_file;
mod guard_warnings;
mod handling_options;
mod help;
mod includes;
mod inspection;
mod log_losses;
mod nginx_warnings;
mod option_values;
mod options;
mod proxy_protocol;
mod reload;
mod route_options;
mod routes;
mod rule_options;
mod secrets;
mod sections;
mod state;
mod status;
mod stop_times;
mod tls;

use acme::CertificateManager;
use balancer::{
    Balancer, DemoConfig, DemoReplica, HEALTHY_REPLICAS_GAUGE, HealthCheck, Http2, REPLICAS_GAUGE,
};
use cli::doctor::{self, Start};
use cli::network::ports::{Guard, Ports, no_port, tls_field};
use cli::process::logs::{self, Level};
use cli::process::service_manager;
use machine::Metrics;
use options::{Action, BeReplica, Cli, DEMO_REPLICAS, Serve};
use proxy_protocol::ProxyProtocol;
use reactor::{ExitError, ProcessSupervisor, RuntimeConfig, UpgradeHandover};
use reload::Reloader;
use state::State;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The READY line, which announces that start-up is complete, is delayed by at most this long while the initial replicas become healthy.
/// The delay lets a client send requests as soon as the line appears. If some replicas are still not healthy after this time, the line is
/// printed anyway, and clients learn of the problem from error responses.
const READY_WAIT_MAX: Duration = Duration::from_secs(2);

/// The number of clients for which `doctor` checks the machine's limits.
const CLIENTS: usize = 10_000;

/// The notice that is logged when the health check only opens a connection. Such a check does not detect a replica that accepts
/// connections but never responds.
const CONNECT_CHECK: &str = "a replica that accepts connections counts as healthy; to check an HTTP path instead, set \
    --health-path";

/// Runs the program and exits.
pub fn main() -> ! {
    let is_server = |cli: &Cli| matches!(cli.what, Action::Serve(_) | Action::Replica(_));
    cli::options::run_servers("balancer", &help::HELP, is_server, |cli: Cli| match cli.what {
        Action::Serve(args) => serve(args.with_sections()?),
        Action::App(command) => commands::run(*command),
        Action::Replica(args) => be_replica(&args),
        Action::Sweep(engine) => engine.sweep().run().map(|(containers, networks)| {
            logs::print(&format!("{containers} containers and {networks} networks removed\n"));
        }),
        Action::Check(options) => check::run(&options),
        Action::Doctor(certificates) => doctor::show_with_trials(
            Start { children: DEMO_REPLICAS, ..Start::on_all_cores(CLIENTS) },
            certificates.findings::<Cli>()?,
        ),
    })
}

fn serve(mut args: Serve) -> Result<(), ExitError> {
    logs::want(args.common.log_level, args.common.log_format);
    let pages = args.rules_of_sections().flat_map(|rules| rules.pages()).collect();
    // One application's missing page must not keep the others from starting, nor a site from coming back.
    if args.has_served() || args.sections.as_ref().is_some_and(|sections| sections.len() > 1) {
        args.rules_of_sections().for_each(|rules| rules.drop_unreadable_pages(|_| true));
    }
    let (args, common) = (&args, &args.common);
    // Check the options before starting the supervisor or contacting Docker.
    let guard = args.check_guard()?;
    args.driver_name()?;
    let count = reactor::core_count(&common.cores());
    // The supervisor must be forked before any file is opened or any thread is started.
    let last_act = if args.has_containers() {
        match args.replica.engine.sweep().find_engine() {
            Err(error) if args.has_only_containers() && !args.has_served() => return Err(error),
            Err(error) => logs::say(Level::Warn, &error.sentence),
            Ok(_) => {}
        }
        Some(args.replica.engine.last_act()?)
    } else {
        None
    };
    let mut handover = UpgradeHandover::take(count)?;
    let supervisor = match handover.as_mut().and_then(UpgradeHandover::supervisor) {
        Some(supervisor) => supervisor,
        None => {
            reactor::with_privilege_in_supervisor(|| ProcessSupervisor::fork_with_cleanup(count, last_act))?
        }
    };
    secrets::try_hiding();
    doctor::before_start(count, CLIENTS)?;
    let addresses = handover.as_mut().map(UpgradeHandover::listen_addresses).unwrap_or_default();
    let mut ports = Ports::with(common, addresses)
        .with_list("--listen", &common.addresses())
        .with_list("--admin-listen", &args.admin_addresses());
    if args.sections.is_some() {
        ports.allow_public();
    }
    let tls_config = args.tls_config()?;
    let managed = tls_config.managed.clone().unwrap_or_default();
    let port = ports.secure(&args.accept_options(), tls_config, args.port())?.ok_or_else(no_port)?;
    let public = ports.with_low_port_advice(args.low_port_advice());
    let traffic = public.bind("--listen", "http", SocketAddr::new(common.main_address(), port), guard)?;
    let admin = SocketAddr::new(args.admin_addresses().main(), args.admin_port);
    let admin = ports.bind("--admin-listen", "admin", admin, guard)?;
    let secure = public.bind_tls(traffic, guard)?;
    let tls = tls_field(secure);
    let state = State::new(args);
    if args.sections.is_some() {
        state.lock(handover.is_some())?;
    }
    let mut config = args.all_config((traffic, admin), count, &state, &BTreeSet::new())?;
    if !args.has_served() {
        applications::require_one_usable(&config)?;
    }
    state.check_writable(&config)?;
    inspection::attach(&mut config, args, &state);
    commands::publish_admin_url(args, admin, &state);
    config.admin.requires_tls = ports.requires_tls();
    config.logs.access = args.access_log()?;
    config.logs.container_output = args.container_output(&state)?;
    let uses_connect_check = args.sections.is_none()
        && config.handling.fastcgi.is_none()
        && config.health.check == HealthCheck::Connect;
    let credentials = ports.credentials().expect("`secure` has loaded the credentials");
    let certificate_plan = args.certificate_plan(&credentials)?;
    certificate_plan.create_store()?;
    args.prepare_hiding();
    let certificates = CertificateManager::new(managed, credentials, secure.unwrap_or(traffic).port())?;
    config.https = certificates.apply(certificate_plan);
    let proxy_protocol = ProxyProtocol::new(args).map(Arc::new);
    let mut reloader = Reloader::new(args, &config, certificates.clone(), &state, traffic, admin, count)
        .with_pages(pages)
        .with_proxy_protocol(proxy_protocol.clone());
    let mut plan = common.runtime("balancer", config, ports.into_addresses());
    if let Some(protocol) = proxy_protocol {
        secure.into_iter().chain([traffic]).for_each(|at| plan.listen.set_preamble(at, protocol.clone()));
    }
    plan.shutdown_timeout = stop_times::shutdown_timeout(&plan.config);
    plan.reloaded_shutdown_timeout = Some(stop_times::shutdown_timeout);
    // The proxy sends a body on straight from the receive buffer, so each buffer costs one system call.
    (plan.limits.buffers, plan.limits.buffer_bytes) = (128, 128 << 10);
    plan.handover = handover;
    // The old process runs for as long as one of its transfers advances.
    plan.upgrade_timeout = Some(option_values::NEVER);
    plan.hot_upgrade = true;
    plan.reload = Some(Box::new(move || reloader.reload()));
    plan.supervisor = Some(supervisor);
    // A server that takes over the address of a stopped `forward-auth` service must not get to approve requests.
    plan.remembers_addresses = false;
    // The balancer's work runs no interpreter, so the stack size of a core is enough.
    plan.work.stack_bytes = 2 << 20;
    let gatherer = plan.metrics.clone();
    let ready = move || {
        let ready = format!("READY balancer http={traffic} admin={admin}{tls} pid={}", std::process::id());
        logs::ready(&ready);
        if uses_connect_check {
            logs::say(Level::Info, CONNECT_CHECK);
        }
    };
    let network = args.sections.is_some().then(|| args.replica.engine.docker_network.clone());
    plan.on_ready = Box::new(move || {
        // During an upgrade, the old process exits as soon as this callback returns, so systemd must learn of the new main
        // process now. An error can be ignored here, because the READY notification then fails too, and that failure is logged.
        let _ = service_manager::notify_main_process();
        access_log::start();
        certificates.start();
        if let Some(network) = &network {
            state.record_start();
            state.follow_containers(network);
        }
        let wait = move || {
            let until = Instant::now() + READY_WAIT_MAX;
            let sum = |cores: &[Metrics], name| cores.iter().map(|core| core.number(name)).sum::<i64>();
            let has_unhealthy = || {
                let cores = gatherer.gather();
                sum(&cores, HEALTHY_REPLICAS_GAUGE) < sum(&cores, REPLICAS_GAUGE)
            };
            while has_unhealthy() && Instant::now() < until {
                std::thread::sleep(Duration::from_millis(5));
            }
            ready();
        };
        // The error can be ignored. If this thread cannot be started, the runtime cannot start its own threads either, and the
        // runtime reports that failure.
        let _ = std::thread::Builder::new().name("ready".into()).spawn(wait);
    });
    // Each core queues its last access log lines when its service is dropped, so the log can be flushed only after `run`
    // returns.
    let result = reactor::run::<Http2<Balancer>>(plan).map(drop);
    access_log::finish();
    result
}

fn be_replica(args: &BeReplica) -> Result<(), ExitError> {
    doctor::before_start(1, 0)?;
    // The demo replica only returns a greeting, so it needs no authentication.
    let ports = Ports::of_child();
    let at = SocketAddr::new(args.listen, args.port);
    let listen = ports.bind("--listen", "hello", at, Guard::Token(false))?;
    let mut plan = RuntimeConfig::new("replica", DemoConfig { listen: listen.into(), id: args.id });
    // One core is enough for a greeting.
    plan.use_one_core(&[], args.id as usize);
    // The replica does little work, so it may run on any free CPU.
    plan.pinned = false;
    (plan.limits.buffers, plan.limits.buffer_bytes) = (256, 4096);
    plan.listen = ports.into_addresses();
    plan.shutdown_timeout = Duration::from_millis(100);
    reactor::run::<DemoReplica>(plan).map(drop)
}
