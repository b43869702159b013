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
    /// A readable description of how the network was created, such as `family=grid&units=64&seed=1`.
    pub label: String,
    /// Whether each unit runs as a separate process. If so, messages between units are sent over sockets.
    pub is_multiprocess: bool,

    /// How long tasks take, and when they are moved.
    pub settings: Settings,
    /// The load balancer, or `None` to move tasks only on request.
    pub balancer: Option<Balancer>,
    /// Timeouts and limits of waves.
    pub limits: WaveLimits,

    /// The addresses on which every core serves the web page and the main HTTP interface, which controls the whole network.
    pub http: Vec<SocketAddr>,
    /// The port at which the runtime serves the main HTTP interface with TLS.
    pub tls_port: Option<u16>,
    /// The listen addresses of units, indexed by unit. Units beyond the end of the list have no address of their own.
    /// Each address is served by its unit's core.
    pub units: Vec<SocketAddr>,

    /// Every request needs one of these tokens. If there are none, access is unrestricted.
    pub tokens: Tokens,
    /// The origins of other web sites whose pages may start waves and read responses.
    pub origins: Vec<Box<str>>,
    /// The host names that requests may use in their `Host` header, in addition to this machine's addresses.
    pub host_names: Vec<Box<str>>,
    /// The hosts, as names or IP addresses, that are allowed to receive the result of an echo over a WebSocket. The client
    /// chooses the address. A client on this machine is also allowed to choose an address on this machine.
    pub receiver_hosts: Vec<Box<str>>,
}
