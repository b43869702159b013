//! The leader's queue of nodes that have transactions to run.

use machine::{Instant, NodeId};
use std::collections::VecDeque;
use std::time::Duration;

/// The time after which the leader gives up on a node that has its turn.
pub(super) const TURN_TIMEOUT: Duration = Duration::from_millis(300);
/// The timeout for a node whose last batch was overtaken. Without it, a slow transaction could lose every time.
const LONG_TURN_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Turns {
    /// The waiting nodes, each with the timeout of its turn.
    queue: VecDeque<(NodeId, Duration)>,
    /// The node that has its turn, and the turn's deadline.
    holder: Option<(NodeId, Instant)>,
    is_proposing: bool,
}

impl Turns {
    pub(super) fn on_ask(&mut self, node: NodeId, has_lost: bool) {
        self.end(node);
        if self.queue.iter().all(|(waiting, _)| *waiting != node) {
            self.queue.push_back((node, if has_lost { LONG_TURN_TIMEOUT } else { TURN_TIMEOUT }));
        }
    }

    /// Returns the node whose turn begins now.
    pub(super) fn grant(&mut self, now: Instant) -> Option<NodeId> {
        self.holder.take_if(|(_, deadline)| *deadline <= now);
        if self.holder.is_some() || self.is_proposing {
            return None;
        }
        let (node, timeout) = self.queue.pop_front()?;
        self.holder = Some((node, now + timeout));
        Some(node)
    }

    pub(super) fn end(&mut self, node: NodeId) {
        self.holder.take_if(|(holder, _)| *holder == node);
    }

    /// Returns false if a proposal is under way already.
    pub(super) fn begin_proposal(&mut self) -> bool {
        !std::mem::replace(&mut self.is_proposing, true)
    }

    pub(super) fn on_decided(&mut self) {
        self.is_proposing = false;
    }

    pub(super) fn clear(&mut self) {
        self.queue.clear();
        self.holder = None;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }
}
