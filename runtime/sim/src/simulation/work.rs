//! The simulated thread pool for blocking work. Work occupies one of its node's threads for a random duration. The
//! closure runs at the end of that duration, so if the service sets a shared flag in the meantime (to cancel the work, for example), the
//! closure sees the flag. If the node's process ends first, the closure is dropped without running. A closure that sleeps or waits for the
//! clock keeps its thread for that much longer.

use super::Simulation;
use super::events::NodeEvent;
use super::variation::draw_work_nanos;
use crate::Faults;
use crate::context::CoreReport;
use crate::faults::Kind;
use core::ops::RangeInclusive;
use core::time::Duration;
use machine::time::nanos;
use machine::{CoreId, NodeId, Parcel, Service, Ticket, WORK_THREADS_MAX, Work};

/// The service learns after this delay that its work was refused. Without a delay, a service that retries immediately would keep virtual
/// time from advancing.
const REFUSAL_DELAY: Duration = Duration::from_micros(10);

impl<S: Service> Simulation<S> {
    /// Sets the range from which the duration of [blocking work](machine::Context::run_blocking) is drawn. It applies
    /// to work that gets a thread after this call. The default is 10 µs to 20 ms.
    ///
    /// The closure runs on the test's own thread when the duration has passed. The service cannot run meanwhile, so a
    /// closure that waits for a flag never returns unless the flag is already set.
    ///
    /// # Panics
    /// If the range is empty.
    pub fn set_work_duration(&mut self, range: RangeInclusive<Duration>) {
        assert!(!range.is_empty(), "the range {range:?} contains no duration");
        self.work_duration = range;
    }

    pub(super) fn queue_work(&mut self, node: NodeId, core: CoreId, ticket: Ticket, work: Work) {
        self.node_mut(node).pool.waiting.push_back((core, ticket, work));
        self.start_next_work(node);
    }

    pub(super) fn refuse_work(&mut self, node: NodeId, core: CoreId, ticket: Ticket, result: Parcel) {
        self.schedule_on(node, self.time + REFUSAL_DELAY, NodeEvent::WorkRefused(core, ticket, result));
    }

    pub(super) fn report_work(&mut self, node: NodeId, core: CoreId, ticket: Ticket, result: Parcel) {
        self.core_mut(node, core).context.reports.push_back(CoreReport::WorkDone(ticket, result));
        self.wake_soon(node, core);
    }

    fn start_next_work(&mut self, node: NodeId) {
        let pool = &mut self.node_mut(node).pool;
        if pool.busy < WORK_THREADS_MAX
            && let Some((core, ticket, work)) = pool.waiting.pop_front()
        {
            pool.busy += 1;
            let (shortest, longest) = self.work_duration.clone().into_inner();
            let rng = &mut self.rngs.work;
            let duration = Duration::from_nanos(draw_work_nanos(
                nanos(shortest),
                nanos(longest),
                self.setup.checks.varies_order,
                rng,
            ));
            let Faults { slow_work, slow_work_max, .. } = self.setup.faults;
            let rate = if self.setup.checks.varies_order { slow_work } else { 0 };
            let duration = duration + self.inject_delay(Some(node), Kind::SlowWork, rate, slow_work_max);
            self.schedule_on(node, self.time + duration, NodeEvent::WorkEnds(core, ticket, work));
        }
    }

    pub(super) fn finish_work(&mut self, node: NodeId, core: CoreId, ticket: Ticket, work: Work) {
        let (result, blocked) = self.visit(node, self.now_on(node), |_| work.run());
        self.check_for_panic(node);
        if blocked.is_zero() {
            self.release_thread(node, core, ticket, result);
        } else {
            let deferred = self.sandbox.as_ref().map(|sandbox| sandbox.take_deferred()).unwrap_or_default();
            self.schedule_on(
                node,
                self.time + blocked,
                NodeEvent::WorkReturns(core, ticket, result, deferred),
            );
        }
    }

    pub(super) fn release_thread(&mut self, node: NodeId, core: CoreId, ticket: Ticket, result: Parcel) {
        self.core_mut(node, core).context.pending_work -= 1;
        self.report_work(node, core, ticket, result);
        self.node_mut(node).pool.busy -= 1;
        self.start_next_work(node);
    }
}
