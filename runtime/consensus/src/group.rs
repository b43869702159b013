//! The public interface of a Raft group on one node: its inputs, its queries, and its effects (actions that the caller must perform).
//!
//! [`step`] enforces the central ordering rule: a node sends a vote or an acknowledgement only after it has made the
//! vote or the entries durable.

mod backoff;
mod effect;
mod hung_disk;
mod leases;
mod membership;
pub(crate) mod reads;
pub(crate) mod roster;
mod shared_entries;
mod slow_disk;
mod snapshots;
pub(crate) mod step;
pub(crate) mod streamed_snapshots;
mod timing;

use crate::config::{Config, TICKS_PER_HEARTBEAT};
use crate::group::backoff::Backoff;
use crate::group::hung_disk::DiskProgress;
use crate::group::membership::Membership;
use crate::group::reads::Reads;
use crate::group::timing::Time;
use crate::members::{Change, MemberChange, MemberId, Members, node_id, raft_id};
use crate::message::{ArchivedMessage, Body, Message, ParseError, Route};
use crate::parts::Parts;
use crate::record::{Record, Unreadable};
use crate::replay::Replay;
use crate::store::Store;
use bytes::Bytes;
use machine::{Instant, LogPosition, NodeId, Seed};
use raft::{RawNode, StateRole};
use std::cmp::Reverse;
use std::collections::VecDeque;

pub use effect::{Effect, ProposalId, ReadId, Refused, Role};

/// One node's instance of a Raft group. The crate documentation shows how to drive it.
pub struct Group {
    pub(crate) me: NodeId,
    pub(crate) id: MemberId,
    /// This node's stored identity (its member ID and cluster), and the state for replacing members that have lost their disks. The field
    /// is `None` in a group that was made by [`Group::new`].
    pub(crate) membership: Option<Membership>,
    pub(crate) config: Config,
    pub(crate) seed: Seed,
    pub(crate) stage: Stage,
    pub(crate) effects: VecDeque<Effect>,
    /// The entries of the `Committed` effects in `effects`.
    committed: VecDeque<Bytes>,
    pub(crate) time: Time,
    pub(crate) backoff: Backoff,
    pub(crate) reads: Reads,
    /// With [leases](Group::enable_leases), the time until which this node grants no vote.
    pub(crate) votes_withheld_until: Option<Instant>,
    pub(crate) parts: Parts,
    pub(crate) proposals: VecDeque<(u64, u64, ProposalId)>,
    pub(crate) next_proposal: u64,
    /// The steps (one for each `Ready` of the Raft library) whose records are not yet durable, with the messages that must wait for them.
    pub(crate) unsynced_steps: VecDeque<crate::group::step::Unsynced>,
    pub(crate) disk: DiskProgress,
    pub(crate) reported: crate::group::step::Reported,
}

/// Whether the group is still replaying its records or has started.
pub(crate) enum Stage {
    Replay(Box<Store>),
    Running(Box<RawNode<Store>>),
}

impl Group {
    /// Creates a group with the given initial members. If the replayed records contain other members, those take precedence.
    ///
    /// # Panics
    /// Panics if there are no voters, a node is listed twice, or a node's number is 65,535.
    #[must_use]
    pub fn new(me: NodeId, voters: &[NodeId], learners: &[NodeId], config: Config, seed: Seed) -> Self {
        let numbers = |nodes: &[NodeId]| nodes.iter().copied().map(raft_id).collect();
        let all: std::collections::BTreeSet<NodeId> = voters.iter().chain(learners).copied().collect();
        assert_eq!(all.len(), voters.len() + learners.len(), "a member is listed twice");
        assert!(
            !voters.is_empty() && !all.contains(&NodeId(u16::MAX)),
            "a group needs a voter, and node numbers must be below 65,535"
        );
        let first_context = seed.stream("reads").next_u64() >> 16 | u64::from(me.0) << 48;
        Self {
            me,
            id: raft_id(me),
            membership: None,
            config,
            seed,
            stage: Stage::Replay(Box::new(Store::new(numbers(voters), numbers(learners)))),
            effects: VecDeque::new(),
            committed: VecDeque::new(),
            time: Time { ticked: Instant::ZERO, now: Instant::ZERO, timeouts: 0, slowdown: 1 },
            backoff: Backoff::default(),
            reads: Reads::new(first_context),
            votes_withheld_until: None,
            parts: Parts::default(),
            proposals: VecDeque::new(),
            next_proposal: 1,
            unsynced_steps: VecDeque::new(),
            disk: DiskProgress::default(),
            reported: crate::group::step::Reported::default(),
        }
    }

    /// Starts a group from a [`Replay`]. An entry counts as applied if the replay has returned it.
    #[must_use]
    pub fn resume(me: NodeId, replay: Replay, config: Config, seed: Seed, now: Instant) -> Self {
        let mut group =
            Self { stage: Stage::Replay(Box::new(replay.store)), ..Self::new(me, &[me], &[], config, seed) };
        group.on_start(now);
        group
    }

    /// Replays a stored record. Start with the record that [`keep`](Self::keep) returned most recently, and continue with the records that
    /// were logged after it.
    ///
    /// # Errors
    /// Returns an error if the record is malformed or has a newer format. Do not start the group in that case.
    ///
    /// # Panics
    /// Panics if the group has started.
    pub fn on_replay(&mut self, record: &[u8]) -> Result<(), Unreadable> {
        let Stage::Replay(store) = &mut self.stage else {
            panic!("records must be replayed before the group starts")
        };
        store.replay(Record::read(record)?)?;
        // A group made by `new` must refuse the records of a group made by `with_identity`. Otherwise the node would ignore its stored
        // member ID and vote under a different ID.
        if store.identity.is_some() && self.membership.is_none() {
            Err(Unreadable::Malformed)
        } else {
            Ok(())
        }
    }

    /// Starts the group after replay. The entries that are known to be committed are reported as effects, preceded by a
    /// `Restore` if a snapshot was replayed.
    ///
    /// # Panics
    /// Panics if the group has already started.
    pub fn on_start(&mut self, now: Instant) {
        let Stage::Replay(store) = &mut self.stage else { panic!("the group has already started") };
        let mut store = core::mem::take(&mut **store);
        (self.time.now, self.time.ticked) = (now, now);
        self.recover_identity(&mut store);
        self.start_raft(store);
    }

    fn start_raft(&mut self, mut store: Store) {
        let applied = store.base.index;
        if let Some(bytes) = store.replayed.take() {
            self.effects.push_back(Effect::Restore { index: applied, bytes: bytes.into() });
        }
        self.reported.applied = applied;
        self.backoff = Backoff::new(store.hard.term);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&self.raft_config(applied), store, &logger)
            .expect("the Raft library rejected the settings");
        self.stage = Stage::Running(Box::new(node));
        self.reseed_election_timeout();
    }

    fn raft_config(&self, applied: u64) -> raft::Config {
        let election = self.config.election_ticks() as usize;
        raft::Config {
            id: self.id,
            election_tick: election,
            heartbeat_tick: TICKS_PER_HEARTBEAT as usize,
            min_election_tick: election,
            // `reseed_election_timeout` picks the election timeout, and the library requires it to be below this bound.
            max_election_tick: usize::MAX,
            applied,
            max_size_per_msg: self.config.message_max as u64,
            max_inflight_msgs: self.config.pipeline_max,
            check_quorum: true,
            pre_vote: true,
            // With batching, the library merges appends without a size limit, so a lagging follower would get one huge message.
            batch_append: false,
            max_uncommitted_size: self.config.uncommitted_max.max(self.config.message_max) as u64,
            max_committed_size_per_ready: 8 << 20,
            ..raft::Config::default()
        }
    }

    pub(crate) fn raft(&mut self) -> &mut RawNode<Store> {
        match &mut self.stage {
            Stage::Running(node) => node,
            Stage::Replay(_) => panic!("the group has not started"),
        }
    }

    fn running_node(&self) -> Option<&RawNode<Store>> {
        match &self.stage {
            Stage::Running(node) => Some(node),
            Stage::Replay(_) => None,
        }
    }

    /// Proposes an entry. Its outcome is reported once, by `Committed` or `ProposalLost`. The outcome stays unknown for
    /// as long as there is no majority.
    ///
    /// # Errors
    /// Fails if this node is not the leader, the leader is busy, or the entry is too long.
    ///
    /// # Panics
    /// Panics if `bytes` is empty.
    pub fn propose(&mut self, now: Instant, bytes: Vec<u8>) -> Result<ProposalId, Refused> {
        assert!(!bytes.is_empty(), "an entry must not be empty");
        self.catch_up(now);
        if self.role() != Role::Leader {
            return Err(Refused::NotLeader { leader: self.leader() });
        }
        if bytes.len() > self.config.entry_max {
            return Err(Refused::TooLong);
        }
        let node = self.raft();
        node.propose(Vec::new(), bytes).map_err(|_| Refused::Busy)?;
        let (index, term) = (node.raft.raft_log.last_index(), node.raft.term);
        let id = ProposalId(self.next_proposal);
        self.next_proposal += 1;
        self.proposals.push_back((index, term, id));
        Ok(id)
    }

    /// Proposes a change of one member. `Effect::Members` is reported when the change has been applied.
    ///
    /// A leader that is asked to remove itself transfers leadership and returns `Busy`. Repeat the request on the new
    /// leader.
    ///
    /// # Errors
    /// Fails if this node is not the leader, is the node to remove, or has not yet applied an earlier change.
    ///
    /// # Panics
    /// Panics if the group was made by [`with_identity`](Self::with_identity), because such a group manages its members
    /// itself.
    pub fn change_membership(&mut self, now: Instant, change: Change) -> Result<(), Refused> {
        assert!(self.membership.is_none(), "a group with an identity manages its members itself");
        self.catch_up(now);
        if self.role() != Role::Leader {
            return Err(Refused::NotLeader { leader: self.leader() });
        }
        if change == Change::Leaves(self.me) {
            self.transfer_leadership(now, None);
            return Err(Refused::Busy);
        }
        self.propose_change(change.into())
    }

    fn propose_change(&mut self, change: MemberChange) -> Result<(), Refused> {
        let node = self.raft();
        // Wait until this leader has committed an entry in its own term. Until then, a node that holds an earlier
        // leader's uncommitted change could still win an election, and the two changes could conflict.
        if node.raft.has_pending_conf() || !node.raft.commit_to_current_term() {
            return Err(Refused::Busy);
        }
        node.propose_conf_change(Vec::new(), change.as_raft()).map_err(|_| Refused::Busy)
    }

    /// Handles a message from another node. `from` is the sender's node as authenticated by the link.
    ///
    /// # Errors
    /// Fails if the message is malformed or contradicts this node's log. The message is then not applied.
    pub fn on_message(
        &mut self,
        now: Instant,
        from: NodeId,
        archived: &ArchivedMessage,
    ) -> Result<(), ParseError> {
        self.catch_up(now);
        self.handle_message(from, archived.read()?)
    }

    fn handle_message(&mut self, from: NodeId, message: Message) -> Result<(), ParseError> {
        let member = message.route.from;
        if from == self.me || node_id(member) != Some(from) {
            return Err(ParseError::Malformed);
        }
        let is_hello = matches!(message.body, Body::Hello(_));
        if self.identity_error().is_some() || !(is_hello || self.is_wanted(&message)?) {
            return Ok(());
        }
        if !self.admits_with_disk(&message) || !self.admits_under_lease(&message) {
            return Ok(());
        }
        if matches!(message.body, Body::Vote { is_pre: false, .. }) && message.term == self.term() {
            self.backoff.on_vote(self.time.now);
        }
        match message.body {
            Body::Hello(hello) => self.on_hello(from, member, hello),
            Body::Part { meta, offset, total, bytes } => {
                self.take_part(member, message.term, meta, offset, total, &bytes)
            }
            Body::PartArrived { index, next } => self.part_arrived(member, index, next),
            _ => {
                let message = message.into_raft().expect("snapshot parts and hellos are handled above");
                let is_timeout_now = message.get_msg_type() == raft::eraftpb::MessageType::MsgTimeoutNow;
                if is_timeout_now && self.is_restoring() {
                    return Ok(());
                }
                // The library returns an error for a message that it has no use for, such as a response from a non-member. The error is
                // harmless.
                let _ = self.raft().step(message);
            }
        }
        self.reseed_election_timeout();
        Ok(())
    }

    fn route_to(&self, to: MemberId) -> Route {
        Route { cluster: self.cluster_id().unwrap_or_default(), from: self.id, to }
    }

    /// Returns the member ID under which `node` is a voter or a learner. The group never contains two member IDs of the
    /// same node.
    fn member_of(&self, node: NodeId) -> Option<MemberId> {
        self.running_node()?
            .raft
            .prs()
            .iter()
            .map(|(member, _)| *member)
            .find(|member| node_id(*member) == Some(node))
    }

    fn is_voter(&self, member: MemberId) -> bool {
        self.running_node().is_some_and(|node| node.raft.prs().conf().voters().contains(member))
    }

    /// Reports that every record before `upto` is durable.
    pub fn on_logged(&mut self, now: Instant, upto: LogPosition) {
        self.catch_up(now);
        self.disk.on_durable(upto);
        self.on_identity_logged(upto);
        self.complete_durable_steps(upto);
    }

    /// Starts a linearizable read on any node. `ReadReady` follows once a leader with a majority has confirmed the
    /// commit index.
    pub fn read_index(&mut self, now: Instant) -> ReadId {
        self.catch_up(now);
        if self.role() == Role::Leader {
            self.withhold_votes();
        }
        self.reads.begin()
    }

    /// Starts an election immediately, for example on the first node of a new group. A failed attempt does not disrupt
    /// the group.
    pub fn campaign(&mut self, now: Instant) {
        self.catch_up(now);
        if let Some(membership) = &mut self.membership {
            membership.wants_first_election = true;
        }
        // The library does not check these two conditions, and would panic if either were false.
        if self.is_voter(self.id) && !self.is_restoring() {
            let _ = self.raft().campaign();
        }
        self.reseed_election_timeout();
    }

    /// Transfers leadership to `to`, or by default to the most up-to-date active voter. Proposals are refused as `Busy`
    /// until the transfer completes or an election timeout passes. Does nothing if this node is not the leader or has
    /// no successor.
    pub fn transfer_leadership(&mut self, now: Instant, to: Option<NodeId>) {
        self.catch_up(now);
        if let Some(to) = to.map_or_else(|| self.best_successor(), |node| self.member_of(node)) {
            self.raft().transfer_leader(to);
        }
        self.reseed_election_timeout();
    }

    /// Returns whether this leader is transferring its leadership.
    #[must_use]
    pub fn is_transferring(&self) -> bool {
        self.running_node().is_some_and(|node| node.raft.lead_transferee.is_some())
    }

    /// If this node is the leader, it becomes a follower without choosing a successor. An election follows.
    pub fn step_down(&mut self) {
        if self.role() == Role::Leader {
            let raft = &mut self.raft().raft;
            raft.become_follower(raft.term, raft::INVALID_ID);
            self.reseed_election_timeout();
        }
    }

    /// Returns the recently active voter with the most replicated entries.
    pub(crate) fn best_successor(&self) -> Option<u64> {
        let prs = self.running_node()?.raft.prs();
        let others = prs.iter().map(|(id, progress)| (*id, progress)).filter(|(id, _)| *id != self.id);
        let active = others.filter(|(id, progress)| self.is_voter(*id) && progress.recent_active);
        active.max_by_key(|(id, progress)| (progress.matched, Reverse(*id))).map(|(id, _)| id)
    }

    /// Returns the pending effects, which must be handled immediately and in order. The call is cheap if there are no effects.
    ///
    /// Records are not returned as effects. They are passed to the `log` callback, which must append each record to the
    /// core's log and return the position after that record.
    ///
    /// While the disk is full (`StorageEvent::DiskFull`), nothing can be logged. During that time, do not call `effects`, and report no
    /// event to the group except through [`on_logged`](Self::on_logged). The other nodes continue without this node. After a disk failure,
    /// these rules apply until the process exits.
    #[must_use]
    pub fn effects(&mut self, log: &mut dyn FnMut(&[u8]) -> LogPosition) -> Vec<Effect> {
        let with_entry = |(mut effect, entry): (Effect, Bytes)| {
            if let Effect::Committed { bytes, .. } = &mut effect {
                *bytes = entry[..].into();
            }
            effect
        };
        self.shared_effects(&mut |parts| log(&parts.concat())).into_iter().map(with_entry).collect()
    }

    /// Returns the index of the last entry that has been applied through [`effects`](Self::effects).
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.reported.applied
    }

    /// Returns the index of the last entry in this node's log. That entry is not necessarily durable or committed.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.running_node().map_or(0, |node| node.raft.raft_log.last_index())
    }

    /// Returns the term of the last entry in this node's log. When two logs are compared, the log with the greater last term is more
    /// recent. If the terms are equal, the greater last index decides.
    #[must_use]
    pub fn last_term(&self) -> u64 {
        self.running_node().map_or(0, |node| node.raft.raft_log.last_term())
    }

    /// Returns the number of entries in memory. Call [`keep`](Self::keep) when this number is well above [`Config::tail`].
    #[must_use]
    pub fn held(&self) -> u64 {
        self.running_node().map_or(0, |node| node.store().last() + 1 - node.store().first())
    }

    /// Returns this node's role.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.running_node().map(|node| node.raft.state) {
            Some(StateRole::Leader) => Role::Leader,
            Some(StateRole::Candidate | StateRole::PreCandidate) => Role::Candidate,
            Some(StateRole::Follower) | None => Role::Follower,
        }
    }

    /// Returns the current leader, if known. Without a leader, proposals and reads cannot complete.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.running_node().and_then(|node| node_id(node.raft.leader_id))
    }

    /// Returns the latest term that this node knows, or 0 before the first election.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.running_node().map_or(0, |node| node.raft.term)
    }

    /// Returns the commit index that this node knows.
    #[must_use]
    pub fn committed(&self) -> u64 {
        self.running_node().map_or(0, |node| node.raft.raft_log.committed)
    }

    /// Returns the other members, each with the last index that it is known to have on disk. The result is empty unless this node is the
    /// leader.
    #[must_use]
    pub fn progress(&self) -> Vec<(NodeId, u64)> {
        let Some(node) = self.running_node().filter(|node| node.raft.state == StateRole::Leader) else {
            return Vec::new();
        };
        let others =
            node.raft.prs().iter().filter_map(|(id, progress)| Some((node_id(*id)?, progress.matched)));
        let mut others: Vec<_> = others.filter(|(node, _)| *node != self.me).collect();
        others.sort_unstable();
        others
    }

    /// Returns the current members.
    #[must_use]
    pub fn members(&self) -> Members {
        match &self.stage {
            Stage::Running(node) => Members::from_raft(&node.raft.prs().conf().to_conf_state()),
            Stage::Replay(store) => Members::from_raft(store.base.to_raft().get_conf_state()),
        }
    }
}

impl core::fmt::Debug for Group {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Group")
            .field("me", &self.me)
            .field("role", &self.role())
            .field("leader", &self.leader())
            .field("term", &self.term())
            .field("committed", &self.committed())
            .field("applied", &self.applied())
            .finish_non_exhaustive()
    }
}
