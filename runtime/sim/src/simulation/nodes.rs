//! Starts, stops, kills and restarts nodes. A process that ends loses its connections, its queues between cores (lanes) and its links to
//! other nodes. The node's disk keeps all durable data, and a random part of the data that was not yet durable.

use super::blob_store::BlobStore;
use super::events::Event;
use super::{Core, Lane, Node, Simulation, ThreadPool};
use crate::clock::NodeClock;
use crate::context::{CoreReport, ProcessState, SimContext};
use crate::disk::Log;
use crate::file_system::FileSystem;
use crate::net::{Owner, name_of};
use crate::trace::NoteKind;
use crate::udp::UdpSockets;
use core::time::Duration;
use machine::buffer_budget::SharedTotal;
use machine::log_reader::{LogReader, RecoveringCores};
use machine::{CoreId, DisconnectReason, Instant, Metrics, NodeId, Parcel, Recovered, Service, ShardInfo};
use std::collections::{BTreeMap, VecDeque};

/// The largest offset between the monotonic clocks of two nodes.
const ORIGINS_APART: Duration = Duration::from_secs(3600);
/// How long a node is down after `Context::restart`.
const RESTART_DELAY: Duration = Duration::from_millis(50);

/// Each shard of a node, with the results of its recovery tasks that the reader has not received yet.
struct Recovering<'a, S>(Vec<(&'a mut S, VecDeque<Parcel>)>);

impl<S: Service> RecoveringCores for Recovering<'_, S> {
    fn send(&mut self, core: CoreId, task: Parcel) {
        let (shard, results) = &mut self.0[core.index()];
        results.extend(shard.on_recovery_task(task));
    }

    fn receive(&mut self, core: CoreId) -> Option<Parcel> {
        let (_, results) = &mut self.0[core.index()];
        Some(results.pop_front().expect("the reader of the log would wait forever"))
    }
}

impl<S: Service> Simulation<S> {
    pub(super) fn add_node(&mut self, node: NodeId) {
        // The first node uses the simulation's clock, so that single-node tests need no conversion.
        let origin = match node.0 {
            0 => Duration::ZERO,
            _ => Duration::from_nanos(self.rngs.schedule.between(0, machine::time::nanos(ORIGINS_APART))),
        };
        self.nodes.push(Node {
            name: name_of(node).into(),
            is_spared: false,
            aimed_crash: None,
            is_held_down: false,
            may_fail: false,
            alive: false,
            generation: 0,
            is_powered_off: false,
            config: None,
            core_count: self.setup.cores,
            clock: NodeClock::new(origin),
            busy_time: Duration::ZERO,
            wall_shift_us: 0,
            cores: Vec::new(),
            listeners: Vec::new(),
            children: BTreeMap::new(),
            kept: Vec::new(),
            earlier_logs: Vec::new(),
            disk_delay: (Duration::ZERO, Duration::ZERO),
            is_disk_hung: false,
            do_writes_fail: false,
            hung_until: Instant::ZERO,
            drain_began: None,
            files: FileSystem::default(),
            udp: UdpSockets::default(),
            blobs: BlobStore::default(),
            disk_full: false,
            full_until: Instant::ZERO,
            drain_by: Instant::ZERO,
            pids: 100,
            lanes: Vec::new(),
            children_spawned: Vec::new(),
            pool: ThreadPool::default(),
            sent_packets: 0,
            sent_bytes: 0,
        });
        if self.setup.checks.varies_order && node.0 > 0 {
            self.disturb_clocks(node);
        }
    }

    /// Passes on the stored data that one core recovers. `logs` has the current log of each core.
    fn replay(&self, node: NodeId, logs: &[Log], core: usize, mut read: impl FnMut(Recovered<'_>)) {
        let others = (0..logs.len()).filter(|other| self.setup.all_logs && *other != core);
        let current = others.chain([core]).map(|number| &logs[number]);
        self.node(node).earlier_logs.iter().chain(current).for_each(|log| log.replay(&mut read));
    }

    fn log_reader(&self, node: NodeId) -> Option<Box<dyn LogReader>> {
        let found = self.node(node);
        let config = found.config.as_ref().unwrap_or(&self.setup.config);
        (self.setup.all_logs && found.core_count > 1).then(|| S::log_reader(config, found.core_count))?
    }

    /// Starts a node: creates each shard, replays its log and calls `on_ready`.
    pub(super) fn start(&mut self, node: NodeId) {
        let generation = self.node(node).generation + 1;
        let (cores, _) =
            self.visit(node, self.now_on(node), |simulation| simulation.recover_cores(node, generation));
        self.check_for_panic(node);
        let lanes = (0..cores.len() * cores.len()).map(|_| Lane::default()).collect();
        let found = self.node_mut(node);
        found.generation = generation;
        found.alive = true;
        found.is_powered_off = false;
        found.is_held_down = false;
        found.do_writes_fail = false;
        found.drain_began = None;
        found.lanes = lanes;
        found.listeners.clear();
        // A real process that was killed runs no destructors, so their panics, escapes and logs do not count.
        self.visit(node, self.now_on(node), |simulation| simulation.node_mut(node).cores = cores);
        let _ = machine::take_caught_panic();
        self.sandbox.iter().for_each(|sandbox| drop((sandbox.take_escape(), sandbox.take_notes())));
        for core in self.core_ids(node) {
            self.call(node, core, "on_start", (generation, 0), |shard, out| shard.on_ready(out));
            self.wake_soon(node, core);
        }
    }

    fn recover_cores(&mut self, node: NodeId, generation: u64) -> Vec<Core<S>> {
        let core_count = self.node(node).core_count;
        let kept = self.node_mut(node).take_logs();
        let process = ProcessState {
            generation,
            buffered_bytes: SharedTotal::default(),
            woken_timers: self.woken_timers.0.clone(),
            checks: self.setup.checks,
        };
        let reader = self.log_reader(node);
        let mut cores = Vec::new();
        for number in 0..kept.len() {
            let shard_info = ShardInfo { node, core: CoreId(number as u16), cores: core_count };
            let name = u64::from(node.0) << 40 | generation << 16 | number as u64;
            let seed = self.rngs.seed.derive("shard", name);
            let mut context = SimContext::new(
                shard_info,
                seed,
                self.setup.limits,
                self.node(node).children_spawned[number],
                process.clone(),
            );
            context.begin(self.now_on(node));
            let found = self.node(node);
            let mut shard = S::start(found.config.as_ref().unwrap_or(&self.setup.config), &mut context);
            if reader.is_none() {
                self.replay(node, &kept, number, |recovered| shard.on_recover(recovered));
            }
            cores.push(Core {
                shard,
                context,
                turn_at: None,
                busy_until: self.time,
                blocked_until: self.time,
            });
        }
        if let Some(mut reader) = reader {
            let mut cores =
                Recovering(cores.iter_mut().map(|core| (&mut core.shard, VecDeque::new())).collect());
            self.replay(node, &kept, 0, |recovered| reader.read(recovered, &mut cores));
            reader.finish(&mut cores);
        }
        for (core, log) in cores.iter_mut().zip(kept) {
            assert!(
                !core.context.log.wants_write(),
                "records cannot be appended before `on_ready`, because the stored log is replayed first"
            );
            core.context.log = log;
        }
        cores
    }

    /// Returns whether the node is running.
    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.node(node).alive
    }

    /// Returns the number of nodes.
    #[must_use]
    pub fn nodes(&self) -> u16 {
        self.setup.nodes
    }

    /// Returns the number of cores per node that the `Setup` specifies. The result does not reflect calls of
    /// [`set_cores`](Self::set_cores).
    #[must_use]
    pub fn cores(&self) -> u16 {
        self.setup.cores
    }

    /// Cuts the node's power. Writes that are not yet durable may be torn or lost.
    ///
    /// Other nodes receive nothing more on their connections to this node. Such a connection is reset only when this node has restarted and
    /// then receives data on that connection.
    pub fn power_cut(&mut self, node: NodeId) {
        self.keep_down(node);
        self.down(node, true);
    }

    /// Kills the node's process. Disk writes already submitted to the kernel may survive. As on Linux, the streams of tasks end
    /// normally unless they have unread input. Other connections do so only with [`vary_order`](crate::Runs::vary_order), and are otherwise reset.
    pub fn kill(&mut self, node: NodeId) {
        self.keep_down(node);
        self.down(node, false);
    }

    /// Keeps random faults from starting the node again after its current process.
    #[doc(hidden)]
    pub fn keep_down(&mut self, node: NodeId) {
        self.node_mut(node).is_held_down = self.setup.checks.varies_order;
    }

    /// Pauses the node's process for `span`, like SIGSTOP. The disk and the network keep working, so their events
    /// arrive in a burst afterwards.
    pub fn pause(&mut self, node: NodeId, span: Duration) {
        if !self.node(node).alive {
            return;
        }
        self.note(None, "pause", u64::from(node.0), machine::time::nanos(span));
        let until = self.time + span;
        self.disturbed_until = self.disturbed_until.max(until);
        for core in self.core_ids(node) {
            self.hold_core(node, core, until);
        }
    }

    /// Starts a node that is down, using the data on its disk. A node with a [damaged disk](Self::damage_disk) fails and stays down.
    ///
    /// # Panics
    /// If the node is running, or if it fails and the test has not called [`allow_failures`](Self::allow_failures).
    pub fn restart(&mut self, node: NodeId) {
        assert!(!self.node(node).alive, "a running node cannot be restarted");
        self.note(None, "restart", u64::from(node.0), 0);
        if self.refuse_if_damaged(node) {
            return;
        }
        self.start(node);
        for other in (0..self.setup.nodes).map(NodeId).filter(|other| *other != node) {
            self.link_retry(node, other);
        }
    }

    /// Replaces the disk of a node that is down with an empty one.
    ///
    /// # Panics
    /// If the node is running.
    pub fn wipe_disk(&mut self, node: NodeId) {
        assert!(!self.node(node).alive, "the disk of a running node cannot be wiped");
        self.note(None, "disk wiped", u64::from(node.0), 0);
        let found = self.node_mut(node);
        found.kept.fill_with(Log::default);
        found.earlier_logs.clear();
        found.blobs = BlobStore::default();
        found.files = FileSystem::default();
    }

    /// From now on, `Context::fail` kills only the calling node instead of failing the test.
    pub fn allow_failures(&mut self) {
        self.failures.get_or_insert_default();
    }

    /// Returns the nodes that have called `Context::fail` since [`allow_failures`](Self::allow_failures), with their messages.
    #[must_use]
    pub fn failures(&self) -> &[(NodeId, String)] {
        self.failures.as_deref().unwrap_or_default()
    }

    pub(super) fn fail_on_request(&mut self, node: NodeId, why: String) {
        if let Some(failures) = &mut self.failures {
            failures.push((node, why));
            self.kill(node);
        } else {
            self.explain(Some(node), NoteKind::Log, || format!("the process fails: {why}\n"));
            self.end_failed_process(node);
        }
    }

    /// Handles `Context::restart`. Kills the node, and starts it again unless it was shutting down.
    pub(super) fn restart_on_request(&mut self, node: NodeId) {
        self.note(None, "restart requested", u64::from(node.0), 0);
        self.down(node, false);
        if !self.node(node).cores.iter().any(|core| core.context.draining) {
            return self.plan_restart(node, RESTART_DELAY);
        }
        self.node_mut(node).cores.iter_mut().for_each(|core| core.context.drained = true);
    }

    pub(super) fn down(&mut self, node: NodeId, power: bool) {
        let is_alive = self.node(node).alive;
        if is_alive || (power && self.setup.checks.traces_tasks()) {
            let end = if self.setup.checks.traces_tasks() && self.drained(node) { "exit" } else { "kill" };
            self.note(None, if power { "power cut" } else { end }, u64::from(node.0), 0);
        }
        self.interrupt_disk(node, power);
        if !is_alive {
            return;
        }
        if power {
            self.watch_for_silence(|nodes| nodes.contains(&node));
        }
        let found = self.node_mut(node);
        found.alive = false;
        found.is_powered_off = power;
        found.children.clear();
        found.pool = ThreadPool::default();
        found.udp = UdpSockets::default();
        found.listeners.clear();
        for core in self.core_ids(node) {
            let context = &mut self.core_mut(node, core).context;
            let (log, spawned) = (core::mem::take(&mut context.log), context.children);
            let unchecked = power && self.inject(self.setup.lies.unchecked, "lie: unchecked");
            let (log, torn) = log.cut(power, unchecked, &mut self.rngs.disk);
            if torn {
                self.counts.count("log lost its tail");
                self.explain(Some(node), NoteKind::Loss, || {
                    format!("the log of core {} has lost records that were not durable yet", core.0)
                });
            }
            let found = self.node_mut(node);
            found.kept.push(log);
            found.children_spawned[core.index()] = spawned;
        }
        self.drop_wires(node, power);
        let why = if power { DisconnectReason::TimedOut } else { DisconnectReason::Reset };
        for other in (0..self.setup.nodes).map(NodeId).filter(|other| *other != node) {
            self.link_ends(node, other, why);
            self.links.direction(node, other).up = false;
        }
    }

    /// Sends SIGTERM to a node whose service delays its shutdown.
    pub fn signal_termination(&mut self, node: NodeId) {
        for core in self.core_ids(node) {
            self.core_mut(node, core).context.reports.push_back(CoreReport::TerminationSignal);
            self.wake_soon(node, core);
        }
    }

    /// Starts a graceful shutdown of every core of a node, with the setup's `shutdown_timeout`.
    pub fn drain(&mut self, node: NodeId) {
        self.drain_within(node, self.setup.shutdown_timeout);
        self.node_mut(node).drain_began = Some(self.time);
    }

    /// Starts a graceful shutdown of every core of a node. After `span`, the node no longer waits for its clients.
    pub fn drain_within(&mut self, node: NodeId, span: Duration) {
        self.node_mut(node).drain_by = self.time + span;
        self.node_mut(node).drain_began = None;
        let by = self.node(node).clock.reading_at(self.time + span);
        for core in self.core_ids(node) {
            let context = &mut self.core_mut(node, core).context;
            context.draining = true;
            context.reports.push_back(CoreReport::Drain(by));
            self.wake_soon(node, core);
        }
    }

    /// Returns whether the node's process would have exited. Every core must have completed its shutdown. In addition,
    /// the output of all closed connections must have been delivered, unless the deadline has passed.
    #[must_use]
    pub fn drained(&self, node: NodeId) -> bool {
        let of = self.node(node);
        of.cores.iter().all(|core| core.context.drained)
            && (of.drain_by <= self.time || !self.is_sending(node))
    }

    /// Returns whether output is still undelivered on any connection that the node's service has closed.
    fn is_sending(&self, node: NodeId) -> bool {
        let mut ends = self.wires.iter().flat_map(|(_, wire)| wire.ends.iter().zip(&wire.flows));
        ends.any(|(end, flow)| {
            matches!(end, Owner::Lingering(of, ..) if *of == node) && !flow.progress(0).is_delivered
        })
    }

    /// Delivers a new configuration to every core of every node. Nodes that start later also use the new configuration, because it replaces
    /// any configuration that `set_config` has set for a single node.
    pub fn reload(&mut self, config: S::Config) {
        self.setup.config = config;
        for node in (0..self.setup.nodes).map(NodeId) {
            self.node_mut(node).config = None;
            for core in self.core_ids(node) {
                let context = &mut self.core_mut(node, core).context;
                let is_requested = core::mem::take(&mut context.wants_reload);
                context.reports.push_back(CoreReport::Reload { is_requested });
                if self.node(node).alive {
                    self.wake_soon(node, core);
                }
            }
        }
    }

    /// Moves a node's wall clock by `by_us` microseconds. Its monotonic clock is not affected.
    pub fn move_wall(&mut self, node: NodeId, by_us: i64) {
        self.note(None, "wall clock moved", u64::from(node.0), by_us as u64);
        self.node_mut(node).wall_shift_us += by_us;
    }

    /// Returns the sum of the metrics of all cores of a node.
    #[must_use]
    pub fn metrics(&self, node: NodeId) -> Metrics {
        let mut sum = Metrics::new();
        for core in &self.node(node).cores {
            let mut gauges = Metrics::new();
            core.shard.metrics(&mut gauges);
            sum.add(&gauges);
        }
        sum
    }

    pub(super) fn plan_restart(&mut self, node: NodeId, after: Duration) {
        let generation = self.node(node).generation;
        self.schedule_event(self.time + after, Event::Restart((node, generation)));
    }
}

impl<S: Service> Node<S> {
    /// Returns the log of each core for the next start. If the number of cores has changed, the stored logs move to `earlier_logs` and the
    /// returned logs are empty.
    fn take_logs(&mut self) -> Vec<Log> {
        let cores = usize::from(self.core_count);
        if self.kept.iter().all(|log| log.has_snapshot) {
            self.earlier_logs.clear();
        }
        if self.kept.len() != cores {
            self.earlier_logs.append(&mut self.kept);
            self.kept.resize_with(cores, Log::default);
            self.children_spawned.resize(cores, 0);
        }
        core::mem::take(&mut self.kept)
    }
}
