//! The processes of an application that serve no requests: its workers and its release command.
//!
//! Each has a pool of its own with one process, so it is started, stopped, restarted and logged like a replica. It counts as healthy once it
//! has run for [`SETTLING_TIME`].

use super::applications::Hold;
use super::operation::Stage;
use super::{App, Controller, Phase, Pool, log};
use crate::config::{Driver, HealthCheck, Role, Settings, Version, Words};
use crate::health::CheckFailure;
use crate::message::Context;
use crate::replica_id::{PoolId, ReplicaInstance};
use crate::replicas::ReplicaState;
use machine::{ChildEvent, Instant};
use std::time::Duration;

/// A process that exits sooner has failed to start, so it is restarted with a growing delay.
const SETTLING_TIME: Duration = Duration::from_secs(1);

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

    /// Records how the release command has ended, and keeps it from being restarted.
    pub(super) fn end_release(&mut self, event: &ChildEvent, now: Instant) {
        if self.settings.role == Role::Release && !self.registry.is_retiring() {
            self.release_outcome = match event {
                ChildEvent::Exited(0) => Ok(()),
                ChildEvent::Exited(status) => Err(format!("exited with status {status}")),
                ChildEvent::Killed(signal) => Err(format!("was ended by signal {signal}")),
                ChildEvent::Unstarted(why) => Err(format!("could not be started: {why}")),
                ChildEvent::Started { .. } => return,
            };
            self.registry.forget_all();
            self.registry.retire(Duration::ZERO, now);
        }
    }
}

fn job_settings(app: &App, version: &Version, role: Role, driver: Driver) -> Settings {
    let mut settings = app.settings_of(version);
    settings.role = role;
    settings.config.driver = driver;
    settings.config.replicas = 1;
    settings.config.health.check = HealthCheck::Connect;
    settings.config.timeouts.start = settings.config.timeouts.start.max(2 * SETTLING_TIME);
    if let (Role::Worker(_), Some(timeout)) = (role, settings.worker_stop) {
        settings.config.timeouts.stop = timeout;
    }
    settings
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
        let settings = job_settings(app, version, role, Driver::Process { command, ports: (0, 0) });
        let id = self.open_pool(&app.configured.name, Some(version.clone()), settings, imported, cx);
        app.pools.push(id);
        id
    }

    /// Returns the pools of the active version's workers, and opens the missing ones. They start only after all earlier workers have
    /// stopped, because a scheduler such as Celery beat must not run twice.
    pub(super) fn provide_workers(&mut self, app: &mut App, cx: &mut impl Context) -> Vec<PoolId> {
        let version = app.history.active.clone();
        if app.hold.is_some() || version.is_incomplete || app.configured.runs_nothing() {
            return Vec::new();
        }
        let workers =
            app.pools.iter().copied().filter(|id| matches!(self.pools[id].settings.role, Role::Worker(_)));
        let (mut current, earlier): (Vec<PoolId>, Vec<PoolId>) = workers.partition(|id| {
            self.pools[id].number() == version.number && !self.pools[id].registry.is_retiring()
        });
        // A reload may have changed how the running workers are to be stopped.
        for id in &current {
            if let Some(pool) = self.pool_mut(*id) {
                let driver = pool.settings.config.driver.clone();
                pool.reload(job_settings(app, &version, pool.settings.role, driver), cx.now());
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
        let command = app.configured.settings.lifecycle.release_command.clone();
        if let Some(command) = command.filter(|_| !app.history.has_deploys() && !version.is_incomplete) {
            app.hold =
                Some(Hold::FirstRelease(self.open_job(&mut app, &version, Role::Release, command, &[], cx)));
        }
        self.apps.insert(name, app);
    }

    /// Handles the pool of a worker or a release command that has closed. Its output is complete by then.
    pub(super) fn on_job_closed(&mut self, id: PoolId, pool: Pool, cx: &mut impl Context) {
        let name = &*pool.app;
        let Some(app) = self.apps.get_mut(name).filter(|_| !self.is_stopping) else { return };
        let failure =
            pool.release_outcome.as_ref().err().map(|why| format!("The release command of {name} {why}"));
        if app.hold.take_if(|hold| *hold == Hold::FirstRelease(id)).is_some() {
            if let Some(why) = failure {
                let why = format!(
                    "{why}, so the application is not started; see `balancer logs {name}`, and deploy again"
                );
                (app.history.active.is_incomplete, app.has_failed_release) = (true, true);
                app.last_failure = Some(why.clone());
                match app.operation {
                    Some(_) => self.end_operation(name, Err((422, why)), cx),
                    None => log(self.settings.config.warn, "", &why),
                }
            }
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
                None => self.start_candidate(name, next, cx),
            };
        }
        self.apply_history(name, cx);
    }
}
