//! The leader's part of the log. It turns the batches of all cores into Raft entries, and reports which batches are committed.

use super::{PIECE_MAX, Replica};
use crate::log::record::{self, RecordWriter};
use crate::log::replicated;
use crate::log::sequencer::{CONGESTED_BYTES, acknowledge};
use crate::message::{DhtContext, FromSequencer, LogState, Message};
use crate::replication::directive::Directive;
use crate::replication::handover::Handover;
use dht_data::protocol::errors::StorageError;
use machine::CoreId;
use std::collections::VecDeque;

/// Once this many bytes have been proposed in one turn, the rest waits for the next turn, so that a large record does not delay heartbeats.
const TURN_BYTES_MAX: usize = 2 * 1024 * 1024;
/// When a snapshot or a checksum begins, all pending effects must be proposed in the same turn. That is not attempted if more than this
/// many bytes are uncommitted.
const STEP_BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct Leadership {
    pub(super) term: u64,
    /// The round number of the last `Lead` or `Pause` directive. `settled` is the number of cores that have answered that directive with
    /// `Settled`.
    round: u64,
    settled: u16,
    /// The effects of the next record, and the batches that they come from.
    record: RecordWriter,
    batches: Batches,
    /// The entries that wait to be proposed. If a record is split into several entries, its batches are attached to the last entry.
    queued: VecDeque<(Vec<u8>, Batches)>,
    proposed: VecDeque<Proposed>,
    /// The total size in bytes of the entries in `queued` and `proposed`.
    bytes: usize,
    /// The index of the last member list or shard map that was proposed.
    pub(super) configuration_index: u64,
    pub(super) handover: Option<Handover>,
    /// The commit index at the time when the learners were last considered for promotion. A learner must reach this index before it becomes
    /// a voter.
    pub(super) earlier_commit: u64,
}

/// Identifies batches of effects, each by the core that sent it and that core's batch number.
type Batches = Vec<(CoreId, u64)>;

#[derive(Debug)]
struct Proposed {
    index: u64,
    bytes: usize,
    batches: Batches,
}

impl Leadership {
    /// The bytes of effects that have been executed, but not committed.
    pub(super) fn uncommitted_bytes(&self) -> usize {
        self.bytes + self.record.len()
    }

    /// Whether the uncommitted effects are too large to propose, or to copy into a snapshot, in one step.
    pub(super) fn is_behind(&self) -> bool {
        self.uncommitted_bytes() > STEP_BYTES_MAX
    }

    /// Whether every effect that has been executed is in the log.
    pub(super) fn has_proposed_all(&self) -> bool {
        self.record.len() == 0 && self.queued.is_empty()
    }

    pub(super) fn begin_round(&mut self, round: u64) {
        (self.round, self.settled) = (round, 0);
    }

    pub(super) fn is_settled(&self, cores: u16) -> bool {
        self.settled == cores
    }

    fn add(&mut self, core: CoreId, number: u64, effects: &[u8], cx: &mut impl DhtContext) {
        self.record.add(effects);
        // A batch without effects is sent only to wait for earlier writes. It counts as committed once all earlier effects are.
        let last_entry = self
            .queued
            .back_mut()
            .map(|(_, batches)| batches)
            .or(self.proposed.back_mut().map(|entry| &mut entry.batches));
        match if self.record.len() > 0 { Some(&mut self.batches) } else { last_entry } {
            Some(batches) => {
                batches.retain(|(other, _)| *other != core);
                batches.push((core, number));
            }
            None => acknowledge(vec![(core, number)], cx),
        }
    }

    fn close_record(&mut self, cx: &impl DhtContext) {
        self.record.finish_in_pieces(PIECE_MAX, |piece| {
            let entry = replicated::entry(cx.wall_time(), piece);
            self.bytes += entry.len();
            self.queued.push_back((entry, Vec::new()));
        });
        self.queued.back_mut().expect("a record has a piece").1 = core::mem::take(&mut self.batches);
    }
}

impl Replica {
    pub(super) fn begin_leadership(&mut self, term: u64, cx: &mut impl DhtContext) {
        self.leadership = Some(Leadership { term, ..Leadership::default() });
        self.publish_view(cx);
        self.let_cores_lead();
        // The time in this empty entry identifies the term in the log's history. If the previous leader replicated only some pieces of a
        // split record, the entry also lets all nodes discard those pieces.
        if self.group.propose(cx.now(), replicated::entry(cx.wall_time(), record::EMPTY)).is_ok() {
            self.entries.membership.checkpoint.data_index = self.group.last_index();
        }
    }

    /// Returns the term in which this node is the leader, if it is.
    pub(crate) fn leadership_term(&self) -> Option<u64> {
        self.leadership.as_ref().filter(|_| !self.has_ended).map(|leadership| leadership.term)
    }

    /// Whether all cores have applied the entries of earlier leaders, and may execute writes.
    pub(super) fn are_cores_leading(&self) -> bool {
        self.leadership
            .as_ref()
            .is_some_and(|leadership| leadership.is_settled(self.cores) && leadership.handover.is_none())
    }

    pub(super) fn let_cores_lead(&mut self) {
        let Some(leadership) = &mut self.leadership else { return };
        let round = self.directives.next_round();
        leadership.begin_round(round);
        self.directives.push(Directive::Lead { term: leadership.term, round });
    }

    pub(super) fn on_settled(&mut self, round: u64) {
        if let Some(leadership) = self.leadership.as_mut().filter(|leadership| leadership.round == round) {
            leadership.settled += 1;
        }
    }

    pub(super) fn end_leadership(&mut self, cx: &mut impl DhtContext) {
        let Some(leadership) = self.leadership.take() else { return };
        if leadership.uncommitted_bytes() > 0 {
            return self
                .restart("this node has lost the leadership, and its last writes may not be committed", cx);
        }
        if self.drained == cx.shard().cores {
            self.end(cx);
        }
    }

    pub(super) fn on_batch(
        &mut self,
        from: CoreId,
        number: u64,
        effects: &[u8],
        term: u64,
        cx: &mut impl DhtContext,
    ) {
        match &mut self.leadership {
            _ if self.has_ended => {}
            Some(leadership) if leadership.term == term || effects.is_empty() => {
                leadership.add(from, number, effects, cx)
            }
            None if effects.is_empty() => acknowledge(vec![(from, number)], cx),
            _ => self.restart("this node has executed writes after it lost the leadership", cx),
        }
    }

    /// Proposes the effects that have arrived. If `is_urgent` is true, all of them are proposed now, instead of being held back for a later
    /// entry or turn. Returns whether entries remain that the next turn must propose.
    pub(super) fn propose_records(&mut self, is_urgent: bool, cx: &mut impl DhtContext) -> bool {
        let Some(leadership) = &mut self.leadership else { return false };
        let waiting = leadership.record.len();
        // Each entry costs every node a disk write and two messages. While an entry is uncommitted, effects are therefore gathered for the
        // next entry. This is the group commit of the cluster.
        if waiting >= PIECE_MAX || (waiting > 0 && (is_urgent || leadership.proposed.is_empty())) {
            leadership.close_record(cx);
        }
        let mut turn_bytes = 0;
        // A proposal is refused only if this node is transferring or losing its leadership. The entries then stay queued until the outcome
        // is known.
        while self.group.role() == consensus::Role::Leader
            && self.group.term() == leadership.term
            && !self.group.is_transferring()
        {
            if turn_bytes >= TURN_BYTES_MAX && !is_urgent {
                return !leadership.queued.is_empty();
            }
            let Some((entry, batches)) = leadership.queued.pop_front() else { break };
            let bytes = entry.len();
            if self.group.propose(cx.now(), entry).is_err() {
                self.restart(
                    "this node has lost the leadership before it could replicate its last writes",
                    cx,
                );
                break;
            }
            let index = self.group.last_index();
            self.entries.membership.checkpoint.data_index = index;
            leadership.proposed.push_back(Proposed { index, bytes, batches });
            turn_bytes += bytes;
        }
        false
    }

    pub(super) fn acknowledge_committed(&mut self, cx: &mut impl DhtContext) {
        let Some(leadership) = self.leadership.as_mut().filter(|_| !self.has_ended) else { return };
        let mut batches = Vec::new();
        while let Some(entry) = leadership.proposed.pop_front_if(|entry| entry.index <= self.group.applied())
        {
            leadership.bytes -= entry.bytes;
            batches.extend(entry.batches);
        }
        acknowledge(batches, cx);
    }

    /// While too many bytes are uncommitted, makes the cores stop reading requests. While full disks prevent a majority from storing
    /// entries, makes the cores refuse writes.
    pub(super) fn update_log_state(&mut self, cx: &mut impl DhtContext) {
        let uncommitted = self.leadership.as_ref().map_or(0, Leadership::uncommitted_bytes);
        let limit = if self.log_state == LogState::Congested { CONGESTED_BYTES / 2 } else { CONGESTED_BYTES };
        let mut state = if uncommitted >= limit { LogState::Congested } else { LogState::Open };
        if self.leadership.is_some()
            && (self.is_disk_full || self.links.statuses().any(|status| status.is_disk_full))
        {
            let voters = self.group.members().voters;
            if 2 * voters.iter().filter(|node| self.can_store(node.0)).count() <= voters.len() {
                state = LogState::Refusing(StorageError::DiskFull);
            } else if self.is_disk_full {
                self.group.step_down();
                return self.drive(cx);
            }
        }
        if core::mem::replace(&mut self.log_state, state) != state {
            cx.send_to_all_cores(Message::FromSequencer(FromSequencer::State(state)));
        }
    }
}
