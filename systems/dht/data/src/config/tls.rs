//! The TLS settings that the service needs. The runtime handles encryption, so the service only has to give TLS clients addresses that they
//! can use.

use rkyv::{Archive, Deserialize, Serialize};

/// Describes the TLS that the runtime provides on this node's ports. The default describes a node without TLS.
#[derive(Clone, Debug, Default)]
pub struct TlsSetup {
    /// The port on which TLS clients are accepted. If the node has no plaintext port, this is the same port as in `Network::resp`.
    pub port: Option<u16>,
    /// The address of this node that is announced to TLS clients.
    pub announced: TlsAddress,
    /// For each entry of `Config::nodes`, the address that is announced to TLS clients.
    pub nodes: Vec<TlsAddress>,
    /// Whether this node uses TLS when it forwards requests to the other nodes in `Config::nodes`.
    pub dials_nodes: bool,
    /// Further parameters that CONFIG GET reports, such as `tls-cert-file`.
    pub parameters: Vec<(&'static str, String)>,
}

/// A node's address for TLS clients. If the host or the port is `None`, the value for plain clients is used.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsAddress {
    /// A host name that the node's certificate contains.
    pub host: Option<String>,
    /// The node's TLS port.
    pub port: Option<u16>,
}

impl TlsAddress {
    /// Creates an address from an optional host and an optional port.
    #[must_use]
    pub fn new(host: Option<String>, port: Option<u16>) -> Self {
        Self { host, port }
    }
}

impl TlsSetup {
    /// Returns the host name to expect in the certificate of the node at `index` in `Config::nodes`.
    pub fn node_host(&self, index: usize) -> Option<&str> {
        self.nodes.get(index)?.host.as_deref()
    }
}
