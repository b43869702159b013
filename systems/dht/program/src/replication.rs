//! The options that make `dht serve` a node of a replicated cluster.

use super::listeners::link_port_of;
use super::restart_memory;
use clap::Args;
use cli::network::ports::Ports;
use cli::options;
use cli::options::values;
use cli::process::logs::{self, Level};
use cli::security::key_file;
use cli::security::link_options::LinkOptions;
use dht::{ExitCause, Replication};
use machine::Address;
use reactor::ExitError;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use wire::cluster_auth::Key;
use wire::link_tls::LinkTls;

/// The accepted values of `--election-timeout`. With a shorter timeout, ordinary scheduling delays would cause elections.
const ELECTION_TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(60);

/// The smallest value of `--replication-backlog`. The backlog must hold several log entries of the largest size.
const BACKLOG_MIN: usize = 1 << 20;

/// The maximum length of a shard's name, in bytes.
const SHARD_NAME_MAX: usize = 63;

#[derive(Args)]
pub(super) struct ReplicationOptions {
    /// Replicate the data among the nodes that share the secret key in this file. The first node creates the file if it is missing.
    /// Requires --data, and implies --durability sync
    #[arg(long, env = "RINGWISE_DHT_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Also accept nodes whose --key-file has the key in this file, so that the cluster key can be changed one node at a time
    #[arg(long, env = "RINGWISE_DHT_ACCEPT_KEY_FILE", value_name = "FILE")]
    accept_key_file: Option<PathBuf>,
    /// Join the cluster of the node with this address. PORT is that node's --port; add @LINKPORT if that node has a --link-port.
    /// If all nodes have the same list, which names every one of them, they form a cluster once all of them are running and at most one
    /// has keys. Without this option, a new node runs alone, and admits no other node. Repeatable
    #[arg(long, env = "RINGWISE_JOIN", value_delimiter = ',', value_name = "HOST:PORT[@LINKPORT]", value_parser = link_address)]
    join: Vec<Address>,
    /// Name of this node's shard. With --join, the node joins the shard of this name. If there is no such shard, the node creates it,
    /// without any slots [default: the shard of the node in --join, or main for a new cluster]
    #[arg(long, env = "RINGWISE_SHARD", value_name = "NAME", value_parser = shard_name)]
    pub(super) shard: Option<Box<str>>,
    /// Port for links from the other nodes of a replicated cluster [default: --port plus 10000]
    #[arg(long, env = "RINGWISE_LINK_PORT", value_name = "PORT")]
    pub(super) link_port: Option<u16>,
    /// Host name or address at which other nodes and Sentinel clients reach this node [default: the --listen address; for a wildcard such
    /// as 0.0.0.0, the local address of the first connection with another node]
    #[arg(long, env = "RINGWISE_ADVERTISE", value_name = "HOST", value_parser = advertised_host)]
    advertise: Option<Box<str>>,
    /// Minimum time without a message from the leader before a follower starts an election. The actual wait is up to twice as long. The
    /// value must be the same on all nodes, and well above the round-trip time
    #[arg(long, env = "RINGWISE_ELECTION_TIMEOUT", default_value = "250ms", value_parser = election_timeout)]
    election_timeout: Duration,
    /// Total size of the recent writes that are kept in memory, so that other nodes can catch up. A node that has missed more writes
    /// than this gets a copy of all data
    #[arg(long, env = "RINGWISE_REPLICATION_BACKLOG", default_value = "64mb", value_name = "BYTES", value_parser = backlog)]
    replication_backlog: usize,
    /// Interval at which the nodes compare checksums of their data in the background; 0 for never
    #[arg(long, env = "RINGWISE_CHECKSUM_INTERVAL", default_value = "1h", value_parser = values::span)]
    checksum_interval: Duration,
    /// Name under which Sentinel clients find the cluster. It must be the same on all nodes
    #[arg(long, env = "RINGWISE_SENTINEL_NAME", default_value = "mymaster", value_name = "NAME", value_parser = sentinel_name)]
    sentinel_name: Box<str>,
    /// Glob patterns of the lists that are job queues, such as 'celery*,queue:*'. A failover can lose the reply to BLPOP or BRPOP, so the
    /// new leader pushes recently popped jobs back onto these lists. A few jobs can therefore run twice. The patterns must be the same on
    /// all nodes. Repeatable
    #[arg(long, env = "RINGWISE_JOB_QUEUES", value_delimiter = ',', value_name = "PATTERN")]
    job_queues: Vec<String>,
    #[command(flatten)]
    pub(super) links: LinkOptions,
}

impl ReplicationOptions {
    pub(super) fn is_enabled(&self) -> bool {
        self.key_file.is_some()
    }

    fn joins(&self) -> bool {
        !self.join.is_empty()
    }

    /// Fails if TLS between nodes is off but the RESP port accepts only TLS. Without TLS between nodes, followers need a plain RESP port to
    /// forward requests to this node.
    pub(super) fn check_ports(&self, ports: &Ports) -> Result<(), ExitError> {
        if self.is_enabled() && self.links.mode() == LinkTls::Off && ports.requires_tls() {
            return Err(ExitError::misuse(
                "--tls-links off needs a plain port for the requests that followers forward: set both --port and --tls-port",
            ));
        }
        Ok(())
    }

    /// Returns the cluster's key, or `None` if the node is not replicated.
    ///
    /// # Errors
    /// Status 2 if the key is unusable, or if an option needs a key and there is none.
    pub(super) fn key(&self) -> Result<Option<Key>, ExitError> {
        let Some(path) = &self.key_file else {
            let given = [
                ("--accept-key-file", self.accept_key_file.is_some()),
                ("--join", self.joins()),
                ("--shard", self.shard.is_some()),
                ("--link-port", self.link_port.is_some()),
                ("--advertise", self.advertise.is_some()),
                ("--job-queues", !self.job_queues.is_empty()),
            ];
            return match given.into_iter().find(|(_, is_given)| *is_given) {
                Some((option, _)) => Err(ExitError::misuse(format!(
                    "{option} is for replication, which needs --key-file FILE"
                ))),
                None => Ok(None),
            };
        };
        self.provide_key_file(path)
            .map_err(|why| ExitError::misuse(format!("--key-file {}: {why}", path.display())))?;
        let key = read_key("--key-file", path)?;
        Ok(Some(match &self.accept_key_file {
            Some(other) => key.also_accepting(read_key("--accept-key-file", other)?),
            None => key,
        }))
    }

    /// Creates the key file if it is missing. However, a node that joins a node on another machine needs a copy of that machine's key. A
    /// missing file is therefore an error if `--join` lists a non-loopback address. Nodes on one machine share the file, so whichever node
    /// starts first may create it. Containers can share the file too, so it is also created by the node whose `--advertise` name comes
    /// first in `--join`.
    fn provide_key_file(&self, path: &Path) -> Result<(), String> {
        // While the key is being changed, the other nodes would not accept a key that this node has made up.
        if self.accept_key_file.is_some() {
            return Ok(());
        }
        let is_first = matches!(self.join.first(), Some(Address::Name(name, _)) if self.advertise.as_deref() == Some(&**name));
        let may_create = is_first || self.join.iter().all(is_on_this_machine);
        if !may_create && path.try_exists().is_ok_and(|exists| !exists) {
            return Err("the file does not exist: copy it from a node that --join names, or see \"Three machines\" in the manual".to_owned());
        }
        if key_file::create_if_missing(path).map_err(|error| format!("cannot create the file: {error}"))? {
            logs::say(
                Level::Info,
                &format!("created a new cluster key in {}; every node needs this file", path.display()),
            );
        }
        Ok(())
    }

    /// Returns the configuration of a node whose link port is bound at `links`.
    pub(super) fn config(&self, key: Key, links: SocketAddr) -> Result<Replication, ExitError> {
        let secret = options::random()
            .map_err(|error| ExitError::machine(format!("cannot read random bytes: {error}")))?;
        let mut config = Replication::new(key, secret, links);
        config.host = self.advertise.clone();
        config.link_tls = self.links.mode();
        config.join = self.join.clone();
        config.shard = self.shard.clone();
        config.election_timeout = self.election_timeout;
        config.tail_bytes = self.replication_backlog;
        config.check_interval = self.checksum_interval;
        config.sentinel_name = self.sentinel_name.clone();
        config.job_queues = self.job_queues.clone();
        config.inform = Some(|sentence| logs::say(Level::Info, sentence));
        config.restart_memory = restart_memory::open();
        config.write_restart_memory = Some(restart_memory::write);
        Ok(config)
    }
}

/// Reads the key file that `option` names, and warns if every user can read it.
fn read_key(option: &str, path: &Path) -> Result<Key, ExitError> {
    let key = key_file::read_for(option, path)?;
    let name = path.display();
    match path.metadata() {
        Ok(file) if !file.is_file() => {
            return Err(ExitError::misuse(format!(
                "{option} {name}: it must be a regular file, because the node reads it again when it restarts"
            )));
        }
        Ok(file) if file.mode() & 0o004 != 0 => logs::say(
            Level::Warn,
            &format!("every user can read {name}, and so can join the cluster: run chmod 600 on it"),
        ),
        Ok(_) | Err(_) => {}
    }
    Ok(key)
}

/// Changes the exit status to 2 if a restart would not help. That status stops systemd from restarting the node.
pub(super) fn exit_error(error: ExitError, cause: Option<ExitCause>) -> ExitError {
    if cause == Some(ExitCause::Misconfigured) { ExitError::misuse(error.sentence) } else { error }
}

fn is_on_this_machine(address: &Address) -> bool {
    match address {
        Address::Ip(at) => at.ip().to_canonical().is_loopback(),
        Address::Name(name, _) => name.eq_ignore_ascii_case("localhost"),
        Address::Unix(_) => true,
    }
}

/// Parses `HOST:PORT[@LINKPORT]`, and returns the address of that node's link port.
fn link_address(text: &str) -> Result<Address, String> {
    let (node, link_port) = text.split_once('@').map_or((text, None), |(node, port)| (node, Some(port)));
    let link_port = |port: u16| match link_port {
        Some(given) => {
            given.parse().ok().filter(|port| *port > 0).ok_or_else(|| format!("{given:?} is not a port"))
        }
        None => link_port_of(port).ok_or_else(|| {
            format!("port {port} plus 10000 exceeds 65535: add the node's link port, as in {node}@16379")
        }),
    };
    match values::address(node)? {
        Address::Ip(mut at) => {
            at.set_port(link_port(at.port())?);
            Ok(Address::Ip(at))
        }
        Address::Name(host, port) => Ok(Address::Name(host, link_port(port)?)),
        Address::Unix(_) => Err(format!("{text:?} is not HOST:PORT")),
    }
}

/// Parses an IP address or a host name. A name is not resolved, because its address may change.
fn advertised_host(text: &str) -> Result<Box<str>, String> {
    match text.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => Err("other nodes cannot connect to a wildcard address".to_owned()),
        Ok(ip) => Ok(ip.to_string().into()),
        Err(_) => values::host_name(text),
    }
}

/// Parses `--sentinel-name`. The name must not contain spaces, because spaces separate the fields of Sentinel's events.
fn sentinel_name(text: &str) -> Result<Box<str>, String> {
    let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid
        .then(|| text.into())
        .ok_or_else(|| "it must consist of printable ASCII characters, without spaces".to_owned())
}

/// A shard's name appears in command lines, tables and labels of metrics, so it must need no quoting.
fn shard_name(text: &str) -> Result<Box<str>, String> {
    let is_valid = text.len() <= SHARD_NAME_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    is_valid.then(|| text.into()).ok_or_else(|| {
        format!("a name has 1 to {SHARD_NAME_MAX} ASCII letters, digits, '-', '_' or '.', and begins with a letter or a digit")
    })
}

fn election_timeout(text: &str) -> Result<Duration, String> {
    let timeout = values::span(text)?;
    ELECTION_TIMEOUTS
        .contains(&timeout)
        .then_some(timeout)
        .ok_or_else(|| "it must be between 100ms and 60s".to_owned())
}

fn backlog(text: &str) -> Result<usize, String> {
    let size = values::size(text)?;
    (size >= BACKLOG_MIN).then_some(size).ok_or_else(|| "it must be at least 1mb".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_names_the_link_port_of_a_node() {
        for (text, expected) in [
            ("127.0.0.1:6379", "127.0.0.1:16379"),
            ("[::1]:6380", "[::1]:16380"),
            ("db-1.example:6379", "db-1.example:16379"),
            ("db:60000@7", "db:7"),
        ] {
            assert_eq!(link_address(text).map(|address| address.to_string()).as_deref(), Ok(expected));
        }
        for wrong in ["db", "db:60000", "db:6379@", "db:6379@0", "::1:6379"] {
            assert!(link_address(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn advertise_takes_a_name_or_a_specific_address() {
        assert_eq!(advertised_host("[::1]").as_deref(), Ok("::1"));
        assert_eq!(advertised_host("db-1").as_deref(), Ok("db-1"));
        for wrong in ["0.0.0.0", "::", "db:6379", ""] {
            assert!(advertised_host(wrong).is_err(), "{wrong}");
        }
    }
}
