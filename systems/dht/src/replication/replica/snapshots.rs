//! Keeps the Raft group in step with the snapshots that this node takes, sends and receives.

use super::Replica;
use crate::log::record;
use crate::message::DhtContext;
use crate::replication::install::{Install, Written};
use crate::replication::protocol::{Control, SnapshotPart};
use crate::replication::{Directive, Exit, checkpoints};
use bytes::Bytes;
use machine::{ConnId, NodeId, StorageEvent};

impl Replica {
    /// Begins a snapshot. Returns true if the caller must start the transaction that fixes its point.
    pub(crate) fn begin_snapshot(&mut self, number: u64, is_urgent: bool) -> bool {
        self.has_work = true;
        self.point.begin(number, is_urgent, &self.raft)
    }

    pub(super) fn on_leader_point(&mut self, number: u64, cx: &mut impl DhtContext) {
        let Some(term) = self.point.on_leader_point(number, &self.snapshots) else { return };
        if self.raft.leadership().is_some_and(|leadership| !leadership.is_behind()) {
            self.propose_records(true, cx);
            self.drive(cx);
        }
        let leadership = self.raft.active_leadership();
        if !leadership.is_some_and(|leadership| leadership.term == term && leadership.has_proposed_all()) {
            return self.snapshots.interrupt(cx);
        }
        self.write_point(number, cx);
        self.point.await_commit(&self.raft, &mut self.snapshots, cx);
    }

    fn write_point(&mut self, number: u64, cx: &mut impl DhtContext) {
        assert!(self.install.is_none(), "a node must not take a snapshot while it receives one");
        checkpoints::write_point(number, &mut self.raft, &mut self.snapshots, cx);
        self.transfers.begin(number, &mut self.raft, &mut self.links, &self.reporter, cx);
    }

    pub(super) fn continue_snapshots(&mut self, snapshot_after: u64, cx: &mut impl DhtContext) {
        if self.raft.has_ended() {
            return;
        }
        let may_begin = self.has_data() && !self.health.is_disk_full;
        let point = self.point.advance(may_begin, &self.raft, &mut self.snapshots, cx);
        if let Some((number, is_urgent)) = point {
            self.write_point(number, cx);
            self.directives.push(Directive::BeginSnapshot { number, is_urgent });
        }
        if may_begin {
            self.snapshots.begin_if_due(snapshot_after, cx);
        }
        self.transfers.advance(&mut self.links, &mut self.snapshots, cx);
    }

    /// Resolves a deadlock. A snapshot is complete only when the writes in it are committed, but committing them may require a voter that
    /// is waiting for that same snapshot. In that case the leader steps down. It then restarts to discard the uncommitted writes from
    /// memory, is elected again, and sends a snapshot of the committed data.
    pub(super) fn step_down_if_stuck(&mut self, cx: &mut impl DhtContext) {
        let Some(leadership) = self.raft.leadership() else { return };
        let awaits_commit =
            self.point.awaits_commit() || (self.transfers.is_empty() && leadership.uncommitted_bytes() > 0);
        let voters = self.raft.group.members().voters;
        let behind = self.raft.voters_needing_snapshots(&voters, &self.links).len();
        let reachable = self.health.count_storing(&voters, self.raft.me(), &self.links);
        if awaits_commit && behind > 0 && 2 * (reachable - behind) <= voters.len() {
            self.inform(
                "stepping down, because no write can be committed until a voter has received a snapshot",
            );
            self.snapshots.interrupt(cx);
            self.raft.group.step_down();
        }
    }

    pub(super) fn carries_snapshot(&self, conn: ConnId) -> bool {
        self.transfers.uses(conn) || self.install.as_ref().is_some_and(|install| install.link == conn)
    }

    /// Abandons the snapshots that this node sends or receives on a link.
    pub(super) fn end_snapshots_on(&mut self, conn: ConnId, why: &str, cx: &mut impl DhtContext) {
        self.transfers.forget(conn);
        if self.install.as_ref().is_some_and(|install| install.link == conn) {
            self.abort_install(why, cx);
        }
    }

    pub(super) fn on_snapshot_part(
        &mut self,
        link: ConnId,
        number: u64,
        part: SnapshotPart,
        cx: &mut impl DhtContext,
    ) {
        match (part, self.install.as_mut().filter(|install| install.is_receiving(link, number))) {
            (SnapshotPart::Begin { term, position, checkpoint }, _) => {
                let leader = self.links.node_of(link);
                let install =
                    leader.map(|leader| Install::new(leader, link, term, number, position, checkpoint));
                if !install.is_some_and(|install| self.begin_install(install, cx)) {
                    self.links.send(link, &Control::SnapshotDeclined { number }, cx);
                }
            }
            (_, None) => {}
            (SnapshotPart::Record(bytes), Some(install)) => {
                if install.on_record(&bytes, &mut self.directives, cx).is_none() {
                    self.close_link(link, cx);
                }
            }
            (SnapshotPart::End, Some(_)) => {
                self.drive(cx);
                let Some(install) = self.install.as_mut().filter(|_| !self.raft.has_ended()) else { return };
                if !install.complete(&self.raft, cx) {
                    self.abort_install("the log has caught up with it", cx);
                }
            }
            (SnapshotPart::Abort, Some(_)) => self.abort_install("the leader has abandoned it", cx),
        }
    }

    /// Returns false if the snapshot is declined.
    fn begin_install(&mut self, install: Install, cx: &mut impl DhtContext) -> bool {
        if self.is_suspended() {
            return false;
        }
        self.drive(cx);
        if !install.offer(&mut self.raft)
            || self.health.is_disk_full
            || self.snapshots.is_committing()
            || (self.has_data() && self.leases.may_be_in_use(cx.now()))
        {
            return false;
        }
        assert!(self.raft.leadership().is_none(), "a snapshot must not replace the leader's data");
        self.snapshots.interrupt(cx);
        assert!(self.snapshots.current().is_none(), "two snapshots must not be written at the same time");
        cx.abort_snapshot();
        cx.write_snapshot(&record::snapshot_start(self.snapshots.take_number()));
        self.inform(&format!("receiving a snapshot from node {}", install.leader));
        self.directives.push(Directive::Clear);
        self.install = Some(install);
        self.publish_view(cx);
        true
    }

    pub(super) fn on_install_storage(&mut self, event: StorageEvent, cx: &mut impl DhtContext) {
        let Some(install) = self.install.as_mut().filter(|_| !self.raft.has_ended()) else { return };
        match install.on_storage(event, cx) {
            Some(Written::Durable) => self.finish_install(cx),
            Some(Written::Aborted) => self.abort_install("the disk is full", cx),
            None => {}
        }
    }

    fn finish_install(&mut self, cx: &mut impl DhtContext) {
        let Some(install) = self.install.take() else { return };
        let Install { leader, received: bytes, .. } = install;
        let position = install.finish(&mut self.raft.entries);
        self.on_placement_stored(cx);
        self.raft.group.restore_streamed(NodeId(leader), position);
        self.snapshots.on_installed(bytes);
        self.apply_effects(Bytes::new());
        self.inform(&format!("received a snapshot of {bytes} bytes"));
        self.drive(cx);
        self.on_member_list_changed(cx);
    }

    /// Abandons the snapshot, unless all of it has arrived.
    pub(super) fn abort_install(&mut self, why: &str, cx: &mut impl DhtContext) {
        let Some(install) = self.install.take_if(|install| !install.is_complete()) else { return };
        cx.abort_snapshot();
        self.links.send(install.link, &Control::SnapshotDeclined { number: install.number }, cx);
        let sentence = format!("the snapshot from node {} is incomplete, because {why}", install.leader);
        // A node that has never had data has nothing to reload, and waits for the next snapshot.
        if self.raft.group.applied() > 0 {
            self.exit(Exit::Reload(sentence), cx)
        } else {
            self.inform(&sentence)
        }
    }
}
