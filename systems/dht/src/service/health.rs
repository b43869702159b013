//! The health checks for load balancers and orchestrators.

use super::DhtCore;
use crate::message::DhtContext;
use crate::stats::metrics_server::Probe;
use web::{RequestId, Response};

impl DhtCore {
    /// Responds to `/healthz`, `/healthz/leader` or `/readyz`.
    pub(super) fn respond_health(&mut self, request: RequestId, probe: Probe, cx: &mut impl DhtContext) {
        let (status, text) = match self.health_problem(probe) {
            Some(reason) => (503, format!("{reason}\n")),
            None => (200, "ok\n".to_owned()),
        };
        self.metrics_server.respond(request, Response::text(status, &text), cx);
    }

    fn health_problem(&self, probe: Probe) -> Option<String> {
        if !self.shutdown.is_running() {
            return Some("draining".to_owned());
        }
        if probe == Probe::Leads
            && let Some(primary) = self.engine.primary()
        {
            return Some(format!("this node is a read-only replica of {primary}"));
        }
        let view = self.optional_view()?;
        if view.member(view.node).is_some_and(|me| me.is_disk_hung) {
            return Some("this node's disk hangs".to_owned());
        }
        match view.reachable_leader() {
            None => Some(view.explain_missing_leader()),
            Some(leader) if probe == Probe::Leads && leader.node != view.node => {
                Some(format!("this node is a follower of node {} at {}", leader.node, leader.endpoint))
            }
            Some(_) if probe == Probe::IsReady => view.explain_unreadiness().map(str::to_owned),
            Some(_) => None,
        }
    }
}
