//! Checks the documented invariants of the replicated state machine under random sequences of entries.
//!
//! Many entries make no sense (attempts that never existed, results of other workers, retries of running jobs). Real
//! entries can race with each other, so the state machine must not assume that a proposed change is still valid.

use machine::{Rng, Seed};
use scheduler::{
    ATTEMPTS_MAX, ApplyResult, Change, Entry, Job, JobId, JobResult, JobSpec, JobState, JobStore,
    NODE_STOPPED, Origin, Rejection,
};
use std::collections::BTreeMap;

const SEEDS: u64 = 300;
const STEPS: u64 = 400;
const KEYS: u64 = 5;

fn spec(at_most_once: bool) -> JobSpec {
    let json = serde_json::json!({"program": "print(1)", "at_most_once": at_most_once});
    JobSpec::parse(json.to_string().as_bytes()).expect("the job should be valid")
}

fn entry(at_ms: u64, change: Change) -> Entry {
    Entry { origin: Origin { node: 1, boot_id: 1, number: at_ms }, at_ms, change }
}

fn result(exit: i32) -> JobResult {
    JobResult { exit, stdout: format!("{exit}"), ..JobResult::default() }
}

/// A store to which changes are applied one by one.
#[derive(Default)]
struct Replica {
    store: JobStore,
    index: u64,
}

impl Replica {
    fn apply(&mut self, change: Change) -> ApplyResult {
        self.index += 1;
        self.store.apply(self.index, &entry(self.index, change))
    }

    fn submit(&mut self, key: &str, at_most_once: bool) -> JobId {
        self.apply(Change::Submitted { key: key.into(), spec: spec(at_most_once) });
        JobId::from_key(key)
    }

    fn assign(&mut self, id: JobId, attempt: u32, worker: u16) -> ApplyResult {
        self.apply(Change::Assigned { id, attempt, worker, boot_id: 9, why: "room".into() })
    }

    fn end(&mut self, id: JobId, attempt: u32, worker: u16, exit: i32) -> ApplyResult {
        self.apply(Change::Ended { id, attempt, worker, result: result(exit) })
    }

    fn retry(&mut self, id: JobId, attempt: u32) -> ApplyResult {
        self.apply(Change::Retried { id, attempt })
    }

    fn give_back(&mut self, id: JobId, attempt: u32, worker: u16) -> ApplyResult {
        self.apply(Change::Returned { id, attempt, worker })
    }

    fn lose(&mut self, id: JobId, attempt: u32) -> ApplyResult {
        self.apply(Change::WorkerLost { id, attempt, why: "gone".into() })
    }

    fn job(&self, id: JobId) -> &Job {
        self.store.job(id).expect("the job should exist")
    }
}

#[test]
fn resubmission_is_idempotent_and_a_different_job_with_the_same_key_is_rejected() {
    let mut replica = Replica::default();
    let id = replica.submit("key", false);
    let again = replica.apply(Change::Submitted { key: "key".into(), spec: spec(false) });
    assert_eq!(again, ApplyResult::AlreadyDone(id));
    let other = replica.apply(Change::Submitted { key: "key".into(), spec: spec(true) });
    assert_eq!(other, ApplyResult::Rejected(Rejection::KeyInUse));
    assert_eq!(replica.store.count(), 1);
}

#[test]
fn a_late_result_is_stored_without_effect() {
    let mut replica = Replica::default();
    let id = replica.submit("key", false);
    replica.assign(id, 1, 2);
    replica.apply(Change::Started { id, attempt: 1, worker: 2, pid: 7 });
    replica.lose(id, 1);
    // The result arrives while the job is waiting for another worker.
    assert_eq!(replica.end(id, 1, 2, 0), ApplyResult::LateResult(id));
    replica.assign(id, 2, 3);
    assert_eq!(replica.end(id, 1, 2, 0), ApplyResult::Stale, "a late result should be stored only once");
    assert_eq!(replica.end(id, 2, 3, 4), ApplyResult::Changed(id));
    let job = replica.job(id);
    assert_eq!((job.state, job.late.len()), (JobState::Failed, 1));
    assert_eq!(job.result.as_ref().map(|result| result.exit), Some(4));
    assert!(job.history.iter().any(|event| event.what == "late" && event.attempt == 1));
}

#[test]
fn job_that_lost_its_worker_keeps_its_queue_position() {
    let mut replica = Replica::default();
    let ids = ["one", "two", "three"].map(|key| replica.submit(key, false));
    replica.assign(ids[0], 1, 2);
    replica.lose(ids[0], 1);
    assert!(replica.store.waiting().map(|job| job.id).eq(ids));
}

#[test]
fn a_job_that_loses_every_worker_is_dead_with_reasons_and_can_be_tried_again() {
    let mut replica = Replica::default();
    let id = replica.submit("key", false);
    for attempt in 1..=ATTEMPTS_MAX {
        assert_eq!(replica.assign(id, attempt, 2), ApplyResult::Changed(id));
        assert_eq!(replica.lose(id, attempt), ApplyResult::Changed(id));
    }
    let job = replica.job(id);
    assert_eq!(job.state, JobState::Dead);
    assert!(job.history.last().is_some_and(|event| event.what == "dead" && event.why.contains("gone")));
    let attempt = job.attempt;
    assert_eq!(replica.retry(id, attempt), ApplyResult::Changed(id));
    let rejected = ApplyResult::Rejected(Rejection::NotRetryable(JobState::Accepted));
    assert_eq!(replica.retry(id, attempt), rejected);
    assert_eq!(replica.assign(id, attempt + 1, 2), ApplyResult::Changed(id));
    assert_eq!(replica.end(id, attempt + 1, 2, 0), ApplyResult::Changed(id));
    assert_eq!(replica.job(id).state, JobState::Finished);
}

#[test]
fn job_survives_any_number_of_graceful_shutdowns() {
    let mut replica = Replica::default();
    let id = replica.submit("key", false);
    for attempt in 1..=2 * ATTEMPTS_MAX {
        assert_eq!(replica.assign(id, attempt, 2), ApplyResult::Changed(id));
        replica.apply(Change::WorkerLost { id, attempt, why: NODE_STOPPED.into() });
        assert_eq!(replica.job(id).state, JobState::Accepted);
    }
}

#[test]
fn at_most_once_job_whose_worker_is_lost_is_never_assigned_again() {
    let mut replica = Replica::default();
    let id = replica.submit("key", true);
    replica.assign(id, 1, 2);
    replica.lose(id, 1);
    assert_eq!(replica.job(id).state, JobState::Lost);
    assert_eq!(replica.retry(id, 1), ApplyResult::Rejected(Rejection::StartedOnce));
    assert_eq!(replica.assign(id, 2, 3), ApplyResult::Stale);
}

#[test]
fn an_at_most_once_job_that_was_given_back_unstarted_is_assigned_again() {
    let mut replica = Replica::default();
    let id = replica.submit("key", true);
    replica.assign(id, 1, 2);
    assert_eq!(replica.give_back(id, 1, 3), ApplyResult::Stale, "only the assigned worker may return a job");
    assert_eq!(replica.give_back(id, 1, 2), ApplyResult::Changed(id));
    assert_eq!(replica.assign(id, 2, 3), ApplyResult::Changed(id));
    replica.apply(Change::Started { id, attempt: 2, worker: 3, pid: 7 });
    assert_eq!(replica.give_back(id, 2, 3), ApplyResult::Stale, "a started job cannot be returned");
    replica.lose(id, 2);
    assert_eq!(replica.job(id).state, JobState::Lost);
}

#[test]
fn job_with_retries_fails_only_after_the_last_retry() {
    let mut replica = Replica::default();
    let mut spec = spec(false);
    spec.env.extend([("=retries".into(), "2".into()), ("=retry_delay_ms".into(), "3000".into())]);
    replica.apply(Change::Submitted { key: "key".into(), spec });
    let id = JobId::from_key("key");
    for (attempt, wait_ms) in [(1, 3000), (2, 6000)] {
        replica.assign(id, attempt, 2);
        assert_eq!(replica.end(id, attempt, 2, 1), ApplyResult::Changed(id));
        let job = replica.job(id);
        assert_eq!((job.state, job.result.is_none()), (JobState::Accepted, true));
        assert_eq!(job.not_before_ms, replica.index + wait_ms);
        assert_eq!(
            replica.end(id, attempt, 2, 1),
            ApplyResult::Stale,
            "a repeated report should have no effect"
        );
    }
    replica.assign(id, 3, 2);
    replica.end(id, 3, 2, 1);
    assert_eq!(replica.job(id).state, JobState::Failed);
    // A manual retry resets the number of automatic retries.
    replica.retry(id, 3);
    replica.assign(id, 4, 2);
    replica.end(id, 4, 2, 1);
    assert_eq!(replica.job(id).state, JobState::Accepted);
}

#[test]
fn a_cancelled_job_stays_cancelled_whatever_its_worker_reports() {
    let mut replica = Replica::default();
    let id = replica.submit("key", false);
    replica.assign(id, 1, 2);
    assert_eq!(replica.apply(Change::Cancelled { id }), ApplyResult::Changed(id));
    assert_eq!(replica.apply(Change::Cancelled { id }), ApplyResult::AlreadyDone(id));
    assert_eq!(replica.end(id, 1, 2, 0), ApplyResult::LateResult(id));
    assert_eq!(replica.job(id).state, JobState::Cancelled);
}

#[test]
fn a_purged_job_is_removed_with_its_key() {
    let mut replica = Replica::default();
    let (one, other) = (replica.submit("one", false), replica.submit("other", false));
    replica.assign(one, 1, 2);
    replica.end(one, 1, 2, 0);
    replica.apply(Change::Purged { before_ms: 1000 });
    assert!(replica.store.job(one).is_none() && replica.store.job(other).is_some());
    assert_eq!(replica.apply(Change::Cancelled { id: one }), ApplyResult::Rejected(Rejection::NotFound));
    replica.submit("one", false);
    assert_eq!(replica.job(one).attempt, 0);
}

/// Returns a random change to one of a few jobs.
fn random_change(rng: &mut Rng) -> Change {
    let key = format!("key-{}", rng.below(KEYS));
    let id = JobId::from_key(&key);
    let attempt = rng.below(8) as u32;
    let worker = rng.below(3) as u16;
    match rng.below(17) {
        0 | 1 => Change::Submitted { spec: spec(key == "key-0"), key },
        2..=6 => Change::Assigned { id, attempt, worker, boot_id: 1, why: String::new() },
        7 | 8 => Change::Started { id, attempt, worker, pid: 1 },
        9..=11 => Change::Ended { id, attempt, worker, result: result(rng.below(2) as i32) },
        12 | 13 => Change::WorkerLost { id, attempt, why: String::new() },
        14 if rng.below(4) == 0 => Change::Cancelled { id },
        15 => Change::Returned { id, attempt, worker },
        _ => Change::Retried { id, attempt },
    }
}

/// A minimal model of one job, sufficient to decide whether a change is allowed.
#[derive(Clone, Debug, Default)]
struct JobModel {
    assigned: Vec<u32>,
    /// The number of assigned attempts that were returned before they started.
    returned: usize,
    ended_by: Option<(u32, u16)>,
}

#[test]
fn under_random_entries_a_job_ends_once_and_only_its_last_attempt_can_end_it() {
    for seed in 0..SEEDS {
        let mut rng = Seed::new(seed).stream("facts");
        let mut replica = Replica::default();
        let mut models: BTreeMap<JobId, JobModel> = BTreeMap::new();
        for _ in 0..STEPS {
            let change = random_change(&mut rng);
            let before = id_of(&change).and_then(|id| replica.store.job(id).cloned());
            let result = replica.apply(change.clone());
            let Some(id) = id_of(&change) else { continue };
            let after = replica.store.job(id).cloned();
            check(seed, &change, before.as_ref(), after.as_ref(), &result, models.entry(id).or_default());
        }
        let snapshot = replica.store.snapshot();
        let again = JobStore::from_snapshot(replica.store.applied(), &snapshot)
            .expect("the snapshot should be valid");
        assert!(again.newest().eq(replica.store.newest()), "seed {seed}: the restored jobs differ");
        assert_eq!(again.counts(), replica.store.counts(), "seed {seed}");
        assert!(again.waiting().eq(replica.store.waiting()), "seed {seed}");
        assert!(again.with_workers().eq(replica.store.with_workers()), "seed {seed}");
    }
}

fn id_of(change: &Change) -> Option<JobId> {
    match change {
        Change::Submitted { key, .. } => Some(JobId::from_key(key)),
        Change::Assigned { id, .. }
        | Change::Started { id, .. }
        | Change::Ended { id, .. }
        | Change::WorkerLost { id, .. }
        | Change::Cancelled { id }
        | Change::Retried { id, .. }
        | Change::Returned { id, .. } => Some(*id),
        Change::Purged { .. } | Change::Stopping { .. } => None,
    }
}

#[track_caller]
fn check(
    seed: u64,
    change: &Change,
    before: Option<&Job>,
    after: Option<&Job>,
    result: &ApplyResult,
    model: &mut JobModel,
) {
    let context = format!("seed {seed}: {change:?} from {:?}", before.map(|job| (job.state, job.attempt)));
    let (Some(before), Some(after)) = (before, after) else {
        assert!(
            matches!(
                (change, result),
                (Change::Submitted { .. }, _) | (_, ApplyResult::Rejected(Rejection::NotFound))
            ),
            "{context}"
        );
        return;
    };
    if !matches!(result, ApplyResult::Changed(_)) {
        assert_eq!((before.state, before.attempt), (after.state, after.attempt), "{context}");
        assert_eq!(before.result, after.result, "{context}");
        return;
    }
    let is_retry = matches!(change, Change::Retried { .. });
    assert!(!before.state.is_final() || is_retry, "{context}: an ended job changed without a retry");
    match change {
        Change::Assigned { attempt, .. } => {
            assert!(!model.assigned.contains(attempt), "{context}: an attempt was assigned twice");
            let may_have_started = model.assigned.len() > model.returned;
            assert!(!after.spec.at_most_once || !may_have_started, "{context}: started twice");
            model.assigned.push(*attempt);
        }
        Change::Ended { attempt, worker, .. } => {
            assert_eq!(model.assigned.last(), Some(attempt), "{context}: an old attempt ended the job");
            assert_eq!(after.worker, Some(*worker), "{context}");
            assert_eq!(model.ended_by.replace((*attempt, *worker)), None, "{context}: the job ended twice");
        }
        Change::Retried { .. } => model.ended_by = None,
        Change::Returned { .. } => model.returned += 1,
        Change::Submitted { .. }
        | Change::Started { .. }
        | Change::WorkerLost { .. }
        | Change::Cancelled { .. }
        | Change::Purged { .. }
        | Change::Stopping { .. } => {}
    }
}
