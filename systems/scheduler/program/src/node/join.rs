//! `--join`: registers a node with a running cluster.
//!
//! At its first start, the node asks the cluster for an ID and the member list, and stores both in a file in its data directory.
//! Later starts read that file, so they do not depend on the address in `--join`.

use super::NodeOptions;
use crate::cluster::{ClusterNode, split_url};
use crate::commands::{RequestError, Server};
use clap::Args;
use cli::network::free_ports::{self, LASTING};
use cli::options::ip_list::IpList;
use cli::options::values;
use cli::process::logs;
use cli::security::tls_options::DialOptions;
use machine::Address;
use reactor::ExitError;
use scheduler::{LINK_OFFSET, MemberList, NodeKind, key_check};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io::{self, ErrorKind, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};
use web::client::ClientRequest;
use wire::cluster_auth::Key;

/// The file in the data directory that holds the [`Registration`].
const FILE: &str = "joined.json";

/// The default HTTP port of a node that does not listen on a loopback address.
const PORT: u16 = 3002;

/// How long a new node keeps trying while the cluster is unreachable or has no leader.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(250);

#[derive(Args, Default)]
pub(super) struct JoinOptions {
    /// Join a running cluster through the address of any node or of its web front end. The address is used only when this node first starts
    #[arg(long, env = "RINGWISE_JOIN", value_delimiter = ',', value_name = "HOST:PORT", conflicts_with = "cluster", value_parser = seed)]
    join: Vec<String>,
    /// With --join, the node's HTTP port; 0 picks a free port and reuses it after a restart [default: 3002, or 0 on a loopback address]
    #[arg(long, env = "RINGWISE_PORT", value_name = "PORT")]
    port: Option<u16>,
    /// With --join, the port for traffic between nodes [default: --port plus 10000, or a free port if --port is 0]
    #[arg(long, env = "RINGWISE_LINK_PORT", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    link_port: Option<u16>,
    /// With --join, the host name or IP address at which others reach this node [default: the --listen address]
    #[arg(long, env = "RINGWISE_ADVERTISE", value_name = "HOST", value_parser = host)]
    advertise: Option<String>,
    #[command(flatten)]
    pub(super) dial: DialOptions,
}

impl JoinOptions {
    pub(super) fn is_given(&self) -> bool {
        !self.join.is_empty()
    }

    /// Logs a warning if options are set that have no effect with `--cluster`. Setting them is not an error, because their values
    /// may come from environment variables that are meant for another program.
    pub(super) fn warn_of_unused_options(&self) {
        if self.port.is_some() || self.link_port.is_some() || self.advertise.is_some() {
            logs::say(logs::Level::Warn, "--port, --link-port and --advertise are ignored with --cluster");
        }
    }
}

fn seed(text: &str) -> Result<String, String> {
    values::address(&split_url(text).0).map(|_| text.to_owned())
}

fn host(text: &str) -> Result<String, String> {
    text.parse::<IpAddr>().map(|ip| ip.to_string()).or_else(|_| values::host_name(text).map(Into::into))
}

/// The ID, kind and addresses with which a node has joined its cluster, and the member list that it received when it joined.
#[derive(Serialize, Deserialize)]
pub(super) struct Registration {
    id: u16,
    is_log: bool,
    host: String,
    port: u16,
    link_port: u16,
    pub(super) members: MemberList,
}

impl Registration {
    /// Returns a description of this node, including the addresses at which other nodes reach it.
    pub(super) fn node(&self, listen: IpAddr) -> ClusterNode {
        let ip = self.host.parse::<IpAddr>().ok();
        ClusterNode {
            id: self.id,
            kind: if self.is_log { NodeKind::Log } else { NodeKind::Server },
            http: SocketAddr::new(ip.unwrap_or(listen), self.port),
            host: ip.is_none().then(|| self.host.as_str().into()),
            link: SocketAddr::new(ip.unwrap_or(listen), self.link_port),
            unresolved: None,
        }
    }

    /// Fails if the node's kind, ID, host or ports differ from those of its first start. A different address can mean that the
    /// data directory was copied from a node that is still running. Two processes would then vote as the same member, which must
    /// never happen.
    fn check(&self, args: &NodeOptions, kind: NodeKind) -> Result<(), ExitError> {
        let options = &args.join;
        let is_same = self.is_log == (kind == NodeKind::Log)
            && args.id.is_none_or(|id| id == self.id)
            && given_host(args).is_none_or(|host| host == self.host)
            && options.port.is_none_or(|port| port == 0 || port == self.port)
            && options.link_port.is_none_or(|port| port == self.link_port);
        is_same.then_some(()).ok_or_else(|| {
            ExitError::unreadable(format!(
                "the data belongs to {} on {}, with ports {} and {}. Start it with its original options, or join with \
                 an empty --data directory",
                self.node(args.common.main_address()).name(),
                self.host,
                self.port,
                self.link_port
            ))
        })
    }

    fn store(&self, data: &Path) -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(data)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.as_file().sync_all()?;
        file.persist_noclobber(data.join(FILE))?;
        std::fs::File::open(data)?.sync_all()
    }
}

/// Whether a node has already run with this data directory.
pub(super) fn has_data(data: &Path) -> bool {
    let mut files = std::fs::read_dir(data).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|extension| extension == "log"))
}

/// Returns the stored registration, or registers the node. Returns `None` for a node that is started with `--cluster`.
pub(super) fn registration(
    args: &NodeOptions,
    kind: NodeKind,
    data: &Path,
    key: Option<&Key>,
) -> Result<Option<Registration>, ExitError> {
    let path = data.join(FILE);
    if !args.join.is_given() {
        let why = "the data belongs to a node that has joined its cluster: start it with --join instead of --cluster";
        return if path.exists() { Err(ExitError::unreadable(why)) } else { Ok(None) };
    }
    let unreadable = |error: io::Error| ExitError::unreadable(format!("{}: {error}", path.display()));
    match std::fs::read(&path) {
        Ok(bytes) => {
            let stored: Registration =
                serde_json::from_slice(&bytes).map_err(|error| unreadable(error.into()))?;
            stored.check(args, kind).map(|()| Some(stored))
        }
        Err(error) if error.kind() != ErrorKind::NotFound => Err(unreadable(error)),
        Err(_) if has_data(data) => Err(ExitError::unreadable(
            "the --data directory is not empty: start this node with its original --id and --cluster, or join with an empty directory",
        )),
        Err(_) => {
            // Check that the directory is writable before registering. Otherwise the cluster could gain a member that cannot
            // store its registration.
            reactor::create_private_folder(data)
                .and_then(|()| tempfile::tempfile_in(data))
                .map_err(unreadable)?;
            let registration = register(args, kind, key)?;
            registration.store(data).map_err(unreadable)?;
            Ok(Some(registration))
        }
    }
}

/// Tries the addresses of `--join` in turn, until the cluster has accepted or refused the node.
fn register(args: &NodeOptions, kind: NodeKind, key: Option<&Key>) -> Result<Registration, ExitError> {
    let ports = choose_ports(&args.join, &args.common.addresses())?;
    let seeds = &args.join.join;
    let began = Instant::now();
    let mut attempt = 0;
    loop {
        let seed = &seeds[attempt % seeds.len()];
        let error = match ask(seed, args, kind, ports, key) {
            Ok(registration) => return Ok(registration),
            Err(error) => error,
        };
        let sentence = format!("cannot join through {seed}: {}", error.exit);
        if !error.is_transient() {
            return Err(ExitError::misuse(sentence));
        }
        if began.elapsed() >= JOIN_TIMEOUT {
            return Err(ExitError { status: 1, sentence });
        }
        if attempt < seeds.len() {
            logs::say(logs::Level::Warn, &format!("{sentence} (retrying for {JOIN_TIMEOUT:?})"));
        }
        attempt += 1;
        std::thread::sleep(RETRY_AFTER);
    }
}

fn ask(
    seed: &str,
    args: &NodeOptions,
    kind: NodeKind,
    (port, link_port): (u16, u16),
    key: Option<&Key>,
) -> Result<Registration, RequestError> {
    let (address, is_https) = split_url(seed);
    let at = values::socket(&address).map_err(ExitError::machine)?;
    let local = local_ip(at).map_err(|error| ExitError::machine(error.to_string()))?;
    let is_remote = !at.ip().is_loopback();
    if is_remote && args.common.main_address().is_loopback() {
        return Err(ExitError::misuse(format!(
            "other machines cannot reach a node on a loopback address: add --listen {local}"
        ))
        .into());
    }
    let host = given_host(args).unwrap_or_else(|| local.to_string());
    let own = host
        .parse()
        .map_or_else(|_| Address::Name(host.as_str().into(), port), |ip| SocketAddr::new(ip, port).into());
    let is_log = kind == NodeKind::Log;
    let body = json!({
        "address": own.to_string(),
        "link_port": link_port,
        "id": args.id,
        "log": is_log,
        "key_check": key_check(key),
        "via": is_remote.then(|| at.to_string()),
    });
    // The seed is the server given in `--join`. Without TLS, use its IP address, because the seed accepts an IP address in the
    // `Host` header even if it was started without --host-name. With TLS, use its host name, which is needed to verify its
    // certificate.
    let server = if is_https || args.join.dial.is_given() { seed.to_owned() } else { at.to_string() };
    let server = Server::new(server, args.work.auth_file.clone(), args.join.dial.clone());
    let reply = server.json(ClientRequest::post("/api/v1/nodes").body(body.to_string()))?;
    let fields = Value::from([reply["number"].clone(), reply["members"].clone()]);
    let (id, members) =
        serde_json::from_value(fields).map_err(|_| ExitError::misuse("the server is not a scheduler"))?;
    Ok(Registration { id, is_log, host, port, link_port, members })
}

fn given_host(args: &NodeOptions) -> Option<String> {
    let listen = args.common.main_address();
    args.join.advertise.clone().or_else(|| (!listen.is_unspecified()).then(|| listen.to_string()))
}

/// Returns the source address that this machine would use for packets to `to`. No packet is sent.
fn local_ip(to: SocketAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.connect(to)?;
    Ok(socket.local_addr()?.ip())
}

/// Returns the HTTP port and the port for traffic between nodes. Both are free at the time of the call, but they are not reserved.
fn choose_ports(options: &JoinOptions, listen: &IpList) -> Result<(u16, u16), ExitError> {
    let mut free = free_ports::find_on_all(listen.clone(), LASTING);
    let ports = match options.port.unwrap_or(if listen.main().is_loopback() { 0 } else { PORT }) {
        0 => free.next().zip(options.link_port.or_else(|| free.next())),
        port => options.link_port.or(port.checked_add(LINK_OFFSET)).map(|link| (port, link)),
    };
    let (http, link) =
        ports.ok_or_else(|| ExitError::misuse("the node needs two ports: set --port and --link-port"))?;
    for (option, port) in [("--port", http), ("--link-port", link)] {
        for at in listen.iter().map(|ip| SocketAddr::new(ip, port)) {
            TcpListener::bind(at)
                .map_err(|error| ExitError::taken(format!("{at}: {error}; change --listen or {option}")))?;
        }
    }
    Ok((http, link))
}
