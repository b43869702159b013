//! The processes of an application that serve no requests: its workers and its release command.
//!
//! Each has a pool of its own with one process, so it is started, stopped, restarted and logged like a replica. It counts as healthy once it
//! has run for [`SETTLING_TIME`].

use super::applications::{Hold, ReleaseAttempt};
use super::host_calls::Save;
use super::operation::Stage;
use super::{App, Controller, Phase, Pool, log};
use crate::config::{Config, Driver, HealthCheck, PendingRelease, Role, Version, Words};
use crate::health::CheckFailure;
use crate::message::Context;
use crate::replica_id::{PoolId, ReplicaInstance};
use crate::replicas::ReplicaState;
use machine::{ChildEvent, ChildId, Instant};
use std::time::Duration;

/// A process that exits sooner has failed to start, so it is restarted with a growing delay.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// The delay after a failed first release, whose database may still be starting. It doubles with each failure, up to [`RETRY_MAX`].
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);

impl Pool {
    /// Takes the place of a health check.
    pub(super) fn check_job(&mut self, instance: ReplicaInstance, now: Instant) {
        let is_settling = self.registry.replica_of_run(instance.id).is_some_and(|replica| {
            matches!(replica.state, ReplicaState::Starting { .. })
                && (replica.child.is_none() || now.since(replica.since) < SETTLING_TIME)
        });
        let outcome = if is_settling { Err(CheckFailure::DidNot("settle yet".into())) } else { Ok(()) };
        self.registry.on_checked(instance, outcome, now);
    }

    /// Handles the end of a process. Status 0 is no crash, because some workers exit whenever their queue is empty.
    pub(super) fn on_child(&mut self, child: ChildId, event: &ChildEvent, now: Instant) {
        self.end_release(event, now);
        self.registry.on_child(child, event, now);
        let is_crash = !matches!(event, ChildEvent::Exited(0));
        if is_crash && matches!(self.config.role, Role::Worker(_)) && self.crash.is_none() {
            self.crash = self.registry.failure();
        }
    }

    /// Records how the release command has ended, and keeps it from being restarted.
    fn end_release(&mut self, event: &ChildEvent, now: Instant) {
        if self.config.role == Role::Release && !self.registry.is_retiring() {
            self.release_outcome = match event {
                ChildEvent::Exited(0) => Ok(()),
                ChildEvent::Exited(status) => Err(format!("exited with status {status}")),
                ChildEvent::Killed(signal) => Err(format!("was ended by signal {signal}")),
                ChildEvent::Unstarted(why) => Err(format!("could not be started: {why}")),
                ChildEvent::Stopped(cause) => Err(format!("was stopped: {cause}")),
                ChildEvent::Started { .. } => return,
            };
            self.registry.forget_all();
            self.registry.retire(now);
        }
    }
}

fn job_config(app: &App, version: &Version, role: Role, driver: Driver) -> Config {
    let mut config = app.config_of(version);
    config.role = role;
    config.replicas.driver = driver;
    config.replicas.count = 1;
    config.health.check = HealthCheck::Connect;
    config.timeouts.start = config.timeouts.start.max(2 * SETTLING_TIME);
    if let Role::Worker(_) = role {
        config.timeouts.stop = config.timeouts.worker_stop;
    }
    config
}

impl Controller {
    /// Opens the pool of a worker or a release command. `imported` is its state from before a hot upgrade.
    pub(super) fn open_job(
        &mut self,
        app: &mut App,
        version: &Version,
        role: Role,
        command: Words,
        imported: &[u8],
        cx: &mut impl Context,
    ) -> PoolId {
        let config = job_config(app, version, role, Driver::Process { command, ports: (0, 0) });
        let id = self.open_pool(&app.configured.name, Some(version.clone()), config, imported, cx);
        app.pools.push(id);
        id
    }

    /// Returns the pools of the workers that should run, and opens the missing ones. They start only after all earlier workers have
    /// stopped, because a scheduler such as Celery beat must not run twice.
    pub(super) fn provide_workers(&mut self, app: &mut App, cx: &mut impl Context) -> Vec<PoolId> {
        let Some(version) = app.working_version().cloned() else { return Vec::new() };
        let workers =
            app.pools.iter().copied().filter(|id| matches!(self.pools[id].config.role, Role::Worker(_)));
        let (mut current, earlier): (Vec<PoolId>, Vec<PoolId>) = workers.partition(|id| {
            self.pools[id].number() == version.number && !self.pools[id].registry.is_retiring()
        });
        // A reload may have changed how the running workers are to be stopped.
        for id in &current {
            if let Some(pool) = self.pool_mut(*id) {
                let driver = pool.config.replicas.driver.clone();
                pool.reload(job_config(app, &version, pool.config.role, driver), cx.now());
            }
        }
        if current.is_empty() && earlier.is_empty() && self.phase == Phase::Running {
            for (index, command) in version.code.workers.iter().enumerate() {
                current.push(self.open_job(app, &version, Role::Worker(index), command.clone(), &[], cx));
            }
        }
        current
    }

    /// Runs the release command for a version that was created from the configuration without a deploy. Requests wait until it has ended.
    pub(super) fn begin_first_release(&mut self, name: &str, cx: &mut impl Context) {
        let Some((name, mut app)) = self.apps.remove_entry(name) else { return };
        let version = app.history.active.clone();
        let command = app.configured.config.lifecycle.release_command.clone();
        if let Some(command) = command.filter(|_| !app.history.has_deploys() && !version.is_incomplete) {
            app.history.active.pending_release = Some(PendingRelease::Repeated(command.clone()));
            let id = self.open_job(&mut app, &version, Role::Release, command, &[], cx);
            app.hold = Some(Hold::FirstRelease(id));
            app.release_attempt = Some(ReleaseAttempt::Running(id));
        }
        self.apps.insert(name, app);
    }

    /// Repeats a failed first release, or starts its version after a success, if `id` is the application's active pool. Requests do not
    /// wait for a repetition, but a deploy does. Returns the time at which this method must be called again.
    pub(super) fn retry_first_release(
        &mut self,
        name: &str,
        id: PoolId,
        cx: &mut impl Context,
    ) -> Option<Instant> {
        let app = self.apps.get(name).filter(|app| {
            app.active == id && app.history.active.pending_release.is_some() && app.operation.is_none()
        })?;
        match (app.release_attempt?, self.phase) {
            (ReleaseAttempt::Succeeded, Phase::Running | Phase::Upgrading) if !self.is_stopping => {
                self.complete_first_version(name, cx);
            }
            (ReleaseAttempt::Due(at), Phase::Running) if at > cx.now() => return Some(at),
            (ReleaseAttempt::Due(_), Phase::Running)
                if self.has_stopped_enough(name) && !app.configured.runs_nothing() =>
            {
                let command = app.history.active.repeated_release()?.clone();
                let version = app.history.active.clone();
                let (name, mut app) = self.apps.remove_entry(name)?;
                let job = self.open_job(&mut app, &version, Role::Release, command, &[], cx);
                app.release_attempt = Some(ReleaseAttempt::Running(job));
                self.apps.insert(name, app);
            }
            _ => {}
        }
        None
    }

    /// Saves a change to the first version. Until the first deploy, each start creates that version anew.
    fn save_first_version(&mut self, name: &str, cx: &mut impl Context) {
        let history = self.app_mut(name).history.clone();
        if history.has_deploys() {
            self.save(Save { app: name.into(), history, requester: None }, cx);
        }
    }

    fn complete_first_version(&mut self, name: &str, cx: &mut impl Context) {
        let app = self.app_mut(name);
        app.history.active.is_incomplete = false;
        app.history.active.pending_release = None;
        app.release_attempt = None;
        app.last_failure = None;
        app.failed_releases = 0;
        let unused = app.active;
        self.save_first_version(name, cx);
        self.retire(unused, cx.now());
        log(self.config.logs.inform, name, "the application is starting");
        self.apply_history(name, cx);
    }

    /// Handles the end of the first version's release command. `is_held` is true for the first attempt.
    fn on_first_release_ended(&mut self, pool: &Pool, is_held: bool, cx: &mut impl Context) {
        let name = &*pool.app;
        let app = self.app_mut(name);
        let is_aborted = app.release_attempt.take().is_none();
        match &pool.release_outcome {
            Ok(()) if is_held => app.history.active.pending_release = None,
            Ok(()) => app.release_attempt = Some(ReleaseAttempt::Succeeded),
            Err(why) => {
                let advice =
                    if is_aborted { "deploy it" } else { "the command is repeated until it succeeds" };
                let why = format!(
                    "The release command of {name} {why}, so the application is not started (see `balancer logs {name}`); {advice}"
                );
                let delay = RETRY_MAX.min(RETRY_FIRST * 2u32.saturating_pow(app.failed_releases));
                app.release_attempt = (!is_aborted).then(|| ReleaseAttempt::Due(cx.now() + delay));
                app.failed_releases += 1;
                app.history.active.is_incomplete = true;
                let is_new = app.last_failure.replace(why.clone()).as_ref() != Some(&why);
                if is_held && app.operation.is_some() {
                    self.end_operation(name, Err((422, why)), cx);
                } else if is_new {
                    log(self.config.logs.warn, "", &why);
                }
            }
        }
    }

    /// Stops the first version's release command, and its repetitions.
    pub(super) fn abort_first_release(&mut self, name: &str, cx: &mut impl Context) {
        let app = self.app_mut(name);
        app.last_failure = Some(format!(
            "The release command of {name} was stopped, so the application is not started; deploy it"
        ));
        if let Some(ReleaseAttempt::Running(id)) = app.release_attempt.take() {
            self.retire(id, cx.now());
        }
        self.cancel_first_release(name, cx);
    }

    fn cancel_first_release(&mut self, name: &str, cx: &mut impl Context) {
        if self.app_mut(name).history.active.cancel_release() {
            self.save_first_version(name, cx);
        }
    }

    /// Handles the pool of a worker or a release command that has closed. Its output is complete by then.
    pub(super) fn on_job_closed(&mut self, id: PoolId, pool: Pool, cx: &mut impl Context) {
        let name = &*pool.app;
        let Some(app) = self.apps.get_mut(name).filter(|_| !self.is_stopping) else { return };
        let failure =
            pool.release_outcome.as_ref().err().map(|why| format!("The release command of {name} {why}"));
        let is_held = app.hold.take_if(|hold| *hold == Hold::FirstRelease(id)).is_some();
        if is_held || app.release_attempt == Some(ReleaseAttempt::Running(id)) {
            self.on_first_release_ended(&pool, is_held, cx);
        } else if let Some(operation) =
            app.operation.as_mut().filter(|operation| operation.candidate == Some(id))
            && let Stage::Releasing { next } = &operation.stage
        {
            let next = next.clone();
            operation.candidate = None;
            return match failure {
                Some(why) => {
                    let why = format!("{why}, so version {} stays active", app.history.active.number);
                    self.end_operation(name, Err((422, why)), cx)
                }
                None => {
                    // Older migrations must not follow these, even if the deploy fails later.
                    self.cancel_first_release(name, cx);
                    self.start_candidate(name, next, cx);
                }
            };
        }
        self.apply_history(name, cx);
    }
}
