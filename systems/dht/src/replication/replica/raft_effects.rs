//! Passes messages and proposals to the Raft group, and carries out the actions that the group requests. These actions
//! (`consensus::Effect`) are distinct from the effects that change the data of dht.

use super::Replica;
use crate::log::replicated::{self, Committed};
use crate::log::sequencer::CONGESTED_BYTES;
use crate::message::{DhtContext, FromSequencer, LogState, Message};
use crate::replication::install::Install;
use crate::replication::{Directive, Exit};
use bytes::Bytes;
use consensus::{ArchivedMessage, Effect, ParseError, Role};
use dht_data::protocol::archive;
use dht_data::protocol::errors::StorageError;
use machine::{ConnId, NodeId, WallTime};
use rkyv::rancor::Failure;

impl Replica {
    pub(super) fn on_raft_message(&mut self, conn: ConnId, bytes: &[u8], cx: &mut impl DhtContext) {
        let Some(from) = self.links.node_of(conn).filter(|_| !self.is_suspended()) else { return };
        let aligned = Bytes::from_owner(archive::aligned(bytes));
        let result = match rkyv::access::<ArchivedMessage, Failure>(&aligned) {
            // This node cannot store more entries now. Dropping the message is safe, because the leader resends the entries until they are
            // accepted.
            Ok(message)
                if message.has_entries() && (self.health.is_disk_full || self.directives.is_full()) =>
            {
                Ok(())
            }
            Ok(message) => self.raft.group.on_shared_message(cx.now(), NodeId(from), message, &aligned),
            Err(_) => Err(ParseError::Malformed),
        };
        match result {
            Ok(()) => {}
            Err(ParseError::Malformed) => self.close_link(conn, cx),
            Err(error @ ParseError::Contradiction) => self.exit(Exit::rejected(&error.to_string()), cx),
        }
    }

    /// Logs the group's records and handles its effects, until it has no more.
    pub(super) fn drive(&mut self, cx: &mut impl DhtContext) {
        while !self.raft.has_ended() {
            // The snapshot holds the group's term and vote, so they must not change until it is durable.
            assert!(
                !self.install.as_ref().is_some_and(Install::is_complete),
                "the group must not run while a snapshot replaces its log"
            );
            let effects = self.raft.effects(&mut self.snapshots.log_bytes, cx);
            if effects.is_empty() {
                break;
            }
            for (effect, entry) in effects {
                if !self.raft.has_ended() {
                    self.on_effect(effect, &entry, cx);
                }
            }
            self.raft.acknowledge_committed(cx);
        }
    }

    fn on_effect(&mut self, effect: Effect, entry: &Bytes, cx: &mut impl DhtContext) {
        match effect {
            Effect::Send { to, message } => self.links.send_raft(to.0, &message, cx),
            Effect::Committed { index, term, .. } => self.on_committed(index, term, entry, cx),
            Effect::Role { role, leader, term } => self.on_role(role, leader, term, cx),
            Effect::Leads { term } => {
                assert!(self.install.is_none(), "a node must not lead with a part of a snapshot");
                self.publish_view(cx);
                self.raft.begin_leadership(term, &mut self.directives, cx);
            }
            Effect::ReadReady { .. } => {
                self.leases.grant(self.may_serve(), &mut self.raft, &mut self.directives, cx)
            }
            Effect::Members(_) => self.publish_view(cx),
            // These effects need no handling. A proposal is lost only after a role change, which `on_role` handles. Snapshots are streamed
            // outside the group.
            Effect::ProposalLost { .. } | Effect::Restore { .. } | Effect::SnapshotWanted => {}
        }
    }

    fn on_committed(&mut self, index: u64, term: u64, entry: &Bytes, cx: &mut impl DhtContext) {
        // While a snapshot is being received, the entry is skipped, because the snapshot includes it.
        if self.install.is_some() {
            return;
        }
        let begins_term = !self.raft.entries.history.ends_in(term);
        let is_leading = self.raft.leadership().is_some();
        match self.raft.entries.read(index, term, entry) {
            // The leader's data include all its entries, except for the empty one that begins its term.
            Some(Committed::Effects(effects)) if is_leading => {
                assert!(effects.is_empty(), "the leader has no record of executing entry {index}");
            }
            Some(Committed::Effects(effects)) => {
                // The effects of a record with several pieces lie in the reader's buffer.
                let is_in_entry = entry.as_ptr_range().contains(&effects.as_ptr());
                let effects =
                    if is_in_entry { entry.slice_ref(effects) } else { Bytes::copy_from_slice(effects) };
                self.apply_effects(effects);
            }
            Some(Committed::Check { cutoff }) => {
                self.checks.on_entry(cutoff, &self.raft, &mut self.directives, cx.now())
            }
            Some(Committed::MemberList) => self.on_member_list_changed(cx),
            Some(Committed::Placement) => self.on_placement_stored(cx),
            Some(Committed::Nothing) => {}
            None => {
                let why =
                    "the leader has sent a log entry that this version does not recognize: upgrade this node";
                self.exit(Exit::Fail(why.to_owned()), cx);
            }
        }
        if begins_term {
            self.compare_histories(cx);
        }
    }

    /// Makes the cores apply changes to the data, and advance their clocks to the time of the last entry.
    pub(super) fn apply_effects(&mut self, effects: Bytes) {
        let time = WallTime::from_micros(self.raft.entries.membership.checkpoint.time_us);
        self.directives.push(Directive::Apply { effects, time });
    }

    fn on_role(&mut self, role: Role, leader: Option<NodeId>, term: u64, cx: &mut impl DhtContext) {
        match self.raft.on_role(role, term) {
            Some(ended) if ended.uncommitted_bytes() > 0 => {
                let why = "this node has lost the leadership, and its last writes may not be committed";
                self.exit(Exit::Reload(why.to_owned()), cx);
            }
            Some(_) if self.drained == cx.shard().cores => self.end(cx),
            Some(_) | None => {}
        }
        self.transfers.abort(&mut self.links, cx);
        if self.install.as_ref().is_some_and(|install| install.term != term) {
            self.abort_install("the leader has changed", cx);
        }
        self.views.on_leader(leader, term, self.raft.me(), &self.reporter);
        self.publish_view(cx);
    }

    /// Returns the term in which this node is the leader, if it is.
    pub(crate) fn leadership_term(&self) -> Option<u64> {
        self.raft.active_leadership().map(|leadership| leadership.term)
    }

    /// Whether the cores may get a lease. A new leader serves only when all its cores have applied the entries of its predecessors.
    pub(super) fn may_serve(&self) -> bool {
        self.has_data()
            && self.raft.leadership().is_none_or(|leadership| {
                leadership.are_cores_leading() && !self.joining.is_forming(&self.raft, &self.shards)
            })
    }

    /// Returns whether entries remain that the next turn must propose.
    pub(super) fn propose_records(&mut self, is_urgent: bool, cx: &mut impl DhtContext) -> bool {
        self.raft.propose_records(is_urgent, cx).unwrap_or_else(|exit| {
            self.exit(exit, cx);
            false
        })
    }

    /// Proposes the entry that marks the start of the leader's checksum. If that is not possible now, no other node computes a checksum for
    /// this check, so the leader's result is never compared.
    pub(crate) fn on_check_point(&mut self, cutoff: WallTime, term: u64, cx: &mut impl DhtContext) {
        self.has_work = true;
        let leadership = self.raft.active_leadership();
        if leadership.is_none_or(|leadership| leadership.term != term || leadership.is_behind()) {
            return;
        }
        self.propose_records(true, cx);
        if self.raft.leadership().is_some_and(|leadership| leadership.has_proposed_all())
            && self.raft.group.term() == term
        {
            let _ = self.raft.group.propose(cx.now(), replicated::check_entry(cx.wall_time(), cutoff));
        }
    }

    pub(super) fn begin_handover(&mut self, to: Option<u16>, cx: &impl DhtContext) -> Result<(), String> {
        self.raft.begin_handover(to, &self.links, &mut self.directives, cx.now())
    }

    pub(super) fn hand_over_if_disk_is_slow(&mut self, cx: &impl DhtContext) {
        if self.raft.may_reconfigure()
            && let Some(NodeId(successor)) = self.raft.group.take_faster_successor()
            && self.begin_handover(Some(successor), cx).is_ok()
        {
            self.reporter
                .warn(&format!("handing over to node {successor}, because this node's disk is much slower"));
        }
    }

    pub(super) fn continue_handover(&mut self, cx: &mut impl DhtContext) {
        if self.raft.continue_handover(&self.links, &self.reporter, cx.now()).is_ok() {
            return;
        }
        self.inform(
            "the handover was abandoned, because commands are still running or the successor lags or is unreachable",
        );
        if self.drained == cx.shard().cores {
            self.end(cx);
        } else if let Some(leadership) = self.raft.leadership_mut() {
            leadership.let_cores_lead(&mut self.directives);
        }
    }

    /// While too many bytes are uncommitted, makes the cores stop reading requests. While full disks prevent a majority from storing
    /// entries, makes the cores refuse writes.
    pub(super) fn update_log_state(&mut self, cx: &mut impl DhtContext) {
        let uncommitted = self.raft.leadership().map_or(0, |leadership| leadership.uncommitted_bytes());
        let limit = if self.log_state == LogState::Congested { CONGESTED_BYTES / 2 } else { CONGESTED_BYTES };
        let mut state = if uncommitted >= limit { LogState::Congested } else { LogState::Open };
        if self.raft.leadership().is_some()
            && (self.health.is_disk_full || self.links.statuses().any(|status| status.is_disk_full))
        {
            let voters = self.raft.group.members().voters;
            if 2 * self.health.count_storing(&voters, self.raft.me(), &self.links) <= voters.len() {
                state = LogState::Refusing(StorageError::DiskFull);
            } else if self.health.is_disk_full {
                self.raft.group.step_down();
                return self.drive(cx);
            }
        }
        if core::mem::replace(&mut self.log_state, state) != state {
            cx.send_to_all_cores(Message::FromSequencer(FromSequencer::State(state)));
        }
    }
}
