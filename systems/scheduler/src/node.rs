//! A node: its share of the Raft group, its copy of all jobs, and what it does as leader and as worker.
//!
//! The hard thing is order. A client may be answered only after its entry is committed and applied, and a leader may decide only
//! once it has applied all that was committed before. Both hold because of one loop, [`Node::advance`]: it handles the effects of
//! the Raft group in their order, and only then lets leader and worker act.

mod crash;
mod logs;
mod membership;
mod peer_messages;
mod proposals;
mod raft;
mod requests;
mod roles;
mod shutdown;
mod status;
mod storage;
mod waiting;

pub(crate) use requests::{ReadKind, RequestOutcome};
pub(crate) use status::MemberStatus;
pub(crate) use waiting::WaitingReasons;

use crate::config::{Config, Member, NodeKind};
use crate::crash_point::CrashPoint;
use crate::leader::Leader;
use crate::message::Cx;
use crate::resources::{LoadSensor, Resources};
use crate::state_machine::JobStore;
use crate::worker::Worker;
use consensus::Group;
use core::time::Duration;
use logs::Logs;
use machine::{
    ChildEvent, ChildId, ConnId, Context, CoreId, DisconnectReason, Input, Instant, NodeId, PipeKind, Rng,
    Seed, ShardInfo, TimerId,
};
use peer_messages::Peer;
use proposals::Proposals;
use requests::PendingReads;
use shutdown::Shutdown;
use std::collections::BTreeMap;
use storage::Storage;
use web::RequestId;

/// The core that has the node.
pub(crate) const CORE: CoreId = CoreId(0);

/// For [`Node::advance`], once all events that have arrived together are handled.
pub(crate) const ADVANCE: TimerId = TimerId(1);
/// For [`Node::on_raft_timer`].
pub(crate) const RAFT: TimerId = TimerId(2);
/// For [`Node::tick`].
pub(crate) const TICK: TimerId = TimerId(3);

/// Between two ticks, each with a heartbeat, while there is anything to do.
const TICK_EVERY: Duration = Duration::from_millis(100);

/// The same while nothing happens, because each heartbeat wakes every other node: half of a lease, so that who is alive shows. The
/// first job has all nodes tick at once.
const IDLE_TICK_EVERY: Duration = Duration::from_millis(700);

/// How much slower the Raft group's own heartbeats are then. A follower's patience is up to 600 ms, and a dead leader is to be
/// noticed within 2 s.
const IDLE_SLOWDOWN: u32 = 3;

/// Rounds of [`Node::advance`] before other events have their turn.
const ROUNDS_MAX: usize = 16;

/// One node.
pub struct Node {
    pub(crate) me: Member,
    pub(crate) config: Config,
    /// Drawn at each start, so that others know that all before is gone.
    boot_id: u64,
    rng: Rng,
    pub(crate) raft: Group,
    last_leader: Option<NodeId>,
    leaderless_since: Option<Instant>,
    /// The last reason that was logged for this node being no voter.
    logged_joining_reason: Option<String>,
    store: JobStore,
    storage: Storage,
    proposals: Proposals,
    reads: PendingReads,
    /// What came of requests and was not yet told.
    pub(crate) outcomes: Vec<(RequestId, RequestOutcome)>,
    leader: Option<Leader>,
    worker: Option<Worker>,
    resources: Resources,
    load_sensor: LoadSensor,
    peers: BTreeMap<u16, Peer>,
    heartbeats: u64,
    /// When the last tick was; zero to have the next at once.
    ticked_at: Instant,
    /// What the wall's clock showed a moment ago: milliseconds since 1970. Only to be shown.
    wall_ms: u64,
    logs: Logs,
    /// It acts as if it had crashed.
    pub(crate) is_stopped: bool,
    /// It was told to end.
    shutdown: Option<Shutdown>,
    pending_crash: Option<CrashPoint>,
    /// Something that pages show has changed.
    pub(crate) is_changed: bool,
    acknowledged: u64,
}

impl Node {
    /// A node before its data is recovered.
    ///
    /// # Panics
    /// When it is no member of its cluster.
    pub(crate) fn new(config: &Config, shard: ShardInfo, seed: Seed) -> Self {
        let me = config.member(shard.node).expect("a node is a member of its cluster").clone();
        let voters: Vec<NodeId> = config.members.iter().map(|member| member.node).collect();
        let raft = consensus::Config { is_reluctant: me.kind == NodeKind::Log, ..config.raft };
        let mut rng = seed.stream("node");
        let boot_id = rng.next_u64();
        let number = shard.node.0;
        let is_worker = me.kind == NodeKind::Server;
        let others = voters.iter().filter(|node| **node != shard.node);
        Self {
            boot_id,
            rng,
            raft: Group::with_identity(shard.node, &voters, raft, seed.derive("group", 0)),
            last_leader: None,
            leaderless_since: None,
            logged_joining_reason: None,
            store: JobStore::default(),
            storage: Storage::default(),
            proposals: Proposals::new(number, boot_id),
            reads: PendingReads::default(),
            outcomes: Vec::new(),
            leader: None,
            worker: is_worker.then(|| Worker::new(number, boot_id, config.work_dir.clone())),
            resources: Resources::idle(config.resources.0, config.resources.1),
            load_sensor: LoadSensor::default(),
            peers: others.map(|node| (node.0, Peer::default())).collect(),
            heartbeats: 0,
            ticked_at: Instant::ZERO,
            wall_ms: 0,
            logs: Logs::default(),
            is_stopped: false,
            shutdown: None,
            pending_crash: None,
            is_changed: true,
            acknowledged: 0,
            me,
            config: config.clone(),
        }
    }

    /// Its copy of all jobs.
    #[must_use]
    pub fn store(&self) -> &JobStore {
        &self.store
    }

    /// Whether it leads and has applied all that was committed before.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// Its share of the Raft group, which knows the term and the standing of each node.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.raft
    }

    /// Its programs, if it is one that runs any.
    pub(crate) fn worker(&self) -> Option<&Worker> {
        self.worker.as_ref()
    }

    /// All its data is recovered.
    pub(crate) fn start(&mut self, cx: &mut impl Context) {
        self.restore_jobs();
        self.raft.on_start(cx.now());
        self.check_identity();
        cx.listen(self.me.http.clone());
        if let Some(command) = &self.config.load_sensor {
            self.load_sensor.process = Some(cx.spawn(command.clone()));
        }
        self.storage.snapshot_index = self.raft.applied();
        if self.storage.has_recovered {
            self.log("has recovered");
        } else if self.config.first_leader == Some(self.me.node) {
            self.raft.campaign(cx.now());
        }
        self.leaderless_since = Some(cx.now());
        self.schedule_advance(cx);
    }

    /// Has [`advance`](Self::advance) called once all events that have arrived together are handled.
    pub(crate) fn schedule_advance(&self, cx: &mut impl Context) {
        cx.set_timer_at(ADVANCE, cx.now());
    }

    /// Applies what is committed, and lets leader and worker act.
    pub(crate) fn advance(&mut self, cx: &mut impl Cx) {
        if let Some(point) = self.pending_crash.take() {
            (self.config.hooks.crash)(point);
        }
        if self.is_active() {
            self.raft.set_slowdown(cx.now(), if self.is_idle() { IDLE_SLOWDOWN } else { 1 });
        }
        let is_done = (0..ROUNDS_MAX).any(|_| !self.advance_once(cx));
        self.continue_snapshot(cx);
        if !is_done {
            self.schedule_advance(cx);
        }
        self.send_log_lines(cx);
        self.complete_shutdown(cx);
        self.wall_ms = cx.clocks().wall.millis();
        let tick_every = if self.is_idle() { IDLE_TICK_EVERY } else { TICK_EVERY };
        cx.set_timer_at(TICK, self.ticked_at + tick_every);
        cx.set_timer_at(RAFT, self.is_active().then(|| self.raft.next_wake()));
    }

    /// One round. Whether there may be more to do.
    fn advance_once(&mut self, cx: &mut impl Cx) -> bool {
        // A group that cannot log its records must stand still.
        let has_disk = !self.storage.is_full && !self.storage.has_failed;
        let had_effects = has_disk && self.handle_raft_effects(cx);
        let has_acted = !self.is_stopped && !self.storage.has_failed && self.act(cx);
        had_effects || has_acted
    }

    /// Whether it takes part in its Raft group at this moment.
    fn is_active(&self) -> bool {
        !self.is_stopped && !self.storage.is_full && !self.storage.has_failed
    }

    /// Whether no job, request or change of leader needs this node soon.
    fn is_idle(&self) -> bool {
        self.store.counts().with_workers == 0
            && !self.has_placeable_job()
            && self.proposals.pending.is_empty()
            && self.reads.is_empty()
            && self.shutdown.is_none()
            && self.worker.as_ref().is_none_or(|worker| worker.running() == 0)
            && self.raft.leader().is_some()
    }

    /// Sends a heartbeat, and refuses requests whose time is over.
    pub(crate) fn tick(&mut self, cx: &mut impl Cx) {
        self.ticked_at = cx.now();
        if !self.is_stopped {
            if !self.storage.has_failed {
                self.send_heartbeat(cx);
            }
            self.refuse_expired_requests(cx.now());
            self.log_standing(cx.now());
        }
    }

    /// A pipe of a child is open: the load sensor's or that of a job's program.
    pub(crate) fn on_pipe(&mut self, conn: ConnId, (child, kind): (ChildId, PipeKind), cx: &mut impl Cx) {
        if !self.load_sensor.on_open(conn, child)
            && let Some(worker) = &mut self.worker
        {
            worker.on_open(conn, (child, kind), &self.store, cx);
        }
    }

    /// Bytes have arrived on a connection. Whether it is a pipe of a child; then they are consumed.
    pub(crate) fn on_pipe_bytes(&mut self, conn: ConnId, input: &mut Input<'_>) -> bool {
        self.load_sensor.on_bytes(conn, input, &mut self.resources)
            || self.worker.as_mut().is_some_and(|worker| worker.on_bytes(conn, input))
    }

    /// A connection ended. Whether it was a pipe of a child.
    pub(crate) fn on_pipe_close(&mut self, conn: ConnId, reason: DisconnectReason) -> bool {
        self.load_sensor.on_close(conn)
            || self.worker.as_mut().is_some_and(|worker| worker.on_close(conn, reason))
    }

    pub(crate) fn on_child(&mut self, child: ChildId, event: &ChildEvent, cx: &impl Context) {
        if !self.load_sensor.on_child(child, event)
            && let Some(worker) = &mut self.worker
        {
            worker.on_child(child, event, cx);
        }
    }
}
