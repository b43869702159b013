//! A *topic* is a feature with replicated state of its own, such as secrets or the member list. This module connects the topics to the log,
//! to snapshots, and to the life cycle of jobs.
//!
//! Operations and snapshot parts are stored as JSON. Their variants and fields must therefore keep their names, and a
//! new field needs a default. Applying an operation must be deterministic. See `node/upgrade.rs` before you add either.

use super::arrays::{Array, Arrays};
use super::definitions::{DefinitionChange, Definitions, DefinitionsPart};
use super::files::{Catalog, FileOperation, FilePart};
use super::origins::RecentOrigins;
use super::outbox::{Notification, Outbox, Totals};
use super::records::{Record, Records};
use super::runs::{Run, Runs};
use super::secrets::{Secret, Secrets};
use super::workers::{Registration, Workers};
use super::{AppliedEntry, ApplyResult, JobStore, Reply};
use crate::job::{Job, JobId, JobSpec};
use crate::lease::WorkerTimeout;
use crate::members::MemberList;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The highest feature level of this release. Level 1 adds longer timeouts for single attempts, the records of defined jobs, alarms, mail
/// and `@reboot`. Level 2 adds the rules for imported jobs, and the reports of hung jobs.
pub(crate) const LEVEL: u32 = 2;

/// The replicated state of each topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct Topics {
    pub(crate) files: Catalog,
    pub(super) origins: RecentOrigins,
    pub(crate) members: MemberList,
    pub(crate) workers: Workers,
    pub(crate) secrets: Secrets,
    pub(crate) outbox: Outbox,
    pub(super) runs: Runs,
    pub(super) arrays: Arrays,
    pub(super) definitions: Definitions,
    pub(crate) records: Records,
    pub(crate) level: u32,
    /// The attempts that tolerate a longer silence than their worker's timeout, each with its number.
    pub(super) timeouts: BTreeMap<JobId, (u32, WorkerTimeout)>,
    /// The nodes that have been reported as lost.
    pub(crate) lost_nodes: BTreeSet<u16>,
}

/// A change to the replicated state. New kinds of changes go here, because adding a variant to [`Change`](super::Change) would
/// break its stored format.
#[derive(Serialize, Deserialize, Clone, Debug)]
pub(crate) enum Operation {
    /// Submits an array, or a job with prerequisites, inputs or secrets.
    Submit {
        key: String,
        spec: Box<JobSpec>,
    },
    /// Replaces the member list. The client gets `reply` if the change takes effect.
    Members {
        list: MemberList,
        reply: serde_json::Value,
    },
    Register(Registration),
    SetSecret {
        name: String,
        sealed: String,
    },
    RemoveSecret {
        name: String,
    },
    TestWebhook,
    /// Removes a notification from the outbox.
    Notified {
        webhook: String,
        number: u64,
        is_delivered: bool,
    },
    File(FileOperation),
    CancelRun(JobId),
    RetryRun(JobId),
    Definitions(DefinitionChange),
    RaiseLevel(u32),
    /// Raises the level to 2. A node of level 1 would accept `RaiseLevel(2)`, and then apply entries differently. It stops at this entry,
    /// and prints the entry's name, which is therefore a message for the operator. The name is part of the stored format.
    #[serde(rename = "this data needs a newer release of scheduler (feature level 2)", alias = "Level2")]
    Level2,
    /// Like [`Change::Assigned`](super::Change::Assigned), with a timeout that replaces the worker's for this attempt.
    Assign {
        id: JobId,
        attempt: u32,
        worker: u16,
        boot_id: u64,
        why: String,
        timeout: WorkerTimeout,
    },
    /// A deadline of each of these runs has passed. Each has the reason why it is waiting.
    Alarm {
        now_ms: u64,
        runs: Vec<(JobId, Option<String>)>,
    },
    /// These runs of one job hang.
    Hung {
        runs: Vec<JobId>,
        why: String,
    },
    /// This attempt was started while the log could not be written, and the node has restarted since.
    Forgotten {
        id: JobId,
        attempt: u32,
    },
    SetLost {
        node: u16,
        name: String,
        is_lost: bool,
    },
    RestoreRecords(Vec<(String, VecDeque<Record>)>),
}

/// A part of a snapshot. A part is serialized in one step, during which the node does nothing else. A topic with a large state
/// should therefore split it into several parts.
#[derive(Serialize, Deserialize, Debug)]
pub(super) enum Part {
    Origins(RecentOrigins),
    Members(MemberList),
    Workers(Workers),
    Secret(Arc<Secret>),
    OutboxTotals(Totals),
    Notification(Arc<Notification>),
    File(FilePart),
    Run(Arc<Run>),
    Array(JobId, Arc<Array>),
    Definitions(DefinitionsPart),
    Level { level: u32, timeouts: Vec<(JobId, (u32, WorkerTimeout))>, lost_nodes: BTreeSet<u16> },
    Records(String, Arc<VecDeque<Record>>),
    // Like `Operation::Level2`, this part stops a node of level 1.
    Level2,
}

impl JobStore {
    /// Whether the features of level 1 are on.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.has_level(1)
    }

    /// Whether the features of this level are on.
    pub(crate) fn has_level(&self, level: u32) -> bool {
        self.topics.level >= level
    }

    pub(super) fn dispatch(&mut self, at: AppliedEntry, operation: Operation) -> Reply {
        match operation {
            Operation::Members { list, reply } => match self.topics.members.apply(&list) {
                true => Reply::ok(reply),
                false => Reply::error(503, "the members were changed at the same time: repeat the request"),
            },
            Operation::Submit { key, spec } => match self.topics.secrets.check(&spec.options()) {
                Err(why) if self.job(JobId::from_key(&key)).is_none() => Reply::error(400, why),
                _ => self.submit_related(at, &key, *spec).into(),
            },
            Operation::Register(registration) => {
                self.register(at, registration);
                Reply::ok(json!({}))
            }
            Operation::SetSecret { name, sealed } => {
                self.topics.secrets.set(Arc::new(Secret { name, sealed, updated_ms: at.at_ms }))
            }
            Operation::RemoveSecret { name } => {
                self.topics.outbox.discard(&name);
                self.topics.secrets.remove(&name)
            }
            Operation::TestWebhook => {
                self.notify([None].into(), "test", "This is a test of the scheduler's webhook.", json!({}));
                Reply::new(202, json!({}))
            }
            Operation::Notified { webhook, number, is_delivered } => {
                self.topics.outbox.settle(&webhook, number, is_delivered);
                Reply::ok(json!({}))
            }
            Operation::File(operation) => self.apply_file_operation(at, operation),
            Operation::CancelRun(id) => self.cancel_run(at, id),
            Operation::RetryRun(id) => self.retry_run(at, id),
            Operation::Definitions(change) => self.change_definitions(at, change),
            Operation::RaiseLevel(level) => {
                self.topics.level = self.topics.level.max(level);
                Reply::ok(json!({}))
            }
            Operation::Level2 => self.dispatch(at, Operation::RaiseLevel(2)),
            Operation::Assign { id, attempt, worker, boot_id, why, timeout } => {
                if self.assign(at, (id, attempt), (worker, boot_id), &why) == ApplyResult::Changed(id) {
                    self.topics.timeouts.insert(id, (attempt, timeout));
                }
                Reply::ok(json!({}))
            }
            Operation::Alarm { now_ms, runs } => {
                runs.iter().for_each(|(run, waits)| self.on_alarm(at, now_ms, *run, waits.as_deref()));
                Reply::ok(json!({}))
            }
            Operation::Hung { runs, why } => {
                runs.into_iter().for_each(|run| self.on_hung(run, &why));
                Reply::ok(json!({}))
            }
            Operation::Forgotten { id, attempt } => {
                self.change(at, id, |job| job.end_forgotten(at, attempt));
                Reply::ok(json!({}))
            }
            Operation::SetLost { node, name, is_lost } => {
                if is_lost && self.topics.lost_nodes.insert(node) {
                    self.notify_of_node(&name, "node_lost", "does not answer");
                } else if !is_lost && self.topics.lost_nodes.remove(&node) {
                    self.notify_of_node(&name, "node_back", "answers again");
                }
                Reply::ok(json!({}))
            }
            Operation::RestoreRecords(all) => {
                all.into_iter().for_each(|(name, records)| self.restore_records(name, records));
                Reply::ok(json!({}))
            }
        }
    }

    pub(super) fn topic_parts(&self) -> Vec<Part> {
        let mut parts = vec![Part::Origins(self.topics.origins.clone())];
        parts.push(Part::Members(self.topics.members.clone()));
        parts.push(Part::Workers(self.topics.workers.clone()));
        parts.extend(self.topics.secrets.iter().cloned().map(Part::Secret));
        parts.push(Part::OutboxTotals(self.topics.outbox.totals));
        parts.extend(self.topics.outbox.iter().cloned().map(Part::Notification));
        parts.extend(self.topics.files.parts().into_iter().map(Part::File));
        parts.extend(self.topics.runs.all().cloned().map(Part::Run));
        parts.extend(self.topics.arrays.all().map(|(id, array)| Part::Array(*id, Arc::clone(array))));
        parts.extend(self.topics.definitions.parts().into_iter().map(Part::Definitions));
        parts.extend(self.is_upgraded().then(|| Part::Level {
            level: self.topics.level,
            timeouts: self.topics.timeouts.clone().into_iter().collect(),
            lost_nodes: self.topics.lost_nodes.clone(),
        }));
        parts.extend(self.has_level(2).then_some(Part::Level2));
        parts.extend(self.topics.records.all().map(|(name, all)| Part::Records(name.clone(), all.clone())));
        parts
    }

    /// Restores one part. Parts arrive in the order of [`Self::topic_parts`], before any job is restored.
    pub(super) fn restore_part(&mut self, part: Part) {
        match part {
            Part::Origins(origins) => self.topics.origins = origins,
            Part::Members(list) => self.topics.members = list,
            Part::Workers(workers) => self.topics.workers = workers,
            Part::Secret(secret) => drop(self.topics.secrets.set(secret)),
            Part::OutboxTotals(totals) => self.topics.outbox.totals = totals,
            Part::Notification(notification) => self.topics.outbox.insert(notification),
            Part::File(part) => self.topics.files.restore(part),
            Part::Run(run) => self.topics.runs.insert(run),
            Part::Array(id, array) => self.topics.arrays.insert(id, array),
            Part::Definitions(part) => self.topics.definitions.restore(part),
            Part::Level { level, timeouts, lost_nodes } => {
                self.topics.level = level;
                self.topics.timeouts = timeouts.into_iter().collect();
                self.topics.lost_nodes = lost_nodes;
            }
            Part::Level2 => {}
            Part::Records(name, records) => self.topics.records.insert(name, records),
        }
    }

    /// Runs after a new job has been stored. Like the other hooks, it does not run when a snapshot is restored.
    pub(super) fn on_job_accepted(&mut self, _: AppliedEntry, id: JobId) {
        self.unsettled.push_back(id);
    }

    /// Runs after a job has reached a final state.
    pub(super) fn on_job_ended(&mut self, at: AppliedEntry, id: JobId) {
        self.notify_of_end(id);
        if self.is_upgraded() {
            self.record_job(id);
        }
        // A job without a result may have been cancelled, and its program may still be running.
        if self.job(id).is_some_and(|job| job.result.is_some()) {
            self.topics.timeouts.remove(&id);
        }
        self.close_array(at, id);
        if let Some(run) = self.count_ended_in_run(at, id) {
            self.on_run_ended(at, run);
        }
    }

    /// Runs after a job has left a final state.
    pub(super) fn on_job_retried(&mut self, at: AppliedEntry, id: JobId) {
        self.reopen_array(at, id);
        self.count_retried_in_run(id);
    }

    /// Runs after an ended job has been removed.
    pub(super) fn on_job_removed(&mut self, job: &Job) {
        self.topics.files.on_job_removed(job.id);
        self.topics.arrays.expire(job.id);
        self.topics.timeouts.remove(&job.id);
    }

    /// Runs after the last job of a run has ended. If the run is retried, this hook is called again when the retried jobs have
    /// ended.
    fn on_run_ended(&mut self, _at: AppliedEntry, run: JobId) {
        self.record_run_outcome(run);
        if self.is_upgraded() {
            self.keep_as_latest(run);
        }
    }
}
