//! Signals in simulated tests.

use super::unix::SignalKind;
use crate::app::{AppService, Effect, Mode};
use machine::{CoreId, NodeId};
use sim::Simulation;

/// Adds signals to the [`Simulation`] of an app. A simulated task can use [`raise`](super::unix::raise) instead.
pub trait SimSignals {
    /// Sends a signal to a node, unless the node is down.
    ///
    /// The first SIGTERM or SIGINT also [drains](Simulation::drain) the node. The second one [kills](Simulation::kill) it, and so does
    /// a signal that has never had a listener and would end or stop a real process.
    fn send_signal(&mut self, node: NodeId, kind: SignalKind);
}

impl<S: 'static, M: Mode> SimSignals for Simulation<AppService<S, M>> {
    fn send_signal(&mut self, node: NodeId, kind: SignalKind) {
        if !self.is_alive(node) {
            return;
        }
        match self.shard(node, CoreId(0)).process().deliver(kind.into()) {
            Effect::None => {}
            Effect::ShutDown => self.drain(node),
            Effect::Kill => self.kill(node),
        }
    }
}
