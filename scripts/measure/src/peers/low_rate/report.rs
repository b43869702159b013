//! Builds the tables of latency, CPU time per request and idle cost, with the ratio of each service to its peer. The peer is the
//! third-party server with which the service is compared.

use super::super::record::{Columns, Results, Table};
use super::super::rounds::{median, quantile};
use super::RATES;
use super::services::ServiceKind;
use super::usage::Usage;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Ratios above this are shown in bold.
const BOLD_ABOVE: f64 = 1.2;

/// The report shows p99 only for measurements with at least this many responses. With fewer responses, p99 would be close to the maximum.
const P99_ANSWERS_MIN: usize = 500;

/// One sample per round, keyed by client count, service and rate.
pub(super) type Samples = BTreeMap<(u16, ServiceKind, u32), Vec<Sample>>;
/// Each service's CPU microseconds per second and wake-ups per second.
pub(super) type Idle = BTreeMap<ServiceKind, (f64, f64)>;

/// The result of one service in one round, for one client count and request rate.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Sample {
    answers: usize,
    p50_us: f64,
    p99_us: f64,
    cpu_us_per_request: f64,
}

impl Sample {
    pub(super) fn new(mut latencies_us: Vec<f64>, usage: Usage) -> Self {
        latencies_us.sort_by(f64::total_cmp);
        Self {
            answers: latencies_us.len(),
            p50_us: quantile(&latencies_us, 0.5),
            p99_us: quantile(&latencies_us, 0.99),
            cpu_us_per_request: usage.cpu_nanos as f64 / 1e3 / latencies_us.len().max(1) as f64,
        }
    }

    /// Formats the sample as a progress line.
    pub(super) fn line(&self) -> String {
        format!(
            "p50 {:.0} µs, p99 {:.0} µs, {:.0} µs of CPU time per request ({} responses)",
            self.p50_us, self.p99_us, self.cpu_us_per_request, self.answers
        )
    }
}

/// Builds the report.
pub(super) fn results(samples: &Samples, idle: &Idle) -> Results {
    let times = |one: &Sample| {
        if one.answers < P99_ANSWERS_MIN { vec![one.p50_us] } else { vec![one.p50_us, one.p99_us] }
    };
    let cost = |one: &Sample| vec![one.cpu_us_per_request];
    let idle_columns: Columns<'_, (&ServiceKind, &(f64, f64))> = &[
        ("service", &|(kind, _)| kind.to_string()),
        ("CPU µs per second", &|(_, (time, _))| format!("{time:.0}")),
        ("wake-ups per second", &|(_, (_, wakes))| format!("{wakes:.1}")),
    ];
    let remarks = vec![
        format!(
            "CPU microseconds per request of the service and its child processes, with the ratio to its peer. At 1/s this \
             is mostly the cost of idling:\n\n{}",
            table(samples, cost)
        ),
        format!(
            "Idle cost of the service and its child processes. This includes the balancer's built-in replicas, but not the \
             server behind haproxy:\n\n{}",
            Table::of(&idle.iter().collect::<Vec<_>>(), idle_columns)
        ),
    ];
    Results {
        name: "low-rate".to_owned(),
        title: "Low request rates".to_owned(),
        method: method(samples),
        table: table(samples, times),
        remarks,
        json: json!({
            "idle": idle.iter().map(|(kind, (time, wakes))| json!({
                "service": kind.to_string(), "processor_us_a_second": time, "wakes_a_second": wakes,
            })).collect::<Vec<_>>(),
            "samples": samples.iter().flat_map(|(key, all)| all.iter().map(|one| sample_json(*key, one))).collect::<Vec<_>>(),
        }),
    }
}

fn method(samples: &Samples) -> String {
    let mut answers = BTreeMap::new();
    for ((_, _, rate), all) in samples {
        answers.insert(rate, (all.len(), all[0].answers));
    }
    let answers: Vec<String> = answers
        .into_iter()
        .map(|(rate, (rounds, answers))| format!("{rounds} × {answers} at {rate}/s"))
        .collect();
    format!(
        "Latency in microseconds: p50, and p99 where there are at least {P99_ANSWERS_MIN} responses. The ratio to the peer \
         is in parentheses, in bold above {BOLD_ABOVE}. All services run at the same time, unpinned and with their \
         defaults, and share their cores with the clients. Each client blocks on its own connection. Requests are sent at \
         random times, which are the same for every service. Values are medians over rounds. Rounds × responses per value: \
         {}.",
        answers.join(", ")
    )
}

/// Builds one row per client count and service, with one cell per rate.
fn table(samples: &Samples, of: impl Fn(&Sample) -> Vec<f64>) -> Table {
    let medians = |key| {
        let all: Vec<Vec<f64>> = samples.get(&key)?.iter().map(&of).collect();
        let median_of = |index: usize| median(all.iter().map(|one| one[index]));
        Some((0..all[0].len()).map(median_of).collect::<Vec<f64>>())
    };
    let row = |(clients, kind): (u16, ServiceKind)| {
        let cell = |rate| match (medians((clients, kind, rate)), medians((clients, kind.peer(), rate))) {
            (Some(own), _) if kind == kind.peer() => own.iter().map(|own| format!("{own:.0}")).collect(),
            (Some(own), Some(peer)) => {
                own.iter().zip(peer).map(|(own, peer)| with_ratio(*own, peer)).collect()
            }
            _ => vec!["–".to_owned()],
        };
        let cells = RATES.into_iter().map(|rate| cell(rate).join(", "));
        [clients.to_string(), kind.to_string()].into_iter().chain(cells).collect()
    };
    let keys: BTreeSet<(u16, ServiceKind)> =
        samples.keys().map(|(clients, kind, _)| (*clients, *kind)).collect();
    let columns = vec!["clients", "service", "1/s", "10/s", "100/s", "1,000/s"];
    Table { columns, rows: keys.into_iter().map(row).collect() }
}

/// Formats a value with its ratio to the peer's.
fn with_ratio(own: f64, peer: f64) -> String {
    let ratio = own / peer;
    let shown = if ratio < 9.95 { format!("{ratio:.1}") } else { format!("{ratio:.0}") };
    if ratio > BOLD_ABOVE { format!("{own:.0} (**{shown}**)") } else { format!("{own:.0} ({shown})") }
}

fn sample_json((clients, kind, rate): (u16, ServiceKind, u32), sample: &Sample) -> Value {
    json!({
        "clients": clients, "service": kind.to_string(), "rate": rate, "answers": sample.answers,
        "p50_us": sample.p50_us, "p99_us": sample.p99_us,
        "processor_us_a_request": sample.cpu_us_per_request,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_has_percentiles_and_cpu_time_per_request() {
        let usage = Usage { cpu_nanos: 5_000_000, wakes: 9 };
        let sample = Sample::new((1..=100).rev().map(f64::from).collect(), usage);
        assert_eq!((sample.answers, sample.p50_us, sample.p99_us), (100, 51.0, 100.0));
        assert!((sample.cpu_us_per_request - 50.0).abs() < 1e-9);
    }

    #[test]
    fn rows_show_the_ratio_to_the_peer_and_high_ratios_are_bold() {
        let sample = |us: f64| Sample::new(vec![us], Usage { cpu_nanos: 10_000, wakes: 1 });
        let samples = Samples::from([
            ((1, ServiceKind::Redis, 1), vec![sample(100.0), sample(300.0), sample(90.0)]),
            ((1, ServiceKind::DhtSameCore, 1), vec![sample(1600.0)]),
            ((1, ServiceKind::DhtSameCore, 10), vec![sample(1600.0)]),
            ((10, ServiceKind::Redis, 10), vec![sample(100.0)]),
            ((10, ServiceKind::DhtSameCore, 10), vec![sample(110.0)]),
        ]);
        let idle = Idle::from([(ServiceKind::Redis, (70.4, 10.0)), (ServiceKind::DhtSameCore, (9.0, 2.04))]);
        let results = results(&samples, &idle);
        let rows: Vec<String> = results.table.rows.iter().map(|row| row.join("; ")).collect();
        let expected = [
            "1; redis-server; 100; –; –; –",
            "1; dht, key of the same core; 1600 (**16**); –; –; –",
            "10; redis-server; –; 100; –; –",
            "10; dht, key of the same core; –; 110 (1.1); –; –",
        ];
        assert_eq!(rows, expected);
        let [cost, idle] = &results.remarks[..] else { panic!("{:?}", results.remarks) };
        assert!(cost.contains("\n| 1 | dht, key of the same core | 10 (1.0) |"), "{cost}");
        let expected = "\n| redis-server | 70 | 10.0 |\n| dht, key of the same core | 9 | 2.0 |\n";
        assert!(idle.ends_with(expected), "{idle}");
    }
}
