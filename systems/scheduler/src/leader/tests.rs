use super::*;
use crate::job::{JobResult, JobSpec};
use crate::resources::Resources;
use crate::state_machine::{Entry, Origin};
use machine::{Seed, WallTime};

/// Returns the heartbeat of a worker with one CPU.
fn heartbeat() -> Heartbeat {
    Heartbeat {
        boot_id: 1,
        number: 1,
        pid: 7,
        resources: Resources::idle(1000, 1024),
        applied: 0,
        attempts: Vec::new(),
        given_up: Vec::new(),
    }
}

fn store(changes: impl IntoIterator<Item = Change>) -> JobStore {
    let mut store = JobStore::default();
    for (index, change) in (1..).zip(changes) {
        let origin = Origin { node: 1, boot_id: 1, number: index };
        store.apply(index, &Entry { origin, at_ms: 50_000, change });
    }
    store
}

#[test]
fn oversized_jobs_do_not_block_smaller_ones() {
    let submitted = |number: usize| {
        let cpu = if number < 2 * SKIPPED_MAX { 8 } else { 1 };
        let spec = JobSpec::parse(format!(r#"{{"program":"","cpu":{cpu}}}"#).as_bytes());
        Change::Submitted { key: number.to_string(), spec: spec.expect("the job should be valid") }
    };
    let store = store((0..=2 * SKIPPED_MAX).map(submitted));
    let mut leader = Leader::new(1, Instant::ZERO, Seed::new(1).stream("leader"));
    leader.on_heartbeat(Instant::ZERO, 2, heartbeat());
    let actions = leader.step(Now::default(), &store, |_| true, Duration::MAX);
    let small = JobId::from_key(&(2 * SKIPPED_MAX).to_string());
    let is_small =
        |action: &Action| matches!(action, Action::Propose(Change::Assigned { id, .. }) if *id == small);
    assert!(actions.iter().any(is_small), "{actions:?}");
}

#[test]
fn silent_worker_keeps_its_jobs_until_its_lease_expires() {
    let at = |ms| Instant::ZERO + Duration::from_millis(ms);
    let id = JobId::from_key("key");
    let assigned = Change::Assigned { id, attempt: 1, worker: 2, boot_id: 1, why: String::new() };
    let store = store([submitted("key", r#""cpu":1"#), assigned]);
    let job = store.job(id).expect("the job should exist");
    // A worker's exit shortens the wait only if the exited process is the one to which the job was assigned, as identified by its boot ID.
    for (exited_boot_id, lost_after_ms) in [(1, 150), (9, 1500)] {
        let mut leader = leader();
        leader.on_heartbeat(at(0), 2, heartbeat());
        leader.on_exit(at(50), 2, exited_boot_id);
        let is_lost = |ms| leader.lost_reason(at(ms), job, 2, &store).is_some();
        assert_eq!([lost_after_ms - 1, lost_after_ms].map(is_lost), [false, true]);
    }
}

#[test]
fn a_new_leader_waits_for_the_rest_of_a_back_off() {
    let mut spec = JobSpec::parse(br#"{"program":""}"#).expect("the job should be valid");
    spec.env.extend([("=retries".into(), "1".into()), ("=retry_delay_ms".into(), "10000".into())]);
    let id = JobId::from_key("key");
    let result = JobResult { exit: 1, ..JobResult::default() };
    let changes = [
        Change::Submitted { key: "key".into(), spec },
        Change::Assigned { id, attempt: 1, worker: 2, boot_id: 1, why: String::new() },
        Change::Ended { id, attempt: 1, worker: 2, result },
    ];
    let store = store(changes);
    let job = store.job(id).expect("the job should exist");
    // Each case has the wall-clock time at which the node becomes leader, and the expected wait. In the last two cases
    // the clock has jumped.
    for (wall_ms, left_ms) in
        [(50_000_u64, 10_000_u64), (57_000, 3000), (60_000, 0), (9_000_000, 0), (0, 10_000)]
    {
        let mut leader = Leader::new(1, Instant::ZERO, Seed::new(1).stream("leader"));
        let is_backing_off = |after_ms| {
            let at = Instant::ZERO + Duration::from_millis(after_ms);
            leader.is_backing_off(Now { at, wall: WallTime::from_millis(wall_ms) }, job)
        };
        let found = [0, left_ms.saturating_sub(1), left_ms].map(is_backing_off);
        assert_eq!(found, [left_ms > 0, left_ms > 0, false], "at {wall_ms}");
    }
}

fn submitted(key: &str, fields: &str) -> Change {
    let spec = JobSpec::parse(format!(r#"{{"program":"",{fields}}}"#).as_bytes());
    Change::Submitted { key: key.into(), spec: spec.expect("the job should be valid") }
}

/// Returns the key and worker of each job that `leader` (node 1) assigns after `seconds`. `cpus` has the CPU count of
/// each worker, starting with node 1.
fn assigned(leader: &mut Leader, store: &JobStore, cpus: &[u64], seconds: u64) -> Vec<(String, u16)> {
    let at = Instant::ZERO + LEASE + Duration::from_secs(seconds);
    for (worker, cpus) in (1..).zip(cpus) {
        let attempts = store.with_workers().map(|job| (job.id, job.attempt)).collect();
        let resources = Resources::idle(cpus * 1000, 1024);
        leader.on_heartbeat(at, worker, Heartbeat { resources, attempts, ..heartbeat() });
    }
    let actions = leader.step(Now { at, ..Now::default() }, store, |_| true, Duration::MAX).into_iter();
    let assignments = actions.filter_map(|action| {
        let Action::Propose(Change::Assigned { id, worker, .. }) = action else { return None };
        Some((store.job(id)?.key.clone(), worker))
    });
    assignments.collect()
}

fn leader() -> Leader {
    Leader::new(1, Instant::ZERO, Seed::new(1).stream("leader"))
}

#[test]
fn leader_runs_only_jobs_that_fit_no_other_worker() {
    let large = (0..2 * SKIPPED_MAX).map(|number| submitted(&number.to_string(), r#""cpu":4"#));
    let store = store(large.chain([submitted("a", r#""cpu":2"#), submitted("b", r#""cpu":2"#)]));
    assert_eq!(assigned(&mut leader(), &store, &[6, 2], 0), [("0".into(), 1), ("a".into(), 2)]);
    assert_eq!(assigned(&mut leader(), &store, &[2, 2], 0), [("a".into(), 2)]);
    assert_eq!(assigned(&mut leader(), &store, &[2], 0), [("a".into(), 1)]);
}

#[test]
fn only_jobs_that_cause_no_delay_overtake_a_reservation() {
    let running = |key: &str, fields| {
        let id = JobId::from_key(key);
        [
            submitted(key, fields),
            Change::Assigned { id, attempt: 1, worker: 2, boot_id: 1, why: String::new() },
        ]
    };
    let waiting = [
        submitted("large", r#""cpu":2"#),
        submitted("long", r#""timeout_s":60"#),
        submitted("short", r#""timeout_s":10"#),
    ];
    let running = [running("minute", r#""timeout_s":60"#), running("day", r#""timeout_s":86400"#)];
    let (store, mut leader) = (store(running.into_iter().flatten().chain(waiting)), leader());
    // No assignment is committed, so each step finds the same jobs.
    assert_eq!(assigned(&mut leader, &store, &[3, 3], 0), [("long".into(), 2)]);
    assert_eq!(assigned(&mut leader, &store, &[3, 3], 9), [("short".into(), 2)]);
    assert_eq!(assigned(&mut leader, &store, &[3, 3], 55), []);
}
