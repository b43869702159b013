//! Measures the cost of a request that arrives on a core that does not own its key. Such a request must be forwarded to the owning core.
//! This forwarding is called a hop. The same reads are sent in two ways: through the shared port, where any core may accept the connection,
//! and through the port of the core that owns the key.
//!
//! The load generator and the server share the machine's cores, so wall-clock rates mean little. The comparison uses
//! the server's CPU time per request. The ports alternate between rounds, and the median is reported.

use super::owners::Owners;
use super::process::allowed_cores;
use super::record::{Results, Table};
use super::resp::{Client, Reply, encoded_get};
use super::rng::Rng;
use super::rounds::{alternate, figure, median, quantile};
use super::server::{Kind, Server};
use crate::named::{Named as _, named};
use clap::Args;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Barrier;
use std::time::{Duration, Instant};

/// The number of keys, chosen so that the data do not fit in the CPU cache. Every read finds its key.
const KEYS: usize = 100_000;
/// The pipeline depths to measure.
const PIPELINES: [usize; 2] = [1, 16];
/// The request count of a pipelined round is multiplied by this factor. Pipelined requests are cheaper, and the kernel reports CPU time in
/// coarse ticks, so an accurate result needs more requests.
const MORE_PIPELINED: usize = 4;
/// A round ends after this time even if it has not sent all its requests. With the default options, this keeps the whole run under 90 s.
const ROUND_MAX: Duration = Duration::from_secs(5);
/// The time limit of a latency measurement.
const LATENCY_RUN_MAX: Duration = Duration::from_secs(4);
/// The number of warm-up reads before a latency measurement.
const WARM_UP: usize = 2000;

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Number of connections, each with its own thread
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
    connections: u16,
    /// Reads per round at pipeline depth 1; four times as many at depth 16
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u64).range(1000..))]
    requests: u64,
    /// Rounds per port; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=99))]
    rounds: u64,
    /// Reads for each single-connection latency measurement
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(100..))]
    latency_requests: u64,
}

named! {
    /// The port that clients connect to.
    enum Port {
        Shared = "shared port",
        Owner = "owner's port",
    }
}

/// The result of one round.
struct Round {
    port: Port,
    pipeline: usize,
    requests: u64,
    hops: u64,
    seconds: f64,
    cpu_seconds: f64,
}

/// The result for one connection with one request in flight.
struct SingleConnection {
    name: &'static str,
    /// Sorted latencies in microseconds.
    latencies_us: Vec<f64>,
    hops_per_request: f64,
}

/// The server, its slot map, and the encoded GET requests, grouped by the core that owns the key.
struct Bench {
    server: Server,
    owners: Owners,
    reads: Vec<Vec<Vec<u8>>>,
    /// Reading the hop counter with INFO causes this many hops itself.
    hops_per_query: u64,
}

/// Measures both ports.
pub(super) fn measure(dht: &Path, options: &Options) -> Result<Results, String> {
    let cores: Vec<String> = allowed_cores().iter().map(usize::to_string).collect();
    if cores.len() < 2 {
        return Err("This benchmark needs at least two cores, but only one is available.".to_owned());
    }
    let bench = Bench::start(dht, &cores.join(","))?;
    let mut rounds = Vec::new();
    for pipeline in PIPELINES {
        for port in alternate(Port::ALL, options.rounds as usize) {
            let round = bench.round(port, pipeline, options)?;
            println!(
                "{port}, {pipeline} in flight: {:.0}/s, {:.2} CPU-seconds per million",
                round.rate(),
                round.cost()
            );
            rounds.push(round);
        }
    }
    let single = bench.single_connections(options.latency_requests as usize)?;
    Ok(results(options, cores.len(), &rounds, &single))
}

impl Bench {
    fn start(dht: &Path, cores: &str) -> Result<Self, String> {
        let server = Server::start(Kind::Dht, dht, cores, &[])?;
        let mut client = server.client()?;
        let owners = Owners::ask(&mut client)?;
        if owners.addresses.len() < 2 {
            return Err(
                "CLUSTER SLOTS reports one owner for all slots, so there is no owner's port to compare"
                    .to_owned(),
            );
        }
        let keys: Vec<String> = (KEYS..2 * KEYS).map(|number| format!("{number:06}")).collect();
        client.set_all(keys.iter().map(|key| (key, "xyz")))?;
        let mut reads = vec![Vec::new(); owners.addresses.len()];
        keys.iter().for_each(|key| reads[owners.of(key.as_bytes())].push(encoded_get(key)));
        if reads.iter().any(Vec::is_empty) {
            return Err("an owner has none of the keys".to_owned());
        }
        let mut bench = Self { server, owners, reads, hops_per_query: 0 };
        let first = bench.hops()?;
        bench.hops_per_query = bench.hops()? - first;
        Ok(bench)
    }

    /// Returns the number of requests between cores so far.
    fn hops(&self) -> Result<u64, String> {
        self.server.client()?.info("stats")?.number("core_hops")
    }

    /// Returns the number of hops since the counter had the value `before`. The hops caused by querying the counter are
    /// excluded.
    fn hops_since(&self, before: u64) -> Result<u64, String> {
        Ok(self.hops()?.saturating_sub(before + self.hops_per_query))
    }

    /// Runs one round on all connections concurrently.
    fn round(&self, port: Port, pipeline: usize, options: &Options) -> Result<Round, String> {
        let connections = usize::from(options.connections);
        let wanted = options.requests as usize * if pipeline > 1 { MORE_PIPELINED } else { 1 };
        let batches = wanted.div_ceil(connections * pipeline);
        let mut clients = Vec::new();
        for number in 0..connections {
            let owner = number % self.owners.addresses.len();
            // On the shared port, a connection reads uniformly from the keys of all owners.
            let (at, reads) = match port {
                Port::Shared => (self.server.at, self.reads.iter().flatten().collect::<Vec<_>>()),
                Port::Owner => (self.owners.addresses[owner], self.reads[owner].iter().collect()),
            };
            clients.push((connect(at)?, reads, Rng::new(number as u64)));
        }
        let (hops, processor) = (self.hops()?, self.server.process.cpu_seconds()?);
        let start = Barrier::new(connections + 1);
        let (done, seconds) = std::thread::scope(|scope| {
            let threads: Vec<_> = clients
                .into_iter()
                .map(|(mut client, reads, mut rng)| {
                    let start = &start;
                    scope.spawn(move || {
                        start.wait();
                        let until = Instant::now() + ROUND_MAX;
                        let mut done = 0;
                        while done < batches && Instant::now() < until {
                            read(&mut client, &reads, &mut rng, pipeline)?;
                            done += 1;
                        }
                        Ok::<usize, String>(done)
                    })
                })
                .collect();
            start.wait();
            let began = Instant::now();
            let mut done = 0;
            for thread in threads {
                done += thread.join().map_err(|_| "a load thread failed".to_owned())??;
            }
            Ok::<_, String>((done, began.elapsed().as_secs_f64()))
        })?;
        let cpu_seconds = self.server.process.cpu_seconds()? - processor;
        let requests = (done * pipeline) as u64;
        Ok(Round { port, pipeline, requests, hops: self.hops_since(hops)?, seconds, cpu_seconds })
    }

    /// Measures latency on a single connection to the shared port, once for the keys of each core. One of the cores has accepted the
    /// connection, so its keys need no hop, while the keys of the other cores do. Finally, measures latency on the port of a core that owns
    /// the keys.
    fn single_connections(&self, count: usize) -> Result<Vec<SingleConnection>, String> {
        let mut shared = connect(self.server.at)?;
        let mut all = Vec::new();
        for reads in &self.reads {
            let mut one = self.single_connection("shared port, own key", &mut shared, reads, count)?;
            if one.hops_per_request > 0.5 {
                one.name = "shared port, another core's key";
            }
            all.push(one);
        }
        let owner = &mut connect(self.owners.addresses[0])?;
        all.push(self.single_connection("owner's port", owner, &self.reads[0], count)?);
        Ok(all)
    }

    fn single_connection(
        &self,
        name: &'static str,
        client: &mut Client,
        reads: &[Vec<u8>],
        count: usize,
    ) -> Result<SingleConnection, String> {
        let reads: Vec<&Vec<u8>> = reads.iter().collect();
        let mut rng = Rng::new(1);
        let mut ask = |count: usize, time_max: Duration| {
            let (until, mut latencies_us) = (Instant::now() + time_max, Vec::with_capacity(count));
            while latencies_us.len() < count && Instant::now() < until {
                let began = Instant::now();
                read(client, &reads, &mut rng, 1)?;
                latencies_us.push(began.elapsed().as_secs_f64() * 1e6);
            }
            Ok::<_, String>(latencies_us)
        };
        ask(WARM_UP.min(count), LATENCY_RUN_MAX / 4)?;
        let hops = self.hops()?;
        let mut latencies_us = ask(count, LATENCY_RUN_MAX)?;
        let hops_per_request = self.hops_since(hops)? as f64 / latencies_us.len() as f64;
        latencies_us.sort_by(f64::total_cmp);
        Ok(SingleConnection { name, latencies_us, hops_per_request })
    }
}

/// Opens a connection and pings it, so that accepting it is not part of the measurement.
fn connect(at: SocketAddr) -> Result<Client, String> {
    let mut client = Client::connect(at)?;
    match client.ask(&[b"PING"])? {
        Reply::Simple(text) if text == "PONG" => Ok(client),
        other => Err(format!("unexpected reply to PING: {other:?}")),
    }
}

/// Sends `pipeline` reads together and checks that each returns the expected value.
fn read(client: &mut Client, reads: &[&Vec<u8>], rng: &mut Rng, pipeline: usize) -> Result<(), String> {
    for _ in 0..pipeline {
        client.push_encoded(reads[rng.below(reads.len())]);
    }
    client.send()?;
    for _ in 0..pipeline {
        match client.reply()? {
            Reply::Bulk(value) if value == b"xyz" => {}
            other => return Err(format!("unexpected reply to GET: {other:?}")),
        }
    }
    Ok(())
}

impl Round {
    /// Returns the server's CPU-seconds per million requests.
    fn cost(&self) -> f64 {
        self.cpu_seconds * 1e6 / self.requests as f64
    }

    fn crossed(&self) -> f64 {
        self.hops as f64 / self.requests as f64
    }

    fn rate(&self) -> f64 {
        self.requests as f64 / self.seconds
    }

    fn json(&self) -> Value {
        json!({"way": self.port.to_string(), "pipeline": self.pipeline, "requests": self.requests,
            "hops": self.hops, "seconds": self.seconds, "processor_seconds": self.cpu_seconds})
    }
}

fn median_of(rounds: &[Round], port: Port, pipeline: usize, of: fn(&Round) -> f64) -> f64 {
    median(rounds.iter().filter(|round| (round.port, round.pipeline) == (port, pipeline)).map(of))
}

fn results(options: &Options, cores: usize, rounds: &[Round], single: &[SingleConnection]) -> Results {
    let connections = options.connections;
    let (mut rows, mut remarks, none) = (Vec::new(), Vec::new(), || "–".to_owned());
    for pipeline in PIPELINES {
        for &port in Port::ALL {
            let median_of = |of| median_of(rounds, port, pipeline, of);
            let load = format!("{connections} × {pipeline}");
            let crossed = format!("{:.1} %", median_of(Round::crossed) * 100.0);
            let (cost, rate) = (figure(median_of(Round::cost), 2), figure(median_of(Round::rate), 0));
            rows.push(vec![port.to_string(), load, crossed, cost, rate, none(), none()]);
        }
        let cost = |port| median_of(rounds, port, pipeline, Round::cost);
        remarks.push(format!(
            "{connections} connections × {pipeline}: a request through the shared port costs the server {:.2} times what \
             it costs through the owner's port.",
            cost(Port::Shared) / cost(Port::Owner)
        ));
    }
    let mut latencies = Vec::new();
    for SingleConnection { name, latencies_us, hops_per_request } in single {
        let [p50, p99] = [0.5, 0.99].map(|part| quantile(latencies_us, part));
        let (crossed, times) =
            (format!("{:.1} %", hops_per_request * 100.0), [p50, p99].map(|us| figure(us, 0)));
        let row = [(*name).to_owned(), "1 × 1".to_owned(), crossed, none(), none()];
        rows.push(row.into_iter().chain(times).collect());
        latencies
            .push(json!({"name": name, "p50_us": p50, "p99_us": p99, "hops_a_request": hops_per_request,
            "requests": latencies_us.len()}));
    }
    let columns = "port|connections × in flight|cross-core requests|server CPU-seconds per million requests|\
                   requests/s|p50 µs|p99 µs";
    Results {
        name: "dht-hops".to_owned(),
        title: "Requests that cross cores".to_owned(),
        method: format!(
            "dht on {cores} cores serves uniform GETs of {KEYS} keys with 3-byte values; medians of {} alternating rounds. \
             The load runs on the same {cores} cores as the server, so compare CPU time per request rather than rates.",
            options.rounds
        ),
        table: Table { columns: columns.split('|').collect(), rows },
        remarks,
        json: json!({"cores": cores, "keys": KEYS, "connections": connections, "latencies": latencies,
            "rounds": rounds.iter().map(Round::json).collect::<Vec<_>>()}),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_is_computed_per_port_and_pipeline_depth() {
        let round = |port, pipeline, cpu_seconds| Round {
            port,
            pipeline,
            requests: 1_000_000,
            hops: 0,
            seconds: 1.0,
            cpu_seconds,
        };
        let costs = [9.0, 1.0, 5.0];
        let mut rounds: Vec<Round> = costs.iter().map(|cost| round(Port::Shared, 1, *cost)).collect();
        rounds.push(round(Port::Owner, 1, 2.0));
        rounds.push(round(Port::Shared, 16, 3.0));
        let cost = |port, pipeline| figure(median_of(&rounds, port, pipeline, Round::cost), 1);
        assert_eq!(cost(Port::Shared, 1), "5.0");
        assert_eq!(cost(Port::Owner, 1), "2.0");
        assert_eq!(cost(Port::Owner, 16), "–");
    }
}
