//! Compares the balancer on one core with haproxy, nginx and minimal relays that parse nothing. wrk generates the load,
//! and all proxies forward to the same replicas, which respond with 1 kB.
//!
//! The proxies get limits that are as similar as possible. The replicas are four ports of one nginx. The balancer and
//! haproxy allow 256 requests in flight per replica and queue the rest. The free version of nginx has no such queue and
//! no limit on requests in flight. The relays use one upstream connection per client. The replicas and wrk share a
//! second core, which saturates before the proxy's core does, so the comparison uses requests per CPU-second of the
//! proxy.

use super::process::{Process, free_port, pinned, require, split_cores, with_parent_death_signal};
use super::record::{Columns, Results, Table, write_all};
use super::rounds::{figure, median, spread};
use super::wrk::{self, BYTES, Runs, Sample, Samples, answers, cost, version};
use crate::named::{Named as _, named};
use clap::Args;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

const REPLICAS: usize = 4;
/// The maximum number of requests in flight per replica.
const IN_FLIGHT: usize = 256;

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Connection counts to test, in a closed loop
    #[arg(long, value_delimiter = ',', default_values_t = [50, 1000, 9000], value_parser = clap::value_parser!(u64).range(1..=9_000))]
    connections: Vec<u64>,
    /// Seconds per run
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// The directory of the minimal relays relay_uring and relay_epoll
    #[arg(long, value_name = "DIR")]
    bare: Option<PathBuf>,
    /// Measure only these proxies
    #[arg(long, value_delimiter = ',')]
    pub(super) only: Vec<String>,
    /// Further options for the balancer
    #[arg(last = true)]
    options: Vec<String>,
}

named! {
    /// The proxy under test.
    enum ProxyKind {
        Balancer = "balancer",
        Haproxy = "haproxy",
        Nginx = "nginx",
        RelayUring = "relay_uring",
        RelayEpoll = "relay_epoll",
    }
}

/// The paths, addresses and options of a run.
struct Setup<'a> {
    balancer: PathBuf,
    folder: PathBuf,
    core: String,
    options: &'a Options,
    replicas: Vec<SocketAddr>,
}

/// Measures every proxy at each connection count.
pub(super) fn measure(root: &Path, program: Option<&Path>, options: &Options) -> Result<Results, String> {
    require("haproxy", "haproxy")?;
    require("nginx", "nginx-light")?;
    let (core, core_note) = split_cores()?;
    let setup = Setup {
        balancer: program.map_or_else(|| root.join("target/release/balancer"), Path::to_path_buf),
        folder: root.join("report/peers/proxies"),
        core,
        options,
        replicas: (0..REPLICAS).map(|_| free_port()).collect::<Result<_, _>>()?,
    };
    let _origin = setup.origin()?;
    let is_selected = |kind: &ProxyKind| {
        let is_wanted = options.only.is_empty() || options.only.contains(&kind.to_string());
        is_wanted
            && (options.bare.is_some() || !matches!(kind, ProxyKind::RelayUring | ProxyKind::RelayEpoll))
    };
    let kind: Vec<ProxyKind> = ProxyKind::ALL.iter().copied().filter(is_selected).collect();
    let runs = Runs {
        connections: &options.connections,
        seconds: options.seconds,
        rounds: options.rounds,
        spare_descriptors: 2000,
        folder: &setup.folder,
    };
    let mut remarks = Vec::new();
    let samples = runs.measure(&kind, &mut remarks, |kind| setup.proxy(kind))?;
    Ok(Results {
        name: "balancer-peers".to_owned(),
        title: "Proxying 1 kB responses, one core each".to_owned(),
        method: setup.method(&core_note),
        table: table(&samples),
        remarks,
        json: wrk::json(&samples, "proxy"),
    })
}

impl Setup<'_> {
    /// Starts the replicas, which are several ports of one nginx process. That process runs on the same core as wrk.
    fn origin(&self) -> Result<Process, String> {
        let listen: String = self.replicas.iter().map(|at| format!("listen {at} backlog=4096; ")).collect();
        let body = "k".repeat(BYTES);
        let server = format!(
            "{listen} location = /kilobyte {{ return 200 \"{body}\"; }} location = /heartbeat {{ return 200; }}"
        );
        let mut command = with_parent_death_signal("KILL");
        nginx(&mut command, &self.folder, "origin", &server, "")?;
        let mut origin = Process::start("the replicas", &mut command)?;
        origin.wait_until_ready(|| answers(self.replicas[0], "/kilobyte"))?;
        Ok(origin)
    }

    /// Starts a proxy, and returns its process, its address and the path to request.
    fn proxy(&self, kind: ProxyKind) -> Result<(Process, SocketAddr, &'static str), String> {
        let (at, core) = (free_port()?, &self.core);
        let port = at.port();
        let mut command = pinned(core);
        match kind {
            ProxyKind::Balancer => {
                command.arg(&self.balancer).args(["serve", "--driver", "static", "--log-level", "warn"]);
                let words = format!(
                    "--port {port} --admin-port 0 --cores {core} --replicas {REPLICAS} --replica-max {IN_FLIGHT} \
                     --x-forwarded off --via off --queue-timeout 60s"
                );
                command.args(words.split(' '));
                for replica in &self.replicas {
                    command.args(["--replica-address", &replica.to_string()]);
                }
                command.args(&self.options.options);
            }
            ProxyKind::Haproxy => {
                write_all(&self.folder, &[("haproxy.cfg", self.haproxy(at))])?;
                command.args(["haproxy", "-db", "-f"]).arg(self.folder.join("haproxy.cfg"));
            }
            ProxyKind::Nginx => {
                let upstream: String = self.replicas.iter().map(|at| format!("server {at}; ")).collect();
                let upstream = format!(
                    "upstream replicas {{ {upstream} keepalive {}; keepalive_requests 1000000000; keepalive_timeout 600s; \
                     keepalive_time 24h; }}",
                    IN_FLIGHT * REPLICAS
                );
                let server = format!(
                    "listen {at} backlog=4096; location / {{ proxy_pass http://replicas; proxy_http_version 1.1; \
                     proxy_set_header Connection \"\"; }}"
                );
                nginx(&mut command, &self.folder, "proxy", &server, &upstream)?;
            }
            ProxyKind::RelayUring | ProxyKind::RelayEpoll => {
                let folder = self.options.bare.as_deref().ok_or("--bare DIR was not given")?;
                let words = format!("--port {port} --up {} --core {core}", self.replicas[0].port());
                command.arg(folder.join(kind.to_string())).args(words.split(' '));
            }
        }
        let mut proxy = Process::start(kind, &mut command)?;
        proxy.wait_until_ready(|| answers(at, "/kilobyte"))?;
        Ok((proxy, at, "/kilobyte"))
    }

    /// Returns a configuration that follows haproxy's guide for many connections: one thread, connection reuse, and a
    /// pool that may use nearly all descriptors.
    fn haproxy(&self, at: SocketAddr) -> String {
        let servers: String = (self.replicas.iter().enumerate())
            .map(|(number, at)| format!("  server s{number} {at} maxconn {IN_FLIGHT} pool-max-conn -1\n"))
            .collect();
        format!(
            "global\n  nbthread 1\n  maxconn 9500\n  tune.pool-low-fd-ratio 90\n  tune.pool-high-fd-ratio 95\n\
             defaults\n  mode http\n  timeout client 60s\n  timeout server 60s\n  timeout connect 5s\n  \
             timeout queue 60s\n  option http-keep-alive\n  http-reuse always\n  no log\n\
             frontend front\n  bind {at} backlog 4096\n  default_backend replicas\n\
             backend replicas\n  balance roundrobin\n{servers}"
        )
    }

    fn method(&self, cores: &str) -> String {
        let besides = match &self.options.options[..] {
            [] => String::new(),
            words => format!(" Balancer with {}.", words.join(" ")),
        };
        format!(
            "The proxies alternate, with a fresh process for each run of {} s; medians of {} rounds. The replicas are \
             {REPLICAS} ports of one nginx that responds with {BYTES} bytes. balancer and haproxy allow {IN_FLIGHT} \
             requests in flight per replica and queue the rest. nginx has no such limit, and the relays open one \
             connection per client to a single port. balancer uses rendezvous hashing of random keys with bounded load; \
             the others use round robin. No proxy adds headers about the client.{besides} wrk is a closed loop, so its \
             latencies omit the waiting time of requests that it did not send. CPU time is the user and system time of all \
             the proxy's threads, including connection setup. {cores}. {}. {}. {}.",
            self.options.seconds,
            self.options.rounds,
            version("haproxy"),
            version("nginx"),
            version("wrk"),
        )
    }
}

/// Writes a configuration for a single nginx process without an access log, and appends nginx's arguments to `command`.
/// All paths are inside `folder`, so nginx does not need root.
pub(super) fn nginx(
    command: &mut Command,
    folder: &Path,
    name: &str,
    server: &str,
    http: &str,
) -> Result<(), String> {
    let text = format!(
        "daemon off;\nmaster_process off;\nworker_processes 1;\nworker_rlimit_nofile 20000;\n\
         error_log stderr crit;\npid {name}.pid;\n\
         events {{ worker_connections 19500; multi_accept on; use epoll; }}\n\
         http {{\n  access_log off;\n  tcp_nodelay on;\n  keepalive_requests 1000000000;\n  \
         keepalive_timeout 600s;\n  default_type text/plain;\n  client_body_temp_path {name}-body;\n  \
         proxy_temp_path {name}-proxy;\n  fastcgi_temp_path {name}-fastcgi;\n  uwsgi_temp_path {name}-uwsgi;\n  \
         scgi_temp_path {name}-scgi;\n  {http}\n  server {{ {server} }}\n}}\n"
    );
    let file = format!("{name}.conf");
    write_all(folder, &[(&file, text)])?;
    command.args(["nginx", "-e", "stderr", "-p"]).arg(folder).arg("-c").arg(folder.join(file));
    Ok(())
}

fn table(samples: &Samples<ProxyKind>) -> Table {
    let median_of = |all: &[Sample], of: fn(&Sample) -> f64| median(all.iter().map(of));
    let ratio =
        |(connections, kind): &(u64, ProxyKind), to: f64| figure(cost(samples, *connections, *kind) / to, 2);
    let columns: Columns<'_, (&(u64, ProxyKind), &Vec<Sample>)> = &[
        ("connections", &|(of, _)| of.0.to_string()),
        ("proxy", &|(of, _)| of.1.to_string()),
        ("requests per CPU-second", &|(of, _)| figure(cost(samples, of.0, of.1), 0)),
        ("lowest to highest", &|(_, all)| spread(all.iter().map(Sample::per_cpu_second))),
        ("ratio to haproxy", &|(of, _)| ratio(of, cost(samples, of.0, ProxyKind::Haproxy))),
        ("ratio to the faster relay", &|(of, _)| {
            let relays =
                [ProxyKind::RelayUring, ProxyKind::RelayEpoll].map(|relay| cost(samples, of.0, relay));
            ratio(of, relays[0].max(relays[1]))
        }),
        ("requests/s", &|(_, all)| format!("{:.0}", median_of(all, |one| one.rate))),
        ("p50, p99, p99.9 ms", &|(_, all)| {
            let each = [0, 1, 2].map(|part| median(all.iter().map(|one| one.latency_us[part])) / 1e3);
            each.map(|took| figure(took, 2)).join(", ")
        }),
        ("errors", &|(_, all)| all.iter().map(|one| one.wrong).sum::<u64>().to_string()),
        ("peak resident MiB", &|(_, all)| {
            format!("{:.1}", median_of(all, |one| one.resident_kib as f64) / 1024.0)
        }),
    ];
    Table::of(&samples.iter().collect::<Vec<_>>(), columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_compared_to_haproxy_and_to_the_better_relay() {
        let sample = |requests| Sample { requests, cpu_seconds: 2.0, ..Sample::default() };
        let samples = Samples::from([
            ((50, ProxyKind::Balancer), vec![sample(300), sample(500), sample(400)]),
            ((50, ProxyKind::Haproxy), vec![sample(100)]),
            ((50, ProxyKind::RelayUring), vec![sample(200)]),
            ((50, ProxyKind::RelayEpoll), vec![sample(800)]),
        ]);
        let table = table(&samples);
        assert_eq!(table.rows[0][..6], ["50", "balancer", "200", "150 to 250", "4.00", "0.50"]);
    }
}
