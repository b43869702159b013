//! Tests that large arguments and results reach all cores, are evicted to make space, and are durable before they are
//! acknowledged.

use crate::http::responses;
use crate::played::Played;
use crate::scenario::NODE;
use faas::Limits;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Returns test data of about `length` bytes. It is JSON, because the test client handles nothing else.
pub(crate) fn data(number: usize, length: usize) -> Value {
    json!(format!("{number:0length$}"))
}

fn sha256(data: &Value) -> [u8; 32] {
    Sha256::digest(data.to_string().as_bytes()).into()
}

pub(crate) fn path(data: &Value) -> String {
    let digits = data_encoding::HEXLOWER.encode(&sha256(data));
    format!("/data/{digits}")
}

/// Makes a worker complete its next task with a result that refers to `data`.
fn complete(played: &mut Played, worker: usize, data: &Value) {
    let task = played.task(worker);
    played.complete_with(worker, task, sha256(data), data.to_string().as_bytes());
}

/// Cuts the power and restarts the service.
pub(crate) fn cut_power(played: &mut Played) {
    played.simulation.power_cut(NODE);
    played.simulation.run_for(SECOND);
    played.simulation.restart(NODE);
    played.simulation.run_for(SECOND);
}

#[test]
fn restart_distributes_hundreds_of_data_entries_to_all_cores() {
    let mut played = Played::new(1, 8, Limits::default());
    // Distributing this much data to all cores takes more messages than one event may send.
    let all: Vec<Value> = (0..700).map(|number| data(number, 10)).collect();
    for data in &all {
        assert_eq!(played.ask("PUT", &path(data), data.clone()).0, 201);
    }
    cut_power(&mut played);
    // Each connection may be accepted by a different core.
    for data in all.iter().step_by(20) {
        assert_eq!(played.ask("GET", &path(data), Value::Null), (200, data.clone()));
    }
}

#[test]
fn fetched_large_results_are_evicted_first() {
    for cores in [1, 3] {
        let limits = Limits { data_max: 50_000, data_bytes_max: 200_000, ..Limits::default() };
        let mut played = Played::new(2, cores, limits);
        let (function, worker) = (played.register(None), played.worker("3.11.7"));
        let mut ids = Vec::new();
        for number in 0..8 {
            let id = played.call(&function, Value::Null);
            complete(&mut played, worker, &data(number, 40_000));
            if number > 0 {
                assert_eq!(played.result(&id)["status"], "COMPLETED");
            }
            played.simulation.run_for(60 * SECOND);
            ids.push(id);
        }
        let is_there = [0, 1, 7].map(|at| {
            let result = played.ask("GET", &format!("/result/{}", ids[at]), Value::Null).0;
            (result, played.ask("GET", &path(&data(at, 40_000)), Value::Null).0)
        });
        assert_eq!(
            is_there,
            [(200, 200), (404, 404), (200, 200)],
            "the first was never fetched, and the last is new"
        );
        let argument = data(8, 40_000);
        assert_eq!(
            played.ask("PUT", &path(&argument), argument.clone()).0,
            201,
            "there should be room for another upload"
        );
    }
}

#[test]
fn data_over_half_of_the_total_limit_gets_413() {
    let mut played =
        Played::new(3, 2, Limits { data_max: 100_000, data_bytes_max: 100_000, ..Limits::default() });
    for (length, status) in [(60_000, 413), (40_000, 201)] {
        let data = data(1, length);
        assert_eq!(played.ask("PUT", &path(&data), data).0, status, "{length} bytes");
    }
}

#[test]
fn no_result_outlives_its_data() {
    for seed in 0..12 {
        // Cut the power one simulation step later on each run, until the result survives.
        let is_durable = |steps: usize| {
            let mut played = Played::new(seed, 3, Limits::default());
            let (function, worker) = (played.register(None), played.worker("3.11.7"));
            let id = played.call(&function, Value::Null);
            let data = data(steps, 20_000);
            complete(&mut played, worker, &data);
            for _ in 0..steps {
                played.simulation.step();
            }
            cut_power(&mut played);
            let (_, result) = played.ask("GET", &format!("/result/{id}"), Value::Null);
            let is_durable = result["status"] == "COMPLETED";
            if is_durable {
                let status = played.ask("GET", &path(&data), Value::Null).0;
                assert_eq!(status, 200, "seed {seed}, after {steps} steps: the data is gone");
            }
            is_durable
        };
        assert!((0..1000).any(is_durable), "seed {seed}: the result is never durable");
    }
}

#[test]
fn acknowledged_upload_survives_a_power_cut() {
    for seed in 0..40 {
        let mut played = Played::new(seed, 3, Limits::default());
        let data = data(0, 20_000);
        let clients = [(); 2].map(|()| {
            let client = played.send("PUT", &path(&data), &data);
            played.simulation.run_for(Duration::from_micros(10 * seed));
            client
        });
        let has_response = played.simulation.run_within(SECOND, |simulation| {
            clients.iter().any(|client| !responses(simulation.received(*client)).is_empty())
        });
        assert!(has_response, "seed {seed}: no client received a response");
        cut_power(&mut played);
        assert_eq!(played.ask("GET", &path(&data), Value::Null).0, 200, "seed {seed}");
    }
}
