//! Applies the TLS options of `scheduler up` to its nodes, and keeps the nodes reachable for the client page. The client page is the web
//! server in the `up` process, which forwards requests to the nodes.
//!
//! If the nodes use TLS, tokens or a connection limit, a TCP connection from the page to a node could fail. The page might lack a
//! client certificate that the node accepts, and the node's certificate might not be valid for a local address. Other local
//! clients also share the page's IP address, so they could exhaust the per-address limits on connections and failed logins. The
//! page therefore connects through Unix sockets in a private directory, which is hidden from jobs.

use crate::cluster::ClusterNode;
use cli::process::temporary::TemporaryFolder;
use cli::security::tls_options::AcceptOptions;
use machine::Address;
use reactor::ExitError;

pub(super) struct NodeAccess {
    /// The directory of the sockets, or `None` if the page can use the nodes' TCP ports.
    sockets: Option<TemporaryFolder>,
    /// The arguments that all nodes get.
    shared: Vec<String>,
}

impl NodeAccess {
    pub(super) fn new(
        options: &AcceptOptions,
        requires_tls: bool,
        has_tokens: bool,
    ) -> Result<Self, ExitError> {
        if !has_tokens && !options.has_tls() && options.max_connections_per_address == 0 {
            return Ok(Self { sockets: None, shared: Vec::new() });
        }
        let sockets = TemporaryFolder::new("ringwise-nodes-", 0o700)?;
        let mut shared = options.arguments();
        shared.push(format!("--hide={}", sockets.path().display()));
        // A node that is started with --page-socket opens no extra port for --tls-port=0. The option then only makes the node's
        // HTTP port accept both plain and TLS clients.
        shared.extend((options.has_tls() && !requires_tls).then(|| "--tls-port=0".into()));
        Ok(Self { sockets: Some(sockets), shared })
    }

    /// Returns the address at which the page reaches a node.
    pub(super) fn address(&self, node: &ClusterNode) -> Address {
        self.socket(node).map_or(node.http.into(), |path| Address::Unix(path.into()))
    }

    /// Returns the arguments to add to a node's command line.
    pub(super) fn arguments(&self, node: &ClusterNode) -> impl Iterator<Item = Box<str>> {
        let socket = self.socket(node).map(|path| format!("--page-socket={path}"));
        self.shared.iter().cloned().chain(socket).map(Into::into)
    }

    /// Returns the path of a node's Unix socket, if sockets are used. The file name is the node's HTTP port, so that the node can
    /// be recognized in the page's log.
    fn socket(&self, node: &ClusterNode) -> Option<String> {
        self.sockets.as_ref().map(|folder| format!("{}/{}", folder.path().display(), node.http.port()))
    }
}
