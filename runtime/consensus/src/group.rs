//! One node's share of a group: what it may be told and asked, and what it says. The order of things is the whole
//! difficulty and stands in [`step`]: nothing is promised to another node before it is on disk.

mod membership;
pub(crate) mod reads;
mod snapshots;
pub(crate) mod step;

use crate::config::{Config, TICKS_OF_HEARTBEAT};
use crate::group::membership::Membership;
use crate::group::reads::Reads;
use crate::members::{Change, MemberChange, MemberId, Members, node_id, raft_id};
use crate::message::{ArchivedMessage, Body, Message, ParseError, Route};
use crate::parts::Parts;
use crate::record::{Record, Unreadable};
use crate::store::Store;
use machine::{Instant, LogPosition, NodeId, Seed};
use raft::{RawNode, SnapshotStatus, StateRole};
use std::cmp::Reverse;
use std::collections::VecDeque;

/// A proposal of this node since it started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// A read of this node since it started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// What a node is in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// It orders the proposals of all.
    Leader,
    /// It follows one, or waits for one.
    Follower,
    /// It stands for election, or asks whether it should.
    Candidate,
}

/// Why a proposal or a change was not taken. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// Only the leader takes them.
    NotLeader {
        /// Who leads, as far as this node knows.
        leader: Option<NodeId>,
    },
    /// The leader is handing leadership on, or has all it may hold that is not committed, or has a change of members
    /// that is not yet applied. Try again soon.
    Busy,
    /// The entry is longer than [`Config::entry_max`].
    TooLong,
}

/// What is to be done. In this order, each before the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send this to the core that owns the group on that node. It may be lost.
    Send {
        /// To whom.
        to: NodeId,
        /// What.
        message: Message,
    },
    /// This is now in the ledger for ever, on every node in this order: apply it.
    Committed {
        /// Its place: grows, with gaps where the group itself wrote something.
        index: u64,
        /// The term of the leader that took it.
        term: u64,
        /// What was proposed.
        bytes: Box<[u8]>,
        /// Which proposal of this node it is; it can be acknowledged now.
        ours: Option<ProposalId>,
    },
    /// A proposal of this node is not in the ledger and never will be; if a snapshot came in between
    /// ([`Effect::Restore`] just before), it may be in that. Ask the state.
    ProposalLost {
        /// Which.
        id: ProposalId,
    },
    /// The state here may be read for this read: it holds everything that was acknowledged before the read began.
    ReadReady {
        /// Which.
        id: ReadId,
    },
    /// Forget the state and take this one, which another node offered ([`Group::offer_snapshot`]).
    Restore {
        /// The place in the ledger that it stands for.
        index: u64,
        /// The state.
        bytes: Box<[u8]>,
    },
    /// The role, the leader or the term is another now.
    Role {
        /// What this node is.
        role: Role,
        /// Who leads.
        leader: Option<NodeId>,
        /// Since which term.
        term: u64,
    },
    /// This node leads and has applied everything that was committed before it was elected. Only now its state is the
    /// truth to decide from; decisions made earlier could miss what an earlier leader had acknowledged.
    Leads {
        /// Its term.
        term: u64,
    },
    /// Who belongs to the group from now on.
    Members(Members),
    /// A follower is too far behind: make the state, as it is now, into bytes and give it to
    /// [`Group::offer_snapshot`]. Asked again when one is needed again.
    SnapshotWanted,
}

/// One node's share of a group. See the crate's documentation for how it is driven.
pub struct Group {
    pub(crate) me: NodeId,
    pub(crate) id: MemberId,
    /// `None` in a group without an identity.
    pub(crate) membership: Option<Membership>,
    pub(crate) config: Config,
    pub(crate) chance: Seed,
    pub(crate) stage: Stage,
    pub(crate) effects: VecDeque<Effect>,
    pub(crate) time: Time,
    pub(crate) reads: Reads,
    pub(crate) parts: Parts,
    pub(crate) proposals: VecDeque<(u64, u64, ProposalId)>,
    pub(crate) next_proposal: u64,
    /// Steps whose records are not yet on disk, with what may be said once they are.
    pub(crate) unsafe_steps: VecDeque<crate::group::step::Unsynced>,
    pub(crate) told: crate::group::step::Reported,
}

/// Before and after the start.
pub(crate) enum Stage {
    Replay(Box<Store>),
    Runs(Box<RawNode<Store>>),
}

/// How far the ticks have been made, and how patient this node is.
pub(crate) struct Time {
    pub(crate) ticked: Instant,
    pub(crate) now: Instant,
    /// How often this node's patience has ended: with the term it decides how long it is the next time.
    pub(crate) tries: u64,
    /// How many times longer than configured everything takes.
    pub(crate) slowdown: u32,
}

impl Group {
    /// A share of a group that begins with these members; if it is replayed anything, with those that are kept.
    ///
    /// # Panics
    /// When nobody votes, somebody is named twice, or a node's number is 65,535.
    #[must_use]
    pub fn new(me: NodeId, voters: &[NodeId], learners: &[NodeId], config: Config, chance: Seed) -> Self {
        let numbers = |nodes: &[NodeId]| nodes.iter().copied().map(raft_id).collect();
        let all: std::collections::BTreeSet<NodeId> = voters.iter().chain(learners).copied().collect();
        assert_eq!(all.len(), voters.len() + learners.len(), "each member is named once");
        assert!(!voters.is_empty() && !all.contains(&NodeId(u16::MAX)), "somebody votes, under 65,535");
        let first_context = chance.stream("reads").next_u64() >> 16 | u64::from(me.0) << 48;
        Self {
            me,
            id: raft_id(me),
            membership: None,
            config,
            chance,
            stage: Stage::Replay(Box::new(Store::new(numbers(voters), numbers(learners)))),
            effects: VecDeque::new(),
            time: Time { ticked: Instant::ZERO, now: Instant::ZERO, tries: 0, slowdown: 1 },
            reads: Reads::new(first_context),
            parts: Parts::default(),
            proposals: VecDeque::new(),
            next_proposal: 1,
            unsafe_steps: VecDeque::new(),
            told: crate::group::step::Reported::default(),
        }
    }

    /// A record that was kept: what [`keep`](Self::keep) gave first, then those that were logged after it.
    ///
    /// # Errors
    /// When this program cannot read it. Do not start then.
    ///
    /// # Panics
    /// After the start.
    pub fn on_replay(&mut self, record: &[u8]) -> Result<(), Unreadable> {
        let Stage::Replay(store) = &mut self.stage else { panic!("what is replayed comes before the start") };
        store.replay(Record::read(record)?)?;
        // Without its identity the node would vote as another member.
        if store.identity.is_some() && self.membership.is_none() {
            Err(Unreadable::Malformed)
        } else {
            Ok(())
        }
    }

    /// The world is there. What is known to be committed is told as effects: first a `Restore`, if one was kept.
    ///
    /// # Panics
    /// When it has started.
    pub fn on_start(&mut self, now: Instant) {
        let Stage::Replay(store) = &mut self.stage else { panic!("a group starts once") };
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
        self.told.applied = applied;
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&self.raft_config(applied), store, &logger)
            .expect("the settings are checked when they are made");
        self.stage = Stage::Runs(Box::new(node));
        self.settle();
    }

    fn raft_config(&self, applied: u64) -> raft::Config {
        let election = self.config.election_ticks() as usize;
        raft::Config {
            id: self.id,
            election_tick: election,
            heartbeat_tick: TICKS_OF_HEARTBEAT as usize,
            min_election_tick: election,
            // The library checks our own draw of patience against this: three times over two of these, and a bit.
            max_election_tick: 8 * election,
            applied,
            max_size_per_msg: self.config.message_max as u64,
            max_inflight_msgs: self.config.pipeline_max,
            check_quorum: true,
            pre_vote: true,
            batch_append: true,
            max_uncommitted_size: self.config.uncommitted_max.max(self.config.message_max) as u64,
            max_committed_size_per_ready: 8 << 20,
            ..raft::Config::default()
        }
    }

    pub(crate) fn raft(&mut self) -> &mut RawNode<Store> {
        match &mut self.stage {
            Stage::Runs(node) => node,
            Stage::Replay(_) => panic!("the group has not started"),
        }
    }

    fn seen(&self) -> Option<&RawNode<Store>> {
        match &self.stage {
            Stage::Runs(node) => Some(node),
            Stage::Replay(_) => None,
        }
    }

    /// Proposes an entry, which must not be empty. What becomes of it is told by `Committed` or `ProposalLost`, which
    /// may take as long as there is no majority; it is never told twice.
    ///
    /// # Errors
    /// When this node does not lead, cannot take more, or never takes one so long.
    ///
    /// # Panics
    /// When `bytes` is empty.
    pub fn propose(&mut self, now: Instant, bytes: Vec<u8>) -> Result<ProposalId, Refused> {
        assert!(!bytes.is_empty(), "an empty entry says nothing");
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

    /// Changes one member. `Members` tells when it is so. A leader that is to leave hands leadership on instead: it is
    /// `Busy`, and the next leader, asked again, lets it go.
    ///
    /// # Errors
    /// When this node does not lead, is to leave itself, or an earlier change is not yet applied.
    ///
    /// # Panics
    /// In a group made by [`with_identity`](Self::with_identity), which manages its members itself.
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
        // Until a leader has committed in its own term, an earlier leader's uncommitted change could still win an election.
        if node.raft.has_pending_conf() || !node.raft.commit_to_current_term() {
            return Err(Refused::Busy);
        }
        node.propose_conf_change(Vec::new(), change.as_raft()).map_err(|_| Refused::Busy)
    }

    /// Another node of the group says something: `from` is whom the link has proved it to be.
    ///
    /// # Errors
    /// When it makes no sense here; nothing has changed then.
    pub fn on_message(
        &mut self,
        now: Instant,
        from: NodeId,
        heard: &ArchivedMessage,
    ) -> Result<(), ParseError> {
        self.catch_up(now);
        let message = heard.read()?;
        let member = message.route.from;
        if from == self.me || node_id(member) != Some(from) {
            return Err(ParseError::Malformed);
        }
        let is_hello = matches!(message.body, Body::Hello(_));
        if self.identity_error().is_some() || !(is_hello || self.is_wanted(&message)?) {
            return Ok(());
        }
        match message.body {
            Body::Hello(hello) => self.on_hello(from, member, hello),
            Body::Part { of, offset, total, bytes } => {
                self.take_part(member, message.term, of, offset, total, &bytes)
            }
            Body::PartArrived { index, next } => self.part_arrived(member, index, next),
            _ => {
                let message = message.into_raft().expect("parts are not for the library");
                let is_call = message.get_msg_type() == raft::eraftpb::MessageType::MsgTimeoutNow;
                if is_call && self.is_restoring() {
                    return Ok(());
                }
                // It refuses what is none of its business; there is nothing to do about that.
                let _ = self.raft().step(message);
            }
        }
        self.settle();
        Ok(())
    }

    fn route_to(&self, to: MemberId) -> Route {
        Route { cluster: self.cluster_id().unwrap_or_default(), from: self.id, to }
    }

    /// Returns the voter or learner of that node. A node never has two.
    fn member_of(&self, node: NodeId) -> Option<MemberId> {
        self.seen()?
            .raft
            .prs()
            .iter()
            .map(|(member, _)| *member)
            .find(|member| node_id(*member) == Some(node))
    }

    fn is_voter(&self, member: MemberId) -> bool {
        self.seen().is_some_and(|node| node.raft.prs().conf().voters().contains(member))
    }

    /// Makes heartbeats and patience that many times longer than configured, while nothing happens: fewer heartbeats wake fewer
    /// nodes. Nodes need not change it at the same moment as long as it is under four: then a slow leader's heartbeats still come
    /// within the patience of a fast follower.
    pub fn set_slowdown(&mut self, now: Instant, times: u32) {
        if times != self.time.slowdown {
            self.catch_up(now);
            self.time.slowdown = times.max(1);
        }
    }

    pub(crate) fn tick(&self) -> core::time::Duration {
        self.config.tick() * self.time.slowdown
    }

    /// The link to that node is down: what was sent is lost. If it led it is most likely dead, for the kernel ends the
    /// connections of a process at once: this node is about to stand for election, and lets others.
    pub fn on_unreachable(&mut self, now: Instant, node: NodeId) {
        self.catch_up(now);
        if let Some(membership) = &mut self.membership {
            membership.forget_peer(node);
        }
        let Some(id) = self.member_of(node) else { return };
        let raft = &mut self.raft().raft;
        if raft.leader_id == id {
            raft.election_elapsed = raft.election_elapsed.max(raft.election_timeout());
        }
        if self.parts.give_up(id) {
            self.raft().report_snapshot(id, SnapshotStatus::Failure);
        }
        self.raft().report_unreachable(id);
    }

    /// The wake that was asked for, or a later moment.
    pub fn on_timer(&mut self, now: Instant) {
        self.catch_up(now);
    }

    /// When to call [`on_timer`](Self::on_timer) if nothing else happens. Ask after the effects were taken.
    #[must_use]
    pub fn next_wake(&self) -> Instant {
        let running = self.seen().filter(|_| self.identity_error().is_none());
        let Some(node) = running else { return Instant::from_nanos(u64::MAX) };
        let raft = &node.raft;
        let left = if raft.state == StateRole::Leader {
            let heartbeat = raft.heartbeat_timeout().saturating_sub(raft.heartbeat_elapsed());
            heartbeat.min(raft.election_timeout().saturating_sub(raft.election_elapsed))
        } else if raft.promotable() {
            raft.randomized_election_timeout().saturating_sub(raft.election_elapsed)
        } else {
            // Nobody who may stand for election: only what others send matters.
            usize::MAX
        };
        let ticks = u32::try_from(left.max(1)).ok();
        let tick = ticks.map(|ticks| self.time.ticked + self.tick() * ticks);
        let others = [tick, self.reads.next_wake(), self.parts.next_wake(), self.next_hello_at()];
        others.into_iter().flatten().min().unwrap_or(Instant::from_nanos(u64::MAX))
    }

    /// Every record before this mark is on disk.
    pub fn on_logged(&mut self, now: Instant, upto: LogPosition) {
        self.catch_up(now);
        self.on_identity_logged(upto);
        self.steps_are_safe(upto);
    }

    /// Begins a read; `ReadReady` follows when there is a leader with a majority. On any node.
    pub fn read_index(&mut self, now: Instant) -> ReadId {
        self.catch_up(now);
        self.reads.begin()
    }

    /// Stands for election at once, as the first of a new group does. A no to it harms nobody.
    pub fn campaign(&mut self, now: Instant) {
        self.catch_up(now);
        if let Some(membership) = &mut self.membership {
            membership.wants_first_election = true;
        }
        // The library checks neither, and would panic.
        if self.is_voter(self.id) && !self.is_restoring() {
            let _ = self.raft().campaign();
        }
        self.settle();
    }

    /// Hands leadership to that node, or to the voter that has most; proposals are `Busy` until it is done, or an
    /// election timeout has passed. Nothing happens on a node that does not lead, or has nobody to hand it to.
    pub fn transfer_leadership(&mut self, now: Instant, to: Option<NodeId>) {
        self.catch_up(now);
        if let Some(to) = to.map_or_else(|| self.heir(), |node| self.member_of(node)) {
            self.raft().transfer_leader(to);
        }
        self.settle();
    }

    /// The voter, active of late, that has most.
    pub(crate) fn heir(&self) -> Option<u64> {
        let prs = self.seen()?.raft.prs();
        let others = prs.iter().map(|(id, progress)| (*id, progress)).filter(|(id, _)| *id != self.id);
        let active = others.filter(|(id, progress)| self.is_voter(*id) && progress.recent_active);
        active.max_by_key(|(id, progress)| (progress.matched, Reverse(*id))).map(|(id, _)| id)
    }

    /// What to do now, which must be done in order and at once. While the disk is full (`StorageEvent::DiskFull`) nothing may be
    /// logged, so do not ask, and take in nothing but [`on_logged`](Self::on_logged): the group stands still, and the
    /// others go on without it. When it failed, the same until the end.
    ///
    /// `log` is given records to append to the core's log and says the mark after each; they are not
    /// among the effects. Cheap when there is nothing.
    #[must_use]
    pub fn effects(&mut self, log: &mut dyn FnMut(&[u8]) -> LogPosition) -> Vec<Effect> {
        if self.identity_error().is_some() {
            return Vec::new();
        }
        self.maintain_membership(log);
        self.work(log);
        self.effects.drain(..).collect()
    }

    /// The place in the ledger up to which everything was told by effects that were taken.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.told.applied
    }

    /// How many entries are in memory: a reason to [`keep`](Self::keep), when it is much over [`Config::tail`].
    #[must_use]
    pub fn held(&self) -> u64 {
        self.seen().map_or(0, |node| node.store().last() + 1 - node.store().first())
    }

    /// What this node is.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.seen().map(|node| node.raft.state) {
            Some(StateRole::Leader) => Role::Leader,
            Some(StateRole::Candidate | StateRole::PreCandidate) => Role::Candidate,
            Some(StateRole::Follower) | None => Role::Follower,
        }
    }

    /// Who leads, as far as this node knows. A node without one can promise nothing.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.seen().and_then(|node| node_id(node.raft.leader_id))
    }

    /// The latest term that this node knows; 0 before the first election.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.seen().map_or(0, |node| node.raft.term)
    }

    /// How far the ledger is known here to be committed.
    #[must_use]
    pub fn committed(&self) -> u64 {
        self.seen().map_or(0, |node| node.raft.raft_log.committed)
    }

    /// How far each other member has the ledger on disk, as far as a leader knows; empty on others.
    #[must_use]
    pub fn progress(&self) -> Vec<(NodeId, u64)> {
        let Some(node) = self.seen().filter(|node| node.raft.state == StateRole::Leader) else {
            return Vec::new();
        };
        let others =
            node.raft.prs().iter().filter_map(|(id, progress)| Some((node_id(*id)?, progress.matched)));
        let mut others: Vec<_> = others.filter(|(node, _)| *node != self.me).collect();
        others.sort_unstable();
        others
    }

    /// Who belongs to the group.
    #[must_use]
    pub fn members(&self) -> Members {
        match &self.stage {
            Stage::Runs(node) => Members::from_raft(&node.raft.prs().conf().to_conf_state()),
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
