//! One turn of a core's event loop. The steps run in the same order as in the reactor: fire due timers, deliver peer
//! messages, deliver completions, flush outgoing messages, start a log commit, flush writes, and sleep. Each turn picks
//! a random limit on the number of timers and messages that it handles, and the rest wait for the next turn.

use super::Simulation;
use super::events::NodeEvent;
use crate::context::{FromLink, MessageBytes};
use crate::faults::Kind;
use crate::net::Owner;
use machine::forward::ForwardedCall;
use machine::message::Message;
use machine::{ConnId, CoreId, Instant, LAZY_BYTES_MAX, NodeId, Peer, Service, TimerId};

/// The maximum number of timers that one turn handles, and also the maximum number of messages.
const STEP_MAX: u64 = 256;

impl<S: Service> Simulation<S> {
    pub(super) fn turn(&mut self, node: NodeId, core: CoreId) {
        self.begin_turn(node, core);
        // With `Service::CAUSAL_DELIVERY`, the messages that are already in this core's inbox must be handled before any timer or input.
        // `published` lists their senders in order, and is empty without causal delivery.
        while let Some(from) = self.core_mut(node, core).context.published.pop_front() {
            self.receive_from_core(node, core, from);
        }
        self.timers(node, core);
        self.peers(node, core);
        self.completions(node, core);
        self.check_buffers(node, core);
        self.call_unrecorded(node, core, S::on_turn_end);
        self.continue_transfers(node, core);
        self.flush_lanes(node, core);
        self.flush_links(node, core);
        if self.core_mut(node, core).context.log.wants_write() {
            self.begin_log_writes(node, core);
        }
        self.flush_writes(node, core);
        self.sleep(node, core);
    }

    /// Chooses a random duration for this turn. The core's next turn cannot begin until that time has passed.
    fn begin_turn(&mut self, node: NodeId, core: CoreId) {
        let mut busy = core::time::Duration::from_nanos(self.rngs.schedule.between(1_000, 20_000));
        self.count_cpu_time(node, core, busy);
        let faults = &self.setup.faults;
        busy += self.inject_delay(Some(node), Kind::SlowTurn, faults.slow_turn, faults.slow_turn_max);
        let until = self.time + busy;
        let found = self.core_mut(node, core);
        found.turn_at = None;
        found.busy_until = until;
    }

    /// Each core has a CPU of its own, which is idle between its turns.
    fn count_cpu_time(&mut self, node: NodeId, core: CoreId, busy: core::time::Duration) {
        let elapsed = self.time.since(Instant::ZERO);
        let found = self.node_mut(node);
        let idle = (elapsed * found.cores.len() as u32).saturating_sub(found.busy_time);
        found.busy_time += busy;
        let context = &mut found.cores[core.index()].context;
        context.busy_time += busy;
        // The turns of other cores are counted when they begin, so `idle` can fall slightly.
        context.idle_cpu_time = context.idle_cpu_time.max(idle);
    }

    pub(super) fn expire_timer(&mut self, node: NodeId, core: CoreId, timer: TimerId) {
        let now = self.now_on(node).at;
        self.core_mut(node, core).context.deadlines.set(timer, Some(now));
        self.wake_soon(node, core);
    }

    fn timers(&mut self, node: NodeId, core: CoreId) {
        let bound = self.rngs.schedule.between(1, STEP_MAX);
        let mut now = self.now_on(node).at;
        if self.inject(self.setup.lies.early_timer, "lie: early timer") {
            now += core::time::Duration::from_millis(50);
        }
        for _ in 0..bound {
            let Some(timer) = self.core_mut(node, core).context.deadlines.due(now) else { break };
            self.call(node, core, "on_timer", (timer.0, 0), |shard, out| shard.on_timer(timer, out));
        }
    }

    fn peers(&mut self, node: NodeId, core: CoreId) {
        let bound = self.rngs.schedule.between(1, STEP_MAX);
        for _ in 0..bound {
            let context = &self.core_mut(node, core).context;
            let lanes = context.inbox.iter().enumerate().filter(|(_, inbox)| !inbox.is_empty());
            let lanes = lanes.map(|(from, _)| Peer::Core(CoreId(from as u16)));
            let links = context.from_links.iter().filter(|(_, items)| !items.is_empty());
            let senders: Vec<Peer> =
                lanes.chain(links.map(|(from, _)| Peer::Node(*from, CoreId(0)))).collect();
            match self.rngs.schedule.pick(&senders) {
                None => break,
                Some(Peer::Core(from)) => self.receive_from_core(node, core, *from),
                Some(Peer::Node(from, _)) => self.receive_from_link(node, core, *from),
            }
        }
    }

    fn receive_from_core(&mut self, node: NodeId, core: CoreId, from: CoreId) {
        let Some(mut message) = self.core_mut(node, core).context.inbox[from.index()].pop_front() else {
            return;
        };
        let bytes = message.len();
        if let Some(call) = message.call.take() {
            self.deliver_call(node, core, call);
        } else if let Some(conn) = message.transferred {
            self.deliver_transfer(node, core, conn, message.parcel.take().expect("a transfer has a state"));
        } else if let Some(parcel) = message.parcel.take() {
            let detail = (u64::from(from.0), bytes as u64);
            self.call(node, core, "on_peer parcel", detail, |shard, out| shard.on_parcel(from, parcel, out));
        } else {
            self.deliver_message(node, core, Peer::Core(from), message);
        }
        let sender = &mut self.core_mut(node, from).context;
        let was_backlogged = sender.backlog;
        sender.lane_waiting[core.index()] -= bytes;
        if was_backlogged && !sender.is_backlogged() {
            self.wake_soon(node, from);
        }
    }

    fn deliver_call(&mut self, node: NodeId, core: CoreId, call: ForwardedCall) {
        if self.core_mut(node, core).context.conn(call.conn).is_none() {
            return;
        }
        let timer = call.timer;
        self.call(
            node,
            core,
            "on_timer forwarded",
            (call.conn.to_bits(), call.bytes as u64),
            |shard, out| {
                out.forwarded_call = Some(call);
                shard.on_timer(timer, out);
                out.forwarded_call = None;
            },
        );
    }

    fn receive_from_link(&mut self, node: NodeId, core: CoreId, from: NodeId) {
        let queues = &mut self.core_mut(node, core).context.from_links;
        let Some(items) = queues.get_mut(&from) else { return };
        let item = items.pop_front();
        // Remove an empty queue. Every turn visits all queues, so keeping empty ones would slow down a simulation with hundreds of nodes.
        if items.is_empty() {
            queues.remove(&from);
        }
        match item {
            None => {}
            Some(FromLink::Link(link)) => {
                let id = (u64::from(from.0), 0);
                self.call(node, core, "on_link", id, |shard, out| shard.on_link(from, link, out));
            }
            Some(FromLink::Message(sender, parcel)) => {
                self.deliver_message(node, core, Peer::Node(from, sender), parcel);
            }
        }
    }

    fn deliver_message(&mut self, node: NodeId, core: CoreId, from: Peer, parcel: MessageBytes) {
        self.trace.bytes(parcel.batch.bytes());
        let id = match from {
            Peer::Core(core) => u64::from(core.0),
            Peer::Node(node, core) => u64::from(node.0) << 32 | u64::from(core.0),
        };
        let envelope = parcel.batch.envelopes().next().expect("a parcel holds one message");
        let message =
            <S::Message as Message>::access(envelope.archive).expect("a serialized message is valid");
        let blob = parcel.blob;
        self.call(node, core, "on_peer", (id, envelope.archive.len() as u64), |shard, out| match blob {
            None => shard.on_message(from, message, out),
            Some(blob) => shard.on_message_with_blob(from, message, blob, out),
        });
    }

    fn flush_lanes(&mut self, node: NodeId, core: CoreId) {
        for to in self.core_ids(node) {
            let mut batch = core::mem::take(&mut self.core_mut(node, core).context.lanes[to.index()]);
            if self.inject(self.setup.lies.lose_tell, "lie: lost tell") && !batch.is_empty() {
                let lost = self.rngs.faults.below(batch.len() as u64) as usize;
                let lost = batch.remove(lost);
                self.core_mut(node, core).context.lane_waiting[to.index()] -= lost.len();
            }
            if batch.len() > 1 && self.inject(self.setup.lies.swap_lane, "lie: swapped lane") {
                let first = self.rngs.faults.below(batch.len() as u64 - 1) as usize;
                batch.swap(first, first + 1);
            }
            if batch.is_empty() {
                continue;
            }
            let must_wake = self.must_wake(node, to, &batch);
            if to != core {
                self.counts.count_many("core messages", batch.len());
                self.counts.count_many("core bytes", batch.iter().map(MessageBytes::len).sum());
                self.counts.count_many("core wake-ups", must_wake.into());
            }
            let mut delay = core::time::Duration::from_nanos(self.rngs.schedule.between(100, 5_000));
            if self.inject_fault(self.setup.faults.slow_lane, "fault: slow lane") {
                delay += self.random_duration(self.setup.faults.slow_lane_max);
            }
            let at = self.time + delay;
            if S::CAUSAL_DELIVERY {
                // The messages are visible immediately. The delay only postpones the wake-up.
                let context = &mut self.core_mut(node, to).context;
                context.published.extend(batch.iter().map(|_| core));
                context.inbox[core.index()].extend(batch);
                if must_wake {
                    self.wake(node, to, at);
                }
                continue;
            }
            let cores = self.node(node).cores.len() as u16;
            let lane = &mut self.node_mut(node).lanes[usize::from(core.0 * cores + to.0)];
            lane.last_at = lane.last_at.max(at);
            lane.in_flight.push_back(batch);
            let at = lane.last_at;
            self.schedule_on(node, at, NodeEvent::Lane(core, to));
        }
    }

    /// Returns whether a batch wakes the receiving core. With causal delivery, a batch that holds only lazy parcels (see
    /// `send_parcel_lazily`) does not wake the core until enough bytes are queued. Unlike a real core, a simulated core can sleep forever.
    /// A test therefore fails if the service relies on a lazy parcel being handled promptly.
    fn must_wake(&self, node: NodeId, to: CoreId, batch: &[MessageBytes]) -> bool {
        let queued = self.node(node).cores.iter().map(|sender| sender.context.lane_waiting[to.index()]);
        !S::CAUSAL_DELIVERY
            || batch.iter().any(|message| !message.is_lazy)
            || queued.sum::<usize>() >= LAZY_BYTES_MAX.min(self.setup.limits.lane_low)
    }

    pub(super) fn lane_arrives(&mut self, node: NodeId, from: CoreId, to: CoreId) {
        let cores = self.node(node).cores.len() as u16;
        let lane = &mut self.node_mut(node).lanes[usize::from(from.0 * cores + to.0)];
        let Some(batch) = lane.in_flight.pop_front() else { return };
        self.core_mut(node, to).context.inbox[from.index()].extend(batch);
        self.wake_soon(node, to);
    }

    fn flush_writes(&mut self, node: NodeId, core: CoreId) {
        for conn in core::mem::take(&mut self.core_mut(node, core).context.dirty) {
            self.flush_output(node, core, conn);
        }
    }

    pub(super) fn flush_output(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let Some(found) = self.core_mut(node, core).context.conn(conn) else { return };
        let Some(ends) = found.ends else { return };
        let (finish, is_reset) = (found.finish, found.is_reset());
        let is_unix_write = found.is_task_stream && found.addresses.is_none() && !found.pending.is_empty();
        if is_reset || (is_unix_write && self.refuse_unix_write(Owner::Service(node, core, conn), ends)) {
            self.core_mut(node, core).context.discard_output(conn);
            if finish {
                self.finish_after_reset(ends);
            }
            return;
        }
        let found = self.core_mut(node, core).context.conn(conn).expect("it was just found");
        let pending = core::mem::take(&mut found.pending);
        if core::mem::take(&mut found.awaits_flush) {
            found.flush_due = true;
            self.core_mut(node, core).context.activate(conn);
        }
        if let Some(wire) = self.wires.get_mut(ends.wire) {
            let flow = &mut wire.flows[ends.side];
            flow.waiting.extend(&pending);
            flow.fin_wanted |= finish;
        }
        self.note_sent(ends, &pending);
        self.pump(ends.wire, ends.side);
        self.core_mut(node, core).context.recount(conn, false);
    }

    /// Schedules the next turn: soon if work is left, and otherwise when the next timer is due.
    fn sleep(&mut self, node: NodeId, core: CoreId) {
        let context = &mut self.core_mut(node, core).context;
        let backlogged = context.is_backlogged();
        let left = !context.reports.is_empty()
            || (!context.active.is_empty() && !backlogged)
            || context.inbox.iter().any(|inbox| !inbox.is_empty())
            || context.from_links.values().any(|items| !items.is_empty())
            || !context.dirty.is_empty();
        let earliest = context.deadlines.earliest();
        if left {
            self.wake_soon(node, core);
        }
        self.wake_for_buffer_check(node, core);
        if let Some(earliest) = earliest {
            let late = self.rngs.schedule.between(0, 100_000);
            let due = self.node(node).clock.time_of(earliest);
            self.wake(node, core, due + core::time::Duration::from_nanos(late));
        }
    }
}
