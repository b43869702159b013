//! Recovery: rebuilds the store from snapshots and log records.

use super::record::{self, Record};
use super::{DATA_CORE, SCHEDULES_CORE, Store};
use crate::config::Workers;
use crate::data::{DataId, ids};
use crate::functions::{Function, FunctionSettings};
use crate::message::Cx;
use crate::tasks::{Attempt, Call, CallOptions, LastAttempt, Links, Outcome, TaskOutput, TaskResult, Times};
use crate::uuid::{Uuid, UuidMap};
use machine::{Blob, Instant, Recovered, WallTime};
use std::sync::Arc;

/// The contents of optional records, kept until the `Task` or `Ended` record that follows them is read. A crash can lose that main record
/// but keep the optional records. A later main record with the same task ID could then pick up these leftovers. `Links` and `Cause` records
/// are therefore applied only if their timestamp matches that of the main record. `Options` and `Output` records have no timestamp, so
/// [`Store::on_ready`] overrides their leftovers with empty records.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    options: UuidMap<(CallOptions, Arc<[DataId]>)>,
    links: UuidMap<(u64, Arc<Links>)>,
    outputs: UuidMap<(TaskOutput, Arc<[DataId]>)>,
    causes: UuidMap<(u64, Uuid)>,
}

impl Recovery {
    fn call(&mut self, id: Uuid, accepted: u64, function: Uuid, timeout_ms: u32, payload: &[u8]) -> Call {
        let (options, data) = self.options.remove(&id).unwrap_or_default();
        let links = self.links.remove(&id).and_then(|(time, links)| (time == accepted).then_some(links));
        Call { function, payload: Blob::from(payload.to_vec()), timeout_ms, options, data, links }
    }

    fn result(&mut self, id: Uuid, at: u64, outcome: Outcome, value: &[u8]) -> TaskResult {
        let (output, data) = self.outputs.remove(&id).unwrap_or_default();
        let cause = self.causes.remove(&id).and_then(|(time, cause)| (time == at).then(|| cause.into()));
        TaskResult { outcome, value: Blob::from(value.to_vec()), at, output, data, cause }
    }
}

impl Store {
    /// Applies a recovered record. Each core reads the logs of all cores and keeps the tasks that it now owns, because
    /// a task's owner changes when the number of cores changes. Every core recovers all functions. Applying a record
    /// twice has no further effect.
    pub(crate) fn recover(&mut self, stored: Recovered<'_>) {
        let (Recovered::SnapshotPart(bytes) | Recovered::Record(bytes)) = stored;
        if matches!(stored, Recovered::Record(_)) {
            self.snapshot.recovered_bytes += bytes.len() as u64;
        }
        let Ok(record) = record::read(bytes) else { return };
        let is_own = |id| self.ownership.owner(id) == self.core;
        let tasks = &mut self.tasks;
        match record {
            Record::Function { id, name, code } => {
                let code = Blob::from(code.to_vec());
                self.functions
                    .add(id, Function::new(name, "", code, FunctionSettings::default(), Instant::ZERO));
            }
            Record::Settings { id, settings } => {
                if let Ok(settings) = FunctionSettings::from_bytes(settings)
                    && let Some(function) = self.functions.remove(id)
                {
                    self.functions.add(id, Function { settings, ..function });
                }
            }
            Record::LimitedStart { name, at } => {
                if self.ownership.owner_of_key(&name.to_le_bytes()) == self.core {
                    self.permits.semaphores.recover_start(name, at);
                }
            }
            Record::Task { id, function, timeout_ms, accepted, key, payload } => {
                if is_own(id) {
                    let call = self.recovery.call(id, accepted, function, timeout_ms, payload);
                    tasks.recover_task(id, call, accepted);
                    // A crash may have lost the `Revoked` record that follows.
                    if self.revoked_ids.contains(id, WallTime::from_micros(accepted)) {
                        tasks.mark_revoked(id);
                    }
                }
                if !key.is_empty() && self.ownership.owner_of_key(key) == self.core {
                    self.idempotency_keys.put(key, id, WallTime::from_micros(accepted));
                }
            }
            Record::Ended { id, outcome, at, times, attempts, value } => {
                let accepted = tasks.find(id).map_or(at, |(task, _)| task.times.accepted);
                let result = self.recovery.result(id, at, outcome, value);
                self.reservations.remove(id);
                tasks.recover_end(id, result, Times { accepted, ..times }, attempts);
            }
            Record::Sent { id, attempt } => tasks.recover_attempt(id, attempt, None),
            Record::Reserved { id } => self.reservations.recover(id),
            Record::Unreserved { id } => self.reservations.remove(id),
            Record::Returned { id, attempt } => tasks.release_number(Attempt { task: id, number: attempt }),
            Record::Lost { id, attempts } => tasks.recover_attempt(id, attempts, Some(attempts)),
            Record::Retried { id } => drop(tasks.retry(id)),
            Record::Removed { id } => {
                tasks.remove(id);
                self.functions.remove(id);
            }
            Record::Key { id, at, key } => {
                if self.ownership.owner_of_key(key) == self.core {
                    self.idempotency_keys.put(key, id, WallTime::from_micros(at));
                }
            }
            Record::Output { id, output, traceback, error, data } if is_own(id) => {
                let [output, traceback, error] = [output, traceback, error].map(Box::from);
                self.recovery.outputs.insert(id, (TaskOutput { output, traceback, error }, ids(data)));
            }
            Record::Options { id, options, data } if is_own(id) => {
                self.recovery.options.insert(id, (options, ids(data)));
            }
            Record::LongDelay { id, delay_ms } => {
                if let Some((options, _)) = self.recovery.options.get_mut(&id) {
                    options.delay_ms = delay_ms;
                }
            }
            Record::MoreOptions { id, expires_ms, ignores_result } => {
                if let Some((options, _)) = self.recovery.options.get_mut(&id) {
                    *options = CallOptions { expires_ms, ignores_result, ..*options };
                }
            }
            Record::Revoked { id } => _ = tasks.mark_revoked(id),
            Record::RevokedEarly { id, at } => {
                if is_own(id) {
                    self.revoked_ids.add(id, WallTime::from_micros(at));
                }
            }
            Record::LastError { id, error } => _ = tasks.set_last_error(id, error),
            Record::QualifiedName { id, name } => {
                if let Some(function) = self.functions.remove(id) {
                    self.functions.add(id, Function { qualified_name: name.into(), ..function });
                }
            }
            Record::Links { id, accepted, links } if is_own(id) => {
                self.recovery
                    .links
                    .extend(Links::from_bytes(links).map(|links| (id, (accepted, Arc::new(links)))));
            }
            Record::Cause { id, at, cause } if is_own(id) => {
                self.recovery.causes.insert(id, (at, cause));
            }
            Record::Output { .. } | Record::Options { .. } | Record::Links { .. } | Record::Cause { .. } => {}
            Record::LeftGroup { id } => tasks.leave_group(id),
            Record::RetryLater { id, retried, not_before } => tasks.recover_retry(id, retried, not_before),
            Record::Payload { id, payload } => tasks.replace_payload(id, payload),
            Record::Python { id, python } => self.functions.set_python(id, python),
            Record::Data { id, length, offset, bytes } => self.recover_data(id, length, offset, bytes),
            Record::DataRemoved { id } => self.data.remove(&id),
            Record::DataInFile { id, length } if self.core == DATA_CORE => {
                self.data.set_in_file(id, length as usize, Instant::ZERO)
            }
            Record::Schedule { app, name, revision, text } if self.core == SCHEDULES_CORE => {
                self.schedules.set(app, name, revision, text);
            }
            Record::DataInFile { .. } | Record::Schedule { .. } => {}
        }
    }

    /// Appends an empty record for each `Options` or `Output` record that has lost its main record. Empty leftovers are
    /// skipped, because otherwise every restart would append another empty record.
    fn override_leftovers(&mut self, cx: &mut impl Cx) {
        let Recovery { options, outputs, .. } = std::mem::take(&mut self.recovery);
        for (id, _) in options.into_iter().filter(|(_, leftover)| *leftover != Default::default()) {
            self.log.append(&Record::Options { id, options: CallOptions::default(), data: &[] }, None, cx);
        }
        for (id, _) in outputs.into_iter().filter(|(_, leftover)| *leftover != Default::default()) {
            self.log.append(
                &Record::Output { id, output: "", traceback: "", error: "", data: &[] },
                None,
                cx,
            );
        }
    }

    /// Finishes recovery and starts the service.
    pub(crate) fn on_ready(&mut self, cx: &mut impl Cx) {
        self.override_leftovers(cx);
        if matches!(self.config.workers, Workers::Local(_)) {
            for (task, _) in self.tasks.iter().filter(|(task, _)| task.last_attempt == LastAttempt::Sent) {
                self.report_interrupted(task.id, "the service was restarted");
            }
        }
        self.reservations.on_recovered(&mut self.tasks);
        self.tasks.start(cx.clocks());
        if matches!(self.config.workers, Workers::External(_)) {
            self.tasks.await_workers(self.config.limits.heartbeat_timeout, cx.clocks());
        }
        if self.functions.len() > 0 {
            self.worker_kinds.on_restart(cx.now());
        }
        self.distribute_data(cx);
        self.permits.semaphores.start(cx.clocks());
        self.count_earlier_leases();
        self.start_pipelines(cx);
    }
}
