//! Calls into a service and carries out the requests that it makes during the call.

use super::events::NodeEvent;
use super::{Core, Simulation};
use crate::context::{CoreReport, Ends, Request, SimContext};
use crate::net::Owner;
use crate::setup::Faults;
use crate::trace::sentences;
use core::time::Duration;
use machine::{
    CoreId, DisconnectReason, EventTiming, FANOUT_MAX, Instant, Metrics, NodeId, Now, Service, Ticket,
};

/// `on_event_timed` reports a random duration between these two bounds, in nanoseconds, unless the `slow_event` fault is injected.
const EVENT_NANOS_MIN: u64 = 200;
const EVENT_NANOS_MAX: u64 = 20_000;

/// Returns the kind of event that a step in the trace describes. The step's name has the form `on_<event> ...`. Returns `None` for
/// `on_start`, which is not a timed event.
fn event_of(step: &str) -> Option<machine::Event> {
    let name = step.strip_prefix("on_")?;
    let is_named = |event: &machine::Event| {
        matches!(name.strip_prefix(event.name()).map(str::as_bytes), Some([] | [b' ', ..]))
    };
    machine::Event::ALL.into_iter().find(is_named)
}

impl<S: Service> Simulation<S> {
    /// Records an event in the trace, delivers it to the shard, and then carries out the shard's requests.
    pub(super) fn call(
        &mut self,
        node: NodeId,
        core: CoreId,
        what: &'static str,
        (who, detail): (u64, u64),
        event: impl FnOnce(&mut S, &mut SimContext<S::Message>),
    ) {
        self.note(Some((node, core)), what, who, detail);
        self.invoke(node, core, event_of(what), event);
    }

    /// Calls a hook of the service that does not count as an event, such as `on_turn_end`. The call is neither traced nor timed.
    pub(super) fn call_unrecorded(
        &mut self,
        node: NodeId,
        core: CoreId,
        call: impl FnOnce(&mut S, &mut SimContext<S::Message>),
    ) {
        self.invoke(node, core, None, call);
    }

    fn invoke(
        &mut self,
        node: NodeId,
        core: CoreId,
        timed_as: Option<machine::Event>,
        event: impl FnOnce(&mut S, &mut SimContext<S::Message>),
    ) {
        let now = self.now_on(node);
        // Code that has blocked earlier in this turn has already seen a later time.
        let lead = self.core_mut(node, core).blocked_until.since(self.time);
        let now = Now { at: now.at + lead, wall: now.wall + lead };
        let was_drained = self.core_mut(node, core).context.drained;
        let ((), blocked) = self.visit(node, now, |simulation| {
            let found = simulation.core_mut(node, core);
            found.context.begin(now);
            event(&mut found.shard, &mut found.context);
        });
        if !blocked.is_zero() {
            let until = self.time + lead + blocked;
            self.core_mut(node, core).blocked_until = until;
            self.hold_core(node, core, until);
        }
        let SimContext { fanout, drained, .. } = self.core_mut(node, core).context;
        assert!(
            !self.setup.checks.is_strict || fanout <= FANOUT_MAX,
            "one event sent {fanout} messages on {core:?} of {node:?}, more than FANOUT_MAX ({FANOUT_MAX})"
        );
        if let Some(event) = timed_as {
            let took = self.time_spent();
            let Core { shard, context, .. } = self.core_mut(node, core);
            shard.on_event_timed(EventTiming { event, count: 1, took }, context);
        }
        self.carry_out_requests(node, core);
        self.check_for_panic(node);
        if drained && !was_drained {
            self.check_shutdown(node, now.at);
        }
    }

    /// Runs code of a node in the sandbox. Returns its result, and the time for which it has slept or computed.
    pub(super) fn visit<R>(
        &mut self,
        node: NodeId,
        now: Now,
        code: impl FnOnce(&mut Self) -> R,
    ) -> (R, Duration) {
        let Some(sandbox) = self.sandbox.clone() else { return (code(self), Duration::ZERO) };
        self.visited = node;
        sandbox.set_node(&self.node(node).name);
        sandbox.enter(now, || code(self))
    }

    /// Moves the log and the fault points of the last visit to the trace.
    pub(crate) fn collect_notes(&mut self) {
        for (kind, text) in self.sandbox.as_ref().map(|sandbox| sandbox.take_notes()).unwrap_or_default() {
            self.explain(Some(self.visited), kind, || text);
        }
    }

    /// Fails the test if a core has completed its shutdown only because of the timeout.
    fn check_shutdown(&self, node: NodeId, now: Instant) {
        let found = self.node(node);
        let Some(began) = found.drain_began.filter(|_| now >= found.clock.reading_at(found.drain_by)) else {
            return;
        };
        let is_delayed = self.disturbed_until > began
            || found.is_disk_hung
            || found.disk_full
            || found.full_until > began
            || self.has_abandoned_wire
            || self.links.directions.values().any(|link| link.cut);
        if self.setup.checks.fails_on_late_shutdown
            && self.failures.is_none()
            && !found.may_fail
            && !is_delayed
        {
            let (name, timeout, work) =
                (&found.name, found.drain_by.since(began), (self.list_work)(self, node));
            self.fail_test(format!("the shutdown of {name} has timed out after {timeout:?}, which cancels its unfinished work\n{work}"));
        }
    }

    /// From now on, the test does not fail if this node's shutdown times out. `Context::fail` then only ends the node's process.
    pub fn allow_failures_of(&mut self, node: NodeId) {
        self.node_mut(node).may_fail = true;
    }

    /// Sets the function that lists the unfinished work of a node whose shutdown has timed out.
    #[doc(hidden)]
    pub fn list_work_with(&mut self, list: fn(&Self, NodeId) -> String) {
        self.list_work = list;
    }

    /// Describes the unfinished work of all running nodes.
    pub(crate) fn unfinished_work(&self) -> String {
        let nodes = (0..self.nodes.len() as u16).map(NodeId).filter(|node| self.is_alive(*node));
        nodes.map(|node| (self.list_work)(self, node)).collect()
    }

    /// Fails the test if the last visit has escaped, or if the service has caught a panic and the test has asked for that.
    pub(super) fn check_for_panic(&mut self, node: NodeId) {
        self.collect_notes();
        if let Some(escape) = self.sandbox.as_ref().and_then(|sandbox| sandbox.take_escape()) {
            self.fail_test(escape);
        }
        if self.setup.checks.fails_on_panics
            && let Some(message) = machine::take_caught_panic()
        {
            self.fail_test(format!("code on {} panicked: {message}", self.node(node).name));
        }
    }

    /// Unlike `panic!`, it prints no place and no backtrace, which would lead the reader into the simulator.
    fn fail_test(&self, message: String) -> ! {
        if self.sandbox.is_none() {
            eprintln!("{message}");
        }
        std::panic::resume_unwind(Box::new(message))
    }

    /// Chooses the duration to report for an event. It uses a separate random stream and does not advance virtual time.
    fn time_spent(&mut self) -> core::time::Duration {
        let Faults { slow_event, slow_event_max, .. } = self.setup.faults;
        let spent = &mut self.rngs.spent;
        let nanos = if spent.below(1000) < slow_event && !self.faults_stopped {
            self.counts.count("fault: slow event");
            spent.between(1, machine::time::nanos(slow_event_max).max(1))
        } else {
            spent.between(EVENT_NANOS_MIN, EVENT_NANOS_MAX)
        };
        core::time::Duration::from_nanos(nanos)
    }

    fn carry_out_requests(&mut self, node: NodeId, core: CoreId) {
        let mut requests = core::mem::take(&mut self.core_mut(node, core).context.requests);
        requests.drain(..).for_each(|request| self.carry_out(node, core, request));
        // The vector is kept for the next call. It takes any requests that have been made meanwhile.
        let context = &mut self.core_mut(node, core).context;
        requests.append(&mut context.requests);
        context.requests = requests;
    }

    fn carry_out(&mut self, node: NodeId, core: CoreId, request: Request) {
        match request {
            Request::Dial(conn, dial) => self.dial(node, core, conn, dial),
            Request::Listen { listener, at, is_tls } => self.listen(node, core, listener, at, is_tls),
            Request::Spawn(child, command) => self.spawn(node, core, child, command),
            Request::Signal(child, signal) => self.signal(node, child, signal),
            Request::Gather(ticket, cores) => self.gather(node, core, ticket, cores),
            Request::BlobStore(request) => self.request_blob(node, core, request),
            Request::Resolve(ticket, host) => self.resolve(node, core, ticket, host),
            Request::File(ticket, request) => {
                if self.setup.checks.traces_tasks() {
                    self.trace.part(
                        self.time,
                        (node, core),
                        "begins",
                        sentences::file_request(ticket, &request),
                    );
                }
                self.count_towards_crash(node, &request);
                self.start_file_request(node, core, ticket, request);
            }
            Request::Udp(socket, request) => self.start_udp_request(node, (core, socket), request),
            Request::Work(ticket, work) => self.queue_work(node, core, ticket, work),
            Request::RefuseWork(ticket, result) => self.refuse_work(node, core, ticket, result),
            Request::Close(conn, ends, pending) => {
                self.closed_by_service(Owner::Lingering(node, core, conn), ends, pending)
            }
            Request::Flush(conn) => self.flush_output(node, core, conn),
            Request::DirectIo(ends, mode, calls) => self.apply_direct_calls(ends, mode, calls),
            Request::Reset(conn) => self.remove_and_reset(node, core, conn),
            Request::NodeAddress(other) => self.apply_node_address(node, other),
            Request::Abort(ends) => {
                if let Some(Ends { wire, side }) = ends {
                    self.abort_end(wire, side, DisconnectReason::Reset);
                }
            }
            // The node ends after the current turn, as in the reactor.
            Request::CloseListener(listener) => self.close_listener(node, core, listener),
            Request::TracePart(name) => self.trace.part(self.time, (node, core), "runs", name),
            Request::ShutDown => self.drain(node),
            Request::Restart => self.schedule_on(node, self.time, NodeEvent::Restarts),
            Request::Fail(why) if self.failures.is_some() || self.node(node).may_fail => {
                self.schedule_on(node, self.time, NodeEvent::Fails(why))
            }
            Request::Fail(why) if self.setup.checks.traces_tasks() => {
                self.fail_test(format!("{} has failed: {why}", self.node(node).name))
            }
            Request::Fail(why) => panic!("{core:?} of {node:?} failed: {why}"),
        }
    }

    /// Schedules a turn of the core at `at`, or as soon as the core is no longer busy.
    pub(super) fn wake(&mut self, node: NodeId, core: CoreId, at: Instant) {
        let at = at.max(self.time);
        let found = self.core_mut(node, core);
        let at = at.max(found.busy_until);
        if found.turn_at.is_none_or(|planned| planned > at) {
            found.turn_at = Some(at);
            self.schedule_on(node, at, NodeEvent::Turn(core));
        }
    }

    /// Schedules a turn of the core after a short random delay.
    pub(super) fn wake_soon(&mut self, node: NodeId, core: CoreId) {
        let soon = core::time::Duration::from_nanos(self.rngs.schedule.between(200, 3_000));
        let at = self.time + soon;
        self.wake(node, core, at);
    }

    /// Collects the metrics of the first `cores` cores of the node, each at a different random time.
    fn gather(&mut self, node: NodeId, requester: CoreId, ticket: Ticket, cores: u16) {
        self.core_mut(node, requester).context.collections.push((ticket, vec![None; cores.into()]));
        for core in (0..cores).map(CoreId) {
            let delay = self.rngs.schedule.between(500, 50_000);
            let at = self.time + core::time::Duration::from_nanos(delay);
            self.schedule_on(node, at, NodeEvent::Count(requester, ticket, core));
        }
    }

    /// Adds one core's metrics to a collection. The requesting core receives the result when all cores have reported.
    pub(super) fn report_metrics(&mut self, node: NodeId, requester: CoreId, ticket: Ticket, core: CoreId) {
        let mut gauges = Metrics::new();
        self.core_mut(node, core).shard.metrics(&mut gauges);
        let context = &mut self.core_mut(node, requester).context;
        let missing = |(of, parts): &(Ticket, Vec<Option<Metrics>>)| {
            *of == ticket && matches!(parts.get(core.index()), Some(None))
        };
        let Some(place) = context.collections.iter().position(missing) else { return };
        let parts = &mut context.collections[place].1;
        parts[core.index()] = Some(gauges);
        if parts.iter().all(Option::is_some) {
            let (_, parts) = context.collections.remove(place);
            context.reports.push_back(CoreReport::Gathered(ticket, parts.into_iter().flatten().collect()));
            self.wake_soon(node, requester);
        }
    }
}
