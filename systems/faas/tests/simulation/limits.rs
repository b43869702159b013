//! Tests rate limits, and concurrency limits among functions that share a name, on several cores.

use crate::played::{Played, call, function};
use crate::scenario::NODE;
use faas::Limits;
use serde_json::{Value, json};
use sim::for_seeds;
use std::time::Duration;

const SEEDS: u64 = 8;
const SECOND: Duration = Duration::from_secs(1);

fn start(seed: u64) -> Played {
    Played::new(seed, 1 + (seed % 4) as u16, Limits::default())
}

/// Registers a function with these settings, and submits `count` tasks, each of which may be retried once.
fn submit(played: &mut Played, name: &str, settings: Value, count: usize) {
    submit_with(played, name, settings, count, &json!({"retries": 1}));
}

fn submit_with(played: &mut Played, name: &str, mut settings: Value, count: usize, options: &Value) {
    settings["name"] = name.into();
    settings["payload"] = function(name, None)["payload"].take();
    let answer = played.ask("POST", "/register_function", settings).1;
    let body = call(answer["function_id"].as_str().expect("registration failed"), options);
    assert_eq!(played.ask("POST", "/execute_functions", json!({"tasks": vec![body; count]})).0, 201);
}

#[test]
fn rate_is_reached_but_not_exceeded_by_tasks_and_their_retries() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let workers = [(); 3].map(|()| played.worker_with_reserve(2, &[]));
        let until = played.simulation.now() + 4 * SECOND;
        submit(&mut played, "f", json!({"rate_limit": "10/s"}), 30);
        submit(&mut played, "f", json!({"rate_limit": "600/m"}), 30);
        let mut starts = 0;
        while played.simulation.now() < until {
            for worker in workers {
                if let Some(task) = played.task_within(worker, Duration::from_millis(1)) {
                    starts += 1;
                    played.fail(worker, task);
                }
            }
        }
        assert!((36..=41).contains(&starts), "{starts} tasks have started");
    });
}

#[test]
fn interval_outlasts_restarts_and_clock_steps_and_delays_no_other_function() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let mut worker = played.worker_with_reserve(1, &[]);
        submit(&mut played, "f", json!({"rate_limit": "6/m"}), 5);
        let task = played.task(worker);
        played.complete(worker, task, b"value");
        for cores in [3, 2] {
            assert_eq!(played.task_within(worker, 2 * SECOND), None);
            played.simulation.kill(NODE);
            played.simulation.set_cores(NODE, cores);
            played.simulation.restart(NODE);
            worker = played.worker_with_reserve(1, &[]);
        }
        submit(&mut played, "other", json!({}), 1);
        let task = played.task_within(worker, SECOND).expect("the other function should not wait");
        played.complete(worker, task, b"value");
        played.simulation.step_clocks(&[NODE]);
        assert_eq!(played.task_within(worker, 4 * SECOND), None);
        assert!(played.task_within(worker, 3 * SECOND).is_some(), "the interval has begun again");
    });
}

#[test]
fn no_burst_follows_busy_workers_and_a_returned_task_keeps_its_start() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let busy = played.worker_with_reserve(1, &[]);
        submit(&mut played, "f", json!({"rate_limit": "1/s"}), 9);
        let task = played.task(busy);
        played.complete(busy, task, b"value");
        submit(&mut played, "long", json!({}), 1);
        played.task(busy);
        assert_eq!(played.task_within(busy, 2 * SECOND + SECOND / 2), None, "a task was prefetched");
        let idle = played.worker_with_reserve(8, &[]);
        let task = played.task(idle);
        assert_eq!(played.task_within(idle, SECOND / 4), None);
        played.return_task(idle, task);
        let next = played.worker_with_reserve(8, &[]);
        assert!(played.task_within(next, SECOND / 4).is_some());
    });
}

#[test]
fn task_whose_worker_has_gone_does_not_keep_the_permit() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let labelled = played.worker_with_reserve(1, &["gpu"]);
        submit(&mut played, "f", json!({"rate_limit": "1/s", "queue": "gpu"}), 4);
        let task = played.task(labelled);
        played.complete(labelled, task, b"value");
        played.simulation.run_for(SECOND / 2);
        played.lose(labelled);
        let plain = played.worker_with_reserve(1, &[]);
        submit(&mut played, "f", json!({"rate_limit": "1/s"}), 1);
        assert!(played.task_within(plain, 2 * SECOND).is_some());
    });
}

#[test]
fn concurrency_counts_all_tasks_of_a_name_against_the_limit_of_each() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let worker = played.worker_with_reserve(8, &[]);
        submit(&mut played, "f", json!({}), 1);
        let unlimited = played.task(worker);
        submit(&mut played, "f", json!({"concurrency": 1}), 1);
        assert_eq!(played.task_within(worker, SECOND / 4), None);
        submit(&mut played, "f", json!({"concurrency": 2}), 1);
        let looser = played.task(worker);
        played.complete(worker, looser, b"value");
        assert_eq!(played.task_within(worker, SECOND / 4), None);
        played.complete(worker, unlimited, b"value");
        played.task(worker);
    });
}

#[test]
fn resumed_attempt_is_revoked_if_another_task_has_taken_its_place() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let lost = played.join(1, &[], &[]);
        submit(&mut played, "f", json!({"concurrency": 1}), 1);
        let first = played.task(lost);
        let other = played.join(1, &["gpu"], &[]);
        submit(&mut played, "f", json!({"concurrency": 1, "queue": "gpu"}), 1);
        played.simulation.run_for(SECOND / 4);
        played.lose(lost);
        let second = played.task(other);
        let back = played.join(2, &[], &[first]);
        played.simulation.run_for(SECOND / 4);
        assert_eq!(played.status(first.0)["status"], "QUEUED");
        played.fail(back, first);
        played.complete(other, second, b"value");
        let again = played.task_within(back, SECOND).or_else(|| played.task_within(other, SECOND));
        assert_eq!(again, Some((first.0, 2)));
    });
}

#[test]
fn rate_is_reached_although_the_worker_reports_late() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let worker = played.worker_with_reserve(1, &[]);
        submit(&mut played, "f", json!({"rate_limit": "100/s"}), 250);
        let until = played.simulation.now() + 2 * SECOND;
        let mut starts = 0;
        while played.simulation.now() < until {
            played.simulation.run_for(SECOND / 25);
            while let Some(task) = played.task_within(worker, Duration::ZERO) {
                starts += 1;
                played.complete(worker, task, b"value");
            }
        }
        assert!((180..=205).contains(&starts), "{starts} tasks have started");
    });
}

#[test]
fn idle_time_allows_no_burst() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        submit(&mut played, "f", json!({"rate_limit": "100/s"}), 20);
        let before = played.simulation.now();
        let worker = played.worker_with_reserve(20, &[]);
        for index in 0..20 {
            played.task(worker);
            assert!(played.simulation.now() >= before + index * SECOND / 100);
        }
    });
}

#[test]
fn task_whose_worker_is_busy_yields_its_permit() {
    for_seeds(SEEDS, |seed| {
        for concurrency in [None, Some(1)] {
            let mut played = start(seed);
            let settings = |queue| json!({"rate_limit": "1/s", "concurrency": concurrency, "queue": queue});
            let [gpu, cpu] = ["gpu", "cpu"].map(|queue| played.worker_with_reserve(1, &[queue]));
            submit(&mut played, "f", settings("gpu"), 2);
            let task = played.task(gpu);
            played.complete(gpu, task, b"value");
            submit(&mut played, "f", settings("cpu"), 3);
            played.simulation.run_for(SECOND / 4);
            let [on_gpu, on_cpu] = [("gpu", gpu), ("cpu", cpu)].map(|(queue, worker)| {
                submit(&mut played, "long", json!({"queue": queue}), 1);
                played.task(worker)
            });
            played.simulation.run_for(2 * SECOND);
            played.complete(cpu, on_cpu, b"value");
            for _ in 0..3 {
                let task = played.task_within(cpu, 2 * SECOND).expect("a free worker should get the permit");
                played.complete(cpu, task, b"value");
            }
            played.complete(gpu, on_gpu, b"value");
            assert_eq!(played.task_within(gpu, SECOND / 2), None);
            assert_eq!(played.task(gpu).1, 1);
        }
    });
}

#[test]
fn unused_permit_goes_to_a_task_with_a_higher_priority() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let worker = played.worker_with_reserve(1, &[]);
        submit(&mut played, "f", json!({"rate_limit": "1/s"}), 2);
        let task = played.task(worker);
        played.complete(worker, task, b"value");
        played.simulation.run_for(SECOND / 4);
        submit_with(&mut played, "other", json!({"concurrency": 99}), 20, &json!({"priority": 1}));
        played.simulation.run_for(2 * SECOND);
        submit_with(&mut played, "f", json!({"rate_limit": "1/s"}), 1, &json!({"priority": 2}));
        assert!((0..5).any(|_| {
            let task = played.task(worker);
            played.simulation.run_for(SECOND / 10);
            played.complete(worker, task, b"value");
            played.status(task.0)["function"] == "f"
        }));
    });
}
