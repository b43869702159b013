//! The runtime's counters for the cores and the process, as shown by INFO. Counters that the simulator lacks are zero.

use machine::Metrics;
use rkyv::{Archive, Deserialize, Serialize};

/// Counters of all cores, and the memory of the process.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct RuntimeStats {
    /// Indexed by core.
    pub cores: Vec<CoreRuntimeStats>,
    pub(crate) resident_bytes: u64,
    /// Bytes sent on all connections.
    pub(crate) sent_bytes: u64,
    /// The process's user and system CPU time, in microseconds.
    pub(crate) cpu_user_us: u64,
    pub(crate) cpu_system_us: u64,
    pub syncs: SyncStats,
}

/// The syncs of the node's log.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncStats {
    pub count: u64,
    pub slow: u64,
    pub(crate) last_us: u64,
    /// The age of the sync in progress, or 0.
    pub(crate) current_us: u64,
}

/// Counters of one core since the start.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct CoreRuntimeStats {
    /// Turns of the event loop.
    pub turns: u64,
    /// Events handled. A batch of messages counts as one event.
    pub events: u64,
    /// Calls of `io_uring_enter`.
    pub(crate) enters: u64,
    pub(crate) completions: u64,
    pub(crate) parks: u64,
    /// Batches of messages received from other cores, and the median and 99th percentile of their latency.
    pub(crate) hops: u64,
    pub(crate) hop_median_ns: u64,
    pub(crate) hop_late_ns: u64,
    /// The number of events, and of steps of the event loop, that took longer than the stall threshold.
    pub stalls: u64,
    /// The duration and the name of the longest event or step.
    pub(crate) longest_us: u64,
    pub(crate) longest_in: String,
}

const LONGEST: &str = "reactor_longest_us";

impl RuntimeStats {
    /// Reads the metrics of all cores.
    pub(crate) fn read(metrics: &[Metrics]) -> Self {
        let of_process = |name| metrics.iter().map(|core| number(core, name)).sum();
        Self {
            cores: metrics.iter().map(CoreRuntimeStats::read).collect(),
            resident_bytes: of_process("process_resident_memory_bytes"),
            sent_bytes: of_process("reactor_sent_bytes_total"),
            cpu_user_us: of_process("process_cpu_user_us_total"),
            cpu_system_us: of_process("process_cpu_system_us_total"),
            syncs: SyncStats {
                count: of_process("reactor_log_syncs_total"),
                slow: of_process("reactor_log_slow_syncs_total"),
                last_us: of_process("reactor_log_last_sync_us"),
                current_us: of_process("reactor_log_current_sync_us"),
            },
        }
    }

    /// Adds the counters of the other cores to those of core 0, which alone reports on the process and writes the log.
    pub(crate) fn with_other_cores(mut self, others: &Self) -> Self {
        self.cores.extend_from_slice(&others.cores);
        self.sent_bytes += others.sent_bytes;
        self
    }
}

impl CoreRuntimeStats {
    fn read(core: &Metrics) -> Self {
        let longest = core.entries().iter().find(|entry| entry.name.starts_with(LONGEST));
        let hops = core.distribution("reactor_hop_ns");
        let time = |percentile| hops.map_or(0, |hops| hops.value_at_percentile(percentile));
        Self {
            turns: number(core, "reactor_turns_total"),
            events: number(core, "reactor_events_total"),
            enters: number(core, "reactor_enters_total"),
            completions: number(core, "reactor_completions_total"),
            parks: number(core, "reactor_parks_total"),
            hops: hops.map_or(0, |hops| hops.len()),
            hop_median_ns: time(50.0),
            hop_late_ns: time(99.0),
            stalls: number(core, "reactor_stalls_total"),
            longest_us: longest.map_or(0, |entry| number(core, &entry.name)),
            longest_in: longest.map_or_else(String::new, |entry| labels(&entry.name)),
        }
    }
}

fn number(core: &Metrics, name: &str) -> u64 {
    u64::try_from(core.number(name)).unwrap_or(0)
}

/// Joins the nonempty label values in a metric name. For `x{step="flush",event=""}` it returns `flush`.
fn labels(name: &str) -> String {
    let values: Vec<&str> = name.split('"').skip(1).step_by(2).filter(|value| !value.is_empty()).collect();
    values.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_metrics_are_zero() {
        let mut core = Metrics::new();
        assert_eq!(
            RuntimeStats::read(&[core.clone()]),
            RuntimeStats { cores: vec![CoreRuntimeStats::default()], ..RuntimeStats::default() }
        );
        core.gauge("reactor_longest_us{step=\"completions\",event=\"bytes\"}", "the longest", 7);
        core.counter("reactor_turns_total", "turns", 5);
        let found = &RuntimeStats::read(&[core]).cores[0];
        assert_eq!((found.turns, found.longest_us, &*found.longest_in), (5, 7, "completions/bytes"));
        assert_eq!(labels("x{step=\"flush\",event=\"\"}"), "flush");
    }
}
