//! Sends 10,000 concurrent requests through the balancer and counts the requests that each replica answers. This is
//! repeated for each of the balancer's hashing schemes (rings) and for each replica count from two to six.
//!
//! All connections are opened first. A request is then written to each connection, and only after that are responses
//! read. All requests are therefore sent before any client has read its response.

use super::chart::{self, Bars, Lines};
use super::load::{answer, connected, number, send};
use super::process::Balancer;
use crate::peers::record::{Columns, Results, Table, descriptors};
use clap::Args;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

/// Descriptors that this program needs besides its connections.
const SPARE_DESCRIPTORS: u64 = 100;

/// A failed connection attempt is retried up to this many times, because ten thousand simultaneous connections may overflow the accept
/// queue.
const CONNECT_TRIES: u32 = 10;
const CONNECT_AGAIN: Duration = Duration::from_millis(50);

/// The maximum number of failures quoted in the error message.
const FAILURES_SHOWN: usize = 3;

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Number of concurrent requests
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=15_000))]
    requests: u32,
    /// Replica counts to test
    #[arg(long, value_delimiter = ',', default_values_t = [2, 3, 4, 5, 6], value_parser = clap::value_parser!(u16).range(1..=40))]
    replicas: Vec<u16>,
    /// The replica count shown in the bar chart
    #[arg(long, default_value_t = 3)]
    drawn: u16,
}

/// Each ring's name on charts, and its options.
const RINGS: [(&str, &str); 7] = [
    ("slots512, pair 0", "--ring slots512 --slots512-pair 0 --load-factor 0"),
    ("slots512, pair 1", "--ring slots512 --slots512-pair 1 --load-factor 0"),
    ("slots512, pair 2", "--ring slots512 --slots512-pair 2 --load-factor 0"),
    ("rendezvous", "--ring rendezvous --load-factor 0"),
    ("maglev", "--ring maglev --load-factor 0"),
    ("pair 0, bounded", "--ring slots512 --slots512-pair 0 --load-factor 1.25"),
    ("rendezvous, bounded", "--ring rendezvous --load-factor 1.25"),
];

/// The result for one ring and one replica count.
struct Round {
    ring: &'static str,
    replicas: u16,
    /// Responses per replica, in the order in which the replicas joined.
    answered: Vec<u64>,
    /// The share of the requests that each replica would get from the ring alone, if the balancer did not limit the load per replica.
    ideal: Vec<f64>,
    failures: Vec<String>,
    seconds: f64,
}

impl Round {
    fn mean(&self) -> f64 {
        self.answered.iter().sum::<u64>() as f64 / self.answered.len().max(1) as f64
    }

    /// Returns the population standard deviation.
    fn deviation(&self) -> f64 {
        let mean = self.mean();
        let squares = self.answered.iter().map(|count| (*count as f64 - mean).powi(2));
        (squares.sum::<f64>() / self.answered.len().max(1) as f64).sqrt()
    }

    fn shares(&self) -> Vec<f64> {
        let all = self.answered.iter().sum::<u64>().max(1) as f64;
        self.answered.iter().map(|count| *count as f64 / all).collect()
    }
}

/// Runs the experiment and returns the table and the charts.
pub(super) fn measure(
    program: &Path,
    args: &Options,
) -> Result<(Results, Vec<(&'static str, String)>), String> {
    let needed = u64::from(args.requests) + SPARE_DESCRIPTORS;
    if descriptors() < needed {
        return Err(format!(
            "the open file limit is too low for {} connections; run ulimit -n {needed}",
            args.requests
        ));
    }
    let mut rounds = Vec::new();
    for (ring, options) in RINGS {
        for &replicas in &args.replicas {
            let round = measure_ring(program, ring, options, replicas, args.requests)?;
            let (failed, seconds) = (round.failures.len(), round.seconds);
            println!("{ring}, {replicas} replicas: {:?}, {failed} failed, {seconds:.2} s", round.answered);
            rounds.push(round);
        }
    }
    let failures: Vec<&str> = rounds.iter().flat_map(|round| &round.failures).map(String::as_str).collect();
    if !failures.is_empty() {
        let words = failures[..failures.len().min(FAILURES_SHOWN)].join("; ");
        return Err(format!("{} requests failed, such as: {words}", failures.len()));
    }
    let charts =
        vec![("shares.svg", shares_chart(&rounds, args)), ("deviation.svg", deviation_chart(&rounds, args))];
    Ok((results(&rounds, args), charts))
}

fn measure_ring(
    program: &Path,
    ring: &'static str,
    options: &str,
    replicas: u16,
    requests: u32,
) -> Result<Round, String> {
    let options: Vec<String> = options.split(' ').map(str::to_owned).collect();
    let balancer = Balancer::start(program, usize::from(replicas), &options)?;
    let mut conns = Vec::with_capacity(requests as usize);
    for _ in 0..requests {
        conns.push(connect_with_retries(balancer.http)?);
    }
    let begun = Instant::now();
    let mut failures = Vec::new();
    for conn in &mut conns {
        if let Err(error) = send(conn) {
            failures.push(error.to_string());
        }
    }
    let mut answered: BTreeMap<u64, u64> = (1..=u64::from(replicas)).map(|number| (number, 0)).collect();
    for conn in &mut conns {
        match answer(conn)
            .map_err(|error| error.to_string())
            .and_then(|response| number(&response).ok_or(response))
        {
            Ok(number) => *answered.entry(number).or_default() += 1,
            Err(why) => failures.push(why),
        }
    }
    let seconds = begun.elapsed().as_secs_f64();
    let distribution = balancer.admin("/distribution")?;
    let ideal =
        distribution["replicas"].as_array().into_iter().flatten().filter_map(|each| each["ideal"].as_f64());
    Ok(Round {
        ring,
        replicas,
        answered: answered.into_values().collect(),
        ideal: ideal.collect(),
        failures,
        seconds,
    })
}

fn connect_with_retries(at: SocketAddr) -> Result<TcpStream, String> {
    let mut tries = 0;
    loop {
        match connected(at) {
            Err(_) if tries < CONNECT_TRIES => {
                tries += 1;
                std::thread::sleep(CONNECT_AGAIN);
            }
            outcome => return outcome,
        }
    }
}

fn shares_chart(rounds: &[Round], args: &Options) -> String {
    let drawn: Vec<&Round> = rounds.iter().filter(|round| round.replicas == args.drawn).collect();
    chart::bars(&Bars {
        title: format!("{} concurrent requests over {} replicas", args.requests, args.drawn),
        unit: "share of all requests".to_owned(),
        groups: drawn.iter().map(|round| (round.ring.to_owned(), round.shares())).collect(),
        even: 1.0 / f64::from(args.drawn.max(1)),
    })
}

fn deviation_chart(rounds: &[Round], args: &Options) -> String {
    let mean = args.replicas.iter().map(|count| {
        let mean = f64::from(args.requests) / f64::from((*count).max(1));
        (f64::from(*count), mean)
    });
    let mut lines = vec![("mean of all rings".to_owned(), mean.collect())];
    for (ring, _) in RINGS {
        let points = rounds.iter().filter(|round| round.ring == ring);
        let points = points.map(|round| (f64::from(round.replicas), round.deviation()));
        lines.push((format!("deviation, {ring}"), points.collect()));
    }
    chart::lines(&Lines {
        title: format!(
            "{} concurrent requests: mean and standard deviation of requests per replica",
            args.requests
        ),
        x_label: "replicas",
        marks: args.replicas.iter().map(|count| (f64::from(*count), count.to_string())).collect(),
        unit: "requests per replica",
        lines,
    })
}

fn results(rounds: &[Round], args: &Options) -> Results {
    let shown = |shares: &[f64]| {
        let shares: Vec<String> = shares.iter().map(|share| format!("{share:.3}")).collect();
        shares.join(" ")
    };
    let columns: Columns<'_, Round> = &[
        ("ring", &|round| round.ring.to_owned()),
        ("replicas", &|round| round.replicas.to_string()),
        ("shares", &|round| shown(&round.shares())),
        ("shares without a load bound", &|round| shown(&round.ideal)),
        ("mean", &|round| format!("{:.0}", round.mean())),
        ("deviation", &|round| format!("{:.0}", round.deviation())),
        ("failed", &|round| round.failures.len().to_string()),
    ];
    let to_json = |round: &Round| {
        json!({
            "ring": round.ring, "replicas": round.replicas, "answered": round.answered, "ideal": round.ideal,
            "mean": round.mean(), "deviation": round.deviation(), "failed": round.failures.len(),
            "seconds": round.seconds,
        })
    };
    Results {
        name: "balancer-spread".to_owned(),
        title: format!("{} concurrent requests with each ring", args.requests),
        method: format!(
            "Each row uses a fresh balancer with its built-in replicas. The client opens {} connections, writes a GET to \
             each, and then reads all responses, which identify their replica. Keys are random numbers, which is the \
             default. Rows marked `bounded` use the default --load-factor 1.25. The others use --load-factor 0, which \
             shows the ring's own distribution. ![Shares](shares.svg) ![Mean and deviation](deviation.svg)",
            args.requests
        ),
        table: Table::of(rounds, columns),
        remarks: Vec::new(),
        json: Value::Array(rounds.iter().map(to_json).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deviation_is_the_population_deviation() {
        let round = Round {
            ring: "x",
            replicas: 2,
            answered: vec![2, 4],
            ideal: Vec::new(),
            failures: Vec::new(),
            seconds: 1.0,
        };
        assert_eq!((round.mean(), round.deviation()), (3.0, 1.0));
        assert_eq!(round.shares(), [2.0 / 6.0, 4.0 / 6.0]);
    }
}
