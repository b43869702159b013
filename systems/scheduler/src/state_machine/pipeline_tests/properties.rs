//! Applies random entries, and checks the invariants after each one.

use super::*;
use crate::job::JobState;
use machine::{Rng, Seed};

/// The limit on parallel jobs in [`ARRAY`].
const PARALLEL: usize = 2;
const ARRAY: &str = "0-4%2";

fn random_options(rng: &mut Rng, names: &[String]) -> Value {
    let mut some = |most| (0..rng.below(most)).filter_map(|_| rng.pick(names)).collect::<Vec<_>>();
    json!({"after": some(3), "after_any": some(2), "array": (rng.below(4) == 0).then_some(ARRAY)})
}

fn random_entry(log: &mut Log, rng: &mut Rng) {
    log.now_ms += 1;
    let mut pick = |ids: Vec<JobId>| rng.pick(&ids).copied().unwrap_or_default();
    let any = pick(log.store.all_jobs().map(|job| job.id).collect());
    let queued = pick(log.store.waiting().map(|job| job.id).collect());
    let held = pick(log.store.with_workers().map(|job| job.id).collect());
    let run = pick(log.store.newest_runs(None).map(|run| run.id).collect());
    let is_element = log.store.array(any).is_some() && rng.below(2) == 0;
    let id = if is_element { any.element(rng.below(6) as u32) } else { any };
    let key = format!("key-{}", rng.below(12));
    match rng.below(24) {
        0..2 => {
            let names: Vec<_> = log.store.newest().map(|job| job.id.to_string()).collect();
            log.submit(&key, random_options(rng, &names));
        }
        2 => {
            let names = ["a", "b", "c", "d"].map(String::from);
            let jobs = (0..names.len()).map(|at| (names[at].clone(), random_options(rng, &names[..at])));
            log.start(&key, &jobs.collect()).expect("the run should start");
        }
        3..9 => _ = log.assign(queued),
        9 if log.assign(id) == ApplyResult::Changed(id) => {
            assert!(log.store.job(id).is_some_and(|job| is_ready(&log.store, job)));
        }
        9..15 => _ = log.end(held, (rng.below(4) == 0).into()),
        15 => _ = log.end(id, 0),
        16 => _ = log.change(Change::WorkerLost { id: held, attempt: log.attempt(held), why: String::new() }),
        17 => _ = log.change(Change::Cancelled { id }),
        18..21 => _ = log.retry(id),
        21 => _ = log.operate(&Operation::RetryRun(run)),
        22 => _ = log.operate(&Operation::CancelRun(run)),
        _ => _ = log.change(Change::Purged { before_ms: log.now_ms.saturating_sub(20) }),
    }
}

fn is_ready(store: &JobStore, job: &Job) -> bool {
    job.prerequisites().all(|each| {
        let state = store.job(each.id).expect("a needed prerequisite should be stored").state;
        state == JobState::Finished || (each.is_any && state.is_final())
    })
}

fn check(store: &JobStore) {
    let queued: Vec<_> = store.waiting().map(|job| job.id).collect();
    for job in store.newest().filter(|job| job.state != JobState::Finished) {
        let is_due = is_ready(store, job) && job.state == JobState::Accepted;
        assert_eq!(queued.contains(&job.id), is_due && store.array(job.id).is_none());
        if job.state_name() != "cancelled" {
            assert_eq!(job.skip_cause().is_some(), store.failed_prerequisite(job).is_some(), "{job:?}");
        }
        let active =
            store.elements(job.id).filter(|each| each.state.is_with_worker() || queued.contains(&each.id));
        assert!(active.count() <= if job.state.is_final() { 0 } else { PARALLEL });
    }
    for run in store.newest_runs(None) {
        assert_eq!(store.jobs_of(run).count(), run.jobs.len());
        assert_eq!(store.is_run_active(run.id), store.jobs_of(run).any(|job| !job.state.is_final()));
    }
    assert!(store.with_workers().all(|job| job.spec.program == "text"));
}

/// Returns the stored state together with the state that is derived from it.
fn fingerprint(store: &JobStore) -> (Vec<u8>, String) {
    let derived = (&store.graph, &store.retention, &store.topics.arrays, store.counts(), store.bytes());
    (store.snapshot(), format!("{derived:?}"))
}

#[test]
fn snapshot_equals_replay_and_every_job_ends_and_expires() {
    sim::for_seeds(16, |seed| {
        let mut replayed = Log::default();
        let mut restored = Log::default();
        let [mut one, mut other] = [(); 2].map(|()| Seed::new(seed).stream("entries"));
        for step in 0..400 {
            random_entry(&mut replayed, &mut one);
            random_entry(&mut restored, &mut other);
            check(&replayed.store);
            if step % 16 == 0 {
                restored = restored.restored();
                assert_eq!(fingerprint(&restored.store), fingerprint(&replayed.store));
            }
        }
        for id in replayed.store.with_workers().map(|job| job.id).collect::<Vec<_>>() {
            replayed.end(id, 0);
        }
        replayed.drain(|_| false);
        replayed.change(Change::Purged { before_ms: u64::MAX });
        let store = &replayed.store;
        assert_eq!([store.count(), store.run_count(), store.bytes(), store.planned_bytes], [0; 4]);
        assert_eq!(store.topics.arrays.all().count(), 0);
    });
}
