//! Tests of dependencies, runs and arrays. This file defines `Log`, the helper with which the tests apply entries to a store.

mod examples;
mod properties;

use super::{ApplyResult, Change, Entry, JobStore, Operation, OperationEntry, Origin, Reply};
use crate::job::{Job, JobId, JobResult, JobSpec};
use serde_json::{Value, json};

#[derive(Clone, Default)]
struct Log {
    store: JobStore,
    now_ms: u64,
}

/// Returns a job with these options.
fn spec(options: Value) -> JobSpec {
    let mut spec = JobSpec::parse(br#"{"program":"text"}"#).expect("the job should be valid");
    spec.set_options(&serde_json::from_value(options).expect("the options should be valid"));
    spec
}

impl Log {
    fn next_origin(&self) -> Origin {
        Origin { node: 1, boot_id: 1, number: self.store.applied() + 1 }
    }

    fn change(&mut self, change: Change) -> ApplyResult {
        let origin = self.next_origin();
        self.store.apply(origin.number, &Entry { origin, at_ms: self.now_ms, change })
    }

    fn operate(&mut self, operation: &Operation) -> Reply {
        self.operate_as(self.next_origin(), operation)
    }

    fn operate_as(&mut self, origin: Origin, operation: &Operation) -> Reply {
        let entry =
            OperationEntry::decode(&OperationEntry::encode(origin, self.now_ms, &operation.to_json()));
        let entry = entry.and_then(Result::ok).expect("the entry should be valid");
        self.store.apply_operation(self.store.applied() + 1, entry)
    }

    /// Submits a job whose name is also its key.
    fn submit(&mut self, name: &str, options: Value) -> JobId {
        let mut spec = Box::new(spec(options));
        spec.set_option("name", name.into());
        self.operate(&Operation::Submit { key: name.into(), spec });
        JobId::from_key(name)
    }

    /// Starts a run from an object that maps names to options.
    fn start(&mut self, key: &str, jobs: &Value) -> Result<JobId, Reply> {
        let jobs = jobs.as_object().into_iter().flatten();
        let templates = jobs.map(|(name, options)| (name.clone(), spec(options.clone()))).collect();
        let at = self.store.begin_entry(self.store.applied() + 1, self.now_ms);
        let result = self.store.start_run(at, key, key, templates);
        self.store.finish_entry(at);
        result
    }

    fn attempt(&self, id: JobId) -> u32 {
        self.store.job(id).map_or(0, |job| job.attempt)
    }

    fn assign(&mut self, id: JobId) -> ApplyResult {
        self.change(Change::Assigned {
            id,
            attempt: self.attempt(id) + 1,
            worker: 1,
            boot_id: 1,
            why: String::new(),
        })
    }

    fn end(&mut self, id: JobId, exit: i32) -> ApplyResult {
        let result = JobResult { exit, ..JobResult::default() };
        self.change(Change::Ended { id, attempt: self.attempt(id), worker: 1, result })
    }

    fn retry(&mut self, id: JobId) -> ApplyResult {
        self.change(Change::Retried { id, attempt: self.attempt(id) })
    }

    fn first_queued(&self) -> Option<&Job> {
        self.store.waiting().next()
    }

    /// Runs jobs until the queue is empty, and returns them in order.
    fn drain(&mut self, fails: impl Fn(&Job) -> bool) -> Vec<JobId> {
        let mut order = Vec::new();
        while let Some((id, exit)) = self.first_queued().map(|job| (job.id, fails(job).into())) {
            assert_eq!(self.assign(id), ApplyResult::Changed(id));
            self.end(id, exit);
            order.push(id);
        }
        order
    }

    fn state(&self, id: JobId) -> &'static str {
        self.store.job_or_planned(id).map_or("removed", |job| job.state_name())
    }

    fn restored(&self) -> Self {
        let store = JobStore::from_snapshot(self.store.applied(), &self.store.snapshot());
        Self { store: store.expect("the snapshot should be valid"), now_ms: self.now_ms }
    }
}

fn nightly() -> Value {
    json!({"a": {}, "b": {"after": ["a"]}, "c": {"after": ["b"]}, "d": {"after": ["c"]}, "e": {"after_any": ["d"]}})
}
