//! Restricts the routes by the port on which a request arrives. The HTTP server checks tokens, users and host names
//! in the same way on every port.

use super::Api;
use super::responses::refusal;
use super::routes::Endpoint;
use crate::message::Response;
use crate::task_routes;
use machine::{Address, ConnId, Context};
use web::Request;

impl Api {
    /// Takes over a connection that a worker has opened to the workers' port, in order to forward the API requests that a task makes.
    pub(crate) fn on_relay_open(&mut self, conn: ConnId, from: &Address, cx: &mut impl Context) {
        self.http.on_open_from(conn, from, cx);
        self.relays.insert(conn);
        // The HTTP server does not report the connections that it closes, so remove them from `relays` periodically.
        if self.relays.len() > 2 * self.http.len() {
            self.relays.retain(|conn| self.http.owns(*conn));
        }
    }

    pub(super) fn check_route(&self, request: &Request<'_, Endpoint>) -> Result<(), Response> {
        if self.relays.contains(&request.id.conn()) {
            task_routes::check(request.head.method.as_str(), request.head.path())
                .map_err(|why| refusal(405, &why))
        } else if self.role.has_api() || request.to == Endpoint::Readiness {
            Ok(())
        } else {
            Err(refusal(404, "a dispatcher serves only /metrics, /healthz and /readyz: use `faas serve`"))
        }
    }
}
