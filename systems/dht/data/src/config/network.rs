//! The addresses at which a node serves clients, and those that it announces to them.

use crate::config::tls::TlsSetup;
use std::net::{IpAddr, SocketAddr};

/// How clients reach a node. These values cannot change while the service runs.
#[derive(Clone, Debug, Default)]
pub struct Network {
    /// The address on which all cores listen for RESP.
    pub resp: Option<SocketAddr>,
    /// The further addresses on which the runtime listens. `CONFIG GET bind` lists them after the address in `resp`.
    pub other_addresses: Vec<IpAddr>,
    /// The address on which all cores listen for the framed text protocol.
    pub frame: Option<SocketAddr>,
    /// Each core's own RESP address, indexed by core. Empty if cores have no ports of their own.
    pub core_ports: Vec<SocketAddr>,
    /// The address on which all cores serve the status page, metrics and health checks over HTTP.
    pub metrics: Option<SocketAddr>,
    /// The host names that HTTP requests may use in addition to IP addresses. Requests for other hosts are refused.
    pub host_names: Vec<Box<str>>,
    /// Whether cluster clients are directed to the port of the core that owns a slot, or to the port that all cores share.
    pub announce: Announce,
    /// The IP address that is announced to cluster clients. With `None`, the listener's address is announced.
    pub announce_ip: Option<IpAddr>,
    /// The TLS settings of the client ports.
    pub tls: TlsSetup,
}

impl Network {
    /// Returns the port for plain RESP, or 0 if there is none.
    pub(crate) fn plain_port(&self) -> u16 {
        self.resp.map(|at| at.port()).filter(|port| Some(*port) != self.tls.port).unwrap_or(0)
    }
}

/// The owner that CLUSTER SLOTS and related commands report for a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Announce {
    /// The owning core, with its own port.
    #[default]
    Cores,
    /// The node, with the port that all cores share.
    Node,
}
