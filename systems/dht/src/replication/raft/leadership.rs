//! The leader's part of the log. It turns the batches of all cores into Raft entries, and reports which batches are committed.

use crate::log::record::write_pieces;
use crate::log::replicated::{self, Checkpoint};
use crate::log::sequencer::acknowledge;
use crate::message::DhtContext;
use crate::replication::{Directive, Directives, Exit, PIECE_MAX};
use consensus::Group;
use dht_data::keyspace::effect::buffers::EffectBuffers;
use machine::{CoreId, Instant};
use std::collections::{BTreeMap, VecDeque};

/// Once this many bytes have been proposed in one turn, the rest waits for the next turn, so that a large record does not delay heartbeats.
const TURN_BYTES_MAX: usize = 2 * 1024 * 1024;
/// When a snapshot or a checksum begins, all pending effects must be proposed in the same turn. That is not attempted if more than this
/// many bytes are uncommitted.
const STEP_BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Debug, Default)]
pub(in crate::replication) struct Leadership {
    pub(crate) term: u64,
    cores: u16,
    /// The round number of the last `Lead` or `Pause` directive. `settled` is the number of cores that have answered that directive with
    /// `Settled`.
    round: u64,
    settled: u16,
    /// The effects of the next record, and the batches that they come from.
    record: EffectBuffers,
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
    pub(crate) earlier_commit: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Handover {
    Settling { to: Option<u16>, until: Instant },
    Transferring,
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
    pub(super) fn new(term: u64, cores: u16) -> Self {
        Self { term, cores, ..Self::default() }
    }

    /// The bytes of effects that have been executed, but not committed.
    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.bytes + self.record.len()
    }

    /// Whether the uncommitted effects are too large to propose, or to copy into a snapshot, in one step.
    pub(crate) fn is_behind(&self) -> bool {
        self.uncommitted_bytes() > STEP_BYTES_MAX
    }

    /// Whether every effect that has been executed is in the log.
    pub(crate) fn has_proposed_all(&self) -> bool {
        self.record.is_empty() && self.queued.is_empty()
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.settled == self.cores
    }

    /// Whether all cores have applied the entries of earlier leaders, and may execute writes.
    pub(crate) fn are_cores_leading(&self) -> bool {
        self.is_settled() && self.handover.is_none()
    }

    /// Lets the cores execute commands, at the start of the term or after an abandoned handover.
    pub(crate) fn let_cores_lead(&mut self, directives: &mut Directives) {
        assert!(
            !matches!(self.handover, Some(Handover::Transferring)),
            "the cores must not lead again after a successor was asked to take over"
        );
        self.handover = None;
        (self.round, self.settled) = (directives.next_round(), 0);
        directives.push(Directive::Lead { term: self.term, round: self.round });
    }

    pub(super) fn pause_cores(&mut self, handover: Handover, directives: &mut Directives) {
        assert!(self.handover.is_none(), "only one handover may be in progress");
        self.handover = Some(handover);
        (self.round, self.settled) = (directives.next_round(), 0);
        directives.push(Directive::Pause { round: self.round });
    }

    pub(crate) fn on_settled(&mut self, round: u64) {
        self.settled += u16::from(self.round == round);
        assert!(self.settled <= self.cores, "a core has answered round {round} twice");
    }

    pub(super) fn add(
        &mut self,
        core: CoreId,
        number: u64,
        effects: EffectBuffers,
        cx: &mut impl DhtContext,
    ) {
        // A follower would have to join the pieces of a longer record.
        if !self.record.is_empty() && self.record.len() + effects.len() > PIECE_MAX {
            self.close_record(cx);
        }
        self.record.append(effects);
        // A batch without effects is sent only to wait for earlier writes. It counts as committed once all earlier effects are.
        let last_entry = self
            .queued
            .back_mut()
            .map(|(_, batches)| batches)
            .or(self.proposed.back_mut().map(|entry| &mut entry.batches));
        match if self.record.is_empty() { last_entry } else { Some(&mut self.batches) } {
            Some(batches) => {
                batches.retain(|(other, _)| *other != core);
                batches.push((core, number));
            }
            None => {
                assert_eq!(self.bytes, 0, "a batch must wait for all earlier effects");
                acknowledge(vec![(core, number)], cx);
            }
        }
    }

    fn close_record(&mut self, cx: &impl DhtContext) {
        assert!(!self.batches.is_empty(), "the effects of a record must belong to a batch");
        write_pieces(core::mem::take(&mut self.record).buffers(), PIECE_MAX, |piece| {
            let entry = replicated::entry_of_parts(cx.wall_time(), piece);
            self.bytes += entry.len();
            self.queued.push_back((entry, Vec::new()));
        });
        self.queued.back_mut().expect("a record has a piece").1 = core::mem::take(&mut self.batches);
    }

    /// Implements [`Raft::propose_records`](super::Raft::propose_records).
    pub(super) fn propose(
        &mut self,
        is_urgent: bool,
        group: &mut Group,
        checkpoint: &mut Checkpoint,
        cx: &impl DhtContext,
    ) -> Result<bool, Exit> {
        let waiting = self.record.len();
        // Each entry costs every node a disk write and two messages. While an entry is uncommitted, effects are therefore gathered for the
        // next entry. This is the group commit of the cluster.
        if waiting >= PIECE_MAX || (waiting > 0 && (is_urgent || self.proposed.is_empty())) {
            self.close_record(cx);
        }
        let mut turn_bytes = 0;
        // A proposal is refused only if this node is transferring or losing its leadership. The entries then stay queued until the outcome
        // is known.
        while group.role() == consensus::Role::Leader && group.term() == self.term && !group.is_transferring()
        {
            if turn_bytes >= TURN_BYTES_MAX && !is_urgent {
                return Ok(!self.queued.is_empty());
            }
            let Some((entry, batches)) = self.queued.pop_front() else { break };
            let bytes = entry.len();
            if group.propose(cx.now(), entry).is_err() {
                let why = "this node has lost the leadership before it could replicate its last writes";
                return Err(Exit::Reload(why.to_owned()));
            }
            let index = group.last_index();
            assert_eq!(group.last_term(), self.term, "effects must be logged in the term of their execution");
            assert!(
                self.proposed.back().is_none_or(|last| last.index < index),
                "entry {index} has replaced an earlier proposal"
            );
            checkpoint.data_index = index;
            self.proposed.push_back(Proposed { index, bytes, batches });
            turn_bytes += bytes;
        }
        Ok(false)
    }

    /// Removes the proposals up to the index `applied`, and returns their batches.
    pub(super) fn take_committed(&mut self, applied: u64) -> Batches {
        debug_assert!(self.are_batches_in_order(), "a batch has overtaken an earlier batch of its core");
        debug_assert_eq!(self.bytes, self.count_bytes(), "the uncommitted bytes are miscounted");
        let mut batches = Vec::new();
        while let Some(entry) = self.proposed.pop_front_if(|entry| entry.index <= applied) {
            self.bytes -= entry.bytes;
            batches.extend(entry.batches);
        }
        // The count decides whether a deposed leader may keep its data.
        let has_entries = !self.queued.is_empty() || !self.proposed.is_empty();
        assert_eq!(self.bytes > 0, has_entries, "exactly the uncommitted entries must be counted");
        batches
    }

    fn count_bytes(&self) -> usize {
        let queued = self.queued.iter().map(|(entry, _)| entry.len());
        queued.chain(self.proposed.iter().map(|entry| entry.bytes)).sum()
    }

    /// Whether the batch numbers of each core increase from the oldest uncommitted entry to the next record.
    fn are_batches_in_order(&self) -> bool {
        let proposed = self.proposed.iter().flat_map(|entry| &entry.batches);
        let queued = self.queued.iter().flat_map(|(_, batches)| batches);
        let mut last: BTreeMap<CoreId, u64> = BTreeMap::new();
        let mut batches = proposed.chain(queued).chain(&self.batches);
        batches.all(|&(core, number)| last.insert(core, number).is_none_or(|previous| previous < number))
    }
}
