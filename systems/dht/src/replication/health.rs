//! Determines whether this node is a full copy of the cluster's data, and reports that to the other members.
//!
//! A link to a member shows only that its process runs. Each member therefore also reports whether its disk hangs or is slow, whether it
//! is still catching up, and to which members it has links.

use super::protocol::Health;
use super::{Links, Raft, Reporter, Status};
use machine::NodeId;

/// The interval, in ticks of 100 ms, at which an idle member writes a record to find out whether its disk still works.
const PROBE_TICKS: u64 = 50;

#[derive(Debug)]
pub(super) struct HealthMonitor {
    pub(super) is_disk_full: bool,
    /// The report that was last sent to the other members.
    pub(super) report: Health,
}

impl HealthMonitor {
    pub(super) fn new() -> Self {
        let report = Health { is_syncing: true, links: Some(Vec::new()), ..Health::default() };
        Self { is_disk_full: false, report }
    }

    pub(super) fn is_probe_due(&self, ticks: u64, raft: &Raft) -> bool {
        !self.is_disk_full && raft.member_list().members.len() > 1 && ticks.is_multiple_of(PROBE_TICKS)
    }

    /// Counts the nodes that are reachable, and whose disks are neither full nor hung.
    pub(super) fn count_storing(&self, nodes: &[NodeId], me: u16, links: &Links) -> usize {
        let can_store = !self.is_disk_full && !self.report.is_disk_hung;
        nodes.iter().filter(|node| if node.0 == me { can_store } else { links.can_store(node.0) }).count()
    }

    /// Updates the report, and returns whether it has changed. `is_ready` is false while the node lacks data or is forming its cluster.
    pub(super) fn update(
        &mut self,
        is_ready: bool,
        raft: &Raft,
        links: &Links,
        reporter: &mut Reporter,
    ) -> bool {
        let others = raft.member_list().members.iter().map(|member| member.node);
        let health = Health {
            is_disk_hung: raft.group.is_disk_hung() && !self.is_disk_full,
            slow_disk_ms: raft.group.slow_disk_latency().map(|latency| latency.as_millis() as u64),
            is_syncing: !is_ready || self.is_catching_up(raft, links),
            links: Some(others.filter(|node| links.to(*node).is_some()).collect()),
        };
        match (self.report.is_disk_hung, health.is_disk_hung) {
            (false, true) => reporter.warn_once(
                "the disk hangs, so this node counts as failed until it completes a write".to_owned(),
            ),
            (true, false) => reporter.inform("the disk completes writes again"),
            _ => {}
        }
        core::mem::replace(&mut self.report, health) != self.report
    }

    /// Whether this node has not caught up with the leader since it started or last lost contact with it. A node that has caught up once is
    /// not compared with the leader again, because under load it always lacks a few entries.
    fn is_catching_up(&self, raft: &Raft, links: &Links) -> bool {
        let leader = raft.group.leader().map(|leader| leader.0);
        let is_ahead = |status: &Status| self.report.is_syncing && status.applied > raft.group.applied();
        leader != Some(raft.me()) && leader.and_then(|node| links.status_of(node)).is_none_or(is_ahead)
    }
}
