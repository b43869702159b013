//! The routes for the probes of supervisors and load balancers.

use super::builder::App;
use super::data::probe;
use super::error::HttpError;
use super::handle::Core;
use super::request::Request;
use super::response::Response;
use super::storage::Access;
use crate::time::timeout;
use std::time::Duration;

/// The longest wait for the cluster. It covers a usual failover.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl<S: 'static> App<S> {
    /// Adds two [routes](Self::route) for probes. `/healthz` returns status 200 while the process serves requests. `/readyz` returns 200 if
    /// the tables can be used, and otherwise 503 with the reason: a restore or a migration is running, the data needs a newer program, the
    /// disk is full, or the node has not reached a majority within 1 s.
    ///
    /// These routes take precedence over all others, such as `/{name}`.
    pub fn health_routes(mut self) -> Self {
        let routes = std::mem::take(&mut self.settings.routes);
        let handlers = std::mem::take(&mut self.handlers);
        let mut app = self.get("/healthz", async |_, _| Ok(healthy())).get("/readyz", readiness);
        app.settings.routes.extend(routes);
        app.handlers.extend(handlers);
        app
    }
}

async fn readiness<S: 'static>(_: Request, core: Core<S>) -> Result<Response, HttpError> {
    if !core.has_open_tables() {
        return Err(HttpError::new(503, "the tables are not ready yet"));
    }
    // Each core has its own log.
    for owner in core.shard().all_cores() {
        if core.access::<bool>(owner, Access::CheckDisk).await? {
            return Err(HttpError::new(503, "the disk is full"));
        }
    }
    if core.data().is_replicated {
        let read = timeout(PROBE_TIMEOUT, probe(&core)).await;
        read.map_err(|_| HttpError::new(503, "this node has not reached a majority"))??;
    }
    Ok(healthy())
}

fn healthy() -> Response {
    Response::text("ok\n").header("Cache-Control", "no-store")
}
