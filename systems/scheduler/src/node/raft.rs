//! The node's Raft group: proposals go to its leader, and committed entries are applied to the jobs.

use super::proposals::Proposal;
use super::{CORE, Node, RequestOutcome};
use crate::crash_point::CrashPoint;
use crate::job::JobState;
use crate::leader::Leader;
use crate::message::{Cx, Message};
use crate::state_machine::{ApplyResult, Change, Entry, JobStore, Operation, OperationEntry, Origin};
use consensus::Effect;
use machine::{Context, Instant, NodeId, Now, Seed};

impl Node {
    /// Sends due proposals to the leader. Returns true if this node is itself the leader and any proposal was due.
    pub(super) fn send_proposals(&mut self, cx: &mut impl Cx) -> bool {
        let Some(leader) = self.raft.leader() else { return false };
        let due = self.proposals.take_due(cx.now());
        let has_own = leader == self.me.node && !due.is_empty();
        for (origin, proposal) in due {
            match proposal {
                Proposal::Change(change) if has_own => self.propose(cx.clocks(), origin, change),
                Proposal::Operation(json) if has_own => self.append_operation(cx.clocks(), origin, &json),
                Proposal::Change(change) => {
                    cx.send_to_node(leader, CORE, Message::Propose { origin, change });
                }
                Proposal::Operation(json) => {
                    cx.send_to_node(leader, CORE, Message::ProposeOperation { origin, json });
                }
            }
        }
        has_own
    }

    /// Proposes a change from any node to the Raft group. If the group rejects the change, the originating node resends it later.
    pub(super) fn propose(&mut self, now: Now, origin: Origin, mut change: Change) {
        // A stopping node announces its shutdown only once, and a restarted leader may have forgotten the announcement. Only a stopping
        // node hands unstarted jobs back (`Change::Returned`), so the leader also marks a node as stopping when that node returns a job.
        let is_stopping = matches!(change, Change::Stopping { .. } | Change::Returned { .. });
        if let Some(leader) = self.leader.as_mut().filter(|_| is_stopping) {
            leader.on_stopping(origin.node, origin.boot_id);
        }
        if self.is_too_late(&change) {
            return;
        }
        if let Change::Assigned { id, attempt, worker, boot_id, ref why } = change
            && let Some(timeout) = self.longer_timeout(id, worker)
        {
            let operation = Operation::Assign { id, attempt, worker, boot_id, why: why.clone(), timeout };
            return self.append_operation(now, origin, &operation.to_json());
        }
        if let Change::Ended { result, .. } = &mut change
            && self.storage.is_deferring()
        {
            *result = result.shortened();
        }
        let at_ms = self.cluster_time_ms(now);
        self.append_once(now.at, origin, || Entry { origin, at_ms, change }.to_bytes());
    }

    /// Like [`Self::propose`], for an operation as JSON.
    pub(super) fn append_operation(&mut self, now: Now, origin: Origin, json: &[u8]) {
        let at_ms = self.cluster_time_ms(now);
        self.append_once(now.at, origin, || OperationEntry::encode(origin, at_ms, json));
    }

    fn append_once(&mut self, now: Instant, origin: Origin, entry: impl FnOnce() -> Vec<u8>) {
        let is_in_log = self.leader.as_ref().is_some_and(|leader| leader.proposed.contains(&origin));
        if !is_in_log && !self.storage.is_full {
            let is_taken = self.raft.propose(now, entry()).is_ok();
            if let Some(leader) = self.leader.as_mut().filter(|_| is_taken) {
                leader.proposed.insert(origin);
            }
        }
    }

    /// Whether a change is obsolete. An assignment is obsolete if its worker has since announced its shutdown. A worker's report (`Started`
    /// or `Ended`) is obsolete if the job store already shows it. A worker with a full disk keeps repeating such reports, because it cannot
    /// update its own job store and so never sees that they have been applied.
    fn is_too_late(&self, change: &Change) -> bool {
        if let Change::Started { id, .. } = change {
            return self.store.job(*id).is_none_or(|job| job.state != JobState::Assigned);
        }
        if let Change::Ended { id, attempt, worker, .. } = change {
            return self.store.job(*id).is_none_or(|job| job.has_result_of((*attempt, *worker)));
        }
        let Change::Assigned { worker, boot_id, .. } = change else { return false };
        let is_stopping = |leader: &Leader| leader.is_stopping(*worker, *boot_id);
        self.leader.as_ref().is_some_and(is_stopping)
            || self.is_leaving(NodeId(*worker))
            || self.store.stopping_position(*worker, *boot_id).is_some()
    }

    pub(crate) fn on_raft_timer(&mut self, cx: &mut impl Context) {
        if !self.is_stopped && !self.storage.is_full {
            self.raft.on_timer(cx.now());
        }
        self.schedule_advance(cx);
    }

    /// Handles the Raft group's outputs, such as messages to send and committed entries, in order. Returns whether there were any.
    pub(super) fn handle_raft_effects(&mut self, cx: &mut impl Cx) -> bool {
        let effects = self.raft.effects(&mut |record| self.storage.append(record, cx));
        let had_any = self.confirm_deferred(cx.now()) || !effects.is_empty();
        for effect in effects {
            self.handle_raft_effect(effect, cx);
        }
        self.follow_stored_members(cx);
        had_any
    }

    fn handle_raft_effect(&mut self, effect: Effect, cx: &mut impl Cx) {
        match effect {
            Effect::Send { to, message } => {
                if !self.is_stopped && !self.storage.has_failed {
                    cx.send_to_node(to, CORE, Message::Raft(message));
                }
            }
            Effect::Committed { index, term: _, bytes, ours: _ } => self.apply(index, &bytes),
            Effect::ProposalLost { id: _ } => {
                if let Some(leader) = &mut self.leader {
                    leader.proposed.clear();
                }
                self.proposals.send_all_again();
            }
            Effect::ReadReady { id } => {
                if let Some(read) = self.reads.remove(&id) {
                    self.outcomes.push((read.request, read.outcome));
                }
            }
            Effect::Restore { index, bytes } => match JobStore::from_snapshot(index, &bytes) {
                Ok(store) => self.store = store,
                Err(why) => (self.config.process.fail)(&why.to_string()),
            },
            Effect::Role { role: _, leader, term: _ } => self.on_leader(cx.now(), leader),
            Effect::Leads { term: _ } => {
                let rng = Seed::new(self.rng.next_u64()).stream("leader");
                self.leader = Some(Leader::new(self.me.node.0, cx.now(), rng));
                // This message means that the node has become the leader. Its wording is part of the scheduler's interface.
                self.trace("Is master container");
                self.proposals.send_all_again();
                self.send_heartbeat(cx);
            }
            Effect::Members(_) => {}
            Effect::SnapshotWanted => self.storage.is_offer_wanted = true,
        }
    }

    /// Handles a change of leader. `None` means that there is no leader.
    fn on_leader(&mut self, now: Instant, leader: Option<NodeId>) {
        self.is_changed = true;
        let me = self.me.node;
        if leader != Some(me) {
            self.leader = None;
        }
        let last = core::mem::replace(&mut self.last_leader, leader);
        let is_stopping = |node: NodeId| {
            self.peers.get(&node.0).is_some_and(|peer| peer.stopping_position(node.0, &self.store).is_some())
        };
        if last.is_some_and(|last| Some(last) != leader && last != me && !is_stopping(last))
            && !self.is_stopped
        {
            self.warn("Leader has crashed");
        }
        if leader.is_some() {
            self.leaderless_since = None;
            self.proposals.send_all_again();
            // Send a heartbeat immediately, because a new leader does not know a worker until it receives that worker's heartbeat.
            self.ticked_at = Instant::ZERO;
        } else {
            self.leaderless_since.get_or_insert(now);
        }
    }

    fn apply(&mut self, index: u64, bytes: &[u8]) {
        self.is_changed = true;
        let applied = match OperationEntry::decode(bytes) {
            Some(entry) => {
                entry.map(|entry| self.apply_operation(index, entry)).map_err(|why| why.to_string())
            }
            None => Entry::from_bytes(bytes)
                .map(|entry| self.apply_change(index, &entry))
                .map_err(|why| why.to_string()),
        };
        let (origin, outcome) = match applied {
            Ok(applied) => applied,
            Err(why) => return (self.config.process.fail)(&format!("entry {index} cannot be read: {why}")),
        };
        self.print_notices();
        if let Some(leader) = &mut self.leader {
            leader.proposed.remove(&origin);
        }
        let Some(request) = self.proposals.on_applied(origin) else { return };
        if let RequestOutcome::Submitted(result) = &outcome {
            self.crash_at(CrashPoint::BeforeAcknowledging);
            self.exit_after_flush(CrashPoint::AfterAcknowledging);
            self.acknowledged += 1;
            if let ApplyResult::Changed(id) = result {
                self.trace(&format!("Received payload: {id}"));
            }
        }
        self.outcomes.push((request, outcome));
    }

    fn apply_change(&mut self, index: u64, entry: &Entry) -> (Origin, RequestOutcome) {
        let result = self.store.apply(index, entry);
        if matches!(entry.change, Change::Ended { .. }) && self.is_leader() {
            self.on_job_result(&result);
        }
        match entry.change {
            Change::Submitted { .. } => (entry.origin, RequestOutcome::Submitted(result)),
            _ => (entry.origin, RequestOutcome::Changed(result)),
        }
    }

    fn apply_operation(&mut self, index: u64, entry: OperationEntry) -> (Origin, RequestOutcome) {
        let origin = entry.origin;
        let reply = self.store.apply_operation(index, entry);
        match reply.submitted {
            Some(result) => (origin, RequestOutcome::Submitted(result)),
            None => (origin, RequestOutcome::Replied(reply)),
        }
    }

    fn on_job_result(&mut self, result: &ApplyResult) {
        match result {
            ApplyResult::Changed(id) => {
                self.trace(&format!("Received result: {id}"));
                self.crash_at(CrashPoint::BeforeClient);
            }
            ApplyResult::LateResult(id) => self.log(&format!("Refused a late result: {id}")),
            ApplyResult::AlreadyDone(_)
            | ApplyResult::Stale
            | ApplyResult::Rejected(_)
            | ApplyResult::Purged => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::job::{JobId, JobResult, JobSpec};
    use crate::members::member::{Member, NodeKind};
    use crate::node::ReadKind;
    use machine::{Address, LogPosition, ShardInfo};
    use web::RequestId;

    /// Returns the only node of a single-node cluster.
    fn alone() -> Node {
        let http = Address::Ip(([127, 0, 0, 1], 3002).into());
        let me = Member { node: NodeId(1), name: "node-1".into(), kind: NodeKind::Server, http };
        let shard = ShardInfo { node: NodeId(1), core: CORE, cores: 1 };
        let mut node = Node::new(&Config::new(vec![me]), shard, Seed::new(1));
        node.raft.on_start(Instant::ZERO);
        node
    }

    #[test]
    fn returned_job_marks_its_worker_as_stopping() {
        let mut node = alone();
        node.leader = Some(Leader::new(1, Instant::ZERO, Seed::new(1).stream("leader")));
        let origin = Origin { node: 2, boot_id: 7, number: 1 };
        node.propose(Now::default(), origin, Change::Returned { id: JobId(1), attempt: 1, worker: 2 });
        assert!(node.leader.as_ref().is_some_and(|leader| leader.is_stopping(2, 7)));
    }

    #[test]
    fn only_a_finished_job_is_read_without_a_quorum() {
        for exit in [0, 1] {
            let mut node = alone();
            let (id, result) = (JobId::from_key("key"), JobResult { exit, ..JobResult::default() });
            let spec = JobSpec::parse(br#"{"program":""}"#).expect("the job should be valid");
            let changes = [
                Change::Submitted { key: "key".into(), spec },
                Change::Assigned { id, attempt: 1, worker: 1, boot_id: 1, why: String::new() },
                Change::Ended { id, attempt: 1, worker: 1, result },
            ];
            for (index, change) in (1..).zip(changes) {
                let origin = Origin { node: 2, boot_id: 1, number: index };
                node.apply(index, &Entry { origin, at_ms: 1, change }.to_bytes());
            }
            node.request_read(Instant::ZERO, RequestId::from_bits((0, 0)), id, ReadKind::Result);
            assert_eq!(node.outcomes.len(), usize::from(exit == 0), "exit status {exit}");
        }
    }

    #[test]
    fn repeated_proposal_is_appended_once() {
        let mut node = alone();
        node.raft.campaign(Instant::ZERO);
        for upto in 1..=9 {
            let _ = node.raft.effects(&mut |_| LogPosition(upto));
            node.raft.on_logged(Instant::ZERO, LogPosition(upto));
        }
        node.leader = Some(Leader::new(1, Instant::ZERO, Seed::new(1).stream("leader")));
        let before = node.raft.held();
        let change = Change::Cancelled { id: JobId(1) };
        for number in [1, 1, 2, 1] {
            node.propose(Now::default(), Origin { node: 2, boot_id: 7, number }, change.clone());
        }
        let _ = node.raft.effects(&mut |_| LogPosition(10));
        assert_eq!(node.raft.held() - before, 2);
    }
}
