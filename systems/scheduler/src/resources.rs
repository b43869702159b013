//! The processors and memory of a node: what it may give to jobs, and how busy the machine is.
//!
//! A service does not read the machine itself, so that it can be simulated. A small process beside the node prints the load,
//! line by line.

#![allow(missing_docs, reason = "rkyv derives archived types whose fields have no documentation")]

use crate::job::Size;
use machine::{ChildEvent, ChildId, ConnId, Input};
use rkyv::{Archive, Deserialize, Serialize};

/// Bytes of an unfinished line of the load sensor; more is no line.
const LINE_MAX: usize = 256;

/// What a node has and what of it is in use.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resources {
    /// Thousandths of processors that it may give to jobs.
    pub cpu_milli: u64,
    /// MiB that it may give to jobs.
    pub memory_mb: u64,
    /// Thousandths of all processors' time in use, whoever uses it.
    pub cpu_used: u64,
    /// Thousandths of memory in use.
    pub memory_used: u64,
    /// Thousandths of the last ten seconds in which something waited for processor, memory or disk
    /// (`/proc/pressure`), the greatest of the three.
    pub pressure: u64,
    /// Whether a control group holds the memory of each job; else it is watched.
    pub has_cgroup: bool,
}

impl Resources {
    /// Resources of which nothing is in use.
    pub(crate) const fn idle(cpu_milli: u64, memory_mb: u64) -> Self {
        Self { cpu_milli, memory_mb, cpu_used: 0, memory_used: 0, pressure: 0, has_cgroup: false }
    }

    pub(crate) const fn size(&self) -> Size {
        Size { cpu_milli: self.cpu_milli, memory_mb: self.memory_mb }
    }

    /// What holds the memory of jobs to their limits, in a word.
    pub(crate) const fn memory_limit(&self) -> &'static str {
        if self.has_cgroup { "cgroup v2" } else { "watched" }
    }

    /// Takes the load from a line `cpu_used memory_used pressure`, in thousandths, after which `cgroup` may stand. Any other line
    /// changes nothing.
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
}

impl LoadSensor {
    /// A pipe of a child is open. Whether it is the sensor's.
    pub(crate) fn on_open(&mut self, conn: ConnId, child: ChildId) -> bool {
        let is_own = self.process == Some(child);
        if is_own {
            self.output = Some(conn);
        }
        is_own
    }

    /// Bytes have arrived on a connection. If it is the sensor's output, updates the resources.
    pub(crate) fn on_bytes(&self, conn: ConnId, input: &mut Input<'_>, resources: &mut Resources) -> bool {
        if self.output != Some(conn) {
            return false;
        }
        let bytes = input.bytes();
        let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        for line in String::from_utf8_lossy(&bytes[..end]).lines() {
            resources.update(line);
        }
        let is_too_long = bytes.len() - end > LINE_MAX;
        input.consume(if is_too_long { bytes.len() } else { end });
        true
    }

    /// A connection ended. Whether it was the sensor's.
    pub(crate) fn on_close(&mut self, conn: ConnId) -> bool {
        self.output.take_if(|output| *output == conn).is_some()
    }

    /// Something happened to a child. Whether it is the sensor.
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
    fn a_line_is_taken_whole_or_not_at_all() {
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
