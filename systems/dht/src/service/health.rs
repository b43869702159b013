//! The health checks for load balancers.

use super::Dht;
use crate::message::DhtContext;
use web::{RequestId, Response};

impl Dht {
    /// Responds to `/healthz`, or with `must_lead` to `/healthz/leader`.
    pub(super) fn respond_health(&mut self, request: RequestId, must_lead: bool, cx: &mut impl DhtContext) {
        let (status, text) = match self.health_problem(must_lead) {
            Some(reason) => (503, format!("{reason}\n")),
            None => (200, "ok\n".to_owned()),
        };
        self.metrics_server.respond(request, Response::text(status, &text), cx);
    }

    fn health_problem(&self, must_lead: bool) -> Option<String> {
        if !self.shutdown.is_running() {
            return Some("draining".to_owned());
        }
        if must_lead && let Some(primary) = self.engine.primary() {
            return Some(format!("this node is a read-only replica of {primary}"));
        }
        let view = self.optional_view()?;
        match view.reachable_leader() {
            None => Some(view.explain_missing_leader()),
            Some(leader) if must_lead && leader.node != view.node => {
                Some(format!("this node is a follower of node {} at {}", leader.node, leader.endpoint))
            }
            Some(_) => None,
        }
    }
}
