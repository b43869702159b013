//! Cores that are stuck in a long event, and the heartbeats that `Context::send_when_stalled` promises meanwhile.

use super::Simulation;
use super::events::NodeEvent;
use core::time::Duration;
use machine::{ConnId, Context as _, CoreId, Instant, NodeId, Service};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
/// A longer stall causes no further heartbeats.
const HEARTBEAT_TIME_MAX: Duration = Duration::from_secs(30);

impl<S: Service> Simulation<S> {
    /// Keeps one core of a running node busy for `span`, as a long event would. Unlike a [paused](Self::pause) core, it sends heartbeats.
    pub fn stall_core(&mut self, node: NodeId, core: CoreId, span: Duration) {
        self.note(Some((node, core)), "core stalls", 0, machine::time::nanos(span));
        self.hold_core(node, core, self.time + span);
        let delays = (1..).map(|count| HEARTBEAT_INTERVAL * count);
        for delay in delays.take_while(|delay| *delay < span.min(HEARTBEAT_TIME_MAX)) {
            self.schedule_on(node, self.time + delay, NodeEvent::Heartbeats(core));
        }
    }

    /// Delays the core's next turn.
    pub(super) fn hold_core(&mut self, node: NodeId, core: CoreId, until: Instant) {
        let found = self.core_mut(node, core);
        found.busy_until = found.busy_until.max(until);
        if found.turn_at.is_some_and(|at| at < until) {
            found.turn_at = Some(until);
            self.schedule_on(node, until, NodeEvent::Turn(core));
        }
    }

    pub(super) fn send_heartbeats(&mut self, node: NodeId, core: CoreId) {
        for conn in self.core_mut(node, core).context.conns.keys().into_iter().map(ConnId) {
            let context = &mut self.core_mut(node, core).context;
            let idle = context.conn(conn).filter(|found| found.open && found.waiting == 0);
            if let Some(heartbeat) = idle.and_then(|found| found.heartbeat.clone()) {
                context.write(conn, &heartbeat);
                self.flush_output(node, core, conn);
            }
        }
    }
}
