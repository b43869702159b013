//! Compares our services with similar third-party servers (their peers) at low request rates: latency, CPU time per request, and the cost
//! of idling.
//!
//! A server under load never sleeps, so the other benchmarks do not show the cost of waking up. At one request per second, collecting
//! samples takes a long time. To save time, several services are measured concurrently at low rates, with their requests staggered. At high
//! rates, the services are measured one after another.

mod load;
mod report;
mod services;
mod usage;

use super::record::Results;
use super::rng::Rng;
use clap::Args;
use report::{Idle, Sample, Samples};
use services::{Service, Services};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use usage::Usage;

/// The total request rates, which are also the columns of the report.
const RATES: [u32; 4] = [1, 10, 100, 1000];
/// Services are measured concurrently if their rates add up to at most this many requests per second. At that rate, the machine is still
/// mostly idle.
const TOGETHER_MAX: u32 = 500;
/// A pause before the first request, so that the servers can go to sleep.
const SETTLE: Duration = Duration::from_millis(100);

/// The length of the measurements.
struct Effort {
    /// A measurement runs long enough to collect this many responses, except that its duration is clamped to `seconds`.
    answers: f64,
    /// The minimum and maximum duration of one measurement, in seconds.
    seconds: (f64, f64),
    /// The duration of the idle measurement.
    idle: Duration,
}

const FULL: Effort = Effort { answers: 40.0, seconds: (1.0, 10.0), idle: Duration::from_secs(5) };
const QUICK: Effort = Effort { answers: 20.0, seconds: (0.5, 4.0), idle: Duration::from_secs(3) };

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Client counts to test; each client has its own connection
    #[arg(long, value_delimiter = ',', default_values_t = [1, 10, 100], value_parser = clap::value_parser!(u16).range(1..=500))]
    clients: Vec<u16>,
    /// Total requests per second: 1, 10, 100 or 1000
    #[arg(long, value_delimiter = ',', default_values_t = RATES, value_parser = rate)]
    rates: Vec<u32>,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// Run one short round
    #[arg(long)]
    quick: bool,
    /// Measure only the services whose name contains one of these, and their peers
    #[arg(long, value_delimiter = ',')]
    pub(super) only: Vec<String>,
    /// The directory with our binaries, instead of target/release
    #[arg(long, value_name = "DIR")]
    bin_dir: Option<PathBuf>,
}

fn rate(text: &str) -> Result<u32, String> {
    let known = text.parse().ok().filter(|rate| RATES.contains(rate));
    known.ok_or_else(|| "one of 1, 10, 100, 1000".to_owned())
}

/// Measures every service at every rate.
pub(super) fn measure(root: &Path, options: &Options) -> Result<Results, String> {
    let bin_dir = options.bin_dir.clone().unwrap_or_else(|| root.join("target/release"));
    let Services { all: services, .. } =
        &mut Services::start(&bin_dir, &root.join("report/peers/low-rate"), &options.only)?;
    let (effort, rounds) = if options.quick { (&QUICK, 1) } else { (&FULL, options.rounds) };
    let seconds_per_round: f64 =
        options.rates.iter().map(|rate| effort.seconds_of_all(*rate, services.len())).sum();
    let minutes = seconds_per_round * options.clients.len() as f64 * f64::from(rounds) / 60.0;
    println!("{} services, {rounds} rounds, about {minutes:.1} minutes in all.", services.len());
    let mut samples = Samples::new();
    for round in 0..rounds {
        for &clients in &options.clients {
            for &rate in &options.rates {
                let cell = Cell { clients, rate, within: effort.time(rate), round };
                for some in services.chunks(services_at_once(rate)) {
                    for (service, sample) in some.iter().zip(cell.measure(some)?) {
                        println!("{clients} clients, {rate}/s, {}: {}", service.kind, sample.line());
                        samples.entry((clients, service.kind, rate)).or_default().push(sample);
                    }
                }
            }
        }
        // Rotate, so that no service always goes first.
        services.rotate_left(1);
    }
    // Measure idling last, when the services have finished their startup work.
    let idle = idle(services, effort.idle);
    Ok(report::results(&samples, &idle))
}

impl Effort {
    /// Returns how long a service is measured at this rate.
    fn time(&self, rate: u32) -> Duration {
        Duration::from_secs_f64((self.answers / f64::from(rate)).clamp(self.seconds.0, self.seconds.1))
    }

    /// Estimates the seconds needed to measure `services` services at this rate.
    fn seconds_of_all(&self, rate: u32, services: usize) -> f64 {
        (self.time(rate) + SETTLE * 2).as_secs_f64() * services.div_ceil(services_at_once(rate)) as f64
    }
}

/// Returns how many services are measured concurrently.
fn services_at_once(rate: u32) -> usize {
    (TOGETHER_MAX / rate).max(1) as usize
}

/// Measures each service's CPU time and wake-ups per second while it is idle.
fn idle(services: &[Service], time: Duration) -> Idle {
    std::thread::sleep(SETTLE);
    let before: Vec<Usage> = services.iter().map(Service::usage).collect();
    std::thread::sleep(time);
    let per_second = |count: u64| count as f64 / time.as_secs_f64();
    let each = services.iter().zip(before).map(|(service, before)| {
        let usage = service.usage().since(before);
        (service.kind, (per_second(usage.cpu_nanos) / 1e3, per_second(usage.wakes)))
    });
    each.collect()
}

/// One round for one client count and total request rate.
struct Cell {
    clients: u16,
    rate: u32,
    within: Duration,
    round: u32,
}

impl Cell {
    /// Measures `services` concurrently. All services get the same schedule, but each starts at a slightly different
    /// time, so that their requests do not coincide.
    fn measure(&self, services: &[Service]) -> Result<Vec<Sample>, String> {
        let clients = usize::from(self.clients);
        let requests = (self.within.as_secs_f64() * f64::from(self.rate)).round() as usize;
        let mut rng = Rng::new(u64::from(self.round));
        let schedule = load::schedule(requests, clients, self.within, &mut rng);
        let connected = services.iter().map(|service| service.connect(clients));
        let mut connected = connected.collect::<Result<Vec<_>, _>>()?;
        std::thread::sleep(SETTLE);
        let before: Vec<Usage> = services.iter().map(Service::usage).collect();
        let start = Instant::now() + SETTLE;
        let apart = Duration::from_secs(1) / self.rate / services.len() as u32;
        let took = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..)
                .zip(&mut connected)
                .map(|(number, clients)| {
                    let schedule = &schedule;
                    scope.spawn(move || load::ask_all(clients, start + apart * number, schedule))
                })
                .collect();
            threads.into_iter().map(load::joined).collect::<Result<Vec<_>, String>>()
        })?;
        let each = services.iter().zip(took).zip(before);
        let sample =
            |((service, took), before): ((&Service, _), _)| Sample::new(took, service.usage().since(before));
        Ok(each.map(sample).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_rates_run_concurrently_and_for_longer() {
        assert_eq!(RATES.map(services_at_once), [500, 50, 5, 1]);
        assert_eq!(RATES.map(|rate| FULL.time(rate).as_secs()), [10, 4, 1, 1]);
        assert_eq!(RATES.map(|rate| QUICK.time(rate).as_millis()), [4000, 2000, 500, 500]);
        assert_eq!(RATES.map(|rate| FULL.seconds_of_all(rate, 11).round()), [10.0, 4.0, 4.0, 13.0]);
        assert_eq!((rate("10"), rate("11").is_err()), (Ok(10), true));
    }
}
