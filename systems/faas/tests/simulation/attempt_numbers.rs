//! Attempt numbers when the service stops while it works through a backlog of short tasks.

use crate::played::{Played, call};
use crate::scenario::NODE;
use faas::Uuid;
use faas::config::Limits;
use serde_json::{Value, json};
use sim::for_seeds;
use std::collections::BTreeSet;
use std::time::Duration;

const TASKS: usize = 150;
const SECOND: Duration = Duration::from_secs(1);

/// Runs a backlog, and interrupts it three times with `stop`. Returns the first attempt of each task that a worker has received.
fn run_backlog(seed: u64, stop: fn(&mut Played)) -> Vec<(Uuid, u32)> {
    let mut played = Played::new(seed, 1 + (seed % 3) as u16, Limits::default());
    let calls = vec![call(&played.register(None), &Value::Null); TASKS];
    assert_eq!(played.ask("POST", "/execute_functions", json!({"tasks": calls})).0, 201);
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
    while let Some(attempt) = played.task_within(worker, 6 * SECOND) {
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
