//! Tests of fair dispatch: priorities across cores, tasks that are taken back from a busy worker, and the count of running tasks.

use crate::played::{Played, function};
use faas::Limits;
use faas::Uuid;
use serde_json::{Value, json};
use sim::for_seeds;
use std::collections::BTreeMap;
use std::time::Duration;

const SEEDS: u64 = 16;
const SECOND: Duration = Duration::from_secs(1);

/// The time in which the service's reactions to an event end.
const SETTLE: Duration = Duration::from_millis(50);

fn start(seed: u64) -> Played {
    Played::new(seed, 1 + (seed % 4) as u16, Limits::default())
}

/// Runs one task of the function, so that the worker's core knows the function as short.
fn warm_up(played: &mut Played, function: &str, worker: usize) {
    played.call(function, Value::Null);
    let attempt = played.task(worker);
    played.complete(worker, attempt, b"value");
    played.simulation.run_for(SETTLE);
}

fn received(played: &mut Played, worker: usize) -> Vec<(Uuid, u32)> {
    core::iter::from_fn(|| played.task_within(worker, SETTLE)).collect()
}

/// Checks that the summary, the list of tasks and each task's status all show exactly the `running` attempt as running.
#[track_caller]
fn assert_running(played: &mut Played, running: (Uuid, u32), queued: &[(Uuid, u32)]) {
    let tasks = played.ask("GET", "/", Value::Null).1["tasks"].clone();
    assert_eq!((&tasks["running"], &tasks["queued"]), (&json!(1), &json!(queued.len())));
    assert_eq!(played.ask("GET", "/tasks?state=RUNNING", Value::Null).1["count"], 1);
    assert_eq!(played.status(running.0)["status"], "RUNNING");
    for (task, _) in queued {
        assert_eq!(played.status(task)["status"], "QUEUED");
    }
}

#[test]
fn tasks_start_in_order_of_priority_on_any_core() {
    for_seeds(4 * SEEDS, |seed| {
        let mut played = start(seed);
        let functions = [(); 2].map(|()| played.register(None));
        let workers: Vec<_> = (0..=seed / 4 % 3).map(|_| played.join(1, &[], &[])).collect();
        for _ in &workers {
            played.call(&functions[0], Value::Null);
        }
        let mut running: Vec<_> = workers.iter().map(|worker| played.task(*worker)).collect();
        let mut queued = BTreeMap::new();
        for step in 0..50 {
            // Each step adds two tasks at first, and none later, so that the queues also drain.
            for _ in 0..if step < 25 { 2 } else { 0 } {
                let priority = [-10, -1, 0, 0, 0, 3, 10][played.simulation.workload().below(7) as usize];
                let function = &functions[played.simulation.workload().below(2) as usize];
                queued.insert(played.call(function, json!({"priority": priority})), priority);
            }
            played.simulation.run_for(SETTLE);
            let at = played.simulation.workload().below(workers.len() as u64) as usize;
            played.complete(workers[at], running[at], b"value");
            running[at] = played.task(workers[at]);
            let highest = queued.values().max().copied();
            assert_eq!(queued.remove(&running[at].0.to_string()), highest, "step {step}");
            assert_eq!(running[at].1, 1, "a task that was passed between cores has lost no attempt");
        }
    });
}

#[test]
fn urgent_task_without_a_worker_hides_no_other_priority() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let mut body = function("f", None);
        body["queue"] = json!("gpu");
        let on_gpu = played.ask("POST", "/register_function", body).1["function_id"].clone();
        let plain = played.register(None);
        let mut priorities = BTreeMap::new();
        for priority in [0, 5].repeat(6) {
            played.call(on_gpu.as_str().expect("registration failed"), json!({"priority": 10}));
            priorities.insert(played.call(&plain, json!({"priority": priority})), priority);
        }
        let worker = played.join(1, &[], &[]);
        for expected in [[5; 6], [0; 6]].concat() {
            let attempt = played.task(worker);
            assert_eq!(priorities[&attempt.0.to_string()], expected);
            played.simulation.run_for(SETTLE);
            played.complete(worker, attempt, b"value");
        }
    });
}

#[test]
fn short_tasks_are_not_prefetched_while_an_urgent_task_needs_a_slot() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let ([short, long], worker) =
            ([(); 2].map(|()| played.register(None)), played.worker_with_reserve(1, &[]));
        warm_up(&mut played, &short, worker);
        played.call(&short, Value::Null);
        let running = played.task(worker);
        let urgent = played.call(&long, json!({"priority": 1}));
        played.simulation.run_for(SETTLE);
        (0..8).for_each(|_| drop(played.call(&short, Value::Null)));
        assert_eq!(received(&mut played, worker), []);
        let before = played.simulation.counts().of("on_peer");
        played.simulation.run_for(SECOND);
        assert_eq!(played.simulation.counts().of("on_peer"), before, "tasks bounce between cores");
        played.complete(worker, running, b"value");
        assert_eq!(played.task(worker).0.to_string(), urgent);
    });
}

#[test]
fn prefetched_tasks_count_as_queued_and_move_to_an_idle_worker() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let (function, busy) = (played.register(None), played.worker_with_reserve(1, &[]));
        warm_up(&mut played, &function, busy);
        (0..6).for_each(|_| drop(played.call(&function, Value::Null)));
        let held = received(&mut played, busy);
        assert_eq!(held.len(), 6);
        assert_running(&mut played, held[0], &held[1..]);

        played.complete(busy, held[0], b"value");
        played.simulation.run_for(SETTLE);
        assert_running(&mut played, held[1], &held[2..]);

        let idle = played.worker_with_reserve(1, &[]);
        held[2..].iter().for_each(|attempt| played.return_task(busy, *attempt));
        let mut left = held[2..].to_vec();
        while !left.is_empty() {
            let attempt = played.task(idle);
            left.remove(left.iter().position(|held| *held == attempt).expect("the attempt is the same"));
            played.complete(idle, attempt, b"value");
        }
        played.simulation.run_for(SETTLE);
        assert_running(&mut played, held[1], &[]);
    });
}

#[test]
fn worker_that_returned_tasks_gets_more_once_a_slot_is_free() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let (function, worker) = (played.register(None), played.worker_with_reserve(2, &[]));
        warm_up(&mut played, &function, worker);
        (0..3).for_each(|_| drop(played.call(&function, Value::Null)));
        let held = received(&mut played, worker);
        played.return_task(worker, held[2]);
        assert_eq!(received(&mut played, worker), []);
        played.complete(worker, held[1], b"value");
        assert_eq!(received(&mut played, worker), [held[2]]);
    });
}

#[test]
fn tasks_with_a_concurrency_limit_are_not_prefetched() {
    for_seeds(SEEDS, |seed| {
        let mut played = start(seed);
        let mut body = function("f", None);
        body["concurrency"] = json!(2);
        let answer = played.ask("POST", "/register_function", body).1;
        let function = answer["function_id"].as_str().expect("registration failed");
        let busy = played.worker_with_reserve(1, &[]);
        warm_up(&mut played, function, busy);
        (0..4).for_each(|_| drop(played.call(function, Value::Null)));
        assert_eq!(received(&mut played, busy).len(), 1);
        let idle = played.worker_with_reserve(4, &[]);
        assert_eq!(received(&mut played, idle).len(), 1);
    });
}
