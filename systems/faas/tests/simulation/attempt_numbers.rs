//! Attempt numbers across restarts of the service, and the wait for them on a slow or full disk.

use crate::played::{AFTER_RESERVATION, Played, call, function};
use crate::scenario::NODE;
use faas::Limits;
use faas::Uuid;
use serde_json::{Value, json};
use sim::for_seeds;
use std::collections::BTreeSet;
use std::time::Duration;

const TASKS: usize = 150;
const SECOND: Duration = Duration::from_secs(1);
/// The duration of an fsync on a disk that is so slow that all other delays are negligible.
const FSYNC: Duration = Duration::from_millis(100);

fn submit(played: &mut Played, calls: &[Value]) {
    assert_eq!(played.ask("POST", "/execute_functions", json!({"tasks": calls})).0, 201);
}

/// Runs a backlog, and interrupts it three times with `stop`. Returns the first attempt of each task that a worker has received.
fn run_backlog(seed: u64, stop: fn(&mut Played)) -> Vec<(Uuid, u32)> {
    let mut played = Played::new(seed, 1 + (seed % 3) as u16, Limits::default());
    let calls = vec![call(&played.register(None), &Value::Null); TASKS];
    submit(&mut played, &calls);
    let mut received = BTreeSet::new();
    let mut firsts: Vec<(Uuid, u32)> = Vec::new();
    let mut record = |attempt: (Uuid, u32)| {
        assert!(received.insert(attempt), "{attempt:?} was sent twice");
        if firsts.iter().all(|(task, _)| *task != attempt.0) {
            firsts.push(attempt);
        }
    };
    for _ in 0..3 {
        let worker = played.join(4, &[], &[]);
        for _ in 0..played.simulation.workload().between(10, 40) {
            let attempt = played.task(worker);
            record(attempt);
            played.complete(worker, attempt, b"value");
        }
        stop(&mut played);
        core::iter::from_fn(|| played.task_within(worker, SECOND / 10)).for_each(&mut record);
        let cores = played.simulation.workload().between(1, 4);
        played.simulation.set_cores(NODE, cores as u16);
        played.simulation.restart(NODE);
    }
    let worker = played.join(4, &[], &[]);
    while let Some(attempt) = played.task_within(worker, AFTER_RESERVATION) {
        record(attempt);
        played.complete(worker, attempt, b"value");
    }
    assert_eq!(firsts.len(), TASKS);
    firsts
}

#[test]
fn power_cut_never_repeats_an_attempt_number() {
    for_seeds(20, |seed| drop(run_backlog(seed, |played| played.simulation.power_cut(NODE))));
}

#[test]
fn shutdown_or_crash_of_a_quiet_service_skips_no_number() {
    let crash: fn(&mut Played) = |played| {
        played.simulation.run_for(SECOND);
        played.simulation.power_cut(NODE);
    };
    let shut_down: fn(&mut Played) = |played| {
        played.simulation.drain(NODE);
        assert!(played.simulation.run_within(5 * SECOND, |simulation| simulation.drained(NODE)));
        played.simulation.kill(NODE);
    };
    for_seeds(6, |seed| {
        for stop in [crash, shut_down] {
            assert!(run_backlog(seed, stop).iter().all(|(_, number)| *number == 1));
        }
    });
}

#[test]
fn skipped_numbers_use_up_neither_attempts_nor_retries() {
    for_seeds(6, |seed| {
        let mut limits = Limits::default();
        limits.retries.attempts_max = 2;
        let mut played = Played::new(seed, 1, limits);
        let function = played.register(None);
        submit(&mut played, &vec![call(&function, &json!({"retries": 1})); 20]);
        let worker = played.join(1, &[], &[]);
        for _ in 0..5 {
            let attempt = played.task(worker);
            played.complete(worker, attempt, b"value");
        }
        played.task(worker);
        played.simulation.run_for(SECOND / 10);
        played.simulation.power_cut(NODE);
        played.simulation.restart(NODE);
        let worker = played.join(1, &[], &[]);
        let (skipper, number) = played.task(worker);
        assert_eq!(number, 2, "the task should have had a reservation");
        played.lose(worker);
        let worker = played.join(1, &[], &[]);
        while let Some(attempt) = played.task_within(worker, 6 * SECOND) {
            if attempt == (skipper, 3) {
                played.fail(worker, attempt);
            } else {
                played.complete(worker, attempt, b"value");
            }
        }
        assert_eq!(played.status(skipper)["status"], "COMPLETED");
    });
}

#[test]
fn lone_tasks_do_not_make_a_later_backlog_skip_numbers() {
    let mut played = Played::new(0, 1, Limits::default());
    let body = call(&played.register(None), &Value::Null);
    let worker = played.join(1, &[], &[]);
    for _ in 0..50 {
        run(&mut played, worker, core::slice::from_ref(&body));
    }
    submit(&mut played, &vec![body; 50]);
    played.simulation.power_cut(NODE);
    played.simulation.restart(NODE);
    played.simulation.run_for(AFTER_RESERVATION);
    let worker = played.join(50, &[], &[]);
    let skipped = (0..50).filter(|_| played.task(worker).1 > 1).count();
    assert!(skipped < 40, "{skipped} tasks have skipped a number");
}

#[test]
fn shutdown_returns_an_unsent_attempt() {
    let mut played = Played::new(0, 1, Limits::default());
    let function = played.register(None);
    played.call(&function, Value::Null);
    played.simulation.set_disk_hung(NODE, true);
    let worker = played.join(1, &[], &[]);
    assert_eq!(played.task_within(worker, SECOND), None);
    played.simulation.drain(NODE);
    played.simulation.run_for(SECOND * 3 / 2);
    played.simulation.set_disk_hung(NODE, false);
    played.simulation.run_for(SECOND);
    played.simulation.kill(NODE);
    played.simulation.restart(NODE);
    let worker = played.join(1, &[], &[]);
    assert_eq!(played.task(worker).1, 1);
}

/// Runs the calls to their end, and returns the elapsed time in units of `FSYNC`.
fn run(played: &mut Played, worker: usize, calls: &[Value]) -> u128 {
    let start = played.simulation.now();
    let client = played.send("POST", "/execute_functions", &json!({"tasks": calls}));
    let mut last = Uuid(0);
    for _ in calls {
        let attempt = played.task(worker);
        played.complete(worker, attempt, b"value");
        last = attempt.0;
    }
    assert_eq!(played.response(client).0, 201);
    assert_eq!(played.result(&last.to_string())["status"], "COMPLETED");
    (played.simulation.now() - start).as_micros() / FSYNC.as_micros()
}

#[test]
fn lone_tasks_chains_and_batches_wait_for_few_fsyncs() {
    let mut played = Played::new(0, 1, Limits::default());
    let function = played.register(None);
    let worker = played.worker_with_reserve(2, &[]);
    played.simulation.set_disk_delay(NODE, FSYNC);
    let mut count = |calls: &[Value]| {
        played.simulation.run_for(SECOND);
        run(&mut played, worker, calls)
    };
    let step = |number| {
        let inputs: Vec<_> = (1..number).map(|input| Uuid(input).to_string()).collect();
        call(&function, &json!({"task_id": Uuid(number).to_string(), "inputs": inputs}))
    };
    let lone = count(&[call(&function, &Value::Null)]);
    let chain = count(&[1, 2, 3, 4, 5].map(step));
    let batch = count(&vec![call(&function, &Value::Null); 1000]);
    assert_eq!((lone, chain), (2, 10));
    assert!(batch <= 6, "the batch took {batch} fsyncs");
}

#[test]
fn full_disk_pauses_the_queue_and_is_reported_to_waiting_clients() {
    for_seeds(6, |seed| {
        let mut played = Played::new(seed, 1 + (seed % 3) as u16, Limits::default());
        let function = played.register(None);
        let ids: Vec<_> =
            (0..9).map(|index| played.call(&function, json!({"priority": index % 3}))).collect();
        played.simulation.fill_disk(NODE);
        let worker = played.join(2, &[], &[]);
        assert_eq!(played.task_within(worker, SECOND), None);
        for id in &ids {
            let status = played.ask("GET", &format!("/result/{id}?wait=1"), Value::Null).0;
            // A core notices the full disk only when it writes.
            if seed.is_multiple_of(3) || played.status(id)["status"] == "RUNNING" {
                assert_eq!(status, 503);
            }
        }
        played.simulation.free_disk(NODE);
        for _ in &ids {
            let attempt = played.task(worker);
            assert_eq!(attempt.1, 1);
            assert_eq!(played.ask("GET", &format!("/result/{}?wait=0.2", attempt.0), Value::Null).0, 200);
            played.complete(worker, attempt, b"value");
        }
        assert!(ids.iter().all(|id| played.result(id)["status"] == "COMPLETED"));
    });
}

#[test]
fn full_disk_causes_no_burst_above_a_rate_limit() {
    let mut played = Played::new(0, 1, Limits::default());
    let mut body = function("f", None);
    body["rate_limit"] = "1/s".into();
    let answer = played.ask("POST", "/register_function", body).1;
    let function = answer["function_id"].as_str().expect("registration failed");
    submit(&mut played, &vec![call(function, &Value::Null); 8]);
    played.simulation.fill_disk(NODE);
    let worker = played.worker_with_reserve(8, &[]);
    assert_eq!(played.task_within(worker, 8 * SECOND), None);
    played.simulation.free_disk(NODE);
    let burst = core::iter::from_fn(|| played.task_within(worker, SECOND / 2)).count();
    // One task was leased before the log reported the full disk.
    assert!((1..=2).contains(&burst), "{burst} tasks have started at once");
}
