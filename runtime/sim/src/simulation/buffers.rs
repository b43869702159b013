//! Runs the checks of the [buffer budget](machine::buffer_budget).

use super::Simulation;
use crate::net::Owner;
use machine::buffer_budget::Buffers as _;
use machine::{CoreId, NodeId, Service};

impl<S: Service> Simulation<S> {
    /// Returns the bytes that count towards the buffer budget of a running node.
    #[must_use]
    pub fn buffered_bytes(&self, node: NodeId) -> usize {
        self.node(node).cores.iter().map(|core| core.context.budget.charged_bytes()).sum()
    }

    pub(super) fn check_buffers(&mut self, node: NodeId, core: CoreId) {
        self.call_unrecorded(node, core, |_, context| {
            if context.buffer_check_at.take_if(|at| *at <= context.now.at).is_some() {
                context.check_buffers();
            }
            context.enforce_budget();
        });
    }

    /// Makes sure that the core wakes for its next check. Any change of a charge can request a check, even between turns.
    pub(super) fn wake_for_buffer_check(&mut self, node: NodeId, core: CoreId) {
        if let Some(at) = self.core_mut(node, core).context.buffer_check_at {
            self.wake(node, core, self.node(node).clock.time_of(at));
        }
    }

    /// Frees the buffers of `owner` if it is a connection that its service has closed.
    pub(super) fn release_closed(&mut self, owner: Owner) {
        if let Owner::Lingering(node, core, conn) = owner {
            self.core_mut(node, core).context.remove(conn);
            self.wake_for_buffer_check(node, core);
        }
    }
}
