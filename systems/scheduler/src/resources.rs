//! A node's CPU and memory: how much it offers to jobs, and how busy the machine is.
//!
//! The service does not query the machine itself, so that it can be simulated. A small helper process, the load sensor,
//! prints the load one line at a time.

#![allow(missing_docs, reason = "rkyv derives archived types whose fields have no documentation")]

use crate::job::Size;
use machine::{ChildEvent, ChildId, ConnId, Input};
use rkyv::{Archive, Deserialize, Serialize};

/// The maximum length of a line from the load sensor, in bytes. Longer input is discarded.
const LINE_MAX: usize = 256;

/// A node's capacity and current load.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resources {
    /// The CPU available to jobs, in thousandths of a CPU.
    pub cpu_milli: u64,
    /// The memory available to jobs, in MiB.
    pub memory_mb: u64,
    /// The CPU usage of the whole machine, in thousandths.
    pub cpu_used: u64,
    /// The memory usage, in thousandths.
    pub memory_used: u64,
    /// The share of the last ten seconds, in thousandths, in which a process was stalled on CPU, memory or I/O
    /// (`/proc/pressure`). The kernel reports a figure for each of the three resources, and this is the highest figure.
    pub pressure: u64,
    /// Whether a cgroup enforces each job's memory limit. Otherwise, memory usage is polled.
    pub has_cgroup: bool,
}

impl Resources {
    /// Returns the given capacity with no load.
    pub(crate) const fn idle(cpu_milli: u64, memory_mb: u64) -> Self {
        Self { cpu_milli, memory_mb, cpu_used: 0, memory_used: 0, pressure: 0, has_cgroup: false }
    }

    pub(crate) const fn size(&self) -> Size {
        Size { cpu_milli: self.cpu_milli, memory_mb: self.memory_mb }
    }

    /// Returns the name of the mechanism that enforces memory limits.
    pub(crate) const fn memory_limit(&self) -> &'static str {
        if self.has_cgroup { "cgroup v2" } else { "watched" }
    }

    /// Updates the load from a line `cpu_used memory_used pressure` (in thousandths), optionally followed by `cgroup`.
    /// Any other line is ignored.
    fn update(&mut self, line: &str) {
        let mut numbers =
            line.split_whitespace().map(|word| word.parse::<u64>().ok().filter(|part| *part <= 1000));
        let mut next = || numbers.next().flatten();
        if let (Some(cpu), Some(memory), Some(pressure)) = (next(), next(), next()) {
            (self.cpu_used, self.memory_used, self.pressure) = (cpu, memory, pressure);
            self.has_cgroup = line.ends_with(" cgroup");
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct LoadSensor {
    pub(crate) process: Option<ChildId>,
    output: Option<ConnId>,
    /// Whether the last line had the word `full`, which means that a disk of the node has almost no space.
    is_disk_low: Option<bool>,
}

impl LoadSensor {
    /// Returns `None` while the first sample is pending.
    pub(crate) fn is_disk_low(&self) -> Option<bool> {
        self.is_disk_low.or(self.process.is_none().then_some(false))
    }

    /// Registers a child's pipe if it belongs to the sensor, and returns whether it does.
    pub(crate) fn on_open(&mut self, conn: ConnId, child: ChildId) -> bool {
        let is_own = self.process == Some(child);
        if is_own {
            self.output = Some(conn);
        }
        is_own
    }

    /// If `conn` is the sensor's output, updates `resources` from its input and returns `true`.
    pub(crate) fn on_bytes(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        resources: &mut Resources,
    ) -> bool {
        if self.output != Some(conn) {
            return false;
        }
        let bytes = input.bytes();
        let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        for line in String::from_utf8_lossy(&bytes[..end]).lines() {
            resources.update(line);
            self.is_disk_low = Some(line.contains(" full"));
        }
        let is_too_long = bytes.len() - end > LINE_MAX;
        input.consume(if is_too_long { bytes.len() } else { end });
        true
    }

    /// Handles a closed connection. Returns whether it was the sensor's.
    pub(crate) fn on_close(&mut self, conn: ConnId) -> bool {
        self.output.take_if(|output| *output == conn).is_some()
    }

    /// Handles an event of a child process. Returns whether the child is the sensor.
    pub(crate) fn on_child(&mut self, child: ChildId, event: &ChildEvent) -> bool {
        let is_own = self.process == Some(child);
        if is_own && !matches!(event, ChildEvent::Started { .. }) {
            self.process = None;
        }
        is_own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_sensor_line_changes_nothing() {
        let mut resources = Resources::idle(2000, 1024);
        resources.update("120 500 30");
        let updated = resources;
        assert_eq!((updated.cpu_used, updated.memory_used, updated.pressure), (120, 500, 30));
        for wrong in ["", "1 2", "1 2 x", "1001 2 3", "-1 2 3"] {
            resources.update(wrong);
            assert_eq!(resources, updated, "{wrong}");
        }
        assert_eq!(updated.memory_limit(), "watched");
        resources.update("120 500 30 cgroup");
        assert_eq!(resources.memory_limit(), "cgroup v2");
    }
}
