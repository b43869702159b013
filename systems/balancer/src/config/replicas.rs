//! How replicas are started and reached.

use machine::{Address, Signal, Trust};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The replicas of one application.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// How replicas are run.
    pub driver: Driver,
    /// The initial number of replicas.
    pub count: usize,
    /// Whether `count` is only the default for a user's command or image, so that a running application keeps its number.
    pub has_default_count: bool,
    /// The maximum number of replicas that start or stop concurrently.
    pub start_batch: usize,
    /// The signal that stops a replica's process.
    pub stop_signal: Signal,
    /// How often the names of static replicas are looked up again.
    pub resolve_interval: Duration,
    /// The working directory of processes. By default, they inherit the balancer's.
    pub directory: Option<Box<str>>,
    /// The directory for the Unix sockets of processes whose command contains `{socket}`. A socket is named `ID.sock`.
    pub socket_directory: Option<Box<str>>,
    /// The part of the balancer's environment that processes inherit. Server-wide.
    pub inherited_variables: Vec<(Box<str>, Box<str>)>,
    /// Environment variables for processes and containers. They override the inherited ones.
    pub variables: Vec<(Box<str>, Box<str>)>,
    /// The absolute paths that processes of the balancer's own user must not see, unless they [need them](super::Host::hidden_paths).
    pub hidden_paths: Vec<Box<str>>,
    /// Whether `/bin/bash` exists. Bash is used to start a process that has an environment variable with a name such as
    /// `server.port`, because `/bin/sh` may drop that variable. Server-wide.
    pub has_bash: bool,
    /// Whether processes write their output to the balancer's standard error. If false, the output is discarded.
    pub shows_output: bool,
    /// Whether requests and health checks use TLS. A reload does not change this setting.
    pub has_tls: bool,
    /// The settings with which the certificates of replicas are verified.
    pub trust: Trust,
    /// Whether requests and HTTP health checks use HTTP/2. A reload does not change this setting.
    pub has_http2: bool,
}

impl ReplicaConfig {
    pub(super) fn new(driver: Driver) -> Self {
        Self {
            driver,
            count: 3,
            has_default_count: false,
            start_batch: 10,
            stop_signal: Signal::Terminate,
            resolve_interval: Duration::from_secs(5),
            directory: None,
            socket_directory: None,
            inherited_variables: Vec::new(),
            variables: Vec::new(),
            hidden_paths: Vec::new(),
            has_bash: false,
            shows_output: false,
            has_tls: false,
            trust: Trust::default(),
            has_http2: false,
        }
    }
}

/// How replicas are run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Driver {
    /// The balancer runs them as child processes.
    Process {
        /// The program and its arguments. The placeholders `{port}`, `{host}` and `{id}` are substituted.
        command: Vec<Box<str>>,
        /// The inclusive range of ports that may be assigned to replicas.
        ports: (u16, u16),
    },
    /// The replicas are managed externally. Each IP address is one replica. A host name that resolves to several
    /// addresses therefore stands for several replicas.
    Static(Vec<Address>),
    /// A Docker Engine runs them as containers.
    Docker(Docker),
}

impl Driver {
    /// Whether the replicas are processes that listen on Unix sockets.
    #[must_use]
    pub fn has_sockets(&self) -> bool {
        matches!(self, Self::Process { command, .. } if command.iter().any(|word| word.contains("{socket}")))
    }

    /// Whether `written` is one of the configured addresses of static replicas. Host names are compared without resolving them.
    pub(crate) fn has_address(&self, written: &Address) -> bool {
        matches!(self, Self::Static(addresses) if addresses.contains(written))
    }
}

/// The settings of the Docker driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Docker {
    /// The engine's unix socket.
    pub socket: Box<str>,
    /// The image of a replica.
    pub image: Box<str>,
    /// The replicas' network. It is created if it does not exist.
    pub network: Box<str>,
    /// The port on which a replica listens in its container.
    pub port: u16,
    /// The name of the label that marks the balancer's containers, so that the balancer can find them after a restart.
    /// The label's value is the network's name.
    pub label: Box<str>,
    /// The seccomp profile that replaces the engine's default. The value is either the text of a profile or
    /// `unconfined`. From Docker 25 on, the default profile forbids io_uring.
    pub seccomp: Option<Box<str>>,
}

/// Parses an address in the display format of [`Address`].
#[must_use]
pub fn parse_address(text: &str) -> Address {
    // If a port number follows the prefix, as in `unix:80`, then `unix` is a host name and the text is not a socket path.
    if let Some(path) = text.strip_prefix("unix:").filter(|path| path.parse::<u16>().is_err()) {
        return Address::Unix(path.into());
    }
    match text.parse() {
        Ok(ip) => Address::Ip(ip),
        Err(_) => match text.rsplit_once(':') {
            Some((host, port)) => Address::Name(host.into(), port.parse().unwrap_or(0)),
            None => Address::Name(text.into(), 0),
        },
    }
}
