//! Reloads the configuration on SIGHUP or `POST /reload`. A reload parses the original command line and environment again,
//! together with the current contents of the configuration file.
//!
//! Most settings change immediately. The exceptions are the settings for sockets, for threads and for starting replicas, which
//! keep their old values. If the file changes such a setting, a warning reports that the change needs a restart.

use super::acme::CertificateManager;
use super::applications::require_one_usable;
use super::commands::publish_admin_url;
use super::inspection;
use super::options::{Action, Cli, DriverName, ReplicaOptions, Serve};
use super::proxy_protocol::{self, ProxyProtocol};
use super::state::State;
use balancer::{Config, Driver, REMOVES_ALL_SITES};
use cli::options;
use cli::process::logs;
use cli::security::tls_options;
use reactor::ExitError;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::mem::replace;
use std::net::SocketAddr;
use std::sync::Arc;

/// Reloads the configuration. It holds the values with which the program started, to compare them with the new ones.
pub(super) struct Reloader {
    first: Serve,
    driver: Driver,
    state: Arc<State>,
    /// The names of the applications that have a deployed version running, or `None` if the file has never had an `[app.NAME]` section.
    running: Option<BTreeSet<Box<str>>>,
    /// Whether the current configuration serves anything but the demo replicas.
    has_sites: bool,
    /// The pages in the current configuration. If one of them has disappeared, other applications can still be deployed.
    pages: BTreeSet<String>,
    certificates: Arc<CertificateManager>,
    proxy_protocol: Option<Arc<ProxyProtocol>>,
    traffic: SocketAddr,
    admin: SocketAddr,
    cores: usize,
}

impl Reloader {
    pub(super) fn new(
        first: &Serve,
        config: &Config,
        certificates: Arc<CertificateManager>,
        state: &Arc<State>,
        traffic: SocketAddr,
        admin: SocketAddr,
        cores: usize,
    ) -> Self {
        Self {
            first: first.clone(),
            state: state.clone(),
            running: names(config),
            has_sites: config.has_sites,
            driver: config.replicas.driver.clone(),
            pages: BTreeSet::new(),
            certificates,
            proxy_protocol: None,
            traffic,
            admin,
            cores,
        }
    }

    pub(super) fn with_pages(self, pages: BTreeSet<String>) -> Self {
        Self { pages, ..self }
    }

    pub(super) fn with_proxy_protocol(self, proxy_protocol: Option<Arc<ProxyProtocol>>) -> Self {
        Self { proxy_protocol, ..self }
    }

    /// Reads the configuration and returns the settings that can take effect.
    pub(super) fn reload(&mut self) -> Result<Config, ExitError> {
        self.read()
            .map_err(|error| ExitError { sentence: options::environment::explain(&error.sentence), ..error })
    }

    fn read(&mut self) -> Result<Config, ExitError> {
        let Action::Serve(args) = options::again::<Cli>()?.what else {
            return Err(ExitError::misuse("only `balancer serve` can reload its configuration"));
        };
        let mut args = args.with_sections()?;
        let pages = args.rules_of_sections().flat_map(|rules| rules.pages()).collect();
        if args.sections.as_ref().is_some_and(|sections| sections.len() > 1) {
            args.rules_of_sections()
                .for_each(|rules| rules.drop_unreadable_pages(|page| self.pages.contains(page)));
        }
        let is_site_ignored =
            self.running.is_some() && !self.has_sites && args.sections.is_none() && args.has_sites()?;
        if self.running.is_some() {
            // If the last section has been removed, continue with an empty list of applications. With `None`, the balancer would
            // start demo replicas, and would serve `/rep`, `/add` and `/rm` on the traffic port, which may be public.
            args.sections.get_or_insert_default();
        }
        if self.removes_all_sites(&args)? {
            // The replicas of a file without sections would otherwise keep serving, without their access rules.
            args.sections.get_or_insert_default();
        }
        let mut first = self.first.clone();
        if let Some(sections) = &mut args.sections {
            // If the file has `[app.NAME]` sections, changed replica options need no restart, because the next deploy applies
            // them. Only the Docker Engine's options keep their values from start-up.
            first.replica = ReplicaOptions { engine: first.replica.engine.clone(), ..args.replica.clone() };
            sections
                .iter_mut()
                .for_each(|section| section.args.replica.engine = first.replica.engine.clone());
        }
        let drivers = [first.driver_name()?, args.driver_name()?];
        let mut held_back = args.held_back(&first, drivers);
        if is_site_ignored {
            held_back.push(
                "a site without an [app.NAME] section is served only after a restart or SIGUSR2".into(),
            );
        }
        // Keep the original options for starting replicas, so that a replica that is restarted later matches the running ones.
        let addresses = if drivers[0] == drivers[1] { &args.replica } else { &first.replica };
        let signal = if drivers[0] == DriverName::Docker { &first.replica } else { &args.replica };
        args.replica = ReplicaOptions {
            driver: Some(drivers[0]),
            replica_address: addresses.replica_address.clone(),
            resolve_interval: args.replica.resolve_interval,
            stop_signal: signal.stop_signal,
            ..first.replica.clone()
        };
        if args.sections.is_none()
            && replace(&mut args.replica_protocol, first.replica_protocol) != first.replica_protocol
        {
            held_back
                .push("the changed replica-protocol takes effect only after a restart or SIGUSR2".into());
        }
        // The only site may depend on a command that has just been held back.
        self.removes_all_sites(&args)?;
        args.check_tls_is_kept(&first)?;
        proxy_protocol::check_is_kept(&args, &first)?;
        let mut config = args.all_config(
            (self.traffic, self.admin),
            self.cores,
            &self.state,
            &self.running.clone().unwrap_or_default(),
        )?;
        if self.running.as_ref().is_none_or(BTreeSet::is_empty) {
            require_one_usable(&config)?;
        }
        config.logs.container_output = args.container_output(&self.state)?;
        if drivers[0] != DriverName::Static && args.sections.is_none() {
            // The Docker options were restored above, so a difference here means that the contents of the seccomp file have
            // changed.
            if drivers[0] == DriverName::Docker && config.replicas.driver != self.driver {
                held_back.push(
                    "the changed docker-seccomp profile takes effect only after a restart or SIGUSR2".into(),
                );
            }
            config.replicas.driver = self.driver.clone();
        }
        config.needs_restart =
            held_back.iter().map(|note| options::environment::conceal(note).into()).collect();
        let tls_config = args.tls_config()?;
        let plan = args.certificate_plan(&*tls_options::load(tls_config.clone())?)?;
        // These steps come after all checks, so that a failed reload neither creates a log file nor changes certificates.
        if args.sections.is_some() {
            self.state.lock(false)?;
        }
        config.logs.access = args.access_log()?;
        plan.create_store()?;
        args.prepare_hiding();
        self.certificates.replace_files(tls_config)?;
        config.https = self.certificates.apply(plan);
        self.proxy_protocol.iter().for_each(|protocol| protocol.reload(&args));
        if self.running.is_none() && args.sections.is_some() {
            publish_admin_url(&args, self.admin, &self.state);
            self.state.follow_containers(&args.replica.engine.docker_network);
        }
        // Remember the current replica addresses. If a later reload selects another driver, the current driver stays active until a
        // restart, and still needs these addresses.
        self.first.replica.replica_address.clone_from(&args.replica.replica_address);
        for sentence in &config.needs_restart {
            logs::say(logs::Level::Warn, sentence);
        }
        inspection::attach(&mut config, &args, &self.state);
        logs::say(logs::Level::Info, "the configuration was reloaded");
        (self.running, self.pages) = (names(&config), pages);
        self.has_sites = config.has_sites;
        Ok(config)
    }

    /// Returns whether `args` would remove the last site. That is an error unless they allow it, because a failed template or a full disk
    /// leaves an empty file, which is valid.
    fn removes_all_sites(&self, args: &Serve) -> Result<bool, ExitError> {
        let removes_all = self.has_sites && !args.has_sites()?;
        if removes_all && !args.allow_no_sites {
            let error = ExitError::misuse(REMOVES_ALL_SITES);
            return Err(match &args.common.config {
                Some(file) => options::placed(file, error),
                None => error,
            });
        }
        Ok(removes_all)
    }
}

/// Returns the names of the applications that run a version. The next reload uses these names when it cannot read a file that an
/// application's replicas need. If the application is listed, the reload still succeeds, and the current version keeps running.
/// Applications that only redirect or serve files have no running version, so they are omitted.
fn names(config: &Config) -> Option<BTreeSet<Box<str>>> {
    let apps = config.applications.as_ref()?.iter();
    Some(apps.filter(|app| !app.runs_nothing()).map(|app| app.name.clone()).collect())
}

/// Shows a port without `Some(..)` around it.
fn or_none(port: &Option<u16>) -> &dyn Debug {
    match port {
        Some(number) => number,
        None => &"none",
    }
}

impl Serve {
    /// Returns a warning for each option that differs from `first` but cannot change without a restart.
    fn held_back(&self, first: &Self, drivers: [DriverName; 2]) -> Vec<Box<str>> {
        let (new, old) = (&self.common, &first.common);
        let plain_ports = [first, self].map(Self::port);
        let tls_ports = [first, self].map(Self::tls_port);
        let cores = [old.cores(), new.cores()];
        let engines = [&first.replica.engine, &self.replica.engine];
        let images = [first, self].map(Self::image);
        let commands =
            [first, self].map(|each| each.replica.replica_command.as_deref().unwrap_or("balancer replica"));
        let ports =
            [first, self].map(|each| each.replica.replica_ports).map(|(from, to)| format!("{from}-{to}"));
        // A container's stop signal is configured when the container is created, so with the Docker driver, changing the signal
        // needs a restart. The other drivers can change it at any time.
        let signals = [first, self].map(|each| each.replica.stop_signal);
        let signal = if drivers[0] == DriverName::Docker { signals[1] } else { signals[0] };
        let values: [(&str, &dyn Debug, &dyn Debug); 23] = [
            ("listen", &old.addresses(), &new.addresses()),
            ("port", or_none(&plain_ports[0]), or_none(&plain_ports[1])),
            ("tls-port", or_none(&tls_ports[0]), or_none(&tls_ports[1])),
            (
                "max-connections-per-address",
                &first.tls.max_connections_per_address,
                &self.tls.max_connections_per_address,
            ),
            ("admin-listen", &first.admin_addresses(), &self.admin_addresses()),
            ("admin-port", &first.admin_port, &self.admin_port),
            ("cores", &cores[0], &cores[1]),
            ("tcp-keepalive", &old.tcp_keepalive, &new.tcp_keepalive),
            ("spin-us", &old.spin_us, &new.spin_us),
            ("log-level", &old.log_level, &new.log_level),
            ("log-format", &old.log_format, &new.log_format),
            ("driver", &drivers[0], &drivers[1]),
            ("replica-command", &commands[0], &commands[1]),
            ("replica-directory", &first.replica.replica_directory, &self.replica.replica_directory),
            ("replica-env-file", &first.replica.replica_env_file, &self.replica.replica_env_file),
            ("state-directory", &first.state_directory, &self.state_directory),
            ("replica-ports", &ports[0], &ports[1]),
            ("docker-socket", &engines[0].docker_socket, &engines[1].docker_socket),
            ("docker-image", &images[0], &images[1]),
            ("docker-network", &engines[0].docker_network, &engines[1].docker_network),
            ("docker-seccomp", &first.replica.docker_seccomp, &self.replica.docker_seccomp),
            ("docker-port", &first.replica.docker_port, &self.replica.docker_port),
            ("stop-signal", &signals[0], &signal),
        ];
        let shown = values.map(|(name, was, is)| (name, format!("{was:?}"), format!("{is:?}")));
        let held = shown.into_iter().filter(|(_, was, is)| was != is).map(|(name, was, is)| {
            // Anyone who can read `/replicas` sees these warnings, and a command may contain secrets.
            let (was, is) =
                if name == "replica-command" { ("the same", "the new command") } else { (&*was, &*is) };
            format!("{name} stays {was}; changing it to {is} requires a restart or SIGUSR2").into()
        });
        held.collect()
    }
}
