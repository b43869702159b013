//! The results of a run. They are saved as `findings.json`, from which the report can be regenerated on any machine.

use serde::{Deserialize, Serialize};
use std::path::Path;

/// The name of the findings file in a run's directory.
pub(crate) const FILE: &str = "findings.json";

/// The results of all steps of a run, and the machines that they ran on. A step is one measurement with a given number of
/// nodes, cores and clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// The scenario's name, such as `classic`.
    pub(crate) scenario: String,
    pub(crate) question: String,
    /// The value of `--on`: `here`, `ec2` or a hosts file.
    pub(crate) on: String,
    /// The date, commit, command and CPU, as one line for the end of the report.
    pub(crate) environment: String,
    /// With `--on here`, a sentence about the CPU limit of the nodes.
    pub(crate) cpu_limit: Option<String>,
    pub(crate) machines: Vec<MachineInfo>,
    pub(crate) steps: Vec<Step>,
}

/// The description of one machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct MachineInfo {
    pub(crate) name: String,
    /// `node`, `client`, or `front` for a server that passes the load on to the nodes.
    pub(crate) role: String,
    pub(crate) address: String,
    pub(crate) cores: u16,
    pub(crate) processor: String,
    pub(crate) kernel: String,
    /// How far the machine's clock is ahead of the clock of the computer that controls the run. `clock_known_to_ms` is the
    /// uncertainty of that offset.
    pub(crate) clock_ahead_ms: f64,
    pub(crate) clock_known_to_ms: f64,
    /// The warnings that the program's `doctor` command printed on this machine.
    pub(crate) advice: Vec<String>,
}

/// The results for one number of nodes, cores and clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) nodes: usize,
    /// The number of shards at the start, if the nodes form any.
    pub(crate) shards: Option<usize>,
    /// Cores per node.
    pub(crate) cores: u16,
    pub(crate) clients: usize,
    /// Total operations per second over the whole measurement.
    pub(crate) per_second: f64,
    /// One entry per kind of operation. With `dht client`, the kinds are `put`, `get` and `del`. With `loadgen`, the only kind
    /// is `all`.
    pub(crate) operations: Vec<Operation>,
    /// The reasons why the result is invalid, such as a saturated load generator. Empty if it is valid.
    pub(crate) doubts: Vec<String>,
    /// The scenario's events, such as killing a node, that were applied during the step.
    pub(crate) events: Vec<Event>,
    /// Operations in each second of the measurement, if known.
    pub(crate) timeline: Vec<f64>,
    /// The time at which the timeline begins, in seconds since the measurement began. The timeline uses whole seconds, counted from the
    /// start of the warm-up. For example, after a warm-up of 1.25 s, the next whole second begins 0.75 s into the measurement.
    #[serde(default)]
    pub(crate) timeline_start: f64,
    /// The longest response time in each second of the timeline.
    #[serde(default)]
    pub(crate) slowest_ms: Vec<f64>,
    #[serde(default)]
    pub(crate) errors: Vec<ErrorCount>,
    /// The first error message that a server sent.
    pub(crate) first_refusal: Option<String>,
    /// The CPU usage of each server.
    pub(crate) time: Vec<Time>,
    /// Paths relative to the run's directory: logs, metrics, loadgen's results and the profiler's stack samples (`NODE.folded`).
    pub(crate) files: Vec<String>,
}

/// The totals for one kind of operation, over all clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Operation {
    pub(crate) kind: String,
    pub(crate) count: u64,
    pub(crate) seconds: f64,
    pub(crate) per_second: f64,
    pub(crate) average_us: Option<f64>,
    pub(crate) p50_us: Option<f64>,
    pub(crate) p99_us: Option<f64>,
    pub(crate) errors: u64,
}

/// An event during a step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Event {
    /// Seconds since the measurement began.
    pub(crate) second: f64,
    /// A description, such as `node 1 killed`.
    pub(crate) what: String,
    /// If a shard joined or was drained, the time at which the migration of its slots ended.
    pub(crate) finished: Option<f64>,
}

/// The errors of one kind in one second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ErrorCount {
    /// The index of the second in the timeline. It may be out of range, because requests can also fail after the end of the
    /// timeline.
    pub(crate) second: usize,
    pub(crate) kind: String,
    pub(crate) count: u64,
    /// The time of the last of these errors, in seconds since the measurement began.
    pub(crate) last: f64,
}

/// The CPU usage of one machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Time {
    pub(crate) machine: String,
    /// Utilization of the cores that the machine may use, from 0 to 1.
    pub(crate) busy: f64,
    /// The profiler's samples, divided into groups such as `kernel`. Each entry is a group's name and its share of the samples,
    /// from 0 to 1. Empty if the machine was not profiled with `perf`.
    pub(crate) groups: Vec<(String, f64)>,
}

impl Findings {
    /// Reads the findings from a run's directory.
    pub(crate) fn read(folder: &Path) -> Result<Self, String> {
        let file = folder.join(FILE);
        let text = std::fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
        serde_json::from_str(&text).map_err(|error| format!("{}: {error}", file.display()))
    }

    /// Writes the findings to a run's directory.
    pub(crate) fn write(&self, folder: &Path) -> Result<(), String> {
        let file = folder.join(FILE);
        let text = serde_json::to_string_pretty(self).map_err(|error| error.to_string())?;
        std::fs::write(&file, text + "\n").map_err(|error| format!("{}: {error}", file.display()))
    }
}
