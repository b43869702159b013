//! One call of a shard and what the world does right after it.

use super::events::NodeEvent;
use super::{Core, Simulation};
use crate::context::{CoreReport, Ends, SimContext, Want};
use crate::setup::Faults;
use machine::{CoreId, DisconnectReason, EventTiming, FANOUT_MAX, Instant, Metrics, NodeId, Service, Ticket};

/// Nanoseconds that an event is usually said to have taken.
const SPENT_LEAST: u64 = 200;
const SPENT_MOST: u64 = 20_000;

/// Which event a step of that name is: its first word is the name of the shard's method. None at the start.
fn event_of(step: &str) -> Option<machine::Event> {
    let name = step.split(' ').next()?.strip_prefix("on_")?;
    machine::Event::ALL.into_iter().find(|event| event.name() == name)
}

impl<S: Service> Simulation<S> {
    /// Lends the shard for one event and carries out what it wants at once.
    pub(super) fn call(
        &mut self,
        node: NodeId,
        core: CoreId,
        what: &'static str,
        (who, detail): (u64, u64),
        event: impl FnOnce(&mut S, &mut SimContext<S::Message>),
    ) {
        self.note(Some((node, core)), what, who, detail);
        self.lend(node, core, event_of(what), event);
    }

    /// Makes a call that is not an event, so it is neither traced nor timed.
    pub(super) fn call_unrecorded(
        &mut self,
        node: NodeId,
        core: CoreId,
        call: impl FnOnce(&mut S, &mut SimContext<S::Message>),
    ) {
        self.lend(node, core, None, call);
    }

    fn lend(
        &mut self,
        node: NodeId,
        core: CoreId,
        timed_as: Option<machine::Event>,
        event: impl FnOnce(&mut S, &mut SimContext<S::Message>),
    ) {
        let now = self.now_on(node);
        let found = self.core_mut(node, core);
        found.desk.begin(now);
        event(&mut found.shard, &mut found.desk);
        let fanout = found.desk.fanout;
        assert!(
            !self.is_strict || fanout <= FANOUT_MAX,
            "one event sent {fanout} messages on {core:?} of {node:?}, more than FANOUT_MAX ({FANOUT_MAX})"
        );
        if let Some(event) = timed_as {
            let took = self.time_spent();
            let Core { shard, desk, .. } = self.core_mut(node, core);
            shard.on_event_timed(EventTiming { event, count: 1, took }, desk);
        }
        for want in core::mem::take(&mut self.core_mut(node, core).desk.wants) {
            self.carry_out(node, core, want);
        }
    }

    /// How long an event is said to have taken. Drawn from a stream of its own and of no effect on the world's time.
    fn time_spent(&mut self) -> core::time::Duration {
        let Faults { slow_event, slow_event_max, .. } = self.setup.faults;
        let spent = &mut self.chance.spent;
        let nanos = if spent.below(1000) < slow_event && !self.calm {
            self.counts.count("fault: slow event");
            spent.between(1, machine::time::nanos(slow_event_max).max(1))
        } else {
            spent.between(SPENT_LEAST, SPENT_MOST)
        };
        core::time::Duration::from_nanos(nanos)
    }

    fn carry_out(&mut self, node: NodeId, core: CoreId, want: Want) {
        match want {
            Want::Dial(conn, dial) => self.dial(node, core, conn, dial),
            Want::Listen(listener, at) => self.listen(node, core, listener, at),
            Want::Spawn(child, command) => self.spawn(node, core, child, command),
            Want::Signal(child, signal) => self.signal(node, child, signal),
            Want::Gather(ticket) => self.gather(node, core, ticket),
            Want::BlobStore(request) => self.request_blob(node, core, request),
            Want::Resolve(ticket, host) => self.resolve(node, core, ticket, host),
            Want::Close(ends, pending) => self.closed_by_service(node, ends, pending),
            Want::Abort(ends) => {
                if let Some(Ends { wire, side }) = ends {
                    self.break_off(wire, side, DisconnectReason::Reset);
                }
            }
            Want::Fail(why) => panic!("{core:?} of {node:?} cannot go on: {why}"),
        }
    }

    /// The core takes a turn at that instant, or at once after the one it is in.
    pub(super) fn wake(&mut self, node: NodeId, core: CoreId, at: Instant) {
        let at = at.max(self.time);
        let found = self.core_mut(node, core);
        let at = at.max(found.busy_until);
        if found.turn_at.is_none_or(|planned| planned > at) {
            found.turn_at = Some(at);
            self.enter_on(node, at, NodeEvent::Turn(core));
        }
    }

    /// The core takes a turn soon.
    pub(super) fn rouse(&mut self, node: NodeId, core: CoreId) {
        let soon = core::time::Duration::from_nanos(self.chance.schedule.between(200, 3_000));
        let at = self.time + soon;
        self.wake(node, core, at);
    }

    /// Every core of that node counts at a moment of its own.
    fn gather(&mut self, node: NodeId, asker: CoreId, ticket: Ticket) {
        let cores = self.node(node).cores.len();
        self.core_mut(node, asker).desk.gatherings.push((ticket, vec![None; cores]));
        for core in self.seats(node) {
            let delay = self.chance.schedule.between(500, 50_000);
            let at = self.time + core::time::Duration::from_nanos(delay);
            self.enter_on(node, at, NodeEvent::Count(asker, ticket, core));
        }
    }

    /// A core counts for another; the last makes the gathering whole.
    pub(super) fn count_for(&mut self, node: NodeId, asker: CoreId, ticket: Ticket, core: CoreId) {
        let mut gauges = Metrics::new();
        self.core_mut(node, core).shard.metrics(&mut gauges);
        let desk = &mut self.core_mut(node, asker).desk;
        let missing =
            |(of, parts): &(Ticket, Vec<Option<Metrics>>)| *of == ticket && parts[core.index()].is_none();
        let Some(place) = desk.gatherings.iter().position(missing) else { return };
        let parts = &mut desk.gatherings[place].1;
        parts[core.index()] = Some(gauges);
        if parts.iter().all(Option::is_some) {
            let (_, parts) = desk.gatherings.remove(place);
            desk.told.push_back(CoreReport::Gathered(ticket, parts.into_iter().flatten().collect()));
            self.rouse(node, asker);
        }
    }
}
