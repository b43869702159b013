//! Builds the balancer's configuration from the options of `balancer serve`, and rejects options that conflict.

use super::access_log;
use super::command_line::words;
use super::container_cleanup::LABEL;
use super::handling_options::{Replicas, default_buffer_memory, default_file_cache};
use super::option_values::{KeyOption, NEVER};
use super::options::{DEMO_REPLICAS, DriverName, HeaderOptions, HttpsRedirect, Protocol, Serve};
use super::state::State;
use super::stop_times::{QUEUE, StopTimes};
use super::tls::replica_address;
use balancer::{
    AccessLogConfig, AdminConfig, Algorithm, BalancingConfig, ClientIpFrom, Config, Docker, Driver,
    ForwardedHeaders, HashPair, HealthCheck, HealthConfig, KeyFrom, LogSink, REPLICAS_MAX, RING_REPLICAS_MAX,
    ReplicaConfig, Route, Timeouts, TrafficConfig,
};
use cli::network::ports::{Guard, Ports};
use cli::options;
use cli::options::ip_list::IpList;
use cli::process::logs::{self, Level};
use cli::process::service_manager::SOCKET_VARIABLE;
use cli::security::auth;
use machine::Address;
use reactor::ExitError;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::time::Duration;
use web::files::links::{self, Purpose};

/// The image of the demo replica, built by `scripts/image`.
const OWN_IMAGE: &str = "ringwise-replica";

/// The size limit of a seccomp profile. Docker's own has about 20 KiB.
const SECCOMP_KIB_MAX: u64 = 4096;

/// The default range of statuses that pass a health check. It includes redirects, such as one to a login page.
const HEALTHY: (u16, u16) = (200, 399);

/// If the replicas run a user's application and `--health-timeout` is not set, the timeout is at least this long. That allows
/// time for a health page that queries a database.
const HEALTH_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// The default of `--restart-after` is `--response-timeout`, but at least this long. A replica that serves one request at a time cannot
/// answer checks while it works.
const RESTART_AFTER_MIN: Duration = Duration::from_secs(60);

/// The default of `--restart-after` for demo replicas. They have no slow requests, so a demo replica that fails its health
/// checks is hung rather than busy.
const DEMO_RESTART_AFTER: Duration = Duration::from_secs(1);

/// The defaults of `--start-timeout`: first for a demo replica, then for a user's application, which may take longer to load.
const START_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(60));

/// The default of `--replica-max`.
const REPLICA_MAX: u32 = 256;

/// Without `--replica-max`, a replica may have this many stalled transfers in addition to [`REPLICA_MAX`] requests.
const STALLED_MAX: u32 = 1024;

/// Both defaults grow in proportion beyond this many cores.
const BASE_CORES: u32 = 8;

fn default_for_cores(limit: u32, cores: usize) -> u32 {
    limit.max(limit / BASE_CORES * cores as u32)
}

/// The prefix of the environment variables that set Ringwise options. Replicas do not inherit them, because a replica may be
/// a Ringwise program itself.
const OWN_VARIABLES: &str = "RINGWISE_";

impl DriverName {
    /// Returns the option that selects this driver, and a phrase for messages that describes who runs the replicas.
    const fn description(self) -> (&'static str, &'static str) {
        match self {
            Self::Process => ("--driver process", "the balancer starts"),
            Self::Docker => ("--driver docker", "run in Docker"),
            Self::Static => ("--driver static", "somebody else runs"),
        }
    }
}

impl Serve {
    /// Returns each driver-specific option that was given, together with the driver that it applies to.
    fn options_of_drivers(&self) -> impl Iterator<Item = (&'static str, DriverName)> {
        let replica = &self.replica;
        let given = [
            ("--replica-address", DriverName::Static, self.addresses().next().is_some()),
            ("--docker-image", DriverName::Docker, replica.docker_image.is_some()),
            ("--docker-seccomp", DriverName::Docker, replica.docker_seccomp.is_some()),
            ("--replica-command", DriverName::Process, replica.replica_command.is_some()),
        ];
        given.into_iter().filter(|(_, _, is_given)| *is_given).map(|(option, driver, _)| (option, driver))
    }

    /// Returns the value of `--driver`, or else the driver that the driver-specific options imply.
    pub(super) fn driver_name(&self) -> Result<DriverName, ExitError> {
        if let Some(driver) = self.replica.driver {
            return Ok(driver);
        }
        let mut given = self.options_of_drivers();
        let Some((first, driver)) = given.next() else { return Ok(DriverName::Process) };
        match given.find(|(_, other)| *other != driver) {
            None => Ok(driver),
            Some((option, other)) => Err(ExitError::misuse(format!(
                "{option} is for replicas that {}, but {first} is for replicas that {}: remove one of these options",
                other.description().1,
                driver.description().1
            ))),
        }
    }

    /// Whether the options specify the command, the image or the addresses for the chosen driver.
    pub(super) fn names_replicas(&self) -> Result<bool, ExitError> {
        Ok(match self.driver_name()? {
            DriverName::Process => self.replica.replica_command.is_some(),
            DriverName::Docker => self.replica.docker_image.is_some(),
            DriverName::Static => self.addresses().next().is_some(),
        })
    }

    /// Returns the kind of the replicas. Without a command, an image or addresses, the demo replicas run, unless these are the options of
    /// a section or there are files to serve.
    pub(super) fn replica_kind(&self, is_section: bool) -> Result<Replicas, ExitError> {
        Ok(match self.replica_protocol {
            _ if !self.names_replicas()? && (is_section || self.handling.directory().is_some()) => {
                Replicas::None
            }
            Protocol::Http1 | Protocol::Http2 => Replicas::Http,
            Protocol::FastCgi => Replicas::FastCgi,
        })
    }

    /// Warns about options that are ignored because they belong to another driver.
    fn warn_of_ignored(&self, driver: DriverName) {
        for (option, other) in self.options_of_drivers().filter(|(_, other)| *other != driver) {
            let (chosen, runner) = (driver.description().0, other.description().1);
            let sentence = format!("{option} is for replicas that {runner}, and is ignored with {chosen}");
            logs::say(Level::Warn, &sentence);
        }
    }

    /// Returns the replica addresses. An empty list or environment variable is parsed as one empty string, which is skipped.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &str> {
        self.replica.replica_address.iter().map(|text| text.trim()).filter(|text| !text.is_empty())
    }

    fn driver(&self) -> Result<Driver, ExitError> {
        let replica = &self.replica;
        let name = self.driver_name()?;
        self.warn_of_ignored(name);
        match name {
            DriverName::Process => {
                let command = match &replica.replica_command {
                    Some(text) => words(text).map_err(|why| misuse("--replica-command", &why))?,
                    None => own_replica()?,
                };
                Ok(Driver::Process { command, ports: replica.replica_ports })
            }
            DriverName::Static => {
                let addresses: Result<Vec<Address>, String> = self.addresses().map(replica_address).collect();
                match addresses.map_err(|why| misuse("--replica-address", &why))? {
                    addresses if addresses.is_empty() => {
                        Err(ExitError::misuse("--driver static needs --replica-address HOST:PORT"))
                    }
                    addresses => Ok(Driver::Static(addresses)),
                }
            }
            DriverName::Docker => Ok(Driver::Docker(Docker {
                socket: replica.engine.docker_socket.as_str().into(),
                image: self.image().into(),
                network: replica.engine.docker_network.as_str().into(),
                port: replica.docker_port,
                label: LABEL.into(),
                seccomp: replica.docker_seccomp.as_deref().map(seccomp).transpose()?,
            })),
        }
    }

    /// Fails if a port would listen on a public address without authentication. Otherwise returns the [`Guard`] to pass to
    /// [`Ports::bind`].
    pub(super) fn check_guard(&self) -> Result<Guard, ExitError> {
        let (ports, guard) = (Ports::new(&self.common), Guard::Token(self.auth_file.is_some()));
        if self.admin_listen.is_empty() {
            return Err(ExitError::misuse("--admin-listen needs at least one address"));
        }
        ports.check("--admin-listen", self.admin_addresses().main(), guard)?;
        // If the configuration file has `[app.NAME]` sections, the traffic port does not serve `/rep`, `/add` and `/rm`, so there is
        // nothing to guard.
        if self.sections.is_none() {
            ports.check("--listen", self.common.main_address(), guard)?;
        }
        Ok(guard)
    }

    pub(super) fn admin_addresses(&self) -> IpList {
        IpList::new(self.admin_listen.iter().copied())
    }

    pub(super) fn image(&self) -> &str {
        self.replica.docker_image.as_deref().unwrap_or(OWN_IMAGE)
    }

    /// Whether the replicas are the built-in demo replicas. Only those are known to answer heartbeat requests.
    fn has_own_replicas(&self, driver: &Driver) -> bool {
        match driver {
            Driver::Process { .. } => self.replica.replica_command.is_none(),
            Driver::Docker(docker) => *docker.image == *OWN_IMAGE,
            Driver::Static(_) => false,
        }
    }

    /// Fails if these settings, whose replicas will run, ask the demo replicas for a protocol that they lack.
    pub(super) fn check_demo_protocol(&self, config: &Config) -> Result<(), ExitError> {
        if !self.has_own_replicas(&config.replicas.driver) {
            Ok(())
        } else if self.replica_protocol != Protocol::Http1 {
            Err(misuse("--replica-protocol", "the built-in demo replicas speak only HTTP/1"))
        } else if config.replicas.has_tls {
            Err(misuse("--replica-tls", "the built-in demo replicas have no TLS"))
        } else {
            Ok(())
        }
    }

    fn health_check(&self, driver: &Driver) -> Result<HealthCheck, ExitError> {
        let health = &self.health;
        let needs_path = [
            ("--health-status", health.health_status.is_some()),
            ("--health-host", health.health_host.is_some()),
        ];
        match (&health.health_path, needs_path.into_iter().find(|(_, is_given)| *is_given)) {
            (Some(path), _) => Ok(HealthCheck::Http {
                path: path.clone(),
                host: health.health_host.clone(),
                statuses: health
                    .health_status
                    .as_ref()
                    .map_or_else(|| vec![HEALTHY], |named| named.0.clone()),
            }),
            (None, Some((option, _))) => Err(ExitError::misuse(format!(
                "{option} applies to HTTP health checks, so it requires --health-path"
            ))),
            (None, None) if self.has_own_replicas(driver) => Ok(HealthCheck::heartbeat()),
            (None, None) => Ok(HealthCheck::Connect),
        }
    }

    fn algorithm(&self) -> Algorithm {
        match self.ring {
            None => Algorithm::Auto,
            Some(Algorithm::Slots512(_)) => {
                Algorithm::Slots512(HashPair::numbered(self.slots512_pair).unwrap_or_default())
            }
            Some(named) => named,
        }
    }

    pub(super) fn timeouts(&self, driver: &Driver) -> Timeouts {
        let timeouts = &self.timeouts;
        // With static replicas, the start timeout only limits how long a request to `/add` waits for the added replicas.
        let is_application = !matches!(driver, Driver::Static(_)) && !self.has_own_replicas(driver);
        let start = if is_application { START_TIMEOUTS.1 } else { START_TIMEOUTS.0 };
        let stop_times = self.stop_times();
        Timeouts {
            head: timeouts.head_timeout,
            body: timeouts.body_timeout,
            connect: timeouts.connect_timeout,
            response: timeouts.response_timeout,
            idle: timeouts.idle_timeout,
            queue: timeouts.queue_timeout.unwrap_or(QUEUE),
            start: timeouts.start_timeout.unwrap_or(start),
            stop: stop_times.replicas,
            worker_stop: stop_times.workers,
            drain: stop_times.requests,
            unhealthy_drain: stop_times.unhealthy,
            websocket_drain: timeouts.websocket_drain_timeout,
            slow_start: timeouts.slow_start,
        }
    }

    pub(super) fn stop_times(&self) -> StopTimes {
        StopTimes::new(self.common.drain_timeout, self.timeouts.stop_timeout)
    }

    /// A user's application runs once by default, because it may have timers, or sessions in its memory.
    fn replica_count(&self, driver: &Driver) -> usize {
        self.replicas.unwrap_or(if self.has_own_replicas(driver) { DEMO_REPLICAS } else { 1 })
    }

    /// Checks that the number of replicas fits the hash ring of `--ring slots512`, the port range and the balancer's own limit.
    fn check_replica_count(&self, driver: &Driver) -> Result<(), ExitError> {
        let (option, count) = match driver {
            Driver::Static(addresses) => ("--replica-address", addresses.len()),
            Driver::Process { .. } | Driver::Docker(_) => ("--replicas", self.replica_count(driver)),
        };
        let has_slots = matches!(self.algorithm(), Algorithm::Slots512(_));
        let (what, max) = match driver {
            _ if has_slots && count > RING_REPLICAS_MAX => {
                ("--ring slots512 has enough slots", RING_REPLICAS_MAX)
            }
            Driver::Process { ports: (first, last), .. } if count <= REPLICAS_MAX => {
                ("--replica-ports has enough ports", usize::from(last - first) + 1)
            }
            _ => ("the balancer has room", REPLICAS_MAX),
        };
        if count > max {
            return Err(ExitError::misuse(format!(
                "{what} for only {max} replicas, but {option} asks for {count}"
            )));
        }
        Ok(())
    }

    /// Returns the configuration without the two logs that require opening a file. [`Serve::access_log`] and
    /// [`Serve::container_output`] provide those.
    pub(super) fn config(
        &self,
        traffic: SocketAddr,
        admin: SocketAddr,
        cores: usize,
    ) -> Result<Config, ExitError> {
        let balancing = self.balancing(cores)?;
        let driver = self.driver()?;
        self.check_replica_count(&driver)?;
        let mut config = Config::new(traffic.into(), admin.into(), driver);
        config.balancing = balancing;
        config.timeouts = self.timeouts(&config.replicas.driver);
        self.configure_health(&mut config.health, &config.replicas.driver)?;
        self.configure_admin(&mut config.admin)?;
        config.rules = self.rules.load(self.key == KeyOption::Cookie)?;
        // Above sections, FastCGI is only their default, so the scripts' directory may be missing.
        let is_default = self.sections.is_some() && self.replica_protocol == Protocol::FastCgi;
        config.handling = self.handling.load(self.replica_kind(is_default)?, false)?;
        self.configure_traffic(&mut config.traffic)?;
        self.configure_replicas(&mut config.replicas)?;
        let has_demo_driver = self.has_own_replicas(&config.replicas.driver);
        let needs_replicas =
            !config.handling.lacks_replicas && !config.rules.redirect_all_of(&Route::default());
        if has_demo_driver && !needs_replicas {
            config.replicas.count = 0;
        }
        config.admin.control_on_traffic_port =
            self.control_on_traffic_port.unwrap_or(has_demo_driver && needs_replicas);
        config.buffers.memory = self.buffer_memory.unwrap_or_else(default_buffer_memory);
        config.buffers.disk = self.buffer_disk as u64;
        config.buffers.file_cache = self.file_cache.unwrap_or_else(default_file_cache);
        config.logs.warn = Some(|sentence| logs::say(Level::Warn, sentence));
        config.logs.inform = Some(|sentence| logs::say(Level::Info, sentence));
        Ok(config)
    }

    fn balancing(&self, cores: usize) -> Result<BalancingConfig, ExitError> {
        let (replica_max, stalled_max) = match self.replica_max {
            Some(0) => return Err(misuse("--replica-max", "it must be at least 1")),
            Some(max) => (max, 0),
            None => (default_for_cores(REPLICA_MAX, cores), default_for_cores(STALLED_MAX, cores)),
        };
        let key = match &self.key {
            KeyOption::Request(from) => from.clone(),
            KeyOption::Cookie => KeyFrom::RequestId,
        };
        let algorithm = self.algorithm();
        if key != KeyFrom::RequestId && algorithm == Algorithm::TwoChoices {
            logs::say(
                Level::Warn,
                "--ring p2c ignores --key, so requests with the same key go to different replicas",
            );
        }
        // If the key identifies a client, a load limit could send some of that client's concurrent requests to a replica that
        // does not hold the client's session. The default is therefore no limit.
        let default_factor = if key.identifies_client() { 0 } else { BalancingConfig::default().load_factor };
        let load_factor = self.load_factor.unwrap_or(default_factor);
        Ok(BalancingConfig { key, algorithm, load_factor, replica_max, stalled_max })
    }

    fn configure_health(&self, health: &mut HealthConfig, driver: &Driver) -> Result<(), ExitError> {
        let options = &self.health;
        if self.replica_protocol == Protocol::FastCgi && options.health_path.is_some() {
            return Err(misuse(
                "--health-path",
                "a FastCGI replica is healthy if it accepts connections, so it has no path",
            ));
        }
        let (timeout, restart_after) = if self.has_own_replicas(driver) {
            (options.health_interval, DEMO_RESTART_AFTER)
        } else {
            (
                options.health_interval.max(HEALTH_TIMEOUT_MIN),
                self.timeouts.response_timeout.max(RESTART_AFTER_MIN),
            )
        };
        health.check = self.health_check(driver)?;
        health.interval = options.health_interval;
        health.timeout = options.health_timeout.unwrap_or(timeout);
        health.restart_after = options.restart_after.or(Some(restart_after)).filter(|after| *after < NEVER);
        health.max_fail = options.max_fail;
        health.eject_after = options.eject_after;
        health.eject_after_5xx = options.eject_after_5xx;
        health.eject_for = options.eject_time;
        Ok(())
    }

    fn configure_admin(&self, admin: &mut AdminConfig) -> Result<(), ExitError> {
        admin.host_names = self.common.host_names();
        admin.operator_tokens = auth::tokens(self.auth_file.as_deref())?;
        admin.tokens = self.logins.tokens(&admin.operator_tokens)?;
        Ok(())
    }

    fn configure_traffic(&self, traffic: &mut TrafficConfig) -> Result<(), ExitError> {
        let HeaderOptions { x_forwarded, forwarded, via, head_max, headers_max } = self.headers;
        traffic.accepts_http2 = self.http2;
        traffic.limits.head_max = head_max;
        traffic.limits.target_max = head_max;
        traffic.limits.fields_max = headers_max;
        traffic.trusted_proxies = self.trusted_proxy.clone();
        traffic.client_ip_from = self.client_ip_from.clone();
        if self.trusted_proxy.is_empty() && self.client_ip_from != ClientIpFrom::XForwardedFor {
            return Err(ExitError::misuse(
                "--client-ip-from needs --trusted-proxy, which lists the proxies that report addresses",
            ));
        }
        traffic.forwarded_headers = ForwardedHeaders { x_forwarded, forwarded, via };
        traffic.https_redirect = self.https_redirect()?;
        traffic.allows_plain_hosts =
            self.https_redirect == Some(HttpsRedirect::Off) && self.second_port().is_some();
        Ok(())
    }

    fn configure_replicas(&self, replicas: &mut ReplicaConfig) -> Result<(), ExitError> {
        replicas.count = self.replica_count(&replicas.driver);
        replicas.has_default_count = self.replicas.is_none()
            && !matches!(replicas.driver, Driver::Static(_))
            && !self.has_own_replicas(&replicas.driver);
        replicas.start_batch = usize::from(self.start_batch);
        replicas.stop_signal = self.replica.stop_signal;
        replicas.resolve_interval = self.replica.resolve_interval;
        replicas.shows_output = self.replica.replica_command.is_some();
        replicas.has_tls = self.has_replica_tls()?;
        replicas.trust = self.replica_trust();
        replicas.has_http2 = self.replica_protocol == Protocol::Http2;
        Ok(())
    }

    /// Returns the sink for the output of containers. There is a sink if the configuration file has `[app.NAME]` sections, or
    /// if the replicas are containers of a user's image. Otherwise returns `None`.
    pub(super) fn container_output(&self, state: &State) -> Result<Option<LogSink>, ExitError> {
        if self.sections.is_some() {
            return Ok(Some(state.container_sink(access_log::replica_sink()?)));
        }
        let has_containers = self.driver_name()? == DriverName::Docker && self.image() != OWN_IMAGE;
        has_containers.then(access_log::replica_sink).transpose()
    }

    /// Opens the access log, if one is configured. This may start its writer thread.
    pub(super) fn access_log(&self) -> Result<Option<AccessLogConfig>, ExitError> {
        let Some(named) = &self.log.access_log else { return Ok(None) };
        let fields = &self.log.access_log_fields;
        Ok(Some(AccessLogConfig {
            format: self.log.access_log_format,
            sample: self.log.access_log_sample,
            fields: (!fields.is_empty()).then(|| fields[..].into()),
            statuses: self.log.access_log_status.clone().map(|statuses| statuses.0),
            sink: access_log::sink(named)?,
        }))
    }
}

fn misuse(option: &str, why: &str) -> ExitError {
    ExitError::misuse(format!("{option}: {why}"))
}

/// Returns the environment that replicas inherit. It omits Ringwise's own variables, systemd's notification socket, and
/// variables that are not valid UTF-8.
pub(super) fn replica_env() -> Vec<(Box<str>, Box<str>)> {
    let text = |text: OsString| text.into_string().ok().map(String::into_boxed_str);
    let all = std::env::vars_os().filter_map(|(name, value)| Some((text(name)?, text(value)?)));
    let is_own = |name: &str| name.starts_with(OWN_VARIABLES) || name == SOCKET_VARIABLE;
    all.filter(|(name, _)| !is_own(name)).collect()
}

/// Returns the contents of a seccomp profile, because the Docker Engine expects the JSON itself and not a path.
fn seccomp(named: &str) -> Result<Box<str>, ExitError> {
    if named == "unconfined" {
        return Ok(named.into());
    }
    let bytes = links::read(named.as_ref(), Purpose::Configure, SECCOMP_KIB_MAX)
        .map_err(|error| ExitError::misuse(format!("--docker-seccomp {named}: {error}")))?;
    let text = cli::text::decode(&bytes)
        .map_err(|why| ExitError::misuse(format!("--docker-seccomp {named}: {why}")))?;
    match serde_json::from_str::<serde_json::Value>(&text) {
        Ok(profile) => Ok(profile.to_string().into()),
        Err(error) => Err(ExitError::misuse(format!(
            "--docker-seccomp {named} is not a valid seccomp profile: {error}"
        ))),
    }
}

/// Returns the command that starts a demo replica.
fn own_replica() -> Result<Vec<Box<str>>, ExitError> {
    let words = ["replica", "--listen", "{host}", "--port", "{port}", "--id", "{id}"];
    Ok(std::iter::once(options::own_program()?).chain(words.map(Into::into)).collect())
}
