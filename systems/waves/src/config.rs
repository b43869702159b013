//! The network's configuration, which is the same on every core.

use crate::balancing::Balancer;
use crate::settings::Settings;
use crate::topology::Network;
use crate::wave::WaveLimits;
use std::net::SocketAddr;
use std::sync::Arc;
use web::Tokens;

/// The configuration of a network.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The initial units and links.
    pub network: Arc<Network>,
    /// How long tasks take, and when they are moved.
    pub settings: Settings,
    /// The load balancer, or `None` to move tasks only on request.
    pub balancer: Option<Balancer>,
    /// Timeouts and limits of waves.
    pub limits: WaveLimits,
    /// The addresses on which every core serves the web page and the main HTTP interface, which controls the whole network.
    pub http: Vec<SocketAddr>,
    /// The listen addresses of units, indexed by unit. Units beyond the end of the list have no address of their own.
    /// Each address is served by its unit's core.
    pub units: Vec<SocketAddr>,
    /// The origins of other web sites whose pages may start waves and read responses.
    pub origins: Vec<Box<str>>,
    /// The hosts, as names or IP addresses, that are allowed to receive the result of an echo over a WebSocket. The client
    /// chooses the address. A client on this machine is also allowed to choose an address on this machine.
    pub receiver_hosts: Vec<Box<str>>,
    /// Every request needs one of these tokens. If the list is empty, access is unrestricted. Unit processes use the
    /// first token to connect to each other.
    pub tokens: Vec<Box<str>>,
    /// The host names that requests may use in their `Host` header, in addition to this machine's addresses.
    pub host_names: Vec<Box<str>>,
    /// Whether each unit runs as a separate process. If so, messages between units are sent over sockets.
    pub is_multiprocess: bool,
    /// A readable description of how the network was created, such as `family=grid&units=64&seed=1`.
    pub label: String,
}

/// The settings for TLS and logins, which supplement a [`Config`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Security {
    /// The tokens that requests need. This set must include every token in [`Config::tokens`].
    pub tokens: Tokens,
    /// The port at which the runtime serves the main HTTP interface with TLS.
    pub tls_port: Option<u16>,
    /// A private directory with a Unix socket for each process. If it is set, the processes connect to these sockets
    /// instead of each other's ports, so they need no client certificates.
    pub socket_directory: Option<Box<str>>,
    /// Further arguments for the processes of units.
    pub unit_arguments: Vec<Box<str>>,
}

/// A configuration with further settings, for `WavesService<Secured<Config>>` and `MemberService<Secured<MemberConfig>>`.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Secured<C> {
    /// The basic configuration.
    pub config: C,
    /// The settings for TLS and logins, if there are any.
    pub security: Option<Security>,
}

impl<C> From<C> for Secured<C> {
    fn from(config: C) -> Self {
        Self { config, security: None }
    }
}

impl Security {
    /// Returns the path of the Unix socket of process number `member`, or `None` if `socket_directory` is not set.
    #[must_use]
    pub fn socket_of(&self, member: u16) -> Option<Box<str>> {
        self.socket_directory.as_ref().map(|directory| format!("{directory}/{member}").into())
    }
}
