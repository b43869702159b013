//! The results of each defined job's latest runs. A record is small, and outlives the job itself.

use super::JobStore;
use crate::job::reasons::Reason;
use crate::job::{Job, JobId, JobState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The number of records of one job.
pub(crate) const RECORDS_MAX: usize = 100;

/// While all jobs together have this many records, a job that has a record replaces its oldest one.
const TOTAL_MAX: usize = 200_000;

/// A record has at most this many bytes of a failure's reason.
const WHY_BYTES_MAX: usize = 200;

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    /// `None` if the occurrence was missed before a run was created.
    pub(crate) job: Option<JobId>,
    pub(crate) run: Option<JobId>,
    /// The name of the job's final state, or `missed`.
    pub(crate) state: String,
    pub(crate) why: Option<String>,
    /// When the last attempt started. For a job that never started, it is the time at which the job was due.
    pub(crate) at_ms: u64,
    pub(crate) took_ms: Option<u64>,
    pub(crate) attempts: u32,
}

impl Record {
    fn of(job: &Job) -> Self {
        let why = job.history.last().map_or("", |event| &event.why);
        Self {
            job: Some(job.id),
            run: job.run(),
            state: if Reason::of(why) == Reason::Overdue { "missed" } else { job.state_name() }.into(),
            why: (job.state != JobState::Finished)
                .then(|| why[..why.floor_char_boundary(WHY_BYTES_MAX)].into()),
            at_ms: job.started_ms().unwrap_or(job.accepted_ms),
            took_ms: job.result.as_ref().map(|result| result.took_ms),
            attempts: job.attempt,
        }
    }

    pub(super) fn missed(at_ms: u64, why: &str) -> Self {
        let why = Some(why.into());
        Self { job: None, run: None, state: "missed".into(), why, at_ms, took_ms: None, attempts: 0 }
    }

    /// Returns `None` for a job that was cancelled or skipped.
    fn is_success(&self) -> Option<bool> {
        (!matches!(&*self.state, "cancelled" | "skipped")).then(|| self.state == "finished")
    }
}

/// The records by the job's full name, `FILE:JOB`. The newest record is the first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Records {
    by_name: BTreeMap<String, Arc<VecDeque<Record>>>,
    total: usize,
}

impl Records {
    pub(crate) fn all(&self) -> impl Iterator<Item = (&String, &Arc<VecDeque<Record>>)> {
        self.by_name.iter()
    }

    pub(crate) fn of(&self, name: &str) -> impl Iterator<Item = &Record> {
        self.by_name.get(name).into_iter().flat_map(|records| records.iter())
    }

    /// Returns the job's latest failure, unless the job has succeeded since.
    pub(crate) fn failure(&self, name: &str) -> Option<&Record> {
        let last = self.of(name).find(|record| record.is_success().is_some());
        last.filter(|record| record.is_success() == Some(false))
    }

    fn successes_ms(&self, name: &str) -> impl Iterator<Item = u64> {
        self.of(name).filter(|record| record.is_success() == Some(true)).filter_map(|record| record.took_ms)
    }

    pub(super) fn longest_success_ms(&self, name: &str) -> Option<u64> {
        self.successes_ms(name).max()
    }

    pub(super) fn median_success_ms(&self, name: &str) -> Option<u64> {
        let mut all: Vec<u64> = self.successes_ms(name).collect();
        all.sort_unstable();
        all.get(all.len().checked_sub(1)? / 2).copied()
    }

    pub(super) fn insert(&mut self, name: String, records: Arc<VecDeque<Record>>) {
        self.total += records.len();
        self.total -= self.by_name.insert(name, records).map_or(0, |old| old.len());
    }

    pub(super) fn add(&mut self, name: String, record: Record) {
        let records = Arc::make_mut(self.by_name.entry(name).or_default());
        if (records.len() >= RECORDS_MAX || self.total >= TOTAL_MAX) && records.pop_back().is_some() {
            self.total -= 1;
        }
        records.push_front(record);
        self.total += 1;
    }
}

impl JobStore {
    /// Returns `FILE:JOB` for a job that was started from a definition.
    pub(crate) fn defined_name(&self, job: &Job) -> Option<String> {
        let file = self.run(job.run()?)?.name.split(':').next()?;
        Some(format!("{file}:{}", job.key.split_once('/')?.1))
    }

    /// Records a job that has just ended.
    pub(super) fn record_job(&mut self, id: JobId) {
        let Some(job) = self.job(id).filter(|job| job.element().is_none()) else { return };
        let Some(name) = self.defined_name(job).filter(|name| self.definitions().has(name)) else { return };
        let record = Record::of(job);
        if record.is_success() == Some(true) && self.topics.records.failure(&name).is_some() {
            self.notify_of_job(id, "recovered", "works again");
        }
        self.topics.records.add(name, record);
    }

    /// Gives a job those records from a backup that are older than its own.
    pub(super) fn restore_records(&mut self, name: String, saved: VecDeque<Record>) {
        let own = self.topics.records.of(&name).cloned();
        let first_ms = self.topics.records.of(&name).map(|record| record.at_ms).min().unwrap_or(u64::MAX);
        let records = own.chain(saved.into_iter().filter(|record| record.at_ms < first_ms));
        let records = Arc::new(records.take(RECORDS_MAX).collect());
        if self.definitions().has(&name) {
            self.topics.records.insert(name, records);
        }
    }

    /// Removes the records of the jobs that are no longer in this file.
    pub(super) fn forget_records(&mut self, file: &str) {
        let Records { by_name, total } = &mut self.topics.records;
        // The names of a file's jobs sort between `FILE:` and `FILE;`.
        let names = format!("{file}:")..format!("{file};");
        for (_, records) in by_name.extract_if(names, |name, _| !self.topics.definitions.has(name)) {
            *total -= records.len();
        }
    }
}
