//! Starts dht or redis-server for a benchmark. Persistence is off unless the caller's options enable it.

use super::process::{Process, free_port, pinned, require};
use super::resp::Client;
use crate::named::named;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

/// The timeout for the reply to a readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The servers' client limit: room for a load of 10,000 connections, plus spare connections for preloading keys and querying the
/// server. The open file limit must allow that many connections.
const CLIENTS_MAX: u32 = 12_000;
/// The listen backlog, sized so that none of 10,000 simultaneous connections is lost.
const BACKLOG: u32 = 4096;

named! {
    /// The server under test.
    pub(crate) enum Kind {
        Dht = "dht",
        Redis = "redis-server",
    }
}

/// A running server.
pub(crate) struct Server {
    pub(crate) at: SocketAddr,
    pub(crate) process: Process,
}

impl Server {
    /// Starts a server on `cores` (such as `0,2-5`) with additional `options`, and waits until it responds. `program`
    /// is the path of dht, and is ignored for redis-server.
    pub(crate) fn start(kind: Kind, program: &Path, cores: &str, options: &[&str]) -> Result<Self, String> {
        let (free, mut command) = (free_port()?, pinned(cores));
        let port = free.port();
        let words = match kind {
            Kind::Dht => {
                command.arg(program).args(["serve", "--log-level", "warn"]);
                format!("--port 0 --frame-port 0 --core-port 0 --max-clients {CLIENTS_MAX}")
            }
            Kind::Redis => {
                require("redis-server", "redis-server")?;
                command.args(["redis-server", "--save", "", "--loglevel", "warning"]);
                format!("--bind 127.0.0.1 --port {port} --maxclients {CLIENTS_MAX} --tcp-backlog {BACKLOG}")
            }
        };
        command.args(words.split(' ')).args(options);
        let (mut process, at) = match kind {
            Kind::Dht => Process::start_ours(program, &mut command, "resp=")?,
            Kind::Redis => (Process::start(kind, &mut command)?, free),
        };
        process.wait_until_ready(|| match responds_to_probe(at) {
            Ok(true) => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
        Ok(Self { at, process })
    }

    /// Opens a new connection to the server.
    pub(super) fn client(&self) -> Result<Client, String> {
        Client::connect(self.at)
    }
}

/// Returns whether the server responds correctly to `PING`.
fn responds_to_probe(at: SocketAddr) -> io::Result<bool> {
    let mut stream = TcpStream::connect(at)?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    stream.write_all(b"*1\r\n$4\r\nPING\r\n")?;
    let mut answer = [0; 7];
    stream.read_exact(&mut answer)?;
    Ok(answer == *b"+PONG\r\n")
}
