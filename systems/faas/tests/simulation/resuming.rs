//! Tasks that remote workers resume after a restart of the service or a broken connection.

use crate::played::Played;
use crate::scenario::NODE;
use faas::Uuid;
use faas::{Limits, RetryPolicy};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use sim::for_seeds;
use std::time::Duration;

const SEEDS: u64 = 12;
const SECOND: Duration = Duration::from_secs(1);

/// Starts a service that allows one attempt, and a worker that has been running `N` tasks for a second.
fn running<const N: usize>(seed: u64, options: &Value) -> (Played, usize, [(Uuid, u32); N]) {
    let retries = RetryPolicy { attempts_max: 1, ..Limits::default().retries };
    let mut played = Played::new(seed, 1 + (seed % 3) as u16, Limits { retries, ..Limits::default() });
    let function = played.register(None);
    let worker = played.join(N as u16, &[], &[]);
    let attempts = [(); N].map(|()| {
        played.call(&function, options.clone());
        played.task(worker)
    });
    played.simulation.run_for(SECOND);
    (played, worker, attempts)
}

/// Cuts the power, and restarts the service ten minutes later with a random number of cores.
fn outage(played: &mut Played) {
    played.simulation.power_cut(NODE);
    played.simulation.run_for(600 * SECOND);
    let cores = played.simulation.workload().between(1, 4);
    played.simulation.set_cores(NODE, cores as u16);
    played.simulation.restart(NODE);
}

#[track_caller]
fn assert_completed(played: &mut Played, (task, attempts): (Uuid, u32)) {
    assert_eq!(played.result(&task.to_string())["status"], "COMPLETED");
    assert_eq!(played.status(task)["attempts"], attempts);
}

#[test]
fn running_tasks_wait_for_their_worker_through_several_restarts() {
    for_seeds(SEEDS, |seed| {
        let (mut played, mut worker, held) = running::<4>(seed, &Value::Null);
        for _ in 0..3 {
            outage(&mut played);
            let idle = played.join(4, &[], &[]);
            assert_eq!(played.task_within(idle, SECOND), None);
            assert_eq!(played.status(held[0].0)["status"], "RUNNING");
            worker = played.join(4, &[], &held);
            played.simulation.run_for(10 * SECOND);
            assert_eq!(played.task_within(idle, Duration::ZERO), None);
        }
        for attempt in held {
            played.complete(worker, attempt, b"value");
            assert_completed(&mut played, attempt);
        }
    });
}

#[test]
fn result_is_either_durable_or_still_held_by_its_worker() {
    for_seeds(5 * SEEDS, |seed| {
        let (mut played, worker, attempts) = running::<6>(seed, &Value::Null);
        let complete = |played: &mut Played, worker, attempt: (Uuid, u32)| {
            let data = attempt.0.0.to_le_bytes();
            if data[0] < 128 {
                played.complete(worker, attempt, b"value");
            } else {
                played.complete_with(worker, attempt, Sha256::digest(data).into(), &data);
            }
        };
        for attempt in attempts {
            complete(&mut played, worker, attempt);
            let pause = played.simulation.workload().below(8000);
            played.simulation.run_for(Duration::from_micros(pause));
        }
        outage(&mut played);
        let held: Vec<_> =
            attempts.into_iter().filter(|attempt| !played.is_acknowledged(worker, *attempt)).collect();
        let worker = played.join(6, &[], &held);
        for attempt in attempts {
            if played.is_granted(worker, attempt) {
                complete(&mut played, worker, attempt);
                played.simulation.run_for(SECOND);
                assert!(played.is_acknowledged(worker, attempt));
            }
            assert_completed(&mut played, attempt);
        }
    });
}

#[test]
fn cancelled_unknown_and_reported_attempts_are_refused() {
    for_seeds(SEEDS, |seed| {
        let options = json!({"retries": 1, "retry_delay_s": 3600});
        let (mut played, worker, [cancelled, failed, completed, wanted]) = running(seed, &options);
        played.fail(worker, failed);
        played.complete(worker, completed, b"value");
        played.simulation.run_for(SECOND);
        outage(&mut played);
        assert_eq!(played.ask("DELETE", &format!("/task/{}", cancelled.0), Value::Null).0, 200);
        let held = [cancelled, failed, completed, (Uuid(7), 1), wanted];
        let worker = played.join(5, &[], &held);
        assert_eq!(
            held.map(|attempt| played.is_granted(worker, attempt)),
            [false, false, false, false, true]
        );
    });
}

#[test]
fn late_worker_resumes_only_the_tasks_that_have_not_started_again() {
    for_seeds(SEEDS, |seed| {
        let (mut played, _, held) = running::<2>(seed, &Value::Null);
        outage(&mut played);
        let other = played.join(1, &[], &[]);
        let again = played.task(other);
        assert_eq!(again.1, 2);
        played.simulation.run_for(SECOND);
        let late = played.join(2, &[], &held);
        assert_eq!(
            held.map(|attempt| played.is_granted(late, attempt)),
            held.map(|(task, _)| task != again.0)
        );
        played.complete(other, again, b"value");
        assert_completed(&mut played, again);
    });
}

#[test]
fn broken_connection_costs_no_attempt_unless_the_worker_stays_away() {
    for_seeds(SEEDS, |seed| {
        let (mut played, worker, [first, second]) = running(seed, &Value::Null);
        played.disconnect(worker);
        played.simulation.run_for(20 * SECOND);
        let worker = played.join(2, &[], &[first, second]);
        played.simulation.run_for(SECOND);
        played.complete(worker, first, b"value");
        assert_completed(&mut played, first);
        played.disconnect(worker);
        played.simulation.run_for(29 * SECOND);
        assert_eq!(played.status(second.0)["status"], "RUNNING");
        played.simulation.run_for(2 * SECOND);
        assert_eq!(played.status(second.0)["status"], "FAILED");
    });
}

#[test]
fn shutdown_answers_waiting_clients_and_leaves_long_tasks_running() {
    for_seeds(SEEDS, |seed| {
        let (mut played, worker, [short, long]) = running(seed, &Value::Null);
        let clients = [short, long]
            .map(|(task, _)| played.send("GET", &format!("/result/{task}?wait=60"), &Value::Null));
        played.simulation.run_for(SECOND);
        played.simulation.drain(NODE);
        played.complete(worker, short, b"value");
        assert!(played.simulation.run_within(2 * SECOND, |simulation| simulation.drained(NODE)));
        assert_eq!(
            clients.map(|client| played.response(client).1["status"].clone()),
            ["COMPLETED", "RUNNING"]
        );
        outage(&mut played);
        let worker = played.join(2, &[], &[long]);
        played.complete(worker, long, b"value");
        assert_completed(&mut played, long);
    });
}
