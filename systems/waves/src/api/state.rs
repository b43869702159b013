//! The state of the network as JSON.

use super::live_events;
use crate::balancing::{Balancer, Load, mean_load};
use crate::config::Config;
use crate::topology::{Network, NetworkState, UnitId};
use crate::wave::WaveId;
use crate::wave::recording::Step;
use core::fmt::Write as _;
use machine::Context;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Formats a unit's properties and load. Returns `None` if the unit no longer exists.
pub(super) fn specs(unit: UnitId, load: u32, network: &Network) -> Option<String> {
    let spec = network.spec(unit)?;
    Some(format!(
        "{{\"load\":{load},\"cpu\":{},\"children\":{:?},\"name\":{},\"port\":{}}}",
        spec.cpu,
        network.children(unit),
        json!(spec.name),
        spec.port
    ))
}

/// Formats the average number of tasks per CPU.
pub(super) fn imbalance(loads: &BTreeMap<UnitId, u32>, network: &Network) -> String {
    let cpu = |unit: &UnitId| network.spec(*unit).map_or(0, |spec| spec.cpu);
    let loads = loads.iter().map(|(unit, tasks)| Load { tasks: *tasks, cpu: cpu(unit) });
    format!("{{\"load\":{}}}", mean_load(loads))
}

/// Formats the state of the whole network, which the web page requests when it opens.
pub(super) fn all(
    loads: &BTreeMap<UnitId, u32>,
    reports: &str,
    network: &NetworkState,
    config: &Config,
    cx: &impl Context,
) -> String {
    let settings = &config.settings;
    let mut text = format!(
        "{{\"label\":{},\"at_us\":{},\"cores\":{},\"every_ms\":{},\"balancer\":{},\"max_cpu\":{},\"task_time\":{},\
         \"rebalance_interval\":{},\"units\":[",
        json!(config.label),
        cx.now().nanos() / 1000,
        cx.shard().cores,
        live_events::INTERVAL.as_millis(),
        json!(config.balancer.map(Balancer::name)),
        settings.max_cpu,
        settings.task_time.as_secs_f64(),
        settings.rebalance_interval.as_secs_f64()
    );
    for (index, spec) in network.graph.units().iter().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        let unit = UnitId(index as u32);
        let load = loads.get(&unit);
        let _ = write!(
            text,
            "{comma}[{},{},{},{},{},{}]",
            json!(spec.name),
            spec.port,
            spec.cpu,
            load.copied().unwrap_or(0),
            u8::from(load.is_some()),
            network.core_of(unit).map_or(0, |core| core.0)
        );
    }
    text.push_str("],\"links\":[");
    for (index, (a, b)) in network.graph.links().iter().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        let _ = write!(text, "{comma}[{},{},{}]", a.0, b.0, u8::from(network.is_cut(*a, *b)));
    }
    let _ = write!(text, "],\"reports\":[{reports}]}}");
    text
}

/// Adds the recorded steps of a wave to `state`, the JSON object that `all` returns. `report` is the wave's JSON report, from
/// which the name of the algorithm is taken.
pub(super) fn with_steps(
    mut state: String,
    wave: WaveId,
    report: &str,
    (steps, more): (&[Step], u64),
) -> String {
    let report: Value = serde_json::from_str(report).unwrap_or_default();
    let steps: Vec<String> = steps.iter().map(Step::json).collect();
    state.truncate(state.len() - "}".len());
    let (algorithm, steps) = (&report["algorithm"], steps.join(","));
    let _ = write!(
        state,
        ",\"wave\":\"{wave}\",\"algorithm\":{algorithm},\"steps\":[{steps}],\"steps_more\":{more}}}"
    );
    state
}
