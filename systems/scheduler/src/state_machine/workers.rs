//! The settings of each worker that a leader must know. They are replicated, because a new leader must know how long to wait before it
//! reassigns a worker's jobs, even if it has never reached that worker. A worker gets no job until its current profile is stored.

use super::retries::AfterLoss;
use super::{AppliedEntry, ApplyResult, JobStore, NODE_STOPPED};
use crate::job::labels::Labels;
use crate::job::{Job, JobId};
use crate::lease::WorkerTimeout;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A worker's settings, which are valid until it restarts.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    pub(crate) boot_id: u64,
    pub(crate) labels: Labels,
    pub(crate) timeout: WorkerTimeout,
    pub(crate) pid: u32,
    /// See `ProcessConfig::pid_space`.
    pub(crate) pid_space: Option<String>,
    /// Stored from feature level 1 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) details: Option<Details>,
}

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Details {
    /// The timeout for the jobs of runs.
    pub(crate) scheduled_timeout: WorkerTimeout,
    /// The earlier values of the label `host`, oldest first.
    pub(crate) former_hosts: Vec<String>,
    /// The worker registers again when this changes.
    pub(crate) is_disk_low: bool,
    /// See `WorkerConfig::replacement_options`.
    pub(crate) options: Vec<String>,
    /// See `ApiConfig::token_secrets`.
    pub(crate) token_secrets: BTreeMap<String, BTreeSet<String>>,
    /// See `WorkerConfig::slots`. Stored from feature level 2 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) slots: Option<u64>,
}

/// Replaces a worker's profile.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Registration {
    pub(crate) worker: u16,
    /// The boot ID of the profile to replace. A worker gets a new boot ID at each start. If the stored profile has another boot ID, the
    /// registration is ignored. A delayed registration from before the worker's restart therefore cannot overwrite the current profile.
    pub(crate) replaces: Option<u64>,
    pub(crate) profile: Profile,
    /// The attempts of imported jobs that were killed with an earlier process of the worker. It is empty below feature level 2.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) killed: BTreeSet<(JobId, u32)>,
}

#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Workers(BTreeMap<u16, Profile>);

impl Workers {
    pub(super) fn register(&mut self, Registration { worker, replaces, profile, .. }: Registration) {
        if self.boot_id(worker) == replaces {
            self.0.insert(worker, profile);
        }
    }

    pub(crate) fn profile(&self, worker: u16) -> Option<&Profile> {
        self.0.get(&worker)
    }

    pub(crate) fn boot_id(&self, worker: u16) -> Option<u64> {
        self.profile(worker).map(|profile| profile.boot_id)
    }

    pub(crate) fn timeout(&self, worker: u16) -> WorkerTimeout {
        self.profile(worker).map_or(WorkerTimeout::MIN, |profile| profile.timeout)
    }

    pub(crate) fn details(&self, worker: u16) -> Option<&Details> {
        self.profile(worker)?.details.as_ref()
    }

    pub(crate) fn is_disk_low(&self, worker: u16) -> bool {
        self.details(worker).is_some_and(|details| details.is_disk_low)
    }

    /// Whether the worker has all the `required` labels. A renamed machine answers to its former names until another worker takes them.
    pub(crate) fn has_labels(&self, worker: u16, required: &Labels) -> bool {
        let own = |name| self.profile(worker)?.labels.get(name);
        let was_host = |host: &String| {
            self.details(worker).is_some_and(|details| details.former_hosts.contains(host))
                && self.0.values().all(|other| other.labels.get("host") != Some(host))
        };
        required.iter().all(|(name, value)| own(name) == Some(value) || (name == "host" && was_host(value)))
    }
}

impl JobStore {
    pub(super) fn register(&mut self, at: AppliedEntry, mut registration: Registration) {
        registration.profile.details.take_if(|_| !self.is_upgraded());
        if let Some(details) = &mut registration.profile.details {
            details.slots.take_if(|_| !self.has_level(2));
        }
        let worker = registration.worker;
        let killed = core::mem::take(&mut registration.killed);
        let before = self.topics.workers.clone();
        self.topics.workers.register(registration);
        let workers = &self.topics.workers;
        let boot = |workers: &Workers| workers.profile(worker)?.pid_space.clone();
        let new_boot = boot(workers).filter(|new| boot(&before).is_some_and(|old| old != *new));
        let may_repeat = workers.boot_id(worker) != before.boot_id(worker)
            && boot(workers).is_some_and(|new| boot(&before) == Some(new));
        // From level 2 on, each node reports its own disk.
        if !self.has_level(2) && workers.is_disk_low(worker) && !before.is_disk_low(worker) {
            self.notify_of_node(&format!("node-{worker}"), "disk_full", "has a full disk");
        }
        if let Some(boot) = new_boot {
            // Several workers may share the machine. Only the first that can run a schedule's jobs starts them.
            let earlier = before.0.iter().filter(|(_, profile)| profile.pid_space.as_ref() == Some(&boot));
            self.start_reboot_schedules(at, worker, &earlier.map(|(other, _)| *other).collect::<Vec<_>>());
        }
        for (id, attempt) in killed.into_iter().filter(|_| may_repeat) {
            // Only attempts of the previous process are repeated, because an older one may have run before a reboot.
            if self.job(id).is_some_and(|job| Some(job.worker_boot_id) == before.boot_id(worker)) {
                self.repeat(at, id, attempt);
            }
        }
    }

    fn repeat(&mut self, at: AppliedEntry, id: JobId, attempt: u32) {
        // The node may have exited before the loss was committed.
        self.change(at, id, |job| job.lose_worker(at, attempt, NODE_STOPPED, AfterLoss::MayRepeat));
        if self.change(at, id, |job| job.repeat_once(at, attempt)) == ApplyResult::Changed(id) {
            self.notify_of_job(
                id,
                "restarted",
                "starts again, because its node has restarted without a reboot",
            );
        }
    }

    /// Returns how long the job's last attempt keeps running without contact to a leader.
    pub(crate) fn timeout_of(&self, job: &Job) -> WorkerTimeout {
        match (self.topics.timeouts.get(&job.id), job.worker) {
            (Some((attempt, timeout)), _) if *attempt == job.attempt => *timeout,
            (_, Some(worker)) => self.topics.workers.timeout(worker),
            (_, None) => WorkerTimeout::MIN,
        }
    }
}
