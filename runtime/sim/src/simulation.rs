//! The simulation: its nodes, the network between them, and a virtual clock that jumps from one event to the next. A
//! run depends only on the seed, the setup and the actions of the test.

mod accept;
mod blob_store;
mod buffers;
mod child_processes;
pub(crate) mod client;
mod completions;
mod datagrams;
mod dial;
mod disk_damage;
mod events;
mod file_io;
mod links;
mod names;
mod node_faults;
mod node_settings;
mod nodes;
mod resets;
mod service_calls;
mod stalls;
mod storage;
mod streams;
mod tls;
mod transfers;
mod turn;
mod variation;
mod work;

pub use client::Listener;
pub use storage::DiskImage;

use crate::children::{Child, ScriptFor};
use crate::clock::NodeClock;
use crate::context::SimContext;
use crate::counts::Counts;
use crate::disk::Log;
use crate::event_queue::EventQueue;
use crate::faults::Ledger;
use crate::faults::mix::{self, Pace};
use crate::file_system::FileSystem;
use crate::link::Links;
use crate::net::Wire;
use crate::sandbox::Sandbox;
use crate::server::Server;
use crate::setup::Setup;
use crate::timer_waker::WokenTimer;
use crate::trace::{NoteKind, Step, Trace};
use crate::udp::UdpSockets;
use client::ClientState;
use core::cell::RefCell;
use core::ops::RangeInclusive;
use core::time::Duration;
use events::{AimedCrash, Event};
use machine::{
    Address, ChildId, CoreId, Instant, ListenerId, NodeId, Now, Rng, Seed, Service, Slab, Ticket, WallTime,
    Work,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::mpsc::{self, Receiver, Sender};

/// The wall-clock time at the start of a simulation, 2026-01-01T00:00:00Z.
const WALL_AT_START: WallTime = WallTime::from_millis(1_767_225_600_000);
/// The default duration of blocking work.
const WORK_DURATION: RangeInclusive<Duration> = Duration::from_micros(10)..=Duration::from_millis(20);

/// A deterministic simulation of a service, with one shard on each core of each node.
pub struct Simulation<S: Service> {
    seed: u64,
    setup: Setup<S::Config>,
    time: Instant,
    queue: EventQueue<Event>,
    woken_timers: (Sender<WokenTimer>, Receiver<WokenTimer>),
    nodes: Vec<Node<S>>,
    wires: Slab<Wire>,
    links: Links,
    pub(crate) clients: Vec<ClientState>,
    servers: Vec<(Address, Option<Box<dyn Server>>)>,
    /// The IP addresses of each host name.
    names: BTreeMap<Box<str>, Vec<IpAddr>>,
    /// Addresses at which connection attempts get no answer.
    unresponsive: BTreeSet<IpAddr>,
    tls: tls::TlsSettings,
    scripts: Option<ScriptFor>,
    work_duration: RangeInclusive<Duration>,
    /// The probabilities that a datagram is lost and that it is duplicated.
    datagram_faults: (u64, u64),
    pub(crate) trace: Trace,
    counts: Counts,
    rngs: RandomStreams,
    faults_stopped: bool,
    /// The node and the message of each call of `Context::fail`. This is `None` until the test calls `allow_failures`. While it is `None`,
    /// a call of `Context::fail` fails the test.
    failures: Option<Vec<(NodeId, String)>>,
    ledger: Rc<RefCell<Ledger>>,
    pace: Pace,
    /// Whether the preset crashes nodes, even if this seed's mix does not.
    restarts_nodes: bool,
    /// The end of the latest pause or random outage, which may delay a shutdown.
    disturbed_until: Instant,
    /// Whether a node has lost power during a connection. Its peer gets no reset, and may wait for it forever.
    has_abandoned_wire: bool,
    sandbox: Option<Rc<Sandbox>>,
    /// The node whose code has run last.
    visited: NodeId,
    /// Describes the unfinished work of a node.
    list_work: fn(&Self, NodeId) -> String,
}

/// The parts of a simulation that its creator reads afterwards.
pub(crate) struct Observers {
    pub(crate) trace: Trace,
    pub(crate) ledger: Rc<RefCell<Ledger>>,
    pub(crate) sandbox: Option<Rc<Sandbox>>,
}

/// The independent random streams derived from the seed.
struct RandomStreams {
    seed: Seed,
    schedule: Rng,
    network: Rng,
    disk: Rng,
    children: Rng,
    faults: Rng,
    workload: Rng,
    spent: Rng,
    work: Rng,
}

impl RandomStreams {
    /// A `timing` other than 0 changes all streams but those of the test and its services.
    fn new(seed: u64, timing: u64) -> Self {
        let seed = Seed::new(seed);
        let varied = if timing == 0 { seed } else { seed.derive("timing", timing) };
        let [schedule, network, disk, children, faults, spent, work] =
            ["schedule", "network", "disk", "children", "faults", "spent", "work"]
                .map(|name| varied.stream(name));
        Self {
            seed,
            schedule,
            network,
            disk,
            children,
            faults,
            workload: seed.stream("workload"),
            spent,
            work,
        }
    }
}

/// One node, whose process can be killed and whose machine can lose power.
struct Node<S: Service> {
    /// Its name in reports and certificates.
    name: Box<str>,
    /// Whether random faults leave its process and its clock alone.
    is_spared: bool,
    aimed_crash: Option<AimedCrash>,
    /// Whether the test has stopped the node, so that no random fault may start it.
    is_held_down: bool,
    /// Whether its service may fail, and its shutdown may last until the timeout.
    may_fail: bool,
    alive: bool,
    /// The number of times the node has started. Events that were scheduled before the latest start are ignored.
    generation: u64,
    /// Whether the machine is without power, so that it answers no packets.
    is_powered_off: bool,
    /// The configuration for the next start, if it differs from that of the setup.
    config: Option<S::Config>,
    /// The number of cores for the next start.
    core_count: u16,
    clock: NodeClock,
    /// The CPU time that all cores have used, summed across restarts.
    busy_time: Duration,
    wall_shift_us: i64,
    cores: Vec<Core<S>>,
    listeners: Vec<Bound>,
    children: BTreeMap<ChildId, Child>,
    /// The logs that remain on disk while the node is down, by core.
    kept: Vec<Log>,
    /// The logs that were written with earlier numbers of cores, oldest first.
    earlier_logs: Vec<Log>,
    /// An extra delay for every commit of a log to the disk.
    /// The shortest and the longest delay.
    disk_delay: (Duration, Duration),
    is_disk_hung: bool,
    /// Whether each write and each sync fails until the next start.
    do_writes_fail: bool,
    /// An injected fault keeps the disk hung until this time.
    hung_until: Instant,
    files: FileSystem,
    udp: UdpSockets,
    blobs: blob_store::BlobStore,
    disk_full: bool,
    /// An injected fault keeps the disk full until this time.
    full_until: Instant,
    /// The deadline for a graceful shutdown.
    drain_by: Instant,
    /// The start of a shutdown that must end before its deadline.
    drain_began: Option<Instant>,
    pids: u32,
    /// The message queues between the node's cores, indexed by `from * cores + to`.
    lanes: Vec<Lane>,
    children_spawned: Vec<u64>,
    pool: ThreadPool,
    sent_packets: u64,
    sent_bytes: u64,
}

/// A process's threads for blocking work.
#[derive(Default)]
struct ThreadPool {
    /// The number of threads in use. For each of them, a `WorkEnds` event is scheduled, which holds the closure that the thread runs.
    busy: usize,
    waiting: VecDeque<(CoreId, Ticket, Work)>,
}

/// The message batches in flight from one core to another.
#[derive(Default)]
struct Lane {
    in_flight: VecDeque<Vec<crate::context::MessageBytes>>,
    last_at: Instant,
}

/// An address on which some cores of a node listen.
struct Bound {
    at: Address,
    is_tls: bool,
    by: Vec<(CoreId, ListenerId)>,
}

/// One core, with its shard and the shard's context.
struct Core<S: Service> {
    shard: S,
    context: SimContext<S::Message>,
    turn_at: Option<Instant>,
    busy_until: Instant,
    /// The end of the time for which its code has slept or computed.
    blocked_until: Instant,
}

impl<S: Service> Simulation<S> {
    /// Creates a simulation in which every core has started and every listener requested during startup is bound.
    ///
    /// By default, it is [stricter](crate::Checks::is_strict) than the reactor, and than a simulation created by [`seeds`](crate::seeds()).
    #[must_use]
    pub fn new(seed: u64, setup: Setup<S::Config>) -> Self {
        Self::create(seed, setup, true)
    }

    /// Like [`new`](Self::new), but no node runs until the test starts it with [`restart`](Self::restart). Neither random
    /// faults nor [`stop_faults`](Self::stop_faults) start a node for the first time.
    #[must_use]
    pub fn stopped(seed: u64, setup: Setup<S::Config>) -> Self {
        Self::create(seed, setup, false)
    }

    fn create(seed: u64, setup: Setup<S::Config>, starts_nodes: bool) -> Self {
        let ledger = Rc::new(RefCell::new(Ledger::new(seed, None)));
        let observers = Observers { trace: Trace::new(setup.checks), ledger, sandbox: None };
        let mut simulation = Self::prepare(seed, setup, observers);
        simulation.begin(starts_nodes);
        simulation
    }

    /// Creates a simulation that has no nodes yet, so no code of the service runs.
    pub(crate) fn prepare(
        seed: u64,
        mut setup: Setup<S::Config>,
        Observers { trace, ledger, sandbox }: Observers,
    ) -> Self {
        // An earlier run on this thread may have caught a panic.
        let _ = machine::take_caught_panic();
        assert!(setup.nodes > 0 && setup.cores > 0, "a simulation needs at least one node and one core");
        let restarts_nodes =
            !setup.faults.blow_every.is_zero() && (setup.faults.kill || setup.faults.cut_power);
        let rngs = RandomStreams::new(seed, ledger.borrow().timing());
        if setup.checks.varies_order {
            mix::draw(&mut setup.faults, rngs.seed.stream("mix"));
            variation::vary_timing(&mut setup.faults, rngs.seed.stream("timing"));
            ledger.borrow_mut().point_rate = setup.faults.points;
        }
        Self {
            seed,
            time: Instant::ZERO,
            queue: EventQueue::new(),
            woken_timers: mpsc::channel(),
            nodes: Vec::new(),
            wires: Slab::new(),
            links: Links::default(),
            clients: Vec::new(),
            servers: Vec::new(),
            names: BTreeMap::new(),
            unresponsive: BTreeSet::new(),
            tls: tls::TlsSettings::default(),
            scripts: None,
            work_duration: WORK_DURATION,
            datagram_faults: (setup.faults.lose_dial, setup.faults.lose_dial),
            trace,
            counts: Counts::new(),
            pace: Pace::draw(&setup.faults, rngs.seed.stream("pace")),
            rngs,
            faults_stopped: false,
            failures: None,
            ledger,
            restarts_nodes,
            disturbed_until: Instant::ZERO,
            has_abandoned_wire: false,
            sandbox,
            visited: NodeId(0),
            list_work: |_, _| String::new(),
            setup,
        }
    }

    pub(crate) fn begin(&mut self, starts_nodes: bool) {
        for node in 0..self.setup.nodes {
            self.add_node(NodeId(node));
            if starts_nodes {
                self.start(NodeId(node));
            }
        }
        self.link_all();
        self.schedule_node_fault(Duration::ZERO);
    }

    /// Returns the seed.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the current virtual time.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.time
    }

    /// Returns the current monotonic and wall-clock time of a node.
    #[must_use]
    pub fn now_on(&self, node: NodeId) -> Now {
        let of = &self.nodes[usize::from(node.0)];
        let micros = (WALL_AT_START + self.time.since(Instant::ZERO)).micros();
        let wall = WallTime::from_micros(micros.saturating_add_signed(of.wall_shift_us));
        Now { at: of.clock.reading_at(self.time), wall }
    }

    /// Returns the random stream for generating the test's workload.
    pub fn workload(&mut self) -> &mut Rng {
        &mut self.rngs.workload
    }

    /// Returns the shard of a core for inspection. While the node is down, this is the shard's last state.
    #[must_use]
    pub fn shard(&self, node: NodeId, core: CoreId) -> &S {
        &self.nodes[usize::from(node.0)].cores[core.index()].shard
    }

    /// Returns the counts of events and faults, under names such as `on_bytes` and `fault: reset`.
    ///
    /// The traffic between different cores is counted as `core messages`, `core bytes` and `core wake-ups`. The number of wake-ups is an
    /// upper bound, because the simulator assumes that the receiver of each batch is asleep.
    #[must_use]
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Returns a hash of all steps so far. A step is an entry in the simulation's trace, such as a delivered event or a client's action.
    /// Runs of a test with the same seed have the same hash.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.trace.hash
    }

    /// Returns a report with the seed, the time and the last steps.
    #[must_use]
    pub fn report(&self) -> String {
        let Trace { hash, steps, .. } = self.trace;
        let (seed, time, last) = (self.seed, self.time, self.trace.text(&self.node_names()));
        format!("seed {seed} at {time:?}, {steps} steps, trace {hash:016x}; the last steps:\n{last}")
    }

    /// Returns the name of each node.
    #[must_use]
    pub fn node_names(&self) -> Vec<&str> {
        self.nodes.iter().map(|node| &*node.name).collect()
    }

    /// Shuts the first node down, as SIGTERM does, and waits until it has ended.
    #[track_caller]
    pub fn shut_down(&mut self) {
        self.drain(NodeId(0));
        self.run_until(|simulation| simulation.drained(NodeId(0)));
    }

    /// Runs the next event. Returns `false` if no event is scheduled.
    pub fn step(&mut self) -> bool {
        self.schedule_woken_timers();
        let Some((at, event)) = self.queue.next() else { return false };
        debug_assert!(at >= self.time, "time never goes back");
        self.time = self.time.max(at);
        self.dispatch(event);
        true
    }

    /// Runs the simulation for `span` of virtual time.
    pub fn run_for(&mut self, span: Duration) {
        let until = self.time + span;
        while self.next_event_time().is_some_and(|at| at <= until) {
            self.step();
        }
        self.time = until;
    }

    /// Runs until the condition holds. Returns `false` if it does not hold within `span` of virtual time.
    pub fn run_within(&mut self, span: Duration, mut holds: impl FnMut(&Self) -> bool) -> bool {
        let until = self.time + span;
        loop {
            if holds(self) {
                return true;
            }
            if self.next_event_time().is_none_or(|at| at > until) {
                self.time = until;
                return holds(self);
            }
            self.step();
        }
    }

    /// Runs until the condition holds.
    ///
    /// # Panics
    /// If the condition does not hold within [`Setup::patience`], which defaults to 60 s of virtual time.
    #[track_caller]
    pub fn run_until(&mut self, holds: impl FnMut(&Self) -> bool) {
        let patience = self.setup.patience;
        assert!(self.run_within(patience, holds), "the condition did not hold within {patience:?}");
    }

    /// Returns the timeout of `run_until`, in virtual time.
    #[must_use]
    pub fn patience(&self) -> Duration {
        self.setup.patience
    }

    fn next_event_time(&mut self) -> Option<Instant> {
        self.schedule_woken_timers();
        self.queue.earliest()
    }

    fn schedule_event(&mut self, at: Instant, event: Event) {
        let at = at.max(self.time);
        self.queue.schedule_event(at, event, &mut self.rngs.schedule);
    }

    fn note(&mut self, place: Option<(NodeId, CoreId)>, what: &'static str, who: u64, detail: u64) {
        self.counts.count(what);
        self.trace.step(Step { at: self.time, place, what, who, detail });
    }

    /// Adds an explanation to the trace, if the run will be explained.
    fn explain(&mut self, node: Option<NodeId>, kind: NoteKind, text: impl FnOnce() -> String) {
        let node = node.map(|node| (node, &*self.nodes[usize::from(node.0)].name));
        self.trace.note(self.time, node, kind, text);
    }

    fn node(&self, node: NodeId) -> &Node<S> {
        &self.nodes[usize::from(node.0)]
    }

    fn node_mut(&mut self, node: NodeId) -> &mut Node<S> {
        &mut self.nodes[usize::from(node.0)]
    }

    fn core_mut(&mut self, node: NodeId, core: CoreId) -> &mut Core<S> {
        &mut self.nodes[usize::from(node.0)].cores[core.index()]
    }

    fn core_ids(&self, node: NodeId) -> impl Iterator<Item = CoreId> + use<S> {
        (0..self.node(node).cores.len() as u16).map(CoreId)
    }
}

impl<S: Service> Drop for Simulation<S> {
    fn drop(&mut self) {
        // A simulation with broken guarantees is expected to fail, so no report is printed for it.
        if std::thread::panicking() && !self.setup.lies.any() {
            eprintln!("{}", self.report());
        }
    }
}
