//! The subcommands and options of `balancer`. `config.rs` turns the options of `serve` into a configuration.

use super::acme::AcmeOptions;
use super::command_options::{AppCommand, CheckOptions};
use super::container_cleanup::Sweep;
use super::handling_options::HandlingOptions;
use super::option_values::{
    KeyOption, Statuses, buffer_memory, client_ip_from, delay, factor, head_size, header_count, health_host,
    interval, key, network, path, ports, signal, statuses, timeout,
};
use super::route_options::RouteKeys;
use super::rule_options::RuleOptions;
use super::stop_times::with_drain_help;
use balancer::{
    AccessLogFormat, Algorithm, ClientIpFrom, HashPair, Lifecycle, LogField, Matcher, Route, Sample,
};
use clap::{ArgAction, Args, Parser, Subcommand, ValueEnum};
use cli::network::ports::MainPort;
use cli::options::sections::Place;
use cli::options::values::{self, one_of};
use cli::options::{self, Common};
use cli::security::login_options::LoginOptions;
use cli::security::tls_options::{AcceptOptions, DialOptions};
use machine::{Command, Signal};
use reactor::ExitError;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;
use web::Network;

/// The default number of demo replicas.
pub(super) const DEMO_REPLICAS: usize = 3;

#[derive(Parser)]
#[command(name = "balancer", version = env!("RINGWISE_VERSION"), about = "An HTTP load balancer that starts and supervises its replicas")]
pub(super) struct Cli {
    #[command(subcommand)]
    pub(super) what: Action,
}

#[derive(Subcommand)]
pub(super) enum Action {
    /// Serve in the foreground until SIGTERM
    Serve(Box<Serve>),
    #[command(flatten)]
    App(Box<AppCommand>),
    /// Run the demo replica that `serve` starts by default; it responds with a greeting
    Replica(BeReplica),
    /// Remove Docker containers and networks that a killed balancer left behind
    Sweep(Engine),
    /// Check whether `serve --config FILE` would start, and print what it would run
    Check(CheckOptions),
    /// Check that this machine meets the requirements, and print the command that fixes each problem
    Doctor(cli::doctor::Certificates),
}

/// Options that select the Docker Engine and network.
#[derive(Args, Clone)]
pub(super) struct Engine {
    /// Socket of the Docker Engine, for --driver docker
    #[arg(long, env = "RINGWISE_DOCKER_SOCKET", default_value = "/var/run/docker.sock", value_name = "PATH")]
    pub(super) docker_socket: String,
    /// Docker network of the replicas. `balancer serve` creates it if it does not exist
    #[arg(long, env = "RINGWISE_DOCKER_NETWORK", default_value = "ringwise")]
    pub(super) docker_network: String,
}

impl Engine {
    pub(super) fn sweep(&self) -> Sweep {
        Sweep { socket: self.docker_socket.clone().into(), network: self.docker_network.clone() }
    }

    /// Returns the command that the supervisor runs after the balancer has exited or been killed.
    pub(super) fn last_act(&self) -> Result<Command, ExitError> {
        let words =
            ["sweep", "--docker-socket", &self.docker_socket, "--docker-network", &self.docker_network];
        let args = words.into_iter().map(Into::into).collect();
        Ok(Command { program: options::own_program()?, args, ..Command::default() })
    }
}

#[derive(Args)]
pub(super) struct BeReplica {
    /// Address or host name to listen on
    #[arg(long, env = "RINGWISE_LISTEN", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST), value_name = "HOST",
          value_parser = values::host)]
    pub(super) listen: IpAddr,
    /// Port to listen on
    #[arg(long, env = "RINGWISE_PORT", default_value_t = 5000)]
    pub(super) port: u16,
    /// Replica number shown in the greeting
    #[arg(long, env = "RINGWISE_ID", default_value_t = 1)]
    pub(super) id: u64,
}

#[derive(Args, Clone)]
#[command(mut_args = with_drain_help)]
pub(super) struct Serve {
    #[command(flatten)]
    pub(super) common: Common,
    /// Port for client traffic; 0 picks a free port, shown in the READY line, and `none` leaves only --tls-port
    /// [default: 5000, or 80 with --acme-email]
    #[arg(long, env = "RINGWISE_PORT")]
    pub(super) port: Option<MainPort>,
    /// Port for the status page, /explain, /distribution, /metrics and /healthz
    #[arg(long, env = "RINGWISE_ADMIN_PORT", default_value_t = 5001)]
    pub(super) admin_port: u16,
    /// Accept HTTP/2 from clients: negotiated on TLS connections, and with prior knowledge on plain connections
    #[arg(long, env = "RINGWISE_HTTP2", default_value = "on", action = ArgAction::Set, value_name = "on|off", value_parser = one_of(SWITCH))]
    pub(super) http2: bool,
    /// Memory for the buffered requests and responses of all connections, at least 16mb. Transfers slow down once a quarter of it
    /// is in use, and clients are disconnected if it is exceeded [default: 192mb, or at most 3/8 of the memory limit]
    #[arg(long, env = "RINGWISE_BUFFER_MEMORY", value_name = "BYTES", value_parser = buffer_memory)]
    pub(super) buffer_memory: Option<usize>,
    /// Disk space for buffered requests and responses, in the state directory. Requests may use this much even if responses already do.
    /// Further bodies are streamed, but the largest request body without a length gets status 413 or 503
    #[arg(long, env = "RINGWISE_BUFFER_DISK", default_value = "1gb", value_name = "BYTES", value_parser = values::size)]
    pub(super) buffer_disk: usize,
    /// Memory for small static files and compressed ones, over all cores; 0 turns the cache off [default: 64mb, or at most a sixteenth of
    /// the container's memory]
    #[arg(long, env = "RINGWISE_FILE_CACHE", value_name = "BYTES", value_parser = values::size)]
    pub(super) file_cache: Option<usize>,
    /// Addresses or host names that the admin port listens on. Repeatable
    #[arg(long, env = "RINGWISE_ADMIN_LISTEN", default_value = "127.0.0.1", value_delimiter = ',', value_name = "HOST",
          value_parser = values::host)]
    pub(super) admin_listen: Vec<IpAddr>,
    /// File of bearer tokens, one per line. Control requests, such as those that add or remove replicas, then need one of the
    /// tokens, unless they come from the balancer's user or root on this machine. Proxied requests never need a token
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    pub(super) auth_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) logins: LoginOptions,
    #[command(flatten)]
    pub(super) tls: AcceptOptions,
    #[command(flatten)]
    pub(super) acme: AcmeOptions,
    /// Redirect plain requests to HTTPS with status 308 (on) or 301, for the hosts that have a certificate [default: on
    /// with --acme-email, otherwise off]
    #[arg(
        long,
        env = "RINGWISE_HTTPS_REDIRECT",
        value_name = "on|off|301",
        hide_possible_values = true,
        ignore_case = true
    )]
    pub(super) https_redirect: Option<HttpsRedirect>,
    /// Hide the balancer's tokens, private keys and saved versions from processes that run as its user, if the machine allows it
    #[arg(long, env = "RINGWISE_HIDE_KEYS", default_value = "on", action = ArgAction::Set, value_name = "on|off",
          hide_possible_values = true, value_parser = clap::builder::BoolishValueParser::new())]
    pub(super) hide_keys: bool,
    /// Connect to all replicas with TLS, and verify their certificates. An `https://` in --replica-address implies this. An application's
    /// section can set its own --tls-ca, --tls-server-name and --tls-client-cert
    #[arg(long, env = "RINGWISE_REPLICA_TLS")]
    pub(super) replica_tls: bool,
    /// Protocol of requests and HTTP health checks to replicas. gRPC needs http2, and php-fpm needs fastcgi
    #[arg(long, env = "RINGWISE_REPLICA_PROTOCOL", default_value = "http1", value_name = "PROTOCOL", value_parser = one_of(PROTOCOLS))]
    pub(super) replica_protocol: Protocol,
    #[command(flatten)]
    pub(super) dial: DialOptions,
    /// Trusted proxies in front of the balancer, each given as an address, a host name or a network (10.0.0.0/8). Forwarding
    /// headers (X-Forwarded-..., Forwarded, Via) from these proxies are passed to replicas. Forwarding headers from any other
    /// sender are replaced
    #[arg(long, env = "RINGWISE_TRUSTED_PROXY", value_name = "CIDR", value_delimiter = ',',
          value_parser = network)]
    pub(super) trusted_proxy: Vec<Network>,
    /// Where a trusted proxy reports the visitor's address: in a header, such as X-Real-IP, CF-Connecting-IP or Forwarded, or with
    /// proxy-protocol (the PROXY protocol, version 1 or 2). No other header then decides the address
    #[arg(long, env = "RINGWISE_CLIENT_IP_FROM", default_value = "X-Forwarded-For", value_name = "HEADER|proxy-protocol",
          value_parser = client_ip_from)]
    pub(super) client_ip_from: ClientIpFrom,
    /// Whether a balancer without sections serves /rep, /add and /rm on the traffic port as well as on the admin port [default: on for
    /// the built-in demo replicas, otherwise off]
    #[arg(long, env = "RINGWISE_CONTROL_ON_TRAFFIC_PORT", value_name = "on|off", value_parser = one_of(SWITCH))]
    pub(super) control_on_traffic_port: Option<bool>,
    /// The part of a request that selects its replica: request-id (no affinity), path, client-ip, header:NAME or cookie (set by the
    /// balancer)
    #[arg(long, env = "RINGWISE_KEY", default_value = "request-id", value_parser = key)]
    pub(super) key: KeyOption,
    /// Balancing algorithm. rendezvous and maglev hash the request's --key. slots512 is a 512-slot hash ring, meant only for comparison.
    /// p2c ignores the key and picks the less loaded of two replicas [default: rendezvous for up to 64 replicas, maglev for more]
    #[arg(long, env = "RINGWISE_RING", value_parser = one_of(RINGS))]
    pub(super) ring: Option<Algorithm>,
    /// Which hash functions --ring slots512 uses: 0, 1 or 2
    #[arg(long, env = "RINGWISE_SLOTS512_PAIR", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..3))]
    pub(super) slots512_pair: u8,
    /// Maximum load of a replica, as a multiple of the mean load. When a replica is at this limit, its requests go to other
    /// replicas, regardless of their key. 0 means no limit [default: 0 with --key client-ip or header:NAME, otherwise 1.25]
    #[arg(long, env = "RINGWISE_LOAD_FACTOR", value_parser = factor)]
    pub(super) load_factor: Option<u32>,
    /// Initial number of replicas, up to 1024 [default: 1, or 3 for the built-in demo replicas]
    #[arg(long, env = "RINGWISE_REPLICAS")]
    pub(super) replicas: Option<usize>,
    /// Maximum number of requests in flight to one replica.
    /// Further requests are queued [default: 256 or 32 per core if that is more, not counting open streams and stalled transfers]
    #[arg(long, env = "RINGWISE_REPLICA_MAX", value_name = "COUNT")]
    pub(super) replica_max: Option<u32>,
    /// Maximum number of replicas that are started at the same time. The same limit applies to stopping replicas, except at
    /// shutdown, which stops all replicas together
    #[arg(long, env = "RINGWISE_START_BATCH", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) start_batch: u16,
    #[command(flatten)]
    pub(super) replica: ReplicaOptions,
    #[command(flatten)]
    pub(super) health: HealthOptions,
    #[command(flatten)]
    pub(super) timeouts: TimeoutOptions,
    #[command(flatten)]
    pub(super) headers: HeaderOptions,
    #[command(flatten)]
    pub(super) rules: RuleOptions,
    #[command(flatten)]
    pub(super) handling: HandlingOptions,
    #[command(flatten)]
    pub(super) log: AccessLogOptions,
    /// Directory for the versions and output of applications, and for certificates [default: --data, or else one subdirectory per
    /// configuration file under the first that applies: $STATE_DIRECTORY, `$XDG_STATE_HOME/ringwise/balancer`, /var/lib/ringwise/balancer
    /// (for root), ~/.local/state/ringwise/balancer]
    #[arg(long, env = "RINGWISE_STATE_DIRECTORY", value_name = "DIR")]
    pub(super) state_directory: Option<PathBuf>,
    /// Pattern of files with further `[app.NAME]` sections, such as `sites/*.toml`. A relative pattern starts at the directory of the
    /// configuration file. Repeatable
    #[arg(long, env = "RINGWISE_INCLUDE", value_name = "PATTERN")]
    pub(super) include: Vec<String>,
    /// Allow a reload or a hot upgrade that removes every site
    #[arg(long, env = "RINGWISE_ALLOW_NO_SITES")]
    pub(super) allow_no_sites: bool,
    /// The `[app.NAME]` sections. `None` means that there are neither sections nor includes, and the top-level options describe a single
    /// application.
    #[arg(skip)]
    pub(super) sections: Option<Vec<Section>>,
}

/// An `[app.NAME]` section of the configuration file.
#[derive(Clone)]
pub(super) struct Section {
    pub(super) place: Place,
    pub(super) route: Route,
    pub(super) routes: Vec<RouteSection>,
    pub(super) lifecycle: Lifecycle,
    /// The application's options: a copy of the top-level options, overridden by the keys that the section sets.
    pub(super) args: Serve,
}

/// A `[[app.NAME.route]]` table.
#[derive(Clone)]
pub(super) struct RouteSection {
    pub(super) place: Place,
    pub(super) keys: RouteKeys,
    pub(super) matcher: Matcher,
    /// A copy of the application's options, overridden by the keys that the route sets.
    pub(super) args: Serve,
}

/// Options for how replicas are run.
#[derive(Args, Clone)]
pub(super) struct ReplicaOptions {
    /// How replicas are run: as child processes, as Docker containers, or externally (static) [default: static with
    /// --replica-address, docker with --docker-image, otherwise process]
    #[arg(long, env = "RINGWISE_DRIVER")]
    pub(super) driver: Option<DriverName>,
    /// Command that starts a replica on {port}. {host} and {id} are substituted too, and PORT and HOST are set in its
    /// environment. With {socket}, the replica listens on a Unix socket at that path instead [default: balancer replica]
    #[arg(long, env = "RINGWISE_REPLICA_COMMAND", value_name = "COMMAND")]
    pub(super) replica_command: Option<String>,
    /// Working directory of replica processes [default: the balancer's]
    #[arg(long, env = "RINGWISE_REPLICA_DIRECTORY", value_name = "DIR")]
    pub(super) replica_directory: Option<PathBuf>,
    /// File with environment variables for replica processes and containers, as NAME=VALUE lines
    #[arg(long, env = "RINGWISE_REPLICA_ENV_FILE", value_name = "FILE")]
    pub(super) replica_env_file: Option<PathBuf>,
    /// Range of ports to assign to replicas
    #[arg(long, env = "RINGWISE_REPLICA_PORTS", default_value = "20000-29999", value_parser = ports)]
    pub(super) replica_ports: (u16, u16),
    /// Address or URL of an externally managed replica; `https://` selects TLS. If a host name resolves to several
    /// addresses, each one is a replica. A Unix socket is written as unix:PATH. Repeatable
    #[arg(long, env = "RINGWISE_REPLICA_ADDRESS", value_name = "HOST:PORT", value_delimiter = ',')]
    pub(super) replica_address: Vec<String>,
    /// Interval at which host names in --replica-address are resolved again; at least 10ms
    #[arg(long, env = "RINGWISE_RESOLVE_INTERVAL", default_value = "5s", value_parser = interval)]
    pub(super) resolve_interval: Duration,
    #[command(flatten)]
    pub(super) engine: Engine,
    /// Docker image for replicas [default: ringwise-replica]
    #[arg(long, env = "RINGWISE_DOCKER_IMAGE")]
    pub(super) docker_image: Option<String>,
    /// Seccomp profile for replica containers, or unconfined [default: Docker's own profile, which blocks io_uring in
    /// Docker 25 and later]
    #[arg(long, env = "RINGWISE_DOCKER_SECCOMP", value_name = "FILE|unconfined")]
    pub(super) docker_seccomp: Option<String>,
    /// Port that a replica listens on inside its container
    #[arg(long, env = "RINGWISE_DOCKER_PORT", default_value_t = 5000, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) docker_port: u16,
    /// Signal that stops a replica or a worker
    #[arg(long, env = "RINGWISE_STOP_SIGNAL", default_value = "TERM", value_parser = signal)]
    pub(super) stop_signal: Signal,
}

/// Options for health checks and ejection.
#[derive(Args, Clone)]
pub(super) struct HealthOptions {
    /// Path to request in health checks. Without it, a replica is healthy if it accepts connections
    #[arg(long, env = "RINGWISE_HEALTH_PATH", value_name = "PATH", value_parser = path)]
    pub(super) health_path: Option<Box<str>>,
    /// HTTP statuses that pass a health check: one status, a range, or a comma-separated list of these [default:
    /// 200-399]
    #[arg(long, env = "RINGWISE_HEALTH_STATUS", value_name = "STATUS", value_parser = statuses)]
    pub(super) health_status: Option<Statuses>,
    /// Host header of health checks [default: the replica's address, then the application's host]
    #[arg(long, env = "RINGWISE_HEALTH_HOST", value_name = "NAME", value_parser = health_host)]
    pub(super) health_host: Option<Box<str>>,
    /// Interval between health checks; at least 10ms
    #[arg(long, env = "RINGWISE_HEALTH_INTERVAL", default_value = "1s", value_parser = interval)]
    pub(super) health_interval: Duration,
    /// Timeout of a health check; at least 10ms [default: the longer of 3s and --health-interval; for the built-in demo replicas,
    /// --health-interval]
    #[arg(long, env = "RINGWISE_HEALTH_TIMEOUT", value_parser = interval)]
    pub(super) health_timeout: Option<Duration>,
    /// Time that a process or container may stay unhealthy before it is restarted; 0 for never [default: the longer of 60s and
    /// --response-timeout; for the built-in demo replicas, 1s]
    #[arg(long, env = "RINGWISE_RESTART_AFTER", value_parser = timeout)]
    pub(super) restart_after: Option<Duration>,
    /// Number of consecutive failed health checks after which a replica is unhealthy and gets no new requests
    #[arg(long, env = "RINGWISE_MAX_FAIL", default_value_t = 2, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) max_fail: u32,
    /// Temporarily eject a replica after this many consecutive connection failures; 0 for never
    #[arg(long, env = "RINGWISE_EJECT_AFTER", default_value_t = 5, value_name = "COUNT")]
    pub(super) eject_after: u32,
    /// Temporarily eject a replica after this many consecutive responses with status 500 or higher; 0 for never
    #[arg(long, env = "RINGWISE_EJECT_AFTER_5XX", default_value_t = 0, value_name = "COUNT")]
    pub(super) eject_after_5xx: u32,
    /// Duration of a replica's first ejection; at least 10ms. The nth ejection lasts n times this duration, with n capped at 30
    #[arg(long, env = "RINGWISE_EJECT_TIME", default_value = "10s", value_parser = interval)]
    pub(super) eject_time: Duration,
}

/// Timeout options.
#[derive(Args, Clone)]
pub(super) struct TimeoutOptions {
    /// Timeout for receiving a request head, from its first byte to its last; 0 for no limit
    #[arg(long, env = "RINGWISE_HEAD_TIMEOUT", default_value = "10s", value_parser = timeout)]
    pub(super) head_timeout: Duration,
    /// Maximum wait for the next part of a request body; 0 for no limit
    #[arg(long, env = "RINGWISE_BODY_TIMEOUT", default_value = "60s", value_parser = timeout)]
    pub(super) body_timeout: Duration,
    /// Timeout for connecting to a replica; 0 for no limit
    #[arg(long, env = "RINGWISE_CONNECT_TIMEOUT", default_value = "2s", value_parser = timeout)]
    pub(super) connect_timeout: Duration,
    /// Maximum wait for a replica to begin its response after the request was sent, and for each further part of the response;
    /// 0 for no limit
    #[arg(long, env = "RINGWISE_RESPONSE_TIMEOUT", default_value = "60s", value_parser = timeout)]
    pub(super) response_timeout: Duration,
    /// Maximum wait for the next request on an idle connection; 0 for no limit
    #[arg(long, env = "RINGWISE_IDLE_TIMEOUT", default_value = "60s", value_parser = timeout)]
    pub(super) idle_timeout: Duration,
    /// Maximum time that a request is queued while its replica is at --replica-max, or while all replicas are busy or
    /// starting. With 0, such a request gets status 503 immediately [default: 30s, plus the longest stop with stop-first]
    #[arg(long, env = "RINGWISE_QUEUE_TIMEOUT", value_parser = delay)]
    pub(super) queue_timeout: Option<Duration>,
    /// Time within which a new replica must become healthy; at least 10ms [default: 60s with your own command or image,
    /// otherwise 10s]
    #[arg(long, env = "RINGWISE_START_TIMEOUT", value_parser = interval)]
    pub(super) start_timeout: Option<Duration>,
    /// Time between the stop signal and SIGKILL, rounded up to whole seconds for containers; with 0, SIGKILL follows
    /// immediately [default: 90s for workers, otherwise 5s]
    #[arg(long, env = "RINGWISE_STOP_TIMEOUT", value_parser = delay)]
    pub(super) stop_timeout: Option<Duration>,
    /// Period during which a new replica's load limit (--load-factor) grows from a tenth to its full value; 0 for none
    #[arg(long, env = "RINGWISE_SLOW_START", default_value = "1s", value_parser = delay)]
    pub(super) slow_start: Duration,
    /// How long WebSockets and event streams may stay open in a deploy, a hot upgrade or another stop; 0 closes them immediately. A
    /// shutdown or a stop-first deploy does not wait for them for longer than --drain-timeout [default: same as --drain-timeout]
    #[arg(long, env = "RINGWISE_WEBSOCKET_DRAIN_TIMEOUT", value_parser = delay)]
    pub(super) websocket_drain_timeout: Option<Duration>,
}

/// Options for forwarding headers and for the limits of a request head.
#[derive(Args, Clone)]
pub(super) struct HeaderOptions {
    /// Add the X-Forwarded-For, X-Forwarded-Proto and X-Forwarded-Host headers
    #[arg(long, env = "RINGWISE_X_FORWARDED", default_value = "on", action = ArgAction::Set, value_name = "on|off", value_parser = one_of(SWITCH))]
    pub(super) x_forwarded: bool,
    /// Add the Forwarded header
    #[arg(long, env = "RINGWISE_FORWARDED", default_value = "off", action = ArgAction::Set, value_name = "on|off", value_parser = one_of(SWITCH))]
    pub(super) forwarded: bool,
    /// Add the Via header to requests and responses
    #[arg(long, env = "RINGWISE_VIA", default_value = "on", action = ArgAction::Set, value_name = "on|off", value_parser = one_of(SWITCH))]
    pub(super) via: bool,
    /// Maximum size of a request head including its URL, from 64 bytes to 64kb. A larger head gets status 431, or 414 if the
    /// URL alone is too long
    #[arg(long, env = "RINGWISE_HEAD_MAX", default_value = "16kb", value_name = "BYTES", value_parser = head_size)]
    pub(super) head_max: usize,
    /// Maximum number of request headers, from 1 to 1024; a request with more gets status 431
    #[arg(long, env = "RINGWISE_HEADERS_MAX", default_value_t = 100, value_name = "COUNT", value_parser = header_count)]
    pub(super) headers_max: usize,
}

/// Options for the access log.
#[derive(Args, Clone)]
pub(super) struct AccessLogOptions {
    /// Write a line for each request to this file, or to standard output (-)
    #[arg(long, env = "RINGWISE_ACCESS_LOG", value_name = "FILE|-")]
    pub(super) access_log: Option<String>,
    /// Format of the access log
    #[arg(long, env = "RINGWISE_ACCESS_LOG_FORMAT", default_value = "text", value_parser = one_of(LOG_FORMATS))]
    pub(super) access_log_format: AccessLogFormat,
    /// Fraction of requests to log: 1 for all, 1% or 0.01 for every hundredth
    #[arg(long, env = "RINGWISE_ACCESS_LOG_SAMPLE", default_value = "1", value_name = "PART")]
    pub(super) access_log_sample: Sample,
    /// Fields of each line instead of the usual ones, such as time,status,path,total_ms,header:Referer
    #[arg(long, env = "RINGWISE_ACCESS_LOG_FIELDS", value_name = "FIELD", value_delimiter = ',')]
    pub(super) access_log_fields: Vec<LogField>,
    /// Log only requests with these statuses, such as 400-599, and those that got no response
    #[arg(long, env = "RINGWISE_ACCESS_LOG_STATUS", value_name = "STATUS", value_parser = statuses)]
    pub(super) access_log_status: Option<Statuses>,
}

const LOG_FORMATS: &[(&str, &str, AccessLogFormat)] = &[
    ("text", "Combined Log Format, followed by replica, retries and timings", AccessLogFormat::Text),
    ("json", "One JSON object per line", AccessLogFormat::Json),
];

const SWITCH: &[(&str, &str, bool)] = &[("on", "", true), ("off", "", false)];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
    FastCgi,
}

const PROTOCOLS: &[(&str, &str, Protocol)] =
    &[("http1", "", Protocol::Http1), ("http2", "", Protocol::Http2), ("fastcgi", "", Protocol::FastCgi)];

/// The values of `--ring`. The hash functions of `slots512` are selected separately, with `--slots512-pair`.
const RINGS: &[(&str, &str, Algorithm)] = &[
    ("rendezvous", "", Algorithm::Rendezvous),
    ("maglev", "", Algorithm::Maglev),
    ("slots512", "", Algorithm::Slots512(HashPair::Plain)),
    ("p2c", "", Algorithm::TwoChoices),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum DriverName {
    Process,
    Docker,
    Static,
}

/// The value of `--https-redirect`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum HttpsRedirect {
    #[value(aliases = ["true", "yes", "y", "t", "1", "308"])]
    On,
    #[value(aliases = ["false", "no", "n", "f", "0"])]
    Off,
    #[value(name = "301")]
    MovedPermanently,
}

impl HttpsRedirect {
    pub(super) fn status(self) -> Option<u16> {
        match self {
            Self::On => Some(308),
            Self::Off => None,
            Self::MovedPermanently => Some(301),
        }
    }
}
