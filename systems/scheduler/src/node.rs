//! A node is a member of the Raft group. It keeps a copy of all jobs, and can act as the leader and as a worker.
//!
//! Ordering matters. A client may be answered only after its entry is committed and applied, and a leader may make
//! decisions only after it has applied all previously committed entries. One loop, [`Node::advance`], guarantees both.
//! It handles the Raft group's outputs (such as committed entries) in order, and only then lets the leader and the worker act.

pub(crate) mod bulk;
mod clock;
mod confined_runs;
mod crash;
mod discovery;
mod disk_marker;
mod disk_notices;
mod files;
mod leases;
mod logs;
mod mail;
mod membership;
mod pace;
mod peer_messages;
mod problems;
mod proposals;
mod raft;
mod reconfiguration;
mod reports;
mod requests;
mod roles;
mod schedules;
mod shutdown;
mod status;
mod storage;
mod unlogged_starts;
mod upgrade;
mod waiting;
mod webhooks;

pub(crate) use confined_runs::CONFINED_RUNS;
pub(crate) use disk_marker::DISK_MARKER;
pub(crate) use requests::{ReadKind, RequestOutcome};
pub(crate) use status::MemberStatus;
pub(crate) use unlogged_starts::UNLOGGED_STARTS;
pub(crate) use waiting::WaitingReasons;

use crate::chunks::ChunkStore;
use crate::config::Config;
use crate::crash_point::CrashPoint;
use crate::leader::Leader;
use crate::members::member::{Member, Members, NodeKind};
use crate::message::Cx;
use crate::resources::{LoadSensor, Resources};
use crate::state_machine::JobStore;
use crate::worker::Worker;
use crate::workspace::Workspaces;
use confined_runs::ConfinedRuns;
use consensus::Group;
use discovery::Discovery;
use disk_marker::DiskMarker;
use files::CopyGoal;
use logs::Logs;
use machine::{
    ChildEvent, ChildId, ConnId, Context, CoreId, DisconnectReason, Input, Instant, NodeId, PipeKind, Rng,
    Seed, ShardInfo, TimerId,
};
use pace::Pace;
use peer_messages::Peer;
use proposals::Proposals;
use reconfiguration::Reconfiguration;
use requests::PendingReads;
use schedules::ScheduleTimer;
use shutdown::Shutdown;
use state::clock_steps::ClockSteps;
use std::collections::BTreeMap;
use storage::Storage;
use unlogged_starts::UnloggedStarts;
use web::RequestId;

/// The core on which the node runs.
pub(crate) const CORE: CoreId = CoreId(0);

/// The timer for [`Node::advance`]. It fires after the current batch of events has been handled.
pub(crate) const ADVANCE: TimerId = TimerId(1);
/// The timer for [`Node::on_raft_timer`].
pub(crate) const RAFT: TimerId = TimerId(2);
/// The timer for [`Node::tick`].
pub(crate) const TICK: TimerId = TimerId(3);

/// The maximum number of rounds in [`Node::advance`] before it yields to other events.
const ROUNDS_MAX: usize = 16;

/// One node.
pub struct Node {
    pub(crate) me: Member,
    pub(crate) members: Members,
    pub(crate) config: Config,
    /// A random number that changes at each start, so that other nodes can detect a restart.
    boot_id: u64,
    rng: Rng,
    pub(crate) raft: Group,
    last_leader: Option<NodeId>,
    leaderless_since: Option<Instant>,
    /// The last logged reason why this node is not a voter.
    logged_joining_reason: Option<String>,
    store: JobStore,
    storage: Storage,
    pub(crate) unlogged_starts: UnloggedStarts,
    pub(crate) confined_runs: ConfinedRuns,
    /// Whether the disk was full when `watch_disk` last examined it.
    reported_disk_low: Option<bool>,
    pub(crate) disk_marker: DiskMarker,
    pub(crate) chunks: ChunkStore,
    pub(crate) workspaces: Workspaces,
    copy_goal: CopyGoal,
    proposals: Proposals,
    reads: PendingReads,
    /// The outcomes of requests that have not been responded to yet.
    pub(crate) outcomes: Vec<(RequestId, RequestOutcome)>,
    leader: Option<Leader>,
    schedule_timer: ScheduleTimer,
    /// The earliest time of the next alarm about overdue runs.
    alarm_at: Instant,
    worker: Option<Worker>,
    pub(crate) webhooks: webhooks::Webhooks,
    resources: Resources,
    load_sensor: LoadSensor,
    peers: BTreeMap<u16, Peer>,
    discovery: Discovery,
    reconfiguration: Reconfiguration,
    heartbeats: u64,
    pace: Pace,
    /// The time of the last tick. Setting it to zero triggers a tick immediately.
    ticked_at: Instant,
    /// A recent wall-clock time, in Unix milliseconds. It is used only for display.
    wall_ms: u64,
    /// The steps of the cluster's time.
    clock_steps: ClockSteps,
    logs: Logs,
    /// Whether the node is simulating a crash, which a user can request with `/stop`.
    pub(crate) is_stopped: bool,
    /// Set once the node has been asked to shut down.
    shutdown: Option<Shutdown>,
    pending_crash: Option<CrashPoint>,
    /// Whether anything that the pages show has changed.
    pub(crate) is_changed: bool,
    acknowledged: u64,
}

impl Node {
    /// Creates a node whose data has not been recovered yet.
    ///
    /// # Panics
    /// Panics if the node is not a member of its cluster.
    pub(crate) fn new(config: &Config, shard: ShardInfo, seed: Seed) -> Self {
        let me = config.cluster.member(shard.node).expect("a node is a member of its cluster").clone();
        let discovery = Discovery::new(config);
        let founders: Vec<NodeId> = discovery.list.founders.iter().copied().map(NodeId).collect();
        let raft = consensus::Config { is_reluctant: me.kind == NodeKind::Log, ..config.cluster.raft };
        let mut rng = seed.stream("node");
        let boot_id = rng.next_u64();
        let number = shard.node.0;
        let is_worker = me.kind == NodeKind::Server;
        Self {
            boot_id,
            rng,
            raft: Group::with_founders(shard.node, &founders, raft, seed.derive("group", 0)),
            last_leader: None,
            leaderless_since: None,
            logged_joining_reason: None,
            store: JobStore::default(),
            storage: Storage::default(),
            unlogged_starts: UnloggedStarts::default(),
            confined_runs: ConfinedRuns::default(),
            reported_disk_low: None,
            disk_marker: DiskMarker::default(),
            chunks: ChunkStore::new(
                number,
                boot_id,
                config.storage.data_dir.clone(),
                config.storage.result_ttl,
            ),
            workspaces: Workspaces::new(config, seed.stream("workspaces")),
            copy_goal: CopyGoal::default(),
            proposals: Proposals::new(number, boot_id),
            reads: PendingReads::default(),
            outcomes: Vec::new(),
            leader: None,
            schedule_timer: ScheduleTimer::default(),
            alarm_at: Instant::ZERO,
            worker: is_worker.then(|| Worker::new(number, boot_id, config)),
            webhooks: webhooks::Webhooks::default(),
            resources: Resources::idle(config.worker.resources.0, config.worker.resources.1),
            load_sensor: LoadSensor::default(),
            peers: BTreeMap::new(),
            discovery,
            reconfiguration: Reconfiguration::default(),
            heartbeats: 0,
            pace: Pace::default(),
            ticked_at: Instant::ZERO,
            wall_ms: 0,
            clock_steps: ClockSteps::default(),
            logs: Logs::default(),
            is_stopped: false,
            shutdown: None,
            pending_crash: None,
            is_changed: true,
            acknowledged: 0,
            me,
            config: config.clone(),
            members: Members::new(config.cluster.members.clone()),
        }
    }

    /// Returns this node's copy of all jobs.
    #[must_use]
    pub fn store(&self) -> &JobStore {
        &self.store
    }

    /// Whether this node is the leader and has applied all previously committed entries.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// Returns this node's Raft state, which includes the term and each node's standing in the group, such as voter or learner.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.raft
    }

    /// Returns the worker, or `None` if this node runs no programs (`NodeKind::Log`).
    pub(crate) fn worker(&self) -> Option<&Worker> {
        self.worker.as_ref()
    }

    /// Starts the node once its data has been recovered.
    pub(crate) fn start(&mut self, cx: &mut impl Cx) {
        self.restore_jobs();
        self.unlogged_starts = UnloggedStarts::open(&self.config, cx);
        self.disk_marker = DiskMarker::open(&self.config, cx);
        self.confined_runs = ConfinedRuns::open(&self.config, cx);
        self.raft.on_start(cx.now());
        self.check_identity();
        self.connect_members(cx);
        self.follow_stored_members(cx);
        cx.listen(self.config.api.listen.as_ref().unwrap_or(&self.me.http).clone());
        if let Some(command) = &self.config.worker.load_sensor {
            self.load_sensor.process = Some(cx.spawn(command.clone()));
        }
        self.storage.snapshot_index = self.raft.applied();
        if self.storage.has_recovered {
            self.log("has recovered");
        } else if self.config.cluster.first_leader == Some(self.me.node) {
            self.raft.campaign(cx.now());
        }
        self.leaderless_since = Some(cx.now());
        self.schedule_advance(cx);
    }

    /// Schedules [`advance`](Self::advance) to run after the current batch of events.
    pub(crate) fn schedule_advance(&self, cx: &mut impl Context) {
        cx.set_timer_at(ADVANCE, cx.now());
    }

    /// Applies committed entries, and lets the leader and the worker act.
    pub(crate) fn advance(&mut self, cx: &mut impl Cx) {
        if let Some(point) = self.pending_crash.take() {
            (self.config.process.crash)(point);
        }
        if self.is_active() {
            let leads_all = self.is_leader() && self.peers.values().all(|peer| peer.is_alive(cx.now()));
            let slowdown = self.pace.slowdown(cx.now(), self.is_idle(), leads_all);
            self.raft.set_slowdown(cx.now(), slowdown);
        }
        let is_done = (0..ROUNDS_MAX).any(|_| !self.advance_once(cx));
        self.continue_snapshot(cx);
        self.continue_offer(cx);
        if !is_done {
            self.schedule_advance(cx);
        }
        self.send_log_lines(cx);
        self.complete_shutdown(cx);
        self.wall_ms = cx.clocks().wall.millis();
        let tick_at = self.ticked_at + self.pace.tick_interval(self.is_idle());
        cx.set_timer_at(
            TICK,
            self.schedule_timer.due_at.take().map_or(tick_at, |due_at| due_at.min(tick_at)),
        );
        cx.set_timer_at(RAFT, self.is_active().then(|| self.raft.next_wake()));
    }

    /// Runs one round, and returns whether there may be more to do.
    fn advance_once(&mut self, cx: &mut impl Cx) -> bool {
        // Raft must not make progress while it cannot write its records.
        let has_disk = !self.storage.is_full && !self.storage.has_failed;
        let had_effects = has_disk && self.handle_raft_effects(cx);
        let has_acted = !self.is_stopped && !self.storage.has_failed && self.act(cx);
        had_effects || has_acted
    }

    /// Whether this node is currently participating in its Raft group.
    fn is_active(&self) -> bool {
        !self.is_stopped && !self.storage.is_full && !self.storage.has_failed
    }

    /// Whether this node has dropped out of its cluster because its disk hangs. A node that is still the leader has found no majority
    /// that could replace it, so it keeps its jobs running.
    fn has_hung_disk(&self) -> bool {
        self.raft.is_disk_hung() && !self.storage.is_full && !self.is_leader()
    }

    /// Whether the cluster is idle from this node's point of view: no job is running or can be assigned, no request, shutdown or membership
    /// change is in progress, and there is a leader.
    fn is_idle(&self) -> bool {
        self.store.counts().with_workers == 0
            && !self.has_placeable_job()
            && self.proposals.pending.is_empty()
            && self.reads.is_empty()
            && self.shutdown.is_none()
            && !self.reconfiguration.is_recent(self.ticked_at)
            && self.worker.as_ref().is_none_or(|worker| worker.running() == 0)
            && self.raft.leader().is_some()
    }

    /// Sends a heartbeat, and fails requests that have timed out.
    pub(crate) fn tick(&mut self, cx: &mut impl Cx) {
        self.pace.on_tick(cx.clocks());
        let previous = core::mem::replace(&mut self.ticked_at, cx.now());
        if !self.is_stopped {
            if previous != Instant::ZERO {
                self.watch_nodes(cx.now(), cx.now().since(previous));
            }
            // Without heartbeats, the leader treats this node as lost, and gives its jobs to other nodes.
            if !self.storage.has_failed && !self.has_hung_disk() {
                self.announce(cx);
                self.send_heartbeat(cx);
                self.tick_files(cx);
                self.repeat_bulk_marks(cx);
            }
            self.find_exited_workers(cx.now());
            self.refuse_expired_requests(cx.now());
            self.log_standing(cx.now());
            self.reconfigure(cx.now());
        }
    }

    /// Registers a pipe of a child process. The child is a job's program, `sendmail`, or the load sensor, which reports the machine's load.
    pub(crate) fn on_pipe(&mut self, conn: ConnId, (child, kind): (ChildId, PipeKind), cx: &mut impl Cx) {
        if !self.load_sensor.on_open(conn, child)
            && !self.webhooks.mailer.on_open(conn, child, cx)
            && let Some(worker) = &mut self.worker
        {
            worker.on_open(conn, (child, kind), &self.store, cx);
        }
    }

    /// If `conn` is a child's pipe, consumes its input and returns `true`.
    pub(crate) fn on_pipe_bytes(&mut self, conn: ConnId, input: &mut Input<'_>) -> bool {
        self.load_sensor.on_bytes(conn, input, &mut self.resources)
            || self.worker.as_mut().is_some_and(|worker| worker.on_bytes(conn, input))
    }

    /// Handles a closed connection. Returns whether it was a child's pipe.
    pub(crate) fn on_pipe_close(&mut self, conn: ConnId, reason: DisconnectReason) -> bool {
        self.load_sensor.on_close(conn)
            || self.webhooks.mailer.on_close(conn)
            || self.worker.as_mut().is_some_and(|worker| worker.on_close(conn, reason))
    }

    pub(crate) fn on_child(&mut self, child: ChildId, event: &ChildEvent, cx: &impl Context) {
        if !self.load_sensor.on_child(child, event)
            && !self.webhooks.mailer.on_child(child, event)
            && let Some(worker) = &mut self.worker
        {
            worker.on_child(child, event, cx);
        }
    }
}
