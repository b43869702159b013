//! Keeps the runs of one defined job from using up a worker.
//!
//! Descriptors and process IDs are hard limits, so a job gets only a share of them. CPU and memory are merely reserved, so a job may
//! reserve all of them, but other jobs may *borrow* its reservations while it hangs.

use super::Candidate;
use crate::job::{Job, Size};
use crate::state_machine::JobStore;
use crate::state_machine::hung::HungJobs;
use std::collections::BTreeMap;

/// The maximum number of runs of one job on one worker.
const RUNS_MAX: u64 = 100;

/// Jobs may borrow this many times a worker's capacity. On an overloaded worker all jobs seem to hang, so there must be a limit. A hung job
/// may borrow less, so that room remains for healthy jobs however many others hang.
const BORROWED_MAX: u64 = 3;
const BORROWED_BY_HUNG_MAX: u64 = 1;

/// The jobs that one worker holds.
#[derive(Default)]
struct Held {
    total: u64,
    by_name: BTreeMap<String, u64>,
    /// The reservations of each hung job.
    hung: BTreeMap<String, Size>,
}

pub(crate) struct Shares<'a> {
    store: &'a JobStore,
    hung: &'a HungJobs,
    workers: BTreeMap<u16, Held>,
}

impl<'a> Shares<'a> {
    pub(crate) fn new(store: &'a JobStore, hung: &'a HungJobs) -> Self {
        let mut shares = Self { store, hung, workers: BTreeMap::new() };
        for (job, worker) in store.with_workers().filter_map(|job| Some((job, job.worker?))) {
            shares.add(job, worker);
        }
        shares
    }

    /// Returns the job's full name if it hangs.
    fn hung_name(&self, job: &Job) -> Option<String> {
        if self.hung.is_empty() {
            return None;
        }
        self.store.defined_name(self.store.array_or_self(job)).filter(|name| self.hung.contains_key(name))
    }

    pub(super) fn is_hung(&self, job: &Job) -> bool {
        self.hung_name(job).is_some()
    }

    pub(super) fn add(&mut self, job: &Job, worker: u16) {
        let hung_name = self.hung_name(job);
        let held = self.workers.entry(worker).or_default();
        held.total += 1;
        if let Some(name) = self.store.defined_name(job) {
            *held.by_name.entry(name).or_default() += 1;
        }
        if let Some(name) = hung_name {
            let size = job.spec.size();
            let sum = held.hung.entry(name).or_default();
            sum.cpu_milli += size.cpu_milli;
            sum.memory_mb += size.memory_mb;
        }
    }

    /// Whether the worker may start another run of this job. A job gets at most half of the slots that the other jobs leave.
    pub(crate) fn has_slot(&self, job: &Job, worker: u16) -> bool {
        let Some((name, held)) = self.store.defined_name(job).zip(self.workers.get(&worker)) else {
            return true;
        };
        let slots = self.store.topics.workers.details(worker).and_then(|details| details.slots);
        let free = slots.unwrap_or(u64::MAX).saturating_sub(held.total);
        held.by_name.get(&name).copied().unwrap_or(0) < free.min(RUNS_MAX)
    }

    /// Subtracts the reservations that the job may borrow from the worker's load. Memory is lent only as far as it is really free.
    pub(super) fn lend(&self, job: &Job, worker: &mut Candidate) {
        let Some(held) = self.workers.get(&worker.worker) else { return };
        let own = self.hung_name(job);
        let factor = if own.is_some() { BORROWED_BY_HUNG_MAX } else { BORROWED_MAX };
        let others = held.hung.iter().filter(|(name, _)| Some(*name) != own.as_ref()).map(|(_, size)| size);
        let resources = worker.resources;
        let cpu_milli: u64 = others.clone().map(|size| size.cpu_milli).sum();
        worker.assigned_cpu_milli -= cpu_milli.min(resources.cpu_milli.saturating_mul(factor));
        let memory_mb: u64 = others.map(|size| size.memory_mb).sum();
        let used_mb = resources.memory_mb * resources.memory_used / 1000;
        worker.assigned_memory_mb -=
            memory_mb.saturating_sub(used_mb).min(resources.memory_mb.saturating_mul(factor));
    }
}
