//! A blocking connection to a RESP server, on which requests can be pipelined.

use crate::client::connection::{connect, read_more};
use crate::exchange::refusal::Refusal;
use crate::shard_map::ShardMap;
use cli::network::connect::Stream;
use cli::security::tls_options::DialOptions;
use dht::export::replies;
use machine::WallTime;
use reactor::ExitError;
use std::io::{self, BufWriter, Read, Write};
use std::net::ToSocketAddrs as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tls::Credentials;
use wire::Outcome;
use wire::resp::{Replies, Reply, write_request};

/// The longest time allowed for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The time allowed for one read or write.
const IO_TIMEOUT: Duration = Duration::from_secs(60);

/// The size of the write buffer for requests, in bytes.
const WRITE_BUFFER: usize = 256 * 1024;

trait Socket: Read + Write {}
impl<T: Read + Write> Socket for T {}

/// The password and the certificates with which a subcommand connects.
#[derive(Clone)]
pub(crate) struct Access<'a> {
    auth_file: Option<&'a Path>,
    tls: Option<Arc<Credentials>>,
}

impl<'a> Access<'a> {
    /// Selects TLS if any TLS option is given, or if any address begins with `rediss://`.
    pub(crate) fn new(
        addresses: &[impl AsRef<str>],
        auth_file: Option<&'a Path>,
        dial: &DialOptions,
    ) -> Result<Self, ExitError> {
        let is_tls =
            dial.is_given() || addresses.iter().any(|address| address.as_ref().starts_with("rediss://"));
        Ok(Self { auth_file, tls: is_tls.then(|| dial.credentials()).transpose()? })
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.tls.is_some()
    }
}

pub(crate) struct Connection {
    address: String,
    socket: BufWriter<Box<dyn Socket>>,
    received: Vec<u8>,
    /// Bytes at the front of `received` that were already parsed.
    used: usize,
    replies: Replies,
}

impl Connection {
    /// Connects to HOST, HOST:PORT, a URL or the path of a Unix socket, and authenticates if there is a password. `timeout` applies to each
    /// read and write.
    pub(crate) fn connect(address: &str, access: &Access<'_>, timeout: Duration) -> Result<Self, ExitError> {
        let address = without_scheme(address).map_err(ExitError::misuse)?;
        let is_complete = address.contains('/') || has_port(address);
        let address = if is_complete { address.to_owned() } else { format!("{address}:6379") };
        let socket = dial(&address, access.tls.as_deref(), timeout)
            .map_err(|error| ExitError::unreadable(format!("cannot reach a server at {address}: {error}")))?;
        let socket = BufWriter::with_capacity(WRITE_BUFFER, socket);
        let mut connection = Self { address, socket, received: Vec::new(), used: 0, replies: replies() };
        if let Some(file) = access.auth_file {
            connection.authenticate(file)?;
        }
        Ok(connection)
    }

    /// Like [`connect`](Self::connect), but fails if the server does not accept commands, for example because it needs a password or is
    /// still loading.
    pub(super) fn open(address: &str, access: &Access<'_>) -> Result<Self, ExitError> {
        let mut connection = Self::connect(address, access, IO_TIMEOUT)?;
        match connection.call(&[b"PING"], error_text)? {
            // A user who may not send PING may still be allowed to read or write keys. A server with a disk error still serves reads.
            Some(error) if !matches!(Refusal::of(&error), Refusal::NoPermission | Refusal::DiskError) => {
                let hint =
                    if Refusal::of(&error) == Refusal::NeedsPassword { " (pass --auth-file)" } else { "" };
                let address = connection.address;
                Err(ExitError::unreadable(format!("the server at {address} refuses commands{hint}: {error}")))
            }
            _ => Ok(connection),
        }
    }

    /// Returns the server's shard map if the server belongs to a cluster of several shards, and `None` otherwise.
    pub(super) fn shard_map(&mut self) -> Result<Option<ShardMap>, ExitError> {
        Ok(self.call(&[b"SHARDING", b"STATUS"], json::<ShardMap>)?.ok().filter(|map| map.shards.len() > 1))
    }

    /// Returns whether the server is in cluster mode, in which the connection reaches only some of the keys. Fails if the connection
    /// goes to the port that a sharded dht provides for cluster clients. The user should connect to that node's ordinary port instead,
    /// which reaches all shards.
    pub(super) fn check_cluster_mode(&mut self) -> Result<bool, ExitError> {
        let mode = self.call(&[b"INFO", b"server"], |reply| match reply {
            Reply::Bulk(text) => Some(String::from_utf8_lossy(text).contains("_mode:cluster")),
            _ => None,
        })?;
        let is_cluster = match mode {
            Some(is_cluster) => is_cluster,
            // INFO was refused, so try HELLO, which needs no permission. HELLO is not tried first, because old servers do not support
            // it.
            None => self.call(&[b"HELLO", b"2"], |reply| match reply {
                Reply::Array(fields) => fields.iter().any(|field| matches!(field, Reply::Bulk(b"cluster"))),
                _ => false,
            })?,
        };
        if is_cluster && self.shard_map()?.is_some() {
            return Err(ExitError::misuse(format!(
                "{} is a port for cluster clients, and serves only one shard: use the node's ordinary port",
                self.address
            )));
        }
        Ok(is_cluster)
    }

    fn authenticate(&mut self, file: &Path) -> Result<(), ExitError> {
        let shown = cli::security::auth::first_credentials(file)?;
        let secret = shown.secret.as_bytes();
        let error = match &shown.name {
            Some(user) => self.call(&[b"AUTH", user.as_bytes(), secret], error_text)?,
            None => self.call(&[b"AUTH", secret], error_text)?,
        };
        match error {
            None => Ok(()),
            Some(error) if Refusal::of(&error) == Refusal::ClusterDown => Err(ExitError::unreadable(error)),
            Some(error) => Err(ExitError::misuse(error)),
        }
    }

    /// Sends one request, waits for its reply, and returns the result of `convert`.
    pub(crate) fn call<T>(
        &mut self,
        words: &[&[u8]],
        convert: impl FnMut(Reply<'_>) -> T,
    ) -> Result<T, ExitError> {
        let mut request = Vec::new();
        write_request(&mut request, words);
        self.send(|socket| socket.write_all(&request))?;
        self.receive(convert)
    }

    /// Queues the requests that `write` produces. The caller must limit the number of outstanding replies, because the server
    /// stops reading requests from a client that does not read its replies.
    pub(super) fn send<T>(
        &mut self,
        write: impl FnOnce(&mut dyn Write) -> io::Result<T>,
    ) -> Result<T, ExitError> {
        write(&mut self.socket).map_err(|error| self.lost(&error))
    }

    /// Sends the queued requests, waits for the next reply, and returns the result of `convert`.
    pub(super) fn receive<T>(&mut self, mut convert: impl FnMut(Reply<'_>) -> T) -> Result<T, ExitError> {
        loop {
            match self.replies.next(&self.received[self.used..]) {
                Outcome::Done { value, used } => {
                    let converted = convert(value);
                    self.used += used;
                    return Ok(converted);
                }
                Outcome::Partial { need } => self.read(need).map_err(|error| self.lost(&error))?,
                Outcome::Fault(fault) => {
                    let sentence = format!("the server at {} does not speak RESP: {fault}", self.address);
                    return Err(ExitError::unreadable(sentence));
                }
            }
        }
    }

    /// Sends the queued requests, and appends at least one received byte to `into`, without parsing it.
    pub(super) fn receive_bytes(&mut self, into: &mut Vec<u8>) -> Result<(), ExitError> {
        if self.used == self.received.len() {
            self.read(0).map_err(|error| self.lost(&error))?;
        }
        into.extend_from_slice(&self.received[self.used..]);
        self.used = self.received.len();
        Ok(())
    }

    fn read(&mut self, need: usize) -> io::Result<()> {
        self.socket.flush()?;
        self.received.drain(..self.used);
        self.used = 0;
        let most = need.saturating_sub(self.received.len()).clamp(64 * 1024, 4 * 1024 * 1024);
        match read_more(self.socket.get_mut(), most, &mut self.received)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    fn lost(&self, error: &io::Error) -> ExitError {
        ExitError::unreadable(format!("lost the server at {}: {error}", self.address))
    }
}

/// Connects to a Unix socket, or to the first address of a host that accepts the connection.
fn dial(address: &str, tls: Option<&Credentials>, timeout: Duration) -> io::Result<Box<dyn Socket>> {
    if address.contains('/') {
        let socket = UnixStream::connect(address)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        return Ok(Box::new(socket));
    }
    let socket = connect(address.to_socket_addrs()?, timeout.min(CONNECT_TIMEOUT))?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let stream = Stream::new(socket, host, tls)?;
    stream.socket().set_read_timeout(Some(timeout))?;
    stream.socket().set_write_timeout(Some(timeout))?;
    Ok(Box::new(stream))
}

/// If `address` is a URL, returns its host and port. Any other address is returned unchanged. Error messages do not include the URL,
/// because it may contain a password.
fn without_scheme(address: &str) -> Result<&str, &'static str> {
    match address.split_once("://") {
        None => Ok(address),
        Some((_, rest)) if rest.contains('@') => {
            Err("the URL must not contain a user or a password: pass --auth-file")
        }
        Some(("redis" | "rediss", rest)) => match rest.trim_end_matches('/') {
            host if host.contains(['/', '?']) => {
                Err("the URL must end after the port, because this command covers all databases")
            }
            host => Ok(host),
        },
        Some(_) => Err("the URL must begin with redis:// or rediss://"),
    }
}

/// Returns the text of an error reply.
pub(crate) fn error_text(reply: Reply<'_>) -> Option<String> {
    match reply {
        Reply::Error(words) => Some(String::from_utf8_lossy(words).into_owned()),
        _ => None,
    }
}

/// Parses a reply that contains JSON. For an error reply, it returns the text of the error.
pub(crate) fn json<T: serde::de::DeserializeOwned>(reply: Reply<'_>) -> Result<T, String> {
    match reply {
        Reply::Bulk(json) => serde_json::from_slice(json).map_err(|error| error.to_string()),
        other => Err(error_text(other).unwrap_or_else(|| "the reply has the wrong type".to_owned())),
    }
}

/// Returns the value in a reply to `CONFIG GET`, if it is a number.
pub(super) fn config_number(reply: Reply<'_>) -> Option<u64> {
    let Reply::Array(pair) = reply else { return None };
    let Reply::Bulk(digits) = pair.iter().nth(1)? else { return None };
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Returns the time of this machine's clock.
pub(super) fn now() -> WallTime {
    WallTime::default() + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Whether an address ends with a port. An IPv6 address without a port has more than one colon and no brackets.
fn has_port(address: &str) -> bool {
    match address.rsplit_once(':') {
        Some((host, port)) => port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']')),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_name_a_port() {
        for (at, has) in [("h:1", true), ("h", false), ("::1", false), ("[::1]:7", true), ("h:x", false)] {
            assert_eq!(has_port(at), has, "{at}");
        }
    }
}
