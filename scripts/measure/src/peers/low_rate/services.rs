//! Starts our programs and their peers (the third-party servers with which they are compared), with default settings. All run at the same
//! time, as on a machine that hosts several services.

use super::load::{Client, Connection};
use super::usage::Usage;
use crate::balancer::load::connected;
use crate::named::{Named as _, named};
use crate::peers::nginx::nginx;
use crate::peers::owners::Owners;
use crate::peers::process::{Process, allowed_cores, free_port, require, with_parent_death_signal};
use crate::peers::record::write_all;
use crate::peers::resp::{self, encoded_get};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// The number of keys that clients read.
const KEYS: usize = 100;
/// The size of the file that nginx serves, which is about the size of the web pages that faas, scheduler and waves
/// serve.
const PAGE_BYTES: usize = 4000;
/// How long a service may take to exit after SIGTERM before it is killed. SIGTERM lets a service clean up its child
/// processes and temporary files.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
/// The HTTP requests. /home is the path that the balancer's built-in replicas serve.
const GET_HOME: &[u8] = b"GET /home HTTP/1.1\r\nHost: x\r\n\r\n";
const GET_PAGE: &[u8] = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n";
const GET_FAAS_PAGE: &[u8] = b"GET /ui/ HTTP/1.1\r\nHost: localhost\r\n\r\n";

named! {
    /// The services, in the order of the report.
    pub(super) enum ServiceKind {
        Redis = "redis-server",
        DhtSameCore = "dht, key of the same core",
        DhtOtherCore = "dht, key of another core",
        Haproxy = "haproxy",
        NginxProxy = "nginx as a proxy",
        Balancer = "balancer",
        BalancerReplicas = "balancer, its own replicas",
        NginxFile = "nginx, a file",
        Faas = "faas",
        Scheduler = "scheduler",
        Waves = "waves",
    }
}

impl ServiceKind {
    /// Returns the service that this one is compared with.
    pub(super) const fn peer(self) -> Self {
        match self {
            Self::Redis | Self::DhtSameCore | Self::DhtOtherCore => Self::Redis,
            Self::Haproxy | Self::NginxProxy | Self::Balancer | Self::BalancerReplicas => Self::Haproxy,
            Self::NginxFile | Self::Faas | Self::Scheduler | Self::Waves => Self::NginxFile,
        }
    }
}

/// Returns the services whose name contains an entry of `only`, and their peers. An empty `only` selects all.
fn chosen(only: &[String], cores: usize) -> Vec<ServiceKind> {
    let all = || ServiceKind::ALL.iter().copied();
    let is_named =
        |kind: ServiceKind| only.is_empty() || only.iter().any(|part| kind.to_string().contains(part));
    let is_wanted =
        |kind: &ServiceKind| is_named(*kind) || all().any(|other| other.peer() == *kind && is_named(other));
    all().filter(is_wanted).filter(|kind| *kind != ServiceKind::DhtOtherCore || cores > 1).collect()
}

/// A running service.
pub(super) struct Service {
    pub(super) kind: ServiceKind,
    process: Process,
    /// Clients are assigned to these targets round-robin.
    targets: Vec<Target>,
}

/// An address and the encoded requests to send to it.
type Target = (SocketAddr, Vec<Vec<u8>>);

impl Service {
    /// Returns the service's resource usage since it started.
    pub(super) fn usage(&self) -> Usage {
        Usage::of(self.process.pid())
    }

    /// Opens `clients` connections and sends one request on each, so that accepting them is not measured.
    pub(super) fn connect(&self, clients: usize) -> Result<Vec<Client>, String> {
        (0..clients).map(|number| client(self.kind, &self.targets, number)).collect()
    }
}

fn client(kind: ServiceKind, targets: &[Target], number: usize) -> Result<Client, String> {
    let (at, requests) = &targets[number % targets.len()];
    let connection = if kind.peer() == ServiceKind::Redis {
        Connection::Resp(resp::Client::connect(*at)?)
    } else {
        Connection::Http(connected(*at)?)
    };
    let mut client = Client { connection, requests: requests.clone() };
    client.ask(0).map_err(|why| format!("{kind}: {why}"))?;
    Ok(client)
}

/// All running services.
pub(super) struct Services {
    pub(super) all: Vec<Service>,
    /// The upstream server of the proxies.
    _origin: Process,
}

/// The paths and addresses needed to start a service.
struct Setup<'a> {
    bin_dir: &'a Path,
    folder: &'a Path,
    origin: SocketAddr,
}

impl Services {
    /// Starts the selected services. Configuration files are written to `folder`.
    pub(super) fn start(bin_dir: &Path, folder: &Path, only: &[String]) -> Result<Self, String> {
        write_all(folder, &[("page.html", "k".repeat(PAGE_BYTES))])?;
        let hello = "location / { return 200 \"Hello\"; }";
        let (origin, at) = start_nginx(folder, "origin", hello, "")?;
        let setup = Setup { bin_dir, folder, origin: at };
        let chosen = chosen(only, allowed_cores().len());
        if chosen.is_empty() {
            let names: Vec<String> = ServiceKind::ALL.iter().map(ServiceKind::to_string).collect();
            return Err(format!("--only must name one of: {}", names.join("; ")));
        }
        let all = chosen.into_iter().map(|kind| setup.start(kind)).collect::<Result<_, String>>()?;
        Ok(Self { all, _origin: origin })
    }
}

impl Setup<'_> {
    fn start(&self, kind: ServiceKind) -> Result<Service, String> {
        let (mut process, at) = match kind {
            ServiceKind::Redis => {
                require("redis-server", "redis-server")?;
                let at = free_port()?;
                let mut command = with_parent_death_signal("TERM");
                command.args(["redis-server", "--save", "", "--bind", "127.0.0.1", "--loglevel", "warning"]);
                (Process::start(kind, command.args(["--port", &at.port().to_string()]))?, at)
            }
            ServiceKind::DhtSameCore | ServiceKind::DhtOtherCore => self.ours("dht", &["serve"], "resp=")?,
            ServiceKind::Haproxy => self.haproxy()?,
            ServiceKind::NginxProxy => {
                let upstream = format!("upstream origin {{ server {}; keepalive 32; }}", self.origin);
                let server = "location / { proxy_pass http://origin; proxy_http_version 1.1; \
                              proxy_set_header Connection \"\"; }";
                start_nginx(self.folder, "proxy", server, &upstream)?
            }
            ServiceKind::Balancer => {
                let origin = self.origin.to_string();
                let words = ["serve", "--admin-port", "0", "--driver", "static", "--replicas", "1"];
                self.ours("balancer", &[&words[..], &["--replica-address", &origin]].concat(), "http=")?
            }
            ServiceKind::BalancerReplicas => {
                self.ours("balancer", &["serve", "--admin-port", "0"], "http=")?
            }
            ServiceKind::NginxFile => {
                start_nginx(self.folder, "file", "root .; location / { try_files /page.html =404; }", "")?
            }
            ServiceKind::Faas => {
                // Use a separate data directory, not the user's own functions and tasks.
                let data = self.folder.join("faas").display().to_string();
                self.ours("faas", &["serve", "--data", &data], "http=")?
            }
            ServiceKind::Scheduler => self.ours("scheduler", &["up"], "client=")?,
            ServiceKind::Waves => self.ours("waves", &["up"], "http=")?,
        };
        process.shutdown_timeout = SHUTDOWN_TIMEOUT;
        let targets = match kind.peer() {
            ServiceKind::Redis => process.wait_until_ready(|| store(kind, at))?,
            ServiceKind::Haproxy => vec![(at, vec![GET_HOME.to_vec()])],
            _ if kind == ServiceKind::Faas => vec![(at, vec![GET_FAAS_PAGE.to_vec()])],
            _ => vec![(at, vec![GET_PAGE.to_vec()])],
        };
        process.wait_until_ready(|| client(kind, &targets, 0))?;
        Ok(Service { kind, process, targets })
    }

    /// Starts one of our programs on a free port. Returns the process, and the address that follows `key` (such as `http=`) in the
    /// program's READY line.
    fn ours(&self, name: &str, words: &[&str], key: &str) -> Result<(Process, SocketAddr), String> {
        let program = self.bin_dir.join(name);
        let mut command = with_parent_death_signal("TERM");
        command.arg(&program).args(words).args(["--port", "0", "--log-level", "error"]);
        Process::start_ours(&program, &mut command, key)
    }

    fn haproxy(&self) -> Result<(Process, SocketAddr), String> {
        require("haproxy", "haproxy")?;
        let at = free_port()?;
        let text = format!(
            "defaults\n  mode http\n  timeout client 60s\n  timeout server 60s\n  timeout connect 5s\n\
             frontend front\n  bind {at}\n  default_backend origin\n\
             backend origin\n  server origin {}\n",
            self.origin
        );
        write_all(self.folder, &[("haproxy.cfg", text)])?;
        let mut command = with_parent_death_signal("TERM");
        command.args(["haproxy", "-db", "-f"]).arg(self.folder.join("haproxy.cfg"));
        Ok((Process::start("haproxy", &mut command)?, at))
    }
}

/// Starts nginx on a free port. `server` has the directives for its only `server` block, and `http` has additional directives for the
/// `http` block.
fn start_nginx(folder: &Path, name: &str, server: &str, http: &str) -> Result<(Process, SocketAddr), String> {
    require("nginx", "nginx-light")?;
    let (at, mut command) = (free_port()?, with_parent_death_signal("TERM"));
    nginx(&mut command, folder, name, &format!("listen {at}; {server}"), http)?;
    Ok((Process::start("nginx", &mut command)?, at))
}

/// Fills a key-value server and returns the targets for its clients. For dht, each client connects to the port of one
/// core, so the benchmark controls whether a key belongs to that core or to another core.
fn store(kind: ServiceKind, at: SocketAddr) -> Result<Vec<Target>, String> {
    let mut client = resp::Client::connect(at)?;
    let keys: Vec<String> = (0..KEYS).map(|number| format!("key:{number:012}")).collect();
    client.set_all(keys.iter().map(|key| (key, "xyz")))?;
    if kind == ServiceKind::Redis {
        return Ok(vec![(at, keys.iter().map(|key| encoded_get(key)).collect())]);
    }
    let owners = Owners::ask(&mut client)?;
    let count = owners.addresses.len();
    let away = usize::from(kind == ServiceKind::DhtOtherCore);
    let of = |owner: usize| {
        let owned = keys.iter().filter(|key| owners.of(key.as_bytes()) == owner);
        owned.map(|key| encoded_get(key)).collect::<Vec<_>>()
    };
    let addresses = owners.addresses.iter().enumerate();
    Ok(addresses.map(|(core, at)| (*at, of((core + away) % count))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selected_services_include_their_peers() {
        let only = |name: &str| chosen(&[name.to_owned()], 2);
        assert_eq!(only("same core"), [ServiceKind::Redis, ServiceKind::DhtSameCore]);
        assert_eq!(only("waves"), [ServiceKind::NginxFile, ServiceKind::Waves]);
        assert_eq!(only("haproxy"), [ServiceKind::Haproxy]);
        assert_eq!(only("nobody"), []);
        assert_eq!(
            (chosen(&[], 2).len(), chosen(&[], 1).len()),
            (ServiceKind::ALL.len(), ServiceKind::ALL.len() - 1)
        );
    }
}
