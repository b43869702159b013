//! Keeps the runs of one defined job from using up a worker.
//!
//! A job gets only a share of the worker's descriptors and process IDs. While it hangs, other jobs may also *borrow* its CPUs. The jobs
//! of runs may always borrow the CPUs that submitted jobs and arrays reserve by default, because those jobs may never end.
//!
//! A job that seems to hang may merely be slow, so two promises always hold: reserved memory is never lent, and two jobs that do not fit
//! on a worker together by their own `cpu` never run together. Users rely on the latter to give a job a machine or a device for itself.

use super::Candidate;
use super::overlap::Overlap;
use crate::job::{Job, Restriction};
use crate::state_machine::JobStore;
use crate::state_machine::hung::HungJobs;
use std::collections::BTreeMap;

/// Jobs may borrow this many times a worker's CPUs. On an overloaded worker all jobs seem to hang, so there must be a limit. A hung job
/// may borrow less, so that room remains for healthy jobs however many others hang.
const BORROWED_MAX: u64 = 3;
const BORROWED_BY_HUNG_MAX: u64 = 1;

/// The jobs that one worker holds.
#[derive(Default)]
struct Held {
    total: u64,
    /// The CPUs that jobs without their own `cpu` reserve, in thousandths.
    default_cpu_milli: u64,
    /// The CPUs of each job's runs, in thousandths.
    cpu_milli: BTreeMap<String, Vec<u64>>,
}

pub(crate) struct Shares<'a> {
    store: &'a JobStore,
    hung: &'a HungJobs,
    workers: BTreeMap<u16, Held>,
    overlap: Overlap<'a>,
}

impl<'a> Shares<'a> {
    pub(crate) fn new(store: &'a JobStore, hung: &'a HungJobs) -> Self {
        let mut shares = Self { store, hung, workers: BTreeMap::new(), overlap: Overlap::new(store) };
        for (job, worker) in store.with_workers().filter_map(|job| Some((job, job.worker?))) {
            shares.add(job, worker);
        }
        shares
    }

    /// The elements of an array never count as hung, because they are one run, which is meant to fill the workers.
    pub(super) fn is_hung(&self, job: &Job) -> bool {
        !self.hung.is_empty() && self.name(job).is_some_and(|name| self.hung.contains_key(&name))
    }

    fn name(&self, job: &Job) -> Option<String> {
        self.store.defined_name(job).filter(|_| !job.spec.is_element())
    }

    pub(super) fn add(&mut self, job: &Job, worker: u16) {
        self.overlap.add(job);
        let name = self.name(job);
        let held = self.workers.entry(worker).or_default();
        held.total += 1;
        if !job.spec.has(Restriction::Cpu) {
            held.default_cpu_milli += job.spec.size().cpu_milli;
        }
        if let Some(name) = name {
            held.cpu_milli.entry(name).or_default().push(job.spec.size().cpu_milli);
        }
    }

    /// Whether the job must wait for another run, because its schedule allows no overlap.
    pub(crate) fn overlaps(&self, job: &Job) -> bool {
        self.overlap.forbids(job)
    }

    /// Whether the worker may start another run of this job. A job gets at most half of the slots that the other jobs leave. A further
    /// run of a hung job also gets at most half of the unreserved memory.
    pub(crate) fn allow(&self, job: &Job, worker: &Candidate) -> bool {
        let Some((name, held)) = self.name(job).zip(self.workers.get(&worker.worker)) else { return true };
        let runs = held.cpu_milli.get(&name).map_or(0, Vec::len) as u64;
        let slots = self.store.topics.workers.details(worker.worker).and_then(|details| details.slots);
        let free_mb = worker.resources.memory_mb.saturating_sub(worker.assigned_memory_mb);
        runs < slots.unwrap_or(u64::MAX).saturating_sub(held.total)
            && (runs == 0 || !self.hung.contains_key(&name) || job.spec.size().memory_mb <= free_mb / 2)
    }

    /// Subtracts the CPUs that the job may borrow from the worker's load: those of the other hung jobs, except for their largest run,
    /// and the default reservations.
    pub(super) fn lend(&self, job: &Job, worker: &mut Candidate) {
        let Some(held) = self.workers.get(&worker.worker) else { return };
        let own = self.name(job);
        let others = self.hung.keys().filter(|name| Some(*name) != own.as_ref());
        let runs = others.filter_map(|name| held.cpu_milli.get(name)).flatten().copied();
        let spare = runs.clone().sum::<u64>() - runs.max().unwrap_or(0);
        let factor = if self.is_hung(job) { BORROWED_BY_HUNG_MAX } else { BORROWED_MAX };
        worker.assigned_cpu_milli -= spare.min(worker.resources.cpu_milli.saturating_mul(factor));
        if job.spec.is_of_run() {
            worker.assigned_cpu_milli -= held.default_cpu_milli;
        }
    }
}
