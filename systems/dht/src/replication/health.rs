//! Determines whether this node is a full copy of the cluster's data, and reports that to the other members.
//!
//! A link to a member shows only that its process runs. Each member therefore also reports whether its disk hangs, whether it is still
//! catching up, and to which members it has links.

use super::Replica;
use crate::log::replicated;
use crate::message::DhtContext;
use crate::replication::protocol::{Health, Status};
use machine::ConnId;

/// The interval, in ticks of 100 ms, at which an idle member writes a record to find out whether its disk still works.
const PROBE_TICKS: u64 = 50;

impl Replica {
    pub(super) fn tick_health(&mut self, cx: &mut impl DhtContext) {
        let may_write = self.has_data() && !self.is_suspended() && !self.is_disk_full;
        if may_write && self.member_list().members.len() > 1 && self.joining.ticks.is_multiple_of(PROBE_TICKS)
        {
            self.group.probe_disk(&mut |record| {
                self.snapshots.log_bytes += record.len() as u64;
                cx.append_record(&replicated::group_record(record))
            });
        }
        let others = self.member_list().members.iter().map(|member| member.node);
        let health = Health {
            is_disk_hung: self.group.is_disk_hung() && !self.is_disk_full,
            is_syncing: self.is_syncing(),
            links: Some(others.filter(|node| self.links.to(*node).is_some()).collect()),
        };
        match (self.health.is_disk_hung, health.is_disk_hung) {
            (false, true) => self.warn_once(
                "the disk hangs, so this node counts as failed until it completes a write".to_owned(),
            ),
            (true, false) => self.inform("the disk completes writes again"),
            _ => {}
        }
        if health != self.health {
            self.health = health;
            self.send_status_to_all(cx);
        }
    }

    /// Whether this node lacks data, or has not caught up with the leader since it started or last lost contact with it. A node that has
    /// caught up once is not compared with the leader again, because under load it always lacks a few entries.
    fn is_syncing(&self) -> bool {
        if !self.has_data() || self.is_forming() {
            return true;
        }
        let leader = self.group.leader().map(|leader| leader.0);
        let is_ahead = |status: &Status| self.health.is_syncing && status.applied > self.group.applied();
        leader != Some(self.me()) && leader.and_then(|node| self.links.status_of(node)).is_none_or(is_ahead)
    }

    /// Compares the histories again, after this node has applied the first entry of a term. A node that has crashed does not know that its
    /// last entries were committed, so its history can diverge from another member's after the two have met.
    pub(super) fn compare_histories(&mut self, cx: &mut impl DhtContext) {
        let members = self.links.up.iter().filter(|(_, link)| link.node.is_some());
        let statuses: Vec<_> =
            members.filter_map(|(conn, link)| Some((*conn, link.status.clone()?))).collect();
        for (conn, status) in statuses {
            if self.has_diverged(conn, &status, cx) {
                self.identify_links();
                self.publish_view(cx);
            } else {
                self.send_status(conn, cx);
            }
        }
    }

    /// Compares the [history](crate::log::history) of a member with this node's, and returns whether they have diverged. The link then
    /// carries only statuses, so that neither side overwrites writes of which the other side may hold the last copy.
    pub(super) fn has_diverged(&mut self, conn: ConnId, status: &Status, cx: &mut impl DhtContext) -> bool {
        let Some(link) = self.links.up.get_mut(&conn) else { return false };
        let contradicts = status.history().is_some_and(|mark| self.entries.history.contradicts(mark));
        if !link.has_diverged && !contradicts && !status.reports_divergence() {
            return false;
        }
        if !core::mem::replace(&mut link.has_diverged, true) {
            self.send_status(conn, cx);
            self.end_snapshots_on(conn, "the leader's log has diverged from this node's", cx);
        }
        self.warn_once(format!(
            "the logs of this node and of the node at {} have diverged, because a data directory was restored from an old copy; \
             each side may hold the last copy of some writes, so keep both directories, and see \"Restored disks\" in the manual",
            status.endpoint
        ));
        true
    }
}
