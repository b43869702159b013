//! The step of an operation that replaces an application's workers, and checks that the new ones keep running.
//!
//! Old and new workers never run together, so the new ones can be tried only after the old ones have stopped. That happens once the new
//! replicas are healthy, and before the history is saved. If a new worker crashes, the operation fails like one whose replicas crash, and
//! the workers of the active version start again.
//!
//! A rollback is urgent, so its traffic moves without waiting for the tasks of the old workers. The first deploy of a new application has
//! no version to return to. Both therefore check the workers last, and only report a crash.

use super::applications::Hold;
use super::host_calls::Save;
use super::operation::{Order, Stage};
use super::{App, Controller, Phase, Pool};
use crate::config::{History, Role, Version};
use crate::message::Context;
use machine::Instant;
use std::time::Duration;

/// How long new workers must run without a crash. A worker may take seconds to load its code and to reach its queue.
const PROBATION: Duration = Duration::from_secs(5);

impl App {
    /// Returns the version whose workers should be running.
    pub(super) fn working_version(&self) -> Option<&Version> {
        let version = match self.operation.as_ref().map(|operation| (&operation.stage, &operation.workers_of))
        {
            Some((Stage::WindingDown { .. }, _) | (Stage::Failing { .. }, Some(_))) => return None,
            Some((_, Some(version))) => version,
            _ if self.hold.is_some() => return None,
            _ => &self.history.active,
        };
        self.has_workers(version).then_some(version)
    }

    fn has_workers(&self, version: &Version) -> bool {
        !version.code.workers.is_empty() && !version.is_incomplete && !self.configured.runs_nothing()
    }
}

impl Controller {
    /// Saves the history that results from an operation, after trying the new workers if it has any.
    pub(super) fn commit(&mut self, name: &str, next: History, cx: &mut impl Context) {
        let app = self.app_mut(name);
        let has_workers = app.has_workers(&next.active);
        let operation = app.operation_mut();
        let is_tried = matches!(operation.order, Order::Deploy(None) | Order::Restart | Order::Promote);
        if !has_workers || !is_tried || operation.workers_of.is_some() {
            operation.stage = Stage::Committing;
            let requester = Some(operation.requester);
            return self.save(Save { app: name.into(), history: next, requester }, cx);
        }
        operation.output.version = Some(next.active.number);
        operation.workers_of = Some(next.active.clone());
        operation.stage = Stage::ReplacingWorkers { next: Some(next), started_at: None };
        // After a restart, the new workers have the same version as the old ones.
        for id in self.apps[name].pools.clone() {
            if matches!(self.pools[&id].config.role, Role::Worker(_)) {
                self.retire(id, cx.now());
            }
        }
        self.apply_history(name, cx);
    }

    /// Ends an operation whose version has become active, once its workers have passed their probation.
    pub(super) fn check_workers_last(&mut self, name: &str, cx: &mut impl Context) {
        let app = &self.apps[name];
        if self.phase != Phase::Running || !app.has_workers(&app.history.active) {
            return self.end_operation(name, Ok(()), cx);
        }
        let app = self.app_mut(name);
        app.hold.take_if(|hold| *hold == Hold::Operation);
        app.operation_mut().stage = Stage::ReplacingWorkers { next: None, started_at: None };
        self.apply_history(name, cx);
    }

    /// Returns the pools of an application's workers, including those that are stopping.
    pub(super) fn workers<'a>(&'a self, app: &'a App) -> impl Iterator<Item = &'a Pool> {
        app.pools.iter().map(|id| &*self.pools[id]).filter(|pool| matches!(pool.config.role, Role::Worker(_)))
    }

    /// Continues [`Stage::ReplacingWorkers`]. Returns the time at which this method must be called again.
    pub(super) fn continue_workers(&mut self, name: &str, cx: &mut impl Context) -> Option<Instant> {
        let app = &self.apps[name];
        let current = || self.workers(app).filter(|pool| !pool.registry.is_retiring());
        let crash = current().find_map(|pool| pool.crash.clone());
        let has_started = current().next().is_some() || app.working_version().is_none();
        let active = app.history.active.number;

        let operation = self.apps.get_mut(name)?.operation.as_mut()?;
        let Stage::ReplacingWorkers { next, started_at } = &mut operation.stage else { return None };
        // The new replicas may crash during the wait for the old workers.
        let candidate = operation.candidate.filter(|_| next.is_some());
        if let Some(failure) = crash.or_else(|| self.pools[&candidate?].registry.failure()) {
            let Some(next) = next else {
                let why = format!("Version {active} of {name} is active, but {failure}");
                self.end_operation(name, Err((422, why)), cx);
                return None;
            };
            let number = next.active.number;
            let why = format!(
                "Version {number} of {name} did not keep running, so version {active} stays active: {failure}"
            );
            operation.stage = Stage::Failing { why };
            candidate.into_iter().for_each(|id| self.retire(id, cx.now()));
            self.apply_history(name, cx);
        } else if has_started {
            let due = *started_at.get_or_insert(cx.now()) + PROBATION;
            if cx.now() < due {
                return Some(due);
            }
            match next.clone() {
                Some(next) => self.commit(name, next, cx),
                None => self.end_operation(name, Ok(()), cx),
            }
        }
        None
    }
}
