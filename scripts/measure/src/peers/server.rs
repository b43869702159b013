//! Starts the key-value servers that are compared, without persistence by default.

use super::process::{Process, free_port, pinned, require};
use super::resp::Client;
use crate::named::named;
use clap::ValueEnum;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

/// The timeout for the reply to a readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The servers' client limit: 10,000 connections for the load, plus spare connections for filling and querying the
/// server. The open file limit must allow that many connections.
const CLIENTS_MAX: u32 = 12_000;
/// The listen backlog, sized so that none of 10,000 simultaneous connections is lost.
const BACKLOG: u32 = 4096;
/// memcached's memory limit. It is larger than any workload, so nothing is evicted.
const MEMCACHED_MEGABYTES: u32 = 1024;

named! {
    /// The server under test.
    #[derive(ValueEnum)]
    pub(crate) enum Kind {
        Dht = "dht",
        /// dht --spin-us 200, for a single connection, where wake-ups cost the most
        DhtSpinning = "dht --spin-us 200",
        Redis = "redis-server",
        Memcached = "memcached",
        /// A minimal io_uring server that only parses, looks up and replies
        #[value(name = "uring")]
        BareUring = "kv_uring",
        /// kv_uring --spin, which never sleeps; an upper bound for dht-spinning
        #[value(name = "uring-spinning")]
        BareUringSpinning = "kv_uring --spin",
        /// The same minimal server with epoll
        #[value(name = "epoll")]
        BareEpoll = "kv_epoll",
    }
}

/// A running server.
pub(crate) struct Server {
    pub(crate) kind: Kind,
    pub(crate) at: SocketAddr,
    pub(crate) process: Process,
}

impl Server {
    /// Starts a server on `cores` (such as `0,2-5`) with additional `options`, and waits until it responds. `program`
    /// is the path of dht or the minimal server, and is ignored for other kinds.
    pub(crate) fn start(kind: Kind, program: &Path, cores: &str, options: &[&str]) -> Result<Self, String> {
        let (free, mut command) = (free_port()?, pinned(cores));
        let port = free.port();
        let words = match kind {
            Kind::Dht | Kind::DhtSpinning => {
                command.arg(program).args(["serve", "--log-level", "warn"]);
                format!("--port 0 --frame-port 0 --core-port 0 --max-clients {CLIENTS_MAX}")
            }
            Kind::Redis => {
                require("redis-server", "redis-server")?;
                command.args(["redis-server", "--save", "", "--loglevel", "warning"]);
                format!("--bind 127.0.0.1 --port {port} --maxclients {CLIENTS_MAX} --tcp-backlog {BACKLOG}")
            }
            // memcached gets one worker thread, because the other servers get one core. Its background threads share
            // that core.
            Kind::Memcached => {
                require("memcached", "memcached")?;
                command.args(["memcached", "--threads", "1", "--user", "root", "--udp-port", "0"]);
                command.args(["--memory-limit", &MEMCACHED_MEGABYTES.to_string()]);
                format!(
                    "--listen 127.0.0.1 --port {port} --conn-limit {CLIENTS_MAX} --listen-backlog {BACKLOG}"
                )
            }
            Kind::BareUring | Kind::BareUringSpinning | Kind::BareEpoll => {
                command.arg(program);
                format!("--port {port} --core {cores}")
            }
        };
        command.args(words.split(' ')).args(options);
        if kind == Kind::DhtSpinning {
            command.args(["--spin-us", "200"]);
        }
        if kind == Kind::BareUringSpinning {
            command.arg("--spin");
        }
        let (mut process, at) = match kind {
            Kind::Dht | Kind::DhtSpinning => Process::start_ours(program, &mut command, "resp=")?,
            _ => (Process::start(kind, &mut command)?, free),
        };
        process.wait_until_ready(|| match responds_to_probe(kind, at) {
            Ok(true) => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
        Ok(Self { kind, at, process })
    }

    /// Opens a new connection to the server.
    pub(super) fn client(&self) -> Result<Client, String> {
        Client::connect(self.at)
    }
}

/// Returns whether the server responds correctly to `PING`, or to `version` for memcached.
fn responds_to_probe(kind: Kind, at: SocketAddr) -> io::Result<bool> {
    let (probe, expected): (&[u8], [u8; 7]) = match kind {
        Kind::Memcached => (b"version\r\n", *b"VERSION"),
        _ => (b"*1\r\n$4\r\nPING\r\n", *b"+PONG\r\n"),
    };
    let mut stream = TcpStream::connect(at)?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    stream.write_all(probe)?;
    let mut answer = [0; 7];
    stream.read_exact(&mut answer)?;
    Ok(answer == expected)
}
