//! Passes messages to the Raft group, and carries out the actions that the group requests. These actions (`consensus::Effect`) are distinct
//! from the effects that change the data of dht.

use super::Replica;
use crate::log::replicated::{self, Committed};
use crate::message::DhtContext;
use crate::replication::directive::Directive;
use crate::replication::joining::TO_JOIN_AGAIN;
use consensus::{ArchivedMessage, Effect, ParseError, Role};
use dht_data::protocol::archive;
use machine::{ConnId, NodeId, WallTime};
use rkyv::rancor::Failure;

/// For a follower that is catching up, the leader keeps more than `tail_bytes` of its log in memory. It keeps at most this factor times
/// `tail_bytes`, or the size of a snapshot if that is larger.
const TAIL_FACTOR_MAX: usize = 8;

impl Replica {
    pub(super) fn on_raft_message(&mut self, conn: ConnId, bytes: &[u8], cx: &mut impl DhtContext) {
        let Some(from) = self.links.node_of(conn).filter(|_| !self.is_suspended()) else { return };
        let aligned = archive::aligned(bytes);
        let result = match rkyv::access::<ArchivedMessage, Failure>(&aligned) {
            // This node cannot store more entries now. Dropping the message is safe, because the leader resends the entries until they are
            // accepted.
            Ok(message) if message.has_entries() && (self.is_disk_full || self.directives.is_full()) => {
                Ok(())
            }
            Ok(message) => self.group.on_message(cx.now(), NodeId(from), message),
            Err(_) => Err(ParseError::Malformed),
        };
        match result {
            Ok(()) => {}
            Err(ParseError::Malformed) => self.close_link(conn, cx),
            Err(error @ ParseError::Contradiction) => self.fail(&format!("{error}; {TO_JOIN_AGAIN}"), cx),
        }
    }

    /// Logs the group's records and handles its effects, until it has no more.
    pub(super) fn drive(&mut self, cx: &mut impl DhtContext) {
        while !self.has_ended {
            let mut effects = self.group.effects(&mut |record| {
                self.snapshots.log_bytes += record.len() as u64;
                cx.append_record(&replicated::group_record(record))
            });
            if effects.is_empty() {
                break;
            }
            // The histories must be compared before a message tells another member that an entry of a new term is committed.
            let history = &self.entries.history;
            if effects
                .iter()
                .any(|effect| matches!(effect, Effect::Committed { term, .. } if !history.ends_in(*term)))
            {
                effects.sort_by_key(|effect| matches!(effect, Effect::Send { .. }));
            }
            for effect in effects {
                if !self.has_ended {
                    self.on_effect(effect, cx);
                }
            }
            self.acknowledge_committed(cx);
        }
    }

    fn on_effect(&mut self, effect: Effect, cx: &mut impl DhtContext) {
        match effect {
            Effect::Send { to, message } => self.links.send_raft(to.0, &message, cx),
            Effect::Committed { index, term, bytes, .. } => self.on_committed(index, term, &bytes, cx),
            Effect::Role { role, leader, term } => self.on_role(role, leader, term, cx),
            Effect::Leads { term } => self.begin_leadership(term, cx),
            Effect::ReadReady { .. } => self.grant_lease(cx),
            Effect::Members(_) => self.publish_view(cx),
            // These effects need no handling. A proposal is lost only after a role change, which `on_role` handles. Snapshots are streamed
            // outside the group.
            Effect::ProposalLost { .. } | Effect::Restore { .. } | Effect::SnapshotWanted => {}
        }
    }

    fn on_committed(&mut self, index: u64, term: u64, entry: &[u8], cx: &mut impl DhtContext) {
        // While a snapshot is being received, the entry is skipped, because the snapshot includes it.
        if self.install.is_some() {
            return;
        }
        let begins_term = !self.entries.history.ends_in(term);
        match self.entries.read(index, term, entry) {
            Some(Committed::Effects(effects)) => {
                let effects = effects.into();
                self.directives.push(Directive::Apply { effects, time: self.cluster_time() });
            }
            Some(Committed::Check { cutoff }) => self.on_check_entry(cutoff, cx.now()),
            Some(Committed::MemberList) => self.on_member_list_changed(cx),
            Some(Committed::Placement) => self.on_placement_stored(cx),
            Some(Committed::Nothing) => {}
            None => self.fail(
                "the leader has sent a log entry that this version does not recognize: upgrade this node",
                cx,
            ),
        }
        if begins_term {
            self.compare_histories(cx);
        }
    }

    /// Makes the cores apply changes to the data, and advance their clocks to the time of the last entry.
    pub(super) fn apply_effects(&mut self, effects: &[u8]) {
        self.directives.push(Directive::Apply { effects: effects.into(), time: self.cluster_time() });
    }

    fn cluster_time(&self) -> WallTime {
        WallTime::from_micros(self.entries.membership.checkpoint.time_us)
    }

    fn on_role(&mut self, role: Role, leader: Option<NodeId>, term: u64, cx: &mut impl DhtContext) {
        if self.leadership.as_ref().is_some_and(|leadership| role != Role::Leader || leadership.term != term)
        {
            self.end_leadership(cx);
        }
        self.abort_transfers(cx);
        if self.install.as_ref().is_some_and(|install| install.term != term) {
            self.abort_install("the leader has changed", cx);
        }
        if let Some(NodeId(leader)) = leader.filter(|_| term > self.last_leader_term) {
            (self.elections, self.last_leader_term) = (self.elections + 1, term);
            let whose = if leader == self.me() { " (this node)" } else { "" };
            self.inform(&format!("node {leader}{whose} is the leader in term {term}"));
        }
        self.publish_view(cx);
    }

    /// Drops old entries from memory, but keeps those that a reachable follower still needs, up to a size limit.
    pub(super) fn trim_log(&mut self) {
        let mut needed_after = self.transfers.iter().map(|transfer| transfer.index).min().unwrap_or(u64::MAX);
        if self.group.role() == Role::Leader {
            let too_far_behind = self.group.needing_snapshots();
            for (node, index) in self.group.progress() {
                // An index of 0 means that the follower has not answered this leader yet.
                if index > 0 && !too_far_behind.contains(&node) && self.can_store(node.0) {
                    needed_after = needed_after.min(index);
                }
            }
        }
        self.group.trim(self.config.tail_bytes, needed_after);
        let bytes_max =
            self.config.tail_bytes.saturating_mul(TAIL_FACTOR_MAX).max(self.snapshots.size() as usize);
        self.group.trim(bytes_max, u64::MAX);
        let dropped = self.group.last_index() - self.group.held();
        if self.transfers.iter().any(|transfer| transfer.is_running() && transfer.index < dropped) {
            let sentence = "writes arrive too fast for a node to catch up after its snapshot: raise --replication-backlog, or write less";
            self.warn_once(sentence.to_owned());
        }
    }

    /// Whether a member is reachable, and its disk is neither full nor hung.
    pub(super) fn can_store(&self, node: u16) -> bool {
        if node == self.me() {
            !self.is_disk_full && !self.health.is_disk_hung
        } else {
            self.links.status_of(node).is_some_and(|status| !status.is_disk_full && !status.is_disk_hung())
        }
    }
}
