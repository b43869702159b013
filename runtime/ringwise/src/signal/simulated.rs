//! Signals in simulated tests.

use super::unix::SignalKind;
use crate::executor::{Effect, LocalCore};
use machine::{CoreId, NodeId, Service};
use sim::Simulation;

/// Adds signals to the [`Simulation`] of an app. A simulated task can use [`raise`](super::unix::raise) instead.
pub trait SimSignals {
    /// Sends a signal to a node, unless the node is down.
    ///
    /// The first SIGTERM or SIGINT also [drains](Simulation::drain) the node. The second one [kills](Simulation::kill) it, and so does
    /// a signal that has never had a listener and would end or stop a real process.
    fn send_signal(&mut self, node: NodeId, kind: SignalKind);
}

/// Implements [`SimSignals`] for a service whose executor `core` returns.
pub(crate) fn send_signal<S: Service>(
    sim: &mut Simulation<S>,
    node: NodeId,
    kind: SignalKind,
    core: fn(&S) -> &LocalCore,
) {
    if !sim.is_alive(node) {
        return;
    }
    match core(sim.shard(node, CoreId(0))).process.deliver(kind.into()) {
        Effect::None => {}
        Effect::ShutDown => sim.drain(node),
        Effect::Kill => sim.kill(node),
    }
}
