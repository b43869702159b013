//! Reloads of the configuration, and the requests that wait for them: `POST /reload` and deploys, whose first step is a reload.
//!
//! A reload that is already in progress may have read the file before the client changed it. A request therefore waits for a
//! reload that begins after the request has arrived.

use super::inspections;
use super::{Controller, Order, Phase, Refusal, log};
use crate::config::Config;
use crate::control::{Requester, error_body};
use crate::message::Context;
use crate::replica_id::PoolId;
use machine::RuntimeStatus as _;
use std::collections::BTreeSet;

/// The maximum number of requests that wait for a reload. Further requests get status 503.
const WAITING_MAX: usize = 1024;

/// A deploy that begins when the configuration has been reloaded.
#[derive(Debug)]
pub(crate) struct WaitingDeploy {
    pub(super) app: Box<str>,
    pub(super) order: Order,
}

#[derive(Debug)]
struct Waiter {
    requester: Requester,
    /// This is `None` for `POST /reload`.
    deploy: Option<WaitingDeploy>,
}

/// The waiting requests, in order of arrival.
#[derive(Debug, Default)]
pub(super) struct ReloadQueue {
    waiters: Vec<Waiter>,
    /// The number of waiters, at the front of the queue, whose reload has been requested.
    in_progress: usize,
    /// Why the latest reload has failed, if it has.
    pub(super) last_failure: Option<String>,
}

impl ReloadQueue {
    /// Requests the next reload, unless one is in progress. Consecutive waiters share a reload, but a deploy never shares
    /// one with `POST /reload`, because the reload of a deploy must leave the active versions unchanged.
    fn begin_next(&mut self, cx: &mut impl Context) {
        let mut batches = self.waiters.chunk_by(|one, next| one.deploy.is_some() == next.deploy.is_some());
        if self.in_progress == 0
            && let Some(batch) = batches.next()
        {
            self.in_progress = batch.len();
            cx.reload_config();
        }
    }

    /// Returns the waiters of the reload that has just ended, and requests the next reload. A reload that SIGHUP has caused has
    /// no waiters.
    fn finish(&mut self, cx: &mut impl Context) -> Vec<Waiter> {
        if cx.runtime_status().is_reload_pending() {
            return Vec::new();
        }
        let finished = self.waiters.drain(..core::mem::take(&mut self.in_progress)).collect();
        self.begin_next(cx);
        finished
    }
}

impl Controller {
    /// Reloads the configuration, and then begins `deploy`. Without a deploy, `requester` gets the outcome of the reload.
    pub(crate) fn request_reload(
        &mut self,
        requester: Requester,
        deploy: Option<WaitingDeploy>,
        cx: &mut impl Context,
    ) -> Result<(), Refusal> {
        if self.reloads.waiters.len() >= WAITING_MAX {
            return Err((503, "Too many deploys and reloads are waiting".to_owned()));
        }
        self.reloads.waiters.push(Waiter { requester, deploy });
        self.reloads.begin_next(cx);
        Ok(())
    }

    pub(crate) fn on_reload(&mut self, config: &Config, cx: &mut impl Context) {
        let waiters = self.reloads.finish(cx);
        let is_for_deploys = waiters.iter().any(|waiter| waiter.deploy.is_some());
        let earlier_apps: BTreeSet<Box<str>> = self.apps.keys().cloned().collect();
        self.apply_config(config, !is_for_deploys, cx);
        for Waiter { requester, deploy } in waiters {
            if let Some(WaitingDeploy { app, order }) = deploy {
                // If this reload has added the application, it has also started the version to deploy.
                let is_new = !earlier_apps.contains(&app);
                if let Err((status, message)) = self.begin_operation(&app, order, requester, is_new, cx) {
                    requester.respond(status, error_body(&message), cx);
                }
            } else {
                self.await_inspection(inspections::Waiter::Reload(requester), cx);
            }
        }
    }

    pub(crate) fn on_reload_failed(&mut self, why: &str, cx: &mut impl Context) {
        self.reloads.last_failure = Some(why.into());
        for waiter in self.reloads.finish(cx) {
            waiter.requester.respond(400, error_body(why), cx);
        }
    }

    /// Applies reloaded settings. `is_plain` is false if the reload is the first step of a deploy.
    fn apply_config(&mut self, config: &Config, is_plain: bool, cx: &mut impl Context) {
        self.config = config.clone();
        self.reloads.last_failure = None;
        self.inspections.on_reload();
        if config.applications.is_none()
            && let Some(pool) = self.pool_mut(PoolId::DEFAULT)
        {
            pool.reload(config.clone(), cx.now());
        }
        if self.phase == Phase::Running {
            let configured = config.applications.as_deref().unwrap_or_default();
            for app in configured.iter().filter(|app| !self.apps.contains_key(&app.name)) {
                log(config.logs.inform, &app.name, "the application was added");
            }
            self.update_applications(is_plain, cx);
        }
        // A reload retries failed certificate orders. Every deploy also begins with a reload, but that reload must not retry
        // them: certificate authorities limit the number of failed validations, and frequent deploys would use up that limit.
        if is_plain && let Some(certificates) = &config.https.source {
            certificates.retry();
        }
    }
}
