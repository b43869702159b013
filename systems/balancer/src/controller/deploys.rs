//! Deploys, rollbacks and the other operations that change an application's [`History`], the saved record of its versions and its number of
//! replicas.
//!
//! An operation computes the next history. If that history has a version that is not running, the version starts as a
//! *candidate*, without traffic. The history is saved once the candidate is healthy, and only then does the traffic move. If
//! the balancer is killed at any point, it therefore restarts with either the old version or a new version that was healthy. An
//! application has at most one operation at a time.

use super::applications::Refusal;
use super::host_calls::Save;
use super::operation::{Operation, Order, Stage};
use super::reloads::WaitingDeploy;
use super::{App, Controller, Phase, log};
use crate::balancing::{Algorithm, hash_ring};
use crate::config::{Canary, Config, Driver, HealthCheck, History, OutputQuery, Scale, Version};
use crate::control::{Requester, error_body};
use crate::message::Context;
use crate::replica_id::PoolId;
use crate::routing::Route;
use machine::Instant;
use serde_json::json;
use std::time::Duration;

/// How long all replicas of a candidate must stay healthy before the candidate gets traffic. This delay exposes a program that
/// opens its port and then crashes later in its start-up.
const PROBATION: Duration = Duration::from_millis(500);

/// The response to a failed operation includes up to this many lines of the replicas' output.
const FAILURE_LINES: usize = 100;

const UNAVAILABLE: &str = "The balancer is being upgraded or stopped: repeat the command";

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
        if let Some(operation) = &app.operation {
            let running = operation.name();
            if order != Order::Abort || !matches!(operation.stage, Stage::Starting { .. }) {
                return Err((409, format!("Another {running} of {name} is in progress")));
            }
            requester.respond(200, success_body(&format!("the {running} of {name} was aborted"), app), cx);
            self.end_operation(name, Err((409, format!("The {running} of {name} was aborted"))), cx);
            return Ok(());
        }
        if matches!(order, Order::Deploy(_)) && app.configured.only_redirects() {
            requester.respond(
                200,
                success_body(&format!("{name} only redirects, so it needs no new version"), app),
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
        let mut operation = Operation { order, requester, stage: Stage::Committing, candidate: None, output };
        let save = |history| Save { app: name.into(), history, requester: Some(requester) };
        match order {
            Order::Deploy(_) if is_new && !app.history.has_deploys() => {
                operation.stage = Stage::Growing;
                self.changed.insert(app.active);
            }
            Order::Deploy(_) => {
                self.save(save(History { last_number: next.last_number, ..app.history.clone() }), cx);
                operation.stage = Stage::Reserving { next };
            }
            Order::Rollback if app.history.canary.is_none() => {
                self.start_candidate(name, &mut operation, next, cx)
            }
            Order::RollbackTo(_) => self.start_candidate(name, &mut operation, next, cx),
            Order::Rollback | Order::Promote | Order::Abort | Order::Scale(_) => self.save(save(next), cx),
        }
        self.app_mut(name).operation = Some(operation);
        Ok(())
    }

    fn next_history(&self, app: &App, order: Order, cx: &impl Context) -> Result<History, Refusal> {
        let name = &app.configured.name;
        let lacks = |what: &str| (409, format!("{name} has no {what}"));
        let mut next = app.history.clone();
        match order {
            Order::Deploy(share) => {
                if let Some(problem) = &app.configured.problem {
                    return Err((400, problem.to_string()));
                }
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
                if let Some(why) = scale_problem(&self.pools[&app.active].settings.config, replicas) {
                    return Err((400, why));
                }
                next.scale = Some(Scale { replicas, configured: app.configured.settings.config.replicas })
            }
        }
        Ok(next)
    }

    fn app_mut(&mut self, name: &str) -> &mut App {
        self.apps.get_mut(name).expect("an operation ends before its application is removed")
    }

    fn start_candidate(
        &mut self,
        name: &str,
        operation: &mut Operation,
        next: History,
        cx: &mut impl Context,
    ) {
        let app = &self.apps[name];
        let version = next.canary.as_ref().map_or(&next.active, |canary| &canary.version).clone();
        let mut settings = app.settings_of(&version);
        settings.config.replicas = settings.config.replicas.max(1);
        // Some gRPC servers reset every request that is not a gRPC call. If no health check path is configured, an HTTP/2
        // candidate therefore only has to send its connection preface, whereas an HTTP/1.1 candidate must answer a request.
        settings.checks_http2_preface = settings.replica_http2;
        if version.health_check == HealthCheck::Connect && !settings.replica_http2 {
            settings.config.health.check = first_request(&app.configured.route);
        }
        // Frameworks redirect a plain request to HTTPS before they run any code of the application, so a broken release would pass.
        let serves_https =
            !self.settings.https.hosts.is_empty() || !self.settings.config.trusted_proxies.is_empty();
        let expects_page = matches!(&settings.config.health.check,
            HealthCheck::Http { statuses, .. } if statuses.iter().any(|(first, _)| *first <= 200));
        settings.checks_as_https =
            serves_https && expects_page && settings.config.forwarded_headers.x_forwarded;
        let patience = if version.code.is_static() { settings.config.timeouts.start } else { Duration::ZERO };
        operation.output.version = Some(version.number);
        let id = self.open_pool(name, Some(version), settings, &[], cx);
        self.app_mut(name).pools.push(id);
        operation.candidate = Some(id);
        operation.stage = Stage::Starting { next, patient_until: cx.now() + patience, healthy_since: None };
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
                self.start_candidate(name, &mut operation, next, cx);
                None
            }
            (Ok(()), _) => match operation.order {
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
        let app = self.apps.get_mut(name)?;
        let operation =
            app.operation.as_mut().filter(|operation| operation.candidate.unwrap_or(app.active) == id)?;
        let now = cx.now();
        match (&mut operation.stage, self.pools.get(&id)) {
            (Stage::Starting { .. } | Stage::Growing, _) if self.phase != Phase::Running => {
                self.end_operation(name, Err((503, UNAVAILABLE.to_owned())), cx);
            }
            (Stage::Starting { next, healthy_since, .. }, Some(pool)) if pool.registry.is_healthy() => {
                let due = *healthy_since.get_or_insert(now) + PROBATION;
                if now < due {
                    return Some(due);
                }
                let save =
                    Save { app: name.into(), history: next.clone(), requester: Some(operation.requester) };
                operation.stage = Stage::Committing;
                self.save(save, cx);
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
            (Stage::Failing { why }, None) => {
                let advice = match operation.order {
                    Order::Deploy(_) => "; any other changes to the file were applied",
                    _ if app.history.previous.len() > 1 => "; `rollback --to` selects another version",
                    _ => "",
                };
                let why = format!("{why}{advice}");
                self.end_operation(name, Err((422, why)), cx);
            }
            (Stage::Growing, Some(pool)) if pool.registry.is_healthy() => {
                self.end_operation(name, Ok(()), cx)
            }
            (Stage::Growing, Some(pool)) if pool.host_calls == 0 => {
                let why = format!("Not all replicas of {name} are healthy: {}", pool.registry.failure()?);
                self.end_operation(name, Err((422, why)), cx);
            }
            _ => {}
        }
        None
    }

    /// Ends an application's operation, if it has one, and responds to the client that requested it. Status 422 means that
    /// replicas did not become healthy, and such a response includes their output.
    pub(super) fn end_operation(&mut self, name: &str, outcome: Result<(), Refusal>, cx: &mut impl Context) {
        let Some(Operation { order, requester, output, .. }) = self.app_mut(name).operation.take() else {
            return;
        };
        if !self.is_stopping {
            self.apply_history(name, cx);
        }
        self.app_mut(name).last_failure = outcome.as_ref().err().map(|(_, why)| why.clone());
        let app = &self.apps[name];
        if let Err((status, why)) = outcome {
            log(self.settings.config.warn, "", &why);
            return match status {
                422 => self.send_failure(name, &why, output, requester, cx),
                _ => requester.respond(status, error_body(&why), cx),
            };
        }
        let message = match (order, &app.history.canary) {
            (Order::Scale(1), _) => format!("{name} has 1 replica"),
            (Order::Scale(count), _) => format!("{name} has {count} replicas"),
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
        log(self.settings.config.inform, "", &message);
        requester.respond(200, success_body(&message, app), cx);
    }
}

/// Returns the reason why a version cannot have this many replicas, or `None` if it can. This must be checked before the number
/// is saved: later deploys use the saved number too, so a number that is too high would make all of them fail.
fn scale_problem(config: &Config, replicas: usize) -> Option<String> {
    let (option, max) = match (&config.algorithm, &config.driver) {
        (Algorithm::Slots512(_), _) if replicas > hash_ring::REPLICAS_MAX => {
            ("ring", hash_ring::REPLICAS_MAX)
        }
        (_, Driver::Process { ports: (first, last), .. }) if !config.driver.has_sockets() => {
            ("replica-ports", usize::from(last - first) + 1)
        }
        _ => return None,
    };
    (replicas > max).then(|| format!("The option {option} allows at most {max} replicas"))
}

fn success_body(message: &str, app: &App) -> String {
    format!(
        "{}\n",
        json!({ "message": message, "status": "successful", "version": app.history.active.number })
    )
}

/// Returns the health check for a candidate that has no configured health check path. The check sends a real request. It is not
/// enough that the candidate accepts connections, because servers such as gunicorn listen before they load the application.
fn first_request(route: &Route) -> HealthCheck {
    let prefix = if route.strips_path { "" } else { &route.path };
    let host = route.hosts.first().map(|host| host.replace('*', "www").into());
    HealthCheck::Http { path: format!("{prefix}/").into(), host, statuses: vec![(200, 499)] }
}
