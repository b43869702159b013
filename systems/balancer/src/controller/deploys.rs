//! Deploys, rollbacks and the other operations that change an application's [`History`], the saved record of its versions and its number of
//! replicas.
//!
//! An operation computes the next history. If that history has a version that is not running, the version starts as a
//! *candidate*, without traffic. The history is saved once the candidate and its workers are healthy, and only then does the traffic
//! move. If the balancer is killed at any point, it therefore restarts with either the old version or a new version that was healthy. An
//! application has at most one operation at a time.

use super::applications::{Hold, Refusal};
use super::candidates::UNAVAILABLE;
use super::host_calls::Save;
use super::operation::{Operation, Order, Stage};
use super::reloads::WaitingDeploy;
use super::{App, Controller, Phase, log};
use crate::balancing::{Algorithm, hash_ring};
use crate::config::{Canary, Config, Driver, History, OutputQuery, Role, Scale, Version};
use crate::control::{Requester, error_body};
use crate::message::Context;
use crate::replica_id::PoolId;
use machine::Instant;
use serde_json::json;
use std::time::Duration;

/// How long all replicas of a candidate must stay healthy before the candidate gets traffic. This delay exposes a program that
/// opens its port and then crashes later in its start-up.
const PROBATION: Duration = Duration::from_millis(500);

/// The response to a failed operation includes up to this many lines of the replicas' output.
const FAILURE_LINES: usize = 100;

impl Controller {
    /// Begins an operation. Returns an error if the operation is refused at once. Otherwise `requester` gets the response when
    /// the operation has ended.
    pub(crate) fn order(
        &mut self,
        name: &str,
        order: Order,
        requester: Requester,
        cx: &mut impl Context,
    ) -> Result<(), Refusal> {
        if !matches!(order, Order::Deploy(_)) || self.phase != Phase::Running {
            return self.begin_operation(name, order, requester, false, cx);
        }
        self.request_reload(requester, Some(WaitingDeploy { app: name.into(), order }), cx)
    }

    pub(super) fn begin_operation(
        &mut self,
        name: &str,
        order: Order,
        requester: Requester,
        is_new: bool,
        cx: &mut impl Context,
    ) -> Result<(), Refusal> {
        if self.phase != Phase::Running {
            return Err((503, UNAVAILABLE.to_owned()));
        }
        let app = self.app(name)?;
        let is_held = matches!(app.hold, Some(Hold::FirstRelease(_)));
        let is_retrying = app.history.active.repeated_release().is_some() && app.operation.is_none();
        if order == Order::Abort && (is_held || is_retrying) {
            requester.respond(
                200,
                success_body(&format!("the release command of {name} was stopped"), app, false),
                cx,
            );
            self.abort_first_release(name, cx);
            return Ok(());
        }
        // A deploy waits for a first version that is being released.
        let mut is_new = is_new;
        if is_held {
            match order {
                Order::Deploy(_) if !app.is_changed() => is_new = true,
                _ => return Err((409, format!("The release command of {name} is running"))),
            }
        }
        if let Some(operation) = &app.operation {
            let running = operation.name();
            let can_abort = matches!(
                operation.stage,
                Stage::WindingDown { .. }
                    | Stage::Stopping { .. }
                    | Stage::Releasing { .. }
                    | Stage::Starting { .. }
                    | Stage::ReplacingWorkers { next: Some(_), .. }
            );
            if order != Order::Abort || !can_abort {
                return Err((409, format!("Another {running} of {name} is in progress")));
            }
            requester.respond(
                200,
                success_body(&format!("the {running} of {name} was aborted"), app, false),
                cx,
            );
            self.end_operation(name, Err((409, format!("The {running} of {name} was aborted"))), cx);
            return Ok(());
        }
        if matches!(order, Order::Deploy(_)) && app.configured.runs_nothing() {
            let what = if app.configured.config.handling.lacks_replicas {
                "has no replicas"
            } else {
                "only redirects"
            };
            requester.respond(
                200,
                success_body(&format!("{name} {what}, so it needs no new version"), app, false),
                cx,
            );
            return Ok(());
        }
        let next = self.next_history(app, order, cx)?;
        let output = OutputQuery {
            lines: FAILURE_LINES,
            since_ms: cx.clocks().wall.millis(),
            ..OutputQuery::default()
        };
        let mut operation = Operation {
            order,
            requester,
            stage: Stage::Committing,
            candidate: None,
            workers_of: None,
            output,
        };
        let save = |history| Save { app: name.into(), history, requester: Some(requester) };
        let mut replacement = None;
        let mut result = None;
        match order {
            Order::Deploy(_) if is_new && !app.history.has_deploys() => {
                operation.stage = Stage::Growing;
                self.changed.insert(app.active);
            }
            Order::Deploy(_) => {
                self.save(save(History { last_number: next.last_number, ..app.history.clone() }), cx);
                operation.stage = Stage::Reserving { next };
            }
            Order::Rollback if app.history.canary.is_none() => replacement = Some(next),
            Order::RollbackTo(_) | Order::Restart => replacement = Some(next),
            Order::Rollback | Order::Promote | Order::Abort | Order::Scale(_) => result = Some(next),
        }
        self.app_mut(name).operation = Some(operation);
        replacement.into_iter().for_each(|next| self.begin_replacing(name, next, cx));
        result.into_iter().for_each(|next| self.commit(name, next, cx));
        Ok(())
    }

    fn next_history(&self, app: &App, order: Order, cx: &impl Context) -> Result<History, Refusal> {
        let name = &app.configured.name;
        let lacks = |what: &str| (409, format!("{name} has no {what}"));
        let mut next = app.history.clone();
        match order {
            Order::Deploy(Some(_)) if app.configured.config.lifecycle.stops_first => {
                return Err((
                    400,
                    format!("{name} stops a version before the next one starts, so it cannot have a canary"),
                ));
            }
            Order::Restart | Order::Scale(_) if next.active.is_incomplete => {
                return Err((409, format!("{name} has not started: see `balancer status`, and deploy it")));
            }
            Order::Restart if next.active.code.is_static() || app.configured.runs_nothing() => {
                return Err(lacks("processes that the balancer starts"));
            }
            Order::Restart => {}
            Order::Scale(_) if app.configured.config.handling.lacks_replicas => {
                return Err(lacks("replicas"));
            }
            Order::Deploy(share) => {
                if let Some(problem) = &app.configured.problem {
                    return Err((400, problem.to_string()));
                }
                next.active.cancel_release();
                next.last_number += 1;
                let version = Version::new(next.last_number, &app.configured, cx.clocks().wall);
                match share {
                    Some(share) => next.canary = Some(Canary { version, share }),
                    None => next.activate(version),
                }
            }
            Order::Rollback | Order::Abort if next.canary.is_some() => next.canary = None,
            Order::Rollback => next.active = next.previous.pop().ok_or_else(|| lacks("earlier version"))?,
            Order::RollbackTo(number) => {
                next.canary = None;
                next.previous.retain(|version| version.number <= number);
                next.active = next
                    .previous
                    .pop_if(|version| version.number == number)
                    .ok_or_else(|| lacks(&format!("earlier version {number}")))?;
            }
            Order::Abort => return Err(lacks("canary and no deploy in progress")),
            Order::Promote => {
                let (canary, pool) = next.canary.take().zip(app.canary).ok_or_else(|| lacks("canary"))?;
                if let Some(why) = self.pools[&pool].registry.why_none_is_healthy() {
                    return Err((409, format!("The canary of {name} cannot be promoted, because {why}")));
                }
                next.activate(canary.version);
            }
            Order::Scale(_) if next.active.code.is_static() => {
                return Err((
                    409,
                    format!("The balancer does not start the replicas of {name}: change its replica-address"),
                ));
            }
            Order::Scale(replicas) => {
                if let Some(why) = scale_problem(&self.pools[&app.active].config, replicas) {
                    return Err((400, why));
                }
                next.scale = Some(Scale { replicas, configured: app.configured_replicas() })
            }
        }
        // A rollback must not hand the application the balancer's own user again.
        next.active.code.user = next.active.code.user.take().or_else(|| {
            app.history
                .active
                .code
                .user
                .clone()
                .filter(|_| matches!(order, Order::Rollback | Order::RollbackTo(_)))
        });
        Ok(next)
    }

    pub(super) fn on_saved(
        &mut self,
        name: &str,
        requester: Requester,
        saved: Result<History, String>,
        cx: &mut impl Context,
    ) {
        let Some(app) = self.apps.get_mut(name) else { return };
        let Some(mut operation) = app.operation.take_if(|operation| operation.requester == requester) else {
            return;
        };
        let saved = saved.map(|history| app.history = history);
        let outcome = match (saved, core::mem::replace(&mut operation.stage, Stage::Growing)) {
            (Err(why), _) => Some(Err((500, why))),
            (Ok(()), Stage::Reserving { .. }) if self.phase != Phase::Running => {
                Some(Err((503, UNAVAILABLE.to_owned())))
            }
            (Ok(()), Stage::Reserving { next }) => {
                app.operation = Some(operation);
                return self.begin_replacing(name, next, cx);
            }
            (Ok(()), _) => match operation.order {
                Order::Restart => {
                    let old = app
                        .pools
                        .iter()
                        .copied()
                        .filter(|id| self.pools[id].config.role == Role::Replicas)
                        .filter(|id| ![operation.candidate, app.canary].contains(&Some(*id)));
                    old.collect::<Vec<_>>().into_iter().for_each(|id| self.retire(id, cx.now()));
                    Some(Ok(()))
                }
                Order::Rollback | Order::RollbackTo(_) if operation.candidate.is_some() => {
                    app.operation = Some(operation);
                    return self.check_workers_last(name, cx);
                }
                Order::Scale(count) if !self.is_stopping => {
                    // Apply the count even if the saved count is unchanged, because `/add` and `/rm` may have changed
                    // the actual number of replicas.
                    if let Some(pool) = self.pools.get_mut(&app.active) {
                        pool.registry.scale(count, cx.now());
                    }
                    self.apply_history(name, cx);
                    None
                }
                _ => Some(Ok(())),
            },
        };
        self.app_mut(name).operation = Some(operation);
        if let Some(outcome) = outcome {
            self.end_operation(name, outcome, cx);
        }
    }

    /// Called when the pool `id` (the replicas of one version) has changed. If the application's operation is waiting for that pool,
    /// continues the operation. Returns the time at which this method must be called again even if the pool does not change.
    pub(super) fn continue_operation(
        &mut self,
        name: &str,
        id: PoolId,
        cx: &mut impl Context,
    ) -> Option<Instant> {
        let app = self.apps.get(name)?;
        let operation = app.operation.as_ref()?;
        let has_stopped = self.has_stopped_enough(name);
        let have_new_processes_ended = operation.candidate.is_none_or(|id| !app.pools.contains(&id))
            && (operation.workers_of.is_none() || self.workers(app).next().is_none());
        let app = self.apps.get_mut(name)?;
        let operation = app.operation.as_mut().filter(|operation| {
            matches!(
                operation.stage,
                Stage::Stopping { .. } | Stage::ReplacingWorkers { .. } | Stage::Failing { .. }
            ) || operation.candidate.unwrap_or(app.active) == id
        })?;
        let now = cx.now();
        match (&mut operation.stage, self.pools.get(&id)) {
            // A hot upgrade waits for a release command, which may be in the middle of a migration.
            (Stage::Releasing { .. }, _) if self.phase == Phase::Upgrading => {}
            // The operation has taken effect, so the client must not be asked to repeat it.
            (Stage::ReplacingWorkers { next: None, .. }, _) if self.phase != Phase::Running => {
                self.end_operation(name, Ok(()), cx);
            }
            (
                Stage::WindingDown { .. }
                | Stage::Stopping { .. }
                | Stage::Releasing { .. }
                | Stage::Starting { .. }
                | Stage::ReplacingWorkers { .. }
                | Stage::Growing,
                _,
            ) if self.phase != Phase::Running => {
                self.end_operation(name, Err((503, UNAVAILABLE.to_owned())), cx);
            }
            (Stage::WindingDown { .. }, _) => return self.continue_wind_down(name, cx),
            (Stage::ReplacingWorkers { .. }, _) => return self.continue_workers(name, cx),
            (Stage::Stopping { next }, _) if has_stopped => {
                let next = next.clone();
                self.release(name, next, cx);
            }
            (Stage::Growing, _) if app.hold.is_some() => {}
            (Stage::Starting { next, healthy_since, .. }, Some(pool)) if pool.registry.is_healthy() => {
                let due = *healthy_since.get_or_insert(now) + PROBATION;
                if now < due {
                    return Some(due);
                }
                let next = next.clone();
                self.commit(name, next, cx);
            }
            (Stage::Starting { patient_until, healthy_since, .. }, Some(pool)) => {
                *healthy_since = None;
                if now < *patient_until {
                    return Some(*patient_until);
                }
                let why = format!(
                    "Version {} of {name} did not become healthy, so version {} stays active: {}",
                    pool.number(),
                    app.history.active.number,
                    pool.registry.failure()?
                );
                operation.stage = Stage::Failing { why };
                self.retire(id, now);
            }
            (Stage::Failing { why }, _) if have_new_processes_ended => {
                let advice = match operation.order {
                    Order::Deploy(_) => "; any other changes to the file were applied",
                    Order::Rollback | Order::RollbackTo(_) if app.history.previous.len() > 1 => {
                        "; `rollback --to` selects another version"
                    }
                    _ => "",
                };
                let why = format!("{why}{advice}");
                self.end_operation(name, Err((422, why)), cx);
            }
            (Stage::Growing, Some(pool)) if pool.registry.is_healthy() => match operation.order {
                Order::Deploy(_) => self.check_workers_last(name, cx),
                _ => self.end_operation(name, Ok(()), cx),
            },
            (Stage::Growing, Some(pool)) if pool.host_calls == 0 => {
                let why = format!("Not all replicas of {name} are healthy: {}", pool.registry.failure()?);
                self.end_operation(name, Err((422, why)), cx);
            }
            _ => {}
        }
        None
    }

    /// Ends an application's operation, if it has one, and responds to the client that requested it. Status 422 means that
    /// replicas or workers have failed, and such a response includes their output.
    pub(super) fn end_operation(&mut self, name: &str, outcome: Result<(), Refusal>, cx: &mut impl Context) {
        let Some(Operation { order, requester, output, .. }) = self.app_mut(name).operation.take() else {
            return;
        };
        let app = self.app_mut(name);
        if app.hold == Some(Hold::Operation) {
            app.hold = outcome.is_err().then_some(Hold::Cleanup);
        }
        if !self.is_stopping {
            self.apply_history(name, cx);
        }
        self.app_mut(name).last_failure = outcome.as_ref().err().map(|(_, why)| why.clone());
        let app = &self.apps[name];
        if let Err((status, why)) = outcome {
            log(self.config.logs.warn, "", &why);
            return match status {
                422 => self.send_failure(name, &why, output, requester, cx),
                _ => requester.respond(status, error_body(&why), cx),
            };
        }
        let message = match (order, &app.history.canary) {
            (Order::Scale(1), _) => format!("{name} has 1 replica"),
            (Order::Scale(count), _) => format!("{name} has {count} replicas"),
            (Order::Restart, _) => format!("version {} of {name} was restarted", app.history.active.number),
            (Order::Abort, _) => format!(
                "the canary was stopped, and version {} of {name} is active",
                app.history.active.number
            ),
            (_, Some(canary)) => format!(
                "version {} of {name} is a canary with {}% of the traffic",
                canary.version.number,
                canary.percent()
            ),
            (_, None) => format!("version {} of {name} is active", app.history.active.number),
        };
        log(self.config.logs.inform, "", &message);
        let is_finishing = app.pools.iter().any(|id| self.pools[id].is_finishing_work());
        requester.respond(200, success_body(&message, app, is_finishing), cx);
    }
}

/// Returns the reason why a version cannot have this many replicas, or `None` if it can. This must be checked before the number
/// is saved: later deploys use the saved number too, so a number that is too high would make all of them fail.
fn scale_problem(config: &Config, replicas: usize) -> Option<String> {
    let (option, max) = match (&config.balancing.algorithm, &config.replicas.driver) {
        (Algorithm::Slots512(_), _) if replicas > hash_ring::RING_REPLICAS_MAX => {
            ("ring", hash_ring::RING_REPLICAS_MAX)
        }
        (_, Driver::Process { ports: (first, last), .. }) if !config.replicas.driver.has_sockets() => {
            ("replica-ports", usize::from(last - first) + 1)
        }
        _ => return None,
    };
    (replicas > max).then(|| format!("The option {option} allows at most {max} replicas"))
}

fn success_body(message: &str, app: &App, is_finishing: bool) -> String {
    let mut body =
        json!({ "message": message, "status": "successful", "version": app.history.active.number });
    if is_finishing {
        body["note"] =
            "the old version is still finishing its work; `balancer status` and the log will report \
                        any process that is killed and any request that is interrupted"
                .into();
    }
    format!("{body}\n")
}
