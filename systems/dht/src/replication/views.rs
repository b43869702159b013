//! Announces changes of the cluster to the cores, and changes of the leader to the operator.

use super::Reporter;
use crate::membership::view::View;
use crate::message::{DhtContext, FromSequencer, Message};
use machine::NodeId;

#[derive(Debug, Default)]
pub(super) struct Views {
    /// The view that was last sent to the cores.
    pub(super) published: View,
    /// The number of leaders that this node has known since its start.
    pub(super) elections: u64,
    last_leader_term: u64,
}

impl Views {
    pub(super) fn on_leader(&mut self, leader: Option<NodeId>, term: u64, me: u16, reporter: &Reporter) {
        if let Some(NodeId(leader)) = leader.filter(|_| term > self.last_leader_term) {
            (self.elections, self.last_leader_term) = (self.elections + 1, term);
            let whose = if leader == me { " (this node)" } else { "" };
            reporter.inform(&format!("node {leader}{whose} is the leader in term {term}"));
        }
    }

    /// Sends the view to all cores if it has changed, and returns whether it has.
    pub(super) fn publish(&mut self, view: View, cx: &mut impl DhtContext) -> bool {
        let view = view.without_indexes();
        let has_changed = view != self.published;
        if has_changed {
            cx.send_to_all_cores(Message::FromSequencer(FromSequencer::View(Box::new(view.clone()))));
            self.published = view;
        }
        has_changed
    }
}
