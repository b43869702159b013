//! Routes requests to servers and caches the connections. A connection is opened, or reopened after a failure, only when a
//! request needs it. Each connection failure therefore belongs to one request, and is reported once.

use super::command::{KeyRequest, Verb};
use super::connection::{Connection, connect};
use cli::network::connect::Stream;
use cli::security::auth::Credentials;
use dht::TlsAddress;
use dht::framed_text::write_auth;
use dht::nodes::Nodes;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;
use wire::frame::{Request, write_request};

/// The default timeout for connecting and for each reply.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Servers, and the connections to them.
#[derive(Debug)]
pub(super) struct Servers {
    placement: Placement,
    /// Indexed by node. A single server is node 0.
    connections: Vec<Option<Connection>>,
    /// The timeout for connecting and for each reply.
    pub(super) timeout: Duration,
    /// Sent on each new connection, if set.
    pub(super) credentials: Option<Credentials>,
    pub(super) tls: Option<Tls>,
    /// A reusable buffer for encoding requests.
    request: Vec<u8>,
}

/// The certificates for TLS connections, and the names that the nodes' certificates must contain.
#[derive(Debug)]
pub(crate) struct Tls {
    pub(crate) credentials: Arc<tls::Credentials>,
    /// Indexed by node, and empty for a single server.
    pub(crate) nodes: Vec<TlsAddress>,
}

#[derive(Debug)]
enum Placement {
    One { host: String, port: u16 },
    Table(Nodes),
}

impl Servers {
    /// Sends all keys to one server.
    pub(super) fn one(host: &str, port: u16) -> Self {
        Self::new(Placement::One { host: host.to_owned(), port }, 1)
    }

    /// Sends each key to the node that owns it.
    pub(super) fn table(nodes: Nodes) -> Self {
        let count = nodes.all().len();
        Self::new(Placement::Table(nodes), count)
    }

    fn new(placement: Placement, count: usize) -> Self {
        let connections = std::iter::repeat_with(|| None).take(count).collect();
        Self {
            placement,
            connections,
            timeout: DEFAULT_TIMEOUT,
            credentials: None,
            tls: None,
            request: Vec::new(),
        }
    }

    /// Sends a request to the server that owns its key, and waits for the reply.
    ///
    /// # Errors
    /// Returns a message if the server is unreachable or does not reply. The request may or may not have been executed.
    pub(super) fn send(&mut self, request: KeyRequest<'_>) -> Result<Vec<u8>, String> {
        let node = match &self.placement {
            Placement::One { .. } => 0,
            Placement::Table(nodes) => usize::from(nodes.node_of(request.key).0),
        };
        self.request.clear();
        write_request(&mut self.request, wire(request));
        let mut connection = match self.connections[node].take() {
            Some(connection) => connection,
            None => self.open(node).map_err(|error| self.connect_error(node, &error))?,
        };
        let reply = connection.send(&self.request).map_err(|error| self.request_error(node, &error))?;
        self.connections[node] = Some(connection);
        Ok(reply)
    }

    fn open(&self, node: usize) -> io::Result<Connection> {
        let to: Vec<SocketAddr> = match &self.placement {
            Placement::One { host, port } => (host.as_str(), *port).to_socket_addrs()?.collect(),
            Placement::Table(nodes) => vec![nodes.all()[node].frame],
        };
        let tls = self.tls.as_ref().map(|tls| &*tls.credentials);
        let stream = Stream::new(connect(to, self.timeout)?, &self.server_name(node), tls)?;
        let mut connection = Connection::new(stream);
        if let Some(credentials) = &self.credentials {
            let mut request = Vec::new();
            write_auth(&mut request, &credentials.token);
            // A server that needs no authentication replies `NONE`.
            let reply = connection.send(&request)?;
            if let Some(reason) = reply.strip_prefix(b"FAILURE ") {
                return Err(io::Error::other(String::from_utf8_lossy(reason).into_owned()));
            }
        }
        Ok(connection)
    }

    /// Returns the host name or IP address that a server's certificate must contain.
    fn server_name(&self, node: usize) -> String {
        match &self.placement {
            Placement::One { host, .. } => host.clone(),
            Placement::Table(nodes) => {
                let listed = self.tls.as_ref().and_then(|tls| tls.nodes.get(node)?.host.clone());
                listed.unwrap_or_else(|| nodes.all()[node].frame.ip().to_string())
            }
        }
    }

    fn name(&self, node: usize) -> String {
        match &self.placement {
            Placement::One { host, port } => format!("{host}:{port}"),
            Placement::Table(nodes) => format!("node {node} at {}", nodes.all()[node].frame),
        }
    }

    fn connect_error(&self, node: usize, error: &io::Error) -> String {
        format!("{} cannot be reached: {}", self.name(node), self.reason(error))
    }

    fn request_error(&self, node: usize, error: &io::Error) -> String {
        format!(
            "the connection to {} was lost, and the command may or may not have run: {}; the next command reconnects",
            self.name(node),
            self.reason(error)
        )
    }

    fn reason(&self, error: &io::Error) -> String {
        match error.kind() {
            ErrorKind::ConnectionRefused => "the connection was refused".to_owned(),
            ErrorKind::UnexpectedEof => "the server closed it".to_owned(),
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => "the server reset it".to_owned(),
            ErrorKind::TimedOut | ErrorKind::WouldBlock => format!("no answer within {:?}", self.timeout),
            _ => error.to_string(),
        }
    }
}

fn wire(request: KeyRequest<'_>) -> Request<'_> {
    let KeyRequest { verb, key, value } = request;
    match verb {
        Verb::Put => Request::Put { key, value },
        Verb::Get => Request::Get { key },
        Verb::Del => Request::Rem { key },
    }
}
