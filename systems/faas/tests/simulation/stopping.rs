//! A termination signal for a service whose workers may be stopping too.

use crate::played::{Played, STOPPING_WORKERS_TIMEOUT};
use crate::scenario::NODE;
use faas::Limits;
use faas::Uuid;
use serde_json::Value;
use sim::for_seeds;
use std::time::Duration;

const SEEDS: u64 = 16;
const SECOND: Duration = Duration::from_secs(1);

/// Returns a service, a function, and a worker whose only slot runs the returned attempt.
fn running(seed: u64) -> (Played, String, usize, (Uuid, u32)) {
    let limits = Limits { heartbeat_timeout: 100 * STOPPING_WORKERS_TIMEOUT, ..Limits::default() };
    let mut played = Played::new(seed, 1 + (seed % 4) as u16, limits);
    let function = played.register(None);
    let worker = played.join(1, &[], &[]);
    played.call(&function, Value::Null);
    let attempt = played.task(worker);
    (played, function, worker, attempt)
}

/// Stops the service and the worker in a random order, up to half a second apart.
fn stop_both(played: &mut Played, worker: usize) {
    let gap = Duration::from_millis(500 >> played.simulation.workload().between(0, 9));
    if played.simulation.workload().between(0, 1) == 0 {
        played.simulation.signal_termination(NODE);
        played.simulation.run_for(gap);
        played.announce_stop(worker);
    } else {
        played.announce_stop(worker);
        played.simulation.run_for(gap);
        played.simulation.signal_termination(NODE);
    }
}

fn exits_within(played: &mut Played, span: Duration) -> bool {
    played.simulation.run_within(span, |simulation| simulation.drained(NODE))
}

#[test]
fn service_serves_until_a_stopping_worker_has_delivered_its_result() {
    for_seeds(SEEDS, |seed| {
        let (mut played, function, stopping, attempt) = running(seed);
        let other = played.join(1, &[], &[]);
        stop_both(&mut played, stopping);
        assert!(!exits_within(&mut played, 20 * SECOND));
        let accepted = played.call(&function, Value::Null);
        assert_eq!(played.task(other).0.to_string(), accepted);
        played.complete(stopping, attempt, b"value");
        assert!(exits_within(&mut played, 2 * SECOND));
        assert!(played.is_acknowledged(stopping, attempt));
        played.simulation.power_cut(NODE);
        played.simulation.restart(NODE);
        assert_eq!(played.status(attempt.0)["status"], "COMPLETED");
    });
}

#[test]
fn wait_for_a_stopping_worker_has_a_timeout() {
    for_seeds(SEEDS, |seed| {
        let (mut played, _, worker, _) = running(seed);
        stop_both(&mut played, worker);
        assert!(!exits_within(&mut played, STOPPING_WORKERS_TIMEOUT - SECOND));
        assert!(exits_within(&mut played, 3 * SECOND / 2));
    });
}

#[test]
fn service_waits_only_a_second_for_a_worker_that_keeps_running() {
    for_seeds(SEEDS, |seed| {
        let (mut played, ..) = running(seed);
        played.simulation.signal_termination(NODE);
        assert!(exits_within(&mut played, 3 * SECOND / 2));
    });
}

#[test]
fn backlog_does_not_delay_the_stop() {
    for_seeds(SEEDS, |seed| {
        let (mut played, function, worker, attempt) = running(seed);
        played.call(&function, Value::Null);
        played.simulation.signal_termination(NODE);
        played.simulation.run_for(SECOND / 10);
        played.complete(worker, attempt, b"value");
        assert!(exits_within(&mut played, SECOND / 2));
        assert_eq!(played.task_within(worker, Duration::ZERO), None);
    });
}
