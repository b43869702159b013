//! Tests of the documented behaviour, and of large graphs and arrays.

use super::*;

const DAY_MS: u64 = 24 * 3600 * 1000;

fn is_b(job: &Job) -> bool {
    job.spec.option("name") == Some("b")
}

fn states(log: &Log, run: JobId) -> String {
    let Some(run) = log.store.run(run) else { return "removed".into() };
    let jobs: Vec<_> = log.store.jobs_of(run).map(Job::state_name).collect();
    format!("{}: {}", run.state.name(), jobs.join(" "))
}

#[test]
fn failed_run_outlives_a_busy_weekend_and_resumes_from_the_failed_job() {
    let mut log = Log::default();
    let run = log.start("nightly", &nightly()).expect("the run should start");
    log.drain(is_b);
    let last = log.store.newest_named("d").and_then(|id| log.store.job(id)?.skip_cause());
    assert!(last.is_some_and(|cause| cause.starts_with("it depends on b (")), "{last:?}");
    for number in 0..50_010 {
        let key = number.to_string();
        log.change(Change::Submitted { key: key.clone(), spec: spec(json!({})) });
        log.change(Change::Cancelled { id: JobId::from_key(&key) });
    }
    log.change(Change::Purged { before_ms: 3 * DAY_MS });
    assert_eq!(states(&log, run), "failed: finished failed skipped skipped finished");

    let mut forgotten = log.clone();
    forgotten.change(Change::Purged { before_ms: 8 * DAY_MS });
    assert_eq!((states(&forgotten, run).as_str(), forgotten.store.count()), ("removed", 0));

    log.operate(&Operation::RetryRun(run));
    assert_eq!(log.drain(|_| false).len(), 3);
    assert_eq!(states(&log, run), "finished: finished finished finished finished finished");
}

#[test]
fn resent_cancellation_does_not_undo_a_retry() {
    let mut log = Log::default();
    let run = log.start("nightly", &nightly()).expect("the run should start");
    let origin = log.next_origin();
    log.operate_as(origin, &Operation::CancelRun(run));
    assert_eq!(states(&log, run), "cancelled: cancelled cancelled cancelled cancelled cancelled");
    log.operate(&Operation::RetryRun(run));
    log = log.restored();
    log.operate_as(origin, &Operation::CancelRun(run));
    assert_eq!(log.drain(|_| false).len(), 5);
}

#[test]
fn cycles_and_unknown_jobs_are_refused_by_name() {
    #[track_caller]
    fn check(jobs: &Value, expected: &str) {
        let refusal = Log::default().start("run", jobs).expect_err("the run should be refused");
        assert!(refusal.sentence().contains(expected), "{refusal:?}");
    }
    check(&json!({"a": {"after": ["a"]}}), "cycle: a after a");
    check(
        &json!({"a": {"after": ["b"]}, "b": {"after_any": ["c"]}, "c": {"after": ["b"]}}),
        "cycle: b after c after b",
    );
    check(&json!({"a": {"after": ["x"]}}), "\"a\" runs after \"x\"");
}

#[test]
fn prerequisite_is_kept_while_its_dependent_can_be_retried() {
    let mut log = Log::default();
    let first = log.submit("a.py", json!({}));
    log.drain(is_b);
    log.now_ms = 10;
    let second = log.submit("b", json!({"after": ["a"]}));
    log.drain(is_b);
    log.change(Change::Purged { before_ms: 5 });
    assert_eq!([first, second].map(|id| log.state(id)), ["finished", "failed"]);
    log.retry(second);
    log.drain(|_| false);
    log.change(Change::Purged { before_ms: 5 });
    assert_eq!([first, second].map(|id| log.state(id)), ["removed", "finished"]);
}

#[test]
fn long_chain_and_wide_fan_are_skipped_and_revived() {
    let names: Vec<String> = (0..9998).map(|number| number.to_string()).collect();
    for is_chain in [true, false] {
        let mut jobs = json!({"b": {}, "last": {"after": names}});
        for (position, name) in names.iter().enumerate() {
            let before = if is_chain && position > 0 { &names[position - 1] } else { "b" };
            jobs[name] = json!({"after": [before]});
        }
        let mut log = Log::default();
        let run = log.start("large", &jobs).expect("the run should start");
        let failed = log.drain(is_b);
        assert!(failed.len() == 1 && !log.store.is_run_active(run));
        log.retry(failed[0]);
        assert_eq!(log.drain(|_| false).len(), 10_000);
    }
}

#[test]
fn large_array_shares_its_program_lets_others_run_and_keeps_all_results() {
    let mut log = Log::default();
    let spec = JobSpec { program: "x".repeat(10_000), ..spec(json!({"array": "1-60000"})) };
    log.operate(&Operation::Submit { key: "array".into(), spec: spec.into() });
    let array = JobId::from_key("array");
    assert!(log.store.snapshot().len() < 20_000);
    let other = log.submit("other", json!({}));
    let dependent = log.submit("sum", json!({"after": [array.to_string()]}));
    let order = log.drain(|job| job.id == array.element(7));
    assert!(order[..10].contains(&other));
    assert_eq!([array, dependent].map(|id| log.state(id)), ["failed", "skipped"]);
    log.retry(array);
    assert_eq!(log.drain(|_| false), [array.element(7), dependent]);
    let kept = log.store.elements(array).filter(|job| job.result.is_some() && job.spec.program.is_empty());
    assert_eq!(kept.count(), 60_000);
    log.change(Change::Purged { before_ms: 1 });
    assert!((40_000..60_000).contains(&log.restored().store.count()), "elements should be removed in steps");
}

#[test]
fn array_with_too_much_output_evicts_ended_arrays_and_then_keeps_tails() {
    let mut log = Log::default();
    let old = log.submit("old", json!({"array": "1-3"}));
    log.drain(|_| false);
    let array = log.submit("loud", json!({"array": "1-520"}));
    while let Some(id) = log.first_queued().map(|job| job.id) {
        log.assign(id);
        let result = JobResult { stdout: "x".repeat(1 << 20) + "end", ..JobResult::default() };
        log.change(Change::Ended { id, attempt: 1, worker: 1, result });
    }
    assert_eq!([old, array].map(|id| log.state(id)), ["removed", "finished"]);
    let last =
        log.store.job(array.element(520)).and_then(|job| job.result.as_ref()).expect("a result is kept");
    assert!(last.stdout.len() < 300 && last.stdout.ends_with("end"));
    assert_eq!(last.stdout_left_out, (1 << 20) + 3 - 256);
}

#[test]
fn log_of_a_release_keeps_its_jobs_after_the_clock_was_set_back() {
    let mut log = Log { now_ms: 9 * DAY_MS, ..Log::default() };
    log.change(Change::Submitted { key: "a".into(), spec: spec(json!({})) });
    log.now_ms = DAY_MS;
    let failed = log.drain(|_| true)[0];
    log.change(Change::Purged { before_ms: 8 * DAY_MS });
    assert_eq!(log.retry(failed), ApplyResult::Changed(failed));

    log.submit("b", json!({}));
    log = log.restored();
    log.drain(|_| false);
    assert_eq!(log.store.now_ms(), DAY_MS);
}
