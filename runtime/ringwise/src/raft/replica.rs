//! Connects a Raft group to a state machine, and to the log, links and timers of a core.

use super::requests::{Error, Outcome, PENDING_MAX, Pending};
use super::state_machine::StateMachine;
use super::stored::{self, COMMAND, PIECE_BYTES_MAX, Reader, tagged};
use consensus::{Effect, Group, ParseError, Refused, Standing};
use machine::{
    Context, CoreId, Instant, LinkEvent, LogPosition, NodeId, Peer, Recovered, StorageEvent, TimerId,
};
use std::time::Duration;

/// The timer with which a [`Replica`] wakes its core. The service must implement `on_timer`, but that method should do nothing for this
/// timer. The replica does its work in `on_turn_end`.
pub const TIMER: TimerId = TimerId(u64::from_be_bytes(*b"raftwake"));

/// The maximum length of a command. Together with [`Config::snapshot_every`], it bounds the memory that the Raft log uses.
pub const COMMAND_BYTES_MAX: usize = 64 << 10;

const HEARTBEATS_PER_ELECTION_TIMEOUT: u32 = 6;
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(10);

/// The settings of a [`Replica`], which should be the same on all nodes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// All nodes, including this one. The list cannot change during the life of the cluster.
    pub nodes: Vec<NodeId>,
    /// A follower starts an election if it receives no message from the leader for a random period between this timeout and twice this
    /// timeout. The timeout should be at least ten times the round-trip time, and must be at least 10 ms. The default is 300 ms.
    pub election_timeout: Duration,
    /// The time after which a pending write or read fails. The default is 2 s.
    pub request_timeout: Duration,
    /// The number of commands between snapshots. A node keeps about twice this number of commands in memory, so that it can send them to
    /// lagging followers. The default is 10,000.
    pub snapshot_every: u64,
}

impl Config {
    /// Returns the default settings for a cluster of these nodes.
    #[must_use]
    pub fn new(nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let defaults = consensus::Config::default();
        Self {
            nodes: nodes.into_iter().collect(),
            election_timeout: defaults.election,
            request_timeout: Duration::from_secs(2),
            snapshot_every: defaults.tail,
        }
    }
}

/// A message between replicas. Use it as the service's message type, or wrap it in a type that implements
/// `From<Message>`.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Debug)]
pub struct Message(consensus::Message);

/// The limits in which the replica of an app differs from other replicas.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    pub(crate) command_max: usize,
    /// The most bytes of the state machine in one snapshot part.
    pub(crate) piece_max: usize,
    /// If set, a snapshot is due when the commands since the last snapshot exceed that snapshot's size by this margin. The time that
    /// is spent on snapshots then stays in proportion to the writes. `snapshot_every` then only sets the number of retained commands.
    pub(crate) slack_bytes: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Recovering,
    Running,
    /// The disk is full. The Raft group must receive no events until `LogDurable` shows that the disk has room again.
    DiskFull,
    Failed,
}

/// One node's copy of the state machine `M`. The service must not use the core's log or snapshots for anything else.
///
/// `R` is a value with which the service identifies a request, such as a pair of a connection and a ticket.
/// [`on_turn_end`](Self::on_turn_end) returns each request exactly once, with its outcome. Call each `on_` method from the service's method
/// of the same name.
pub struct Replica<M: StateMachine, R> {
    config: Config,
    group: Group,
    state: M,
    stage: Stage,
    reader: Reader,
    writes: Pending<R>,
    reads: Pending<(R, Vec<u8>)>,
    /// The number of reads for which the Raft group has not yet reported `ReadReady`. A read that has timed out still counts, because the
    /// group still holds it.
    unconfirmed_reads: usize,
    outcomes: Vec<(R, Outcome<M::Output>)>,
    /// The end of the log, which is unknown until this process has appended a record.
    log_end: Option<LogPosition>,
    /// The index of the last entry in the latest snapshot, even if that snapshot was aborted.
    snapshot_index: u64,
    is_snapshot_pending: bool,
    sizes: Sizes,
    /// The size of the last snapshot that this process has written, and of the commands that were applied since.
    snapshot_bytes: usize,
    applied_bytes: usize,
    /// The last term in which this node was the leader and had applied the entries of all earlier terms.
    led_term: Option<u64>,
}

impl<M: StateMachine, R> Replica<M, R> {
    /// Creates this node's replica. Call it from the service's `start`.
    ///
    /// # Panics
    /// Panics if the node has several cores, if `nodes` lacks this node or repeats a node, if `snapshot_every` is 0, or
    /// if the election timeout is too short.
    #[must_use]
    pub fn new(config: &Config, cx: &impl Context) -> Self {
        assert!(
            cx.shard().cores == 1,
            "a replica needs a node with one core: pass one CPU to `Runtime::cores`"
        );
        let sizes = Sizes { command_max: COMMAND_BYTES_MAX, piece_max: PIECE_BYTES_MAX, slack_bytes: None };
        Self::with_sizes(config, sizes, cx)
    }

    pub(crate) fn with_sizes(config: &Config, sizes: Sizes, cx: &impl Context) -> Self {
        assert!(config.snapshot_every > 0, "`snapshot_every` must be at least 1");
        assert!(
            config.election_timeout >= ELECTION_TIMEOUT_MIN,
            "`election_timeout` must be at least {ELECTION_TIMEOUT_MIN:?}"
        );
        let settings = consensus::Config {
            heartbeat: config.election_timeout / HEARTBEATS_PER_ELECTION_TIMEOUT,
            election: config.election_timeout,
            entry_max: size_of_val(&COMMAND) + sizes.command_max,
            tail: config.snapshot_every,
            ..consensus::Config::default()
        };
        Self {
            config: config.clone(),
            group: Group::with_identity(cx.shard().node, &config.nodes, settings, cx.seed()),
            state: M::default(),
            stage: Stage::Recovering,
            reader: Reader::default(),
            writes: Pending::new(),
            reads: Pending::new(),
            unconfirmed_reads: 0,
            outcomes: Vec::new(),
            log_end: None,
            snapshot_index: 0,
            is_snapshot_pending: false,
            sizes,
            snapshot_bytes: 0,
            applied_bytes: 0,
            led_term: None,
        }
    }

    /// Returns the leader that this node knows of. Another node may have been elected in the meantime.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.group.leader()
    }

    /// Submits a command, which is [applied](StateMachine::apply) once a majority has stored it. Only the leader accepts
    /// commands.
    pub fn write(&mut self, request: R, command: &[u8], cx: &mut impl Context) {
        let proposal = self.admit(self.writes.len()).and_then(|()| {
            self.group.propose(cx.now(), tagged(COMMAND, command)).map_err(|refused| match refused {
                Refused::NotLeader { leader } => leader.map_or(Error::NoMajority, Error::NotLeader),
                Refused::Busy => Error::Busy,
                Refused::TooLong => Error::TooLong,
            })
        });
        match proposal {
            Ok(id) => self.writes.insert(id.0, cx.now() + self.config.request_timeout, request),
            Err(error) => self.outcomes.push((request, Err(error))),
        }
        wake(cx);
    }

    /// Submits a linearizable [query](StateMachine::query), which sees every write that had succeeded on any node before
    /// this call. Followers accept queries too.
    pub fn read(&mut self, request: R, query: &[u8], cx: &mut impl Context) {
        match self.admit(self.unconfirmed_reads) {
            Ok(()) => {
                let id = self.group.read_index(cx.now());
                self.unconfirmed_reads += 1;
                self.reads.insert(id.0, cx.now() + self.config.request_timeout, (request, query.to_vec()));
            }
            Err(error) => self.outcomes.push((request, Err(error))),
        }
        wake(cx);
    }

    fn admit(&self, pending: usize) -> Outcome<()> {
        match self.stage {
            Stage::DiskFull => Err(Error::DiskFull),
            Stage::Recovering | Stage::Failed => Err(Error::NoMajority),
            Stage::Running if self.leader().is_none() => Err(Error::NoMajority),
            Stage::Running if pending >= PENDING_MAX => Err(Error::Busy),
            Stage::Running => Ok(()),
        }
    }

    /// Replays stored data. If the data is unreadable, `on_ready` stops the node.
    pub fn on_recover(&mut self, stored: Recovered<'_>) {
        self.reader.read(stored, &mut self.state, |record| self.group.on_replay(record));
    }

    /// Starts to take part in the cluster.
    pub fn on_ready(&mut self, cx: &mut impl Context) {
        if let Err(error) = self.reader.finish() {
            return self.fail(&error, cx);
        }
        self.group.on_start(cx.now());
        self.stage = Stage::Running;
        self.snapshot_index = self.group.applied();
        if self.group.standing(cx.shard().node) == Standing::Founding {
            log::info!("this node has no data, and waits for a leader or for all other nodes");
        }
        wake(cx);
    }

    /// Handles a message from another replica. Stops this node if the message shows that some node's disk has lost durable data.
    pub fn on_message(&mut self, from: Peer, message: &ArchivedMessage, cx: &mut impl Context) {
        let (Stage::Running, Peer::Node(node, _)) = (self.stage, from) else { return };
        match self.group.on_message(cx.now(), node, &message.0) {
            Ok(()) => {}
            Err(ParseError::Malformed) => log::warn!("ignored a malformed message from node {}", node.0),
            Err(error @ ParseError::Contradiction) => self.fail(&error.to_string(), cx),
        }
    }

    /// Handles a link to another node going up or down. If the link to the leader breaks, an election starts early.
    pub fn on_link(&mut self, node: NodeId, link: LinkEvent, cx: &mut impl Context) {
        if self.stage == Stage::Running {
            match link {
                LinkEvent::Up { .. } => self.group.greet(node),
                LinkEvent::Down(_) => self.group.on_unreachable(cx.now(), node),
            }
        }
    }

    /// Handles an event of the disk. A full disk suspends the replica, and a failed disk stops the node.
    pub fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context) {
        if self.stage == Stage::Failed {
            return;
        }
        match event {
            StorageEvent::LogDurable(upto) => {
                self.stage = Stage::Running;
                self.group.on_logged(cx.now(), upto);
            }
            StorageEvent::SnapshotCommitted(_) => self.is_snapshot_pending = false,
            StorageEvent::SnapshotAborted => {
                cx.abort_snapshot();
                self.is_snapshot_pending = false;
            }
            StorageEvent::DiskFull => self.stage = Stage::DiskFull,
            StorageEvent::DiskFailed => self.fail("the Raft log cannot be written", cx),
        }
    }

    /// Stores and sends the commands of this turn as one batch, and returns the requests that have finished.
    ///
    /// # Panics
    /// Panics if [`on_ready`](Self::on_ready) has not been called.
    #[must_use = "each finished request needs a reply"]
    pub fn on_turn_end(
        &mut self,
        cx: &mut impl Context<Message: From<Message>>,
    ) -> Vec<(R, Outcome<M::Output>)> {
        assert!(self.stage != Stage::Recovering, "the service's `on_ready` must call `Replica::on_ready`");
        if self.stage == Stage::Running
            && let Err(error) = self.advance(cx)
        {
            self.fail(&error, cx);
        }
        self.expire_requests(cx.now());
        let group_wake = (self.stage == Stage::Running).then(|| self.group.next_wake());
        let deadlines = [group_wake, self.writes.next_deadline(), self.reads.next_deadline()];
        cx.set_timer_at(TIMER, deadlines.into_iter().flatten().min());
        std::mem::take(&mut self.outcomes)
    }

    fn advance(&mut self, cx: &mut impl Context<Message: From<Message>>) -> Result<(), String> {
        if let Some(error) = self.group.identity_error() {
            return Err(format!("{error}; check this node's ID, its list of nodes and its data directory"));
        }
        self.group.on_timer(cx.now());
        for effect in self.group.effects(&mut |record| *self.log_end.insert(cx.append_record(record))) {
            self.handle_effect(effect, cx)?;
        }
        self.maybe_snapshot(cx);
        Ok(())
    }

    fn handle_effect<C: Context<Message: From<Message>>>(
        &mut self,
        effect: Effect,
        cx: &mut C,
    ) -> Result<(), String> {
        match effect {
            Effect::Send { to, message } => {
                cx.send_to_node(to, CoreId(0), C::Message::from(Message(message)))
            }
            Effect::Committed { bytes, ours, .. } => {
                let command = stored::command_of(&bytes)?;
                let output = self.state.apply(command);
                self.applied_bytes += command.len();
                if let Some(request) = ours.and_then(|id| self.writes.remove(id.0)) {
                    self.outcomes.push((request, Ok(output)));
                }
            }
            // The group will never report this write as committed. It may still have taken effect, because a snapshot from the new leader
            // may include it. Its outcome is therefore uncertain.
            Effect::ProposalLost { id } => {
                self.outcomes
                    .extend(self.writes.remove(id.0).map(|request| (request, Err(Error::Uncertain))));
            }
            Effect::ReadReady { id } => {
                self.unconfirmed_reads -= 1;
                if let Some((request, query)) = self.reads.remove(id.0) {
                    self.outcomes.push((request, Ok(self.state.query(&query))));
                }
            }
            Effect::Restore { bytes, .. } => self.state = stored::restore(&bytes)?,
            Effect::SnapshotWanted => self.group.offer_snapshot(cx.now(), self.state.snapshot()),
            Effect::Role { leader: Some(leader), term, .. } => {
                log::info!("node {} is the leader in term {term}", leader.0);
            }
            Effect::Leads { term } => self.led_term = Some(term),
            Effect::Role { leader: None, .. } | Effect::Members(_) => {}
        }
        Ok(())
    }

    fn expire_requests(&mut self, now: Instant) {
        while let Some(request) = self.writes.pop_expired(now) {
            self.outcomes.push((request, Err(Error::Uncertain)));
        }
        while let Some((request, _)) = self.reads.pop_expired(now) {
            self.outcomes.push((request, Err(Error::NoMajority)));
        }
    }

    fn maybe_snapshot(&mut self, cx: &mut impl Context) {
        let Some(log_end) = self.log_end else { return };
        let applied = self.group.applied();
        let is_due = match self.sizes.slack_bytes {
            Some(slack) => self.applied_bytes >= self.snapshot_bytes + slack,
            None => applied - self.snapshot_index >= self.config.snapshot_every,
        };
        if self.is_snapshot_pending || !(is_due || cx.is_snapshot_needed()) {
            return;
        }
        let state = self.state.snapshot();
        (self.snapshot_bytes, self.applied_bytes) = (state.len(), 0);
        stored::write_snapshot(&self.group.keep(), &state, self.sizes.piece_max, cx);
        cx.commit_snapshot(log_end);
        self.snapshot_index = applied;
        self.is_snapshot_pending = true;
    }

    fn fail(&mut self, why: &str, cx: &mut impl Context) {
        self.stage = Stage::Failed;
        cx.fail(why);
    }
}

#[cfg(feature = "http")]
impl<M: StateMachine, R> Replica<M, R> {
    pub(crate) fn state(&self) -> &M {
        &self.state
    }

    /// The caller must change nothing that commands or snapshots depend on.
    pub(crate) fn state_mut(&mut self) -> &mut M {
        &mut self.state
    }

    /// Returns the current term, if this node is the leader and has applied every command of earlier leaders.
    pub(crate) fn led_term(&self) -> Option<u64> {
        let is_leader = self.stage == Stage::Running && self.group.role() == consensus::Role::Leader;
        self.led_term.filter(|term| is_leader && *term == self.group.term())
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.stage == Stage::DiskFull
    }

    pub(crate) fn transfer_leadership(&mut self, to: NodeId, cx: &mut impl Context) {
        if self.led_term().is_some() {
            self.group.transfer_leadership(cx.now(), Some(to));
            wake(cx);
        }
    }
}

/// Ensures that `on_turn_end` runs again, even if it has already run in this turn.
fn wake(cx: &mut impl Context) {
    cx.set_timer(TIMER, Duration::ZERO);
}
