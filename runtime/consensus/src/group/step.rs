//! Drives the Raft library: runs its ticks, and turns each batch of its output (a `Ready`) into log records and `Effect`s in a safe order.
//!
//! Votes and acknowledgements are held back until their records are durable. A leader sends its entries immediately,
//! but counts itself towards the majority for an entry only once that entry is durable on its own disk.

use crate::config::TICKS_PER_HEARTBEAT;
use crate::group::shared_entries::AppendParts;
use crate::group::{Effect, Group, Role};
use crate::members::{MemberChange, Members, node_id};
use crate::message::{Entry, EntryKind, Message, Meta};
use crate::record::{Hard, Record};
use machine::{Instant, LogPosition, NodeId};
use raft::eraftpb::{self, EntryType, HardState, MessageType};
use raft::{Ready, SnapshotStatus, StateRole};

/// A step (one `Ready` of the Raft library) whose records are not yet durable, together with the following steps that have no records.
pub(crate) struct Unsynced {
    position: LogPosition,
    number: u64,
    logged_at: Instant,
    deferred: Vec<eraftpb::Message>,
    /// The index of the snapshot that this step restored, if any.
    restored: Option<u64>,
}

/// The values that were last reported to the caller as effects. They are used to detect changes.
#[derive(Default)]
pub(crate) struct Reported {
    pub(crate) applied: u64,
    role: Option<(Role, Option<NodeId>, u64)>,
    leads: Option<u64>,
    /// Whether the library has started to send the snapshot from `offer_snapshot` to a follower.
    is_offer_used: bool,
}

impl Group {
    /// Runs the ticks that are due. After a long pause of the process, this runs at most the ticks of one election timeout. The
    /// election timer therefore expires at most once before the node reads the messages that have queued up.
    pub(crate) fn catch_up(&mut self, now: Instant) {
        self.time.now = self.time.now.max(now);
        let tick = self.tick().as_nanos().max(1) as u64;
        let due = self.time.now.nanos_since(self.time.ticked) / tick;
        if due == 0 {
            return;
        }
        self.time.ticked += core::time::Duration::from_nanos(due * tick);
        let ticks = self.ticks_to_run(due);
        self.disk.advance(core::time::Duration::from_nanos(ticks * tick));
        // A node does not give up on an election before it has even sent its vote, or its requests for votes.
        if self.is_restoring() || (self.backoff.is_electing() && !self.unsynced_steps.is_empty()) {
            return;
        }
        for _ in 0..ticks {
            let raft = &self.raft().raft;
            let is_last = raft.election_elapsed + 1 >= raft.randomized_election_timeout();
            self.time.timeouts += u64::from(is_last && raft.state != StateRole::Leader);
            self.raft().tick();
            self.reseed_election_timeout();
        }
    }

    /// Sets an election timeout that is derived from the seed. The library draws its own timeout from the operating
    /// system's randomness, which would make runs irreproducible. The new timeout depends only on the seed, the term,
    /// the number of timeouts so far and the backoff, so extra calls are harmless.
    pub(crate) fn reseed_election_timeout(&mut self) {
        let min_ticks = u64::from(self.config.election_ticks());
        let term = self.raft().raft.term;
        let draw = self
            .seed
            .derive("term", term)
            .derive("try", self.time.timeouts)
            .stream("patience")
            .below(min_ticks);
        // Add half a heartbeat to the minimum timeout. Another node ignores vote requests until it has itself received
        // nothing from the leader for the minimum timeout. If this node started an election at exactly the minimum, its
        // requests could arrive too early and be ignored.
        let ticks = min_ticks + u64::from(TICKS_PER_HEARTBEAT) / 2 + draw;
        let ticks = if self.config.is_reluctant { 3 * ticks } else { ticks };
        let ticks = ticks as usize + self.backoff_ticks();
        self.raft().raft.set_randomized_election_timeout(ticks);
    }

    /// Completes the steps whose records are durable up to `upto`, and sends the messages that waited for them.
    pub(crate) fn complete_durable_steps(&mut self, upto: LogPosition) {
        while let Some(mut step) = self.unsynced_steps.pop_front_if(|step| step.position <= upto) {
            self.backoff.on_vote(self.time.now);
            if self.time.now.since(step.logged_at) >= self.config.election {
                // The pre-votes of several nodes have piled up. Released together, they would split the vote, or depose the node that this
                // step elects. A node that still lacks a leader repeats its pre-vote.
                step.deferred.retain(|message| !is_pre_vote(message));
            }
            self.persisted(step.number, step.restored);
            self.send_messages(step.deferred);
        }
        self.reseed_election_timeout();
    }

    /// Returns whether a snapshot from the leader has been restored but is not yet durable. The node must not start an
    /// election in that state: the library considers the snapshot neither pending nor applied, and would look for log
    /// entries that the snapshot has replaced.
    pub(crate) fn is_restoring(&self) -> bool {
        self.unsynced_steps.iter().any(|step| step.restored.is_some())
    }

    fn persisted(&mut self, number: u64, restored: Option<u64>) {
        self.raft().on_persist_ready(number);
        if let Some(index) = restored.filter(|index| *index > self.raft().raft.raft_log.applied()) {
            self.raft().advance_apply_to(index);
        }
    }

    /// Turns all pending output of the library into records and effects.
    pub(crate) fn process_ready(&mut self, log: &mut AppendParts<'_>) {
        self.request_read_index();
        self.expire_snapshot_transfers();
        self.transfer_leadership_if_reluctant();
        self.step_down_if_disk_hangs();
        self.compare_disk_with_followers();
        while self.raft().has_ready() {
            let ready = self.raft().ready();
            self.handle_ready(ready, log);
            self.request_read_index();
        }
        self.release_used_offer();
        self.parts.complete.clear();
        let applied = self.reported.applied;
        for id in self.reads.ready(applied) {
            self.effects.push_back(Effect::ReadReady { id });
        }
        self.report_role();
        if core::mem::take(self.raft().mut_store().wants_offer.get_mut()) {
            self.effects.push_back(Effect::SnapshotWanted);
        }
    }

    fn handle_ready(&mut self, mut ready: Ready, log: &mut AppendParts<'_>) {
        assert!(
            ready.messages().is_empty() || self.role() == Role::Leader,
            "only a leader may send messages before its records are durable"
        );
        self.send_messages(ready.take_messages());
        for read in ready.take_read_states() {
            let context = read.request_ctx[..].try_into().map_or(0, u64::from_le_bytes);
            self.reads.on_response(context, read.index);
        }
        self.report_role();
        let restored = (!ready.snapshot().is_empty()).then(|| ready.snapshot().get_metadata().index);
        let own_entry =
            ready.entries().last().filter(|_| self.role() == Role::Leader).map(|entry| entry.index);
        let position = self.write_records(&mut ready, log);
        assert!(position.is_some() || !ready.must_sync(), "state that must be durable was not logged");
        let (commit, last) = (self.committed(), self.raft().store().last());
        assert!(commit <= last, "the commit index {commit} is beyond the last logged entry {last}");
        let committed = ready.take_committed_entries();
        let (mut deferred, number) = (ready.take_persisted_messages(), ready.number());
        self.send_messages(deferred.extract_if(.., |message| is_independent_of_disk(message)).collect());
        self.raft().advance_append_async(ready);
        self.apply(committed);
        if self.is_disk_hung() {
            // These messages would pile up without a bound. Raft tolerates their loss.
            deferred.clear();
        }
        match (position, self.unsynced_steps.back_mut()) {
            (Some(position), _) => {
                self.disk.on_appended(position, own_entry);
                let logged_at = self.time.now;
                self.unsynced_steps.push_back(Unsynced { position, number, logged_at, deferred, restored });
            }
            (None, Some(last)) => {
                last.number = number;
                last.deferred.append(&mut deferred);
            }
            (None, None) => {
                self.persisted(number, restored);
                self.send_messages(deferred);
            }
        }
        self.reseed_election_timeout();
    }

    /// Logs the term, the vote and new entries. If only the commit index has changed, no record is needed, because
    /// after a restart the leader sends the commit index again. The exception is a commit index that covers a
    /// membership change. If that commit index were lost, the node would revert to the previous voters, which may be
    /// unable to elect a leader.
    fn write_records(&mut self, ready: &mut Ready, log: &mut AppendParts<'_>) -> Option<LogPosition> {
        let mut position = None;
        if !ready.snapshot().is_empty() {
            position = Some(self.restore(Meta::from_raft(ready.snapshot().get_metadata()), log));
        }
        let store = self.raft().mut_store();
        let before = store.hard;
        if let Some(hard) = ready.hs() {
            store.hard = Hard::from(hard);
        }
        let hard = store.hard;
        assert!(hard.term >= before.term, "the term decreased from {} to {}", before.term, hard.term);
        assert!(
            hard.term > before.term || before.vote == raft::INVALID_ID || hard.vote == before.vote,
            "the vote in term {} changed from {} to {}",
            hard.term,
            before.vote,
            hard.vote
        );
        let changes_term_or_vote = (hard.term, hard.vote) != (before.term, before.vote);
        let entries = ready.take_entries();
        let changes_members =
            ready.committed_entries().iter().any(|entry| entry.get_entry_type() != EntryType::EntryNormal);
        if changes_term_or_vote || changes_members || !entries.is_empty() || position.is_some() {
            let written = entries.iter().map(Entry::from_raft).collect();
            store.append(entries);
            position = Some(Record::Step { hard: Some(hard), entries: written }.write_parts(log));
        }
        position
    }

    /// Logs a snapshot from the leader and replaces the store's entries with it. Returns the position after its last
    /// record.
    fn restore(&mut self, meta: Meta, log: &mut AppendParts<'_>) -> LogPosition {
        let bytes = self
            .parts
            .take_complete(&meta)
            .expect("the library restores only a snapshot that was just received");
        let total = bytes.len() as u64;
        let mut position = LogPosition::default();
        let part_max = self.config.part_max.max(1);
        for (offset, piece) in
            (0..).step_by(part_max).zip(bytes.chunks(part_max).chain(bytes.is_empty().then_some(&[][..])))
        {
            position = Record::Piece { meta: meta.clone(), offset, total, bytes: piece.to_vec() }
                .write_parts(&mut *log);
        }
        let index = meta.index;
        let applied = self.reported.applied;
        assert!(index >= applied, "the snapshot at {index} would undo entries applied up to {applied}");
        self.raft().mut_store().restore(meta);
        self.reported.applied = index;
        self.effects.push_back(Effect::Restore { index, bytes: bytes.into() });
        self.effects.push_back(Effect::Members(self.members()));
        while let Some((_, _, id)) = self.proposals.pop_front_if(|(at, ..)| *at <= index) {
            self.effects.push_back(Effect::ProposalLost { id });
        }
        position
    }

    fn apply(&mut self, committed: Vec<eraftpb::Entry>) {
        let Some(last) = committed.last().map(|entry| entry.index) else { return };
        let commit = self.committed();
        assert!(last <= commit, "entry {last} would be applied, but the commit index is {commit}");
        for entry in committed {
            assert_eq!(
                entry.index,
                self.reported.applied + 1,
                "entries must be applied in order, without gaps"
            );
            let ours = self.resolve_proposals(entry.index, entry.term);
            let (index, term) = (entry.index, entry.term);
            match Entry::from_raft(&entry).kind {
                EntryKind::Nothing => {}
                EntryKind::Bytes(payload) => {
                    self.committed.push_back(payload.0);
                    self.effects.push_back(Effect::Committed { index, term, bytes: Box::default(), ours });
                }
                EntryKind::Change(change) => self.apply_change(change),
            }
            self.reported.applied = index;
            let raft = &self.raft().raft;
            let leads = (raft.state == StateRole::Leader && term == raft.term).then_some(term);
            if leads.is_some() && self.reported.leads != leads {
                self.report_role();
                self.reported.leads = leads;
                self.effects.push_back(Effect::Leads { term });
            }
        }
        self.raft().advance_apply_to(last);
    }

    /// Returns the proposal id of the committed entry at `index` and `term`, if this node proposed that entry. Pending proposals with a
    /// lower index, or with this index but another term, were overwritten and are reported as `ProposalLost`.
    fn resolve_proposals(&mut self, index: u64, term: u64) -> Option<crate::group::ProposalId> {
        let mut ours = None;
        while let Some((at, proposed_term, id)) = self.proposals.pop_front_if(|(at, ..)| *at <= index) {
            if (at, proposed_term) == (index, term) {
                ours = Some(id);
            } else {
                self.effects.push_back(Effect::ProposalLost { id });
            }
        }
        ours
    }

    fn apply_change(&mut self, change: MemberChange) {
        // The library rejects a change that would remove the last voter. Such an entry has no effect.
        if let Ok(state) = self.raft().apply_conf_change(&change.as_raft()) {
            let members = Members::from_raft(&state);
            // A leader can be removed by a change that an earlier leader proposed. It must then step down, because the
            // library would let it keep leading and would later panic.
            if !self.is_voter(self.id) {
                self.step_down();
            }
            self.effects.push_back(Effect::Members(members));
        }
    }

    fn transfer_leadership_if_reluctant(&mut self) {
        if self.config.is_reluctant
            && self.role() == Role::Leader
            && self.raft().raft.lead_transferee.is_none()
            && let Some(best_successor) = self.best_successor()
        {
            self.raft().transfer_leader(best_successor);
        }
    }

    fn report_role(&mut self) {
        let current = (self.role(), self.leader(), self.term());
        if self.reported.role != Some(current) {
            let previous = self.reported.role.replace(current);
            let (role, leader, term) = current;
            if previous.is_some_and(|(previous, ..)| previous == Role::Leader) && role != Role::Leader {
                self.parts.sending.clear();
                self.raft().mut_store().offer = None;
            }
            self.effects.push_back(Effect::Role { role, leader, term });
        }
    }

    /// Turns the library's messages into effects, and starts the snapshot transfers that it requests.
    fn send_messages(&mut self, messages: Vec<eraftpb::Message>) {
        for message in messages {
            let Some(to) = node_id(message.to) else { continue };
            if message.get_msg_type() == MessageType::MsgSnapshot {
                if let Some(offer) = self.raft().store().offer.clone() {
                    let deadline = self.time.now + 2 * self.config.election;
                    self.reported.is_offer_used = true;
                    self.parts.begin(message.to, offer, deadline);
                    self.send_parts(message.to);
                }
            } else if let Some(message) = Message::from_raft(&message, self.route_to(message.to)) {
                self.effects.push_back(Effect::Send { to, message });
            }
        }
    }

    fn request_read_index(&mut self) {
        let now = self.time.now;
        let raft = &self.raft().raft;
        let can_answer = raft.state != StateRole::Leader || raft.commit_to_current_term();
        let leader = (raft.leader_id, raft.term, can_answer);
        let retry_at = now + self.config.election / 2;
        if let Some(context) = self.reads.next_request(now, retry_at, leader) {
            self.raft().read_index(context.to_le_bytes().to_vec());
        }
    }

    fn expire_snapshot_transfers(&mut self) {
        for member in self.parts.overdue(self.time.now) {
            self.raft().report_snapshot(member, SnapshotStatus::Failure);
        }
    }

    /// Releases the offered snapshot after its transfers have ended. An offer that the library has not used yet is kept.
    ///
    /// The library must have no pending messages. A pending `MsgSnapshot` needs the offer to start its transfer, and the library sends no
    /// entries to that follower until the transfer has succeeded or failed.
    fn release_used_offer(&mut self) {
        if self.reported.is_offer_used && self.parts.sending.is_empty() {
            self.reported.is_offer_used = false;
            self.raft().mut_store().offer = None;
        }
    }
}

/// Whether a message promises nothing about the disk, and so need not wait for it. If heartbeat responses waited, a leader would take
/// followers with slow disks for failed, and could not renew its lease.
fn is_independent_of_disk(message: &eraftpb::Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex)
}

fn is_pre_vote(message: &eraftpb::Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse)
}

impl From<&HardState> for Hard {
    fn from(hard: &HardState) -> Self {
        Self { term: hard.term, vote: hard.vote, commit: hard.commit }
    }
}
