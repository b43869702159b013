//! Builds the report of `scripts/scale dht`, and compares the results with published figures for the same experiment.

use super::Options;
use super::experiment::{PHASES, Phase, Round};
use crate::record::{Columns, Results, Table};
use serde_json::json;

/// The published results, from eight two-core machines with one node and one client each.
const PUBLISHED: &str = super::report::published::WHAT;
/// The published total operations per second, by number of clients.
const PUBLISHED_RATES: &[(usize, &str)] = &[(1, "about 2,000"), (8, "14,800")];

/// Builds the report.
pub(super) fn results(options: &Options, rounds: &[Round]) -> Results {
    let published =
        |clients| PUBLISHED_RATES.iter().find(|(of, _)| *of == clients).map_or("–", |(_, rate)| rate);
    let columns: Columns<'_, Round> = &[
        ("clients", &|round| round.clients.to_string()),
        ("put s", &|round| format!("{:.2}", round.phases[0].seconds)),
        ("get s", &|round| format!("{:.2}", round.phases[1].seconds)),
        ("del s", &|round| format!("{:.2}", round.phases[2].seconds)),
        ("put ms", &|round| format!("{:.4}", round.phases[0].average_ms)),
        ("get ms", &|round| format!("{:.4}", round.phases[1].average_ms)),
        ("del ms", &|round| format!("{:.4}", round.phases[2].average_ms)),
        ("total operations/s", &|round| format!("{:.0}", rate(round))),
        ("published: s per phase", &|_| "47 to 54".to_owned()),
        ("published: ms", &|_| "0.5".to_owned()),
        ("published: operations/s", &|round| published(round.clients).to_owned()),
    ];
    let phase_json = |(verb, phase): (&&str, &Phase)| {
        json!({"verb": verb, "operations": phase.operations, "seconds": phase.seconds,
            "average_ms": phase.average_ms, "operations_per_second": phase.rate()})
    };
    let round_json = |round: &Round| {
        let phases: Vec<_> = PHASES.iter().zip(&round.phases).map(phase_json).collect();
        json!({"clients": round.clients, "operations_per_second": rate(round), "phases": phases})
    };
    Results {
        name: "classic".to_owned(),
        title: "The classic experiment".to_owned(),
        method: format!(
            "{} nodes with {} cores each, placement {}, and values of {} bytes. Each client puts, gets and deletes {} keys \
             of its own, with one request in flight. Clients and nodes share the cores of one machine and communicate over \
             loopback.",
            options.nodes, options.cores_each, options.placement, options.value_size, options.count,
        ),
        table: Table::of(rounds, columns),
        remarks: vec![format!("Published: {PUBLISHED}; 100,000 operations per phase, over a network.")],
        json: json!({
            "nodes": options.nodes, "cores_each": options.cores_each, "placement": options.placement.to_string(),
            "count": options.count, "value_size": options.value_size, "published": PUBLISHED,
            "rounds": rounds.iter().map(round_json).collect::<Vec<_>>(),
        }),
    }
}

/// Returns the operations per second over all three phases.
fn rate(round: &Round) -> f64 {
    let operations: u64 = round.phases.iter().map(|phase| phase.operations).sum();
    operations as f64 / round.phases.iter().map(|phase| phase.seconds).sum::<f64>()
}
