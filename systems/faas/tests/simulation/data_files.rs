//! Tests of large data that the service moves from memory to files (*spills*). Clients and workers must see no difference, and a file must
//! be deleted once it is no longer needed, but not before.

use crate::data::{cut_power, data, path};
use crate::played::{Played, call};
use crate::scenario::NODE;
use data_encoding::BASE64;
use faas::Limits;
use serde_json::{Value, json};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(20);

/// A service that keeps no data in memory.
fn without_memory(seed: u64) -> Played {
    let limits = Limits { data_memory_max: 0, result_ttl: TTL, ..Limits::default() };
    Played::new(seed, 1 + (seed % 3) as u16, limits)
}

fn files(played: &mut Played) -> usize {
    played.simulation.stored_blobs(NODE).len()
}

/// Uploads data, and returns it with the options of a call that refers to it.
fn put(played: &mut Played) -> (Value, Value) {
    let data = data(1, 2000);
    assert_eq!(played.ask("PUT", &path(&data), data.clone()).0, 201);
    let options = json!({"data": [path(&data).trim_start_matches("/data/")]});
    (data, options)
}

/// Returns a value large enough to be stored as data, and its base64 encoding.
fn large_value() -> (Vec<u8>, String) {
    let value: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
    let text = BASE64.encode(&value);
    (value, text)
}

#[test]
fn spilled_data_is_readable_after_a_power_cut_at_any_moment() {
    for seed in 0..60 {
        let mut played = without_memory(seed);
        let function = played.register(None);
        let (data, options) = put(&mut played);
        played.simulation.run_for(Duration::from_micros(100 * seed));
        cut_power(&mut played);
        assert_eq!(files(&mut played), 1, "seed {seed}");
        assert_eq!(played.ask("GET", &path(&data), Value::Null), (200, data.clone()), "seed {seed}");
        assert_eq!(played.ask("PUT", &path(&data), data.clone()).0, 200, "seed {seed}");
        let worker = played.worker("3.11.7");
        played.call(&function, options);
        let task = played.task(worker);
        assert_eq!((task.1, played.data_of(worker)), (1, data.to_string().as_bytes()), "seed {seed}");
        played.complete(worker, task, b"value");
        played.simulation.run_for(2 * TTL);
        assert_eq!(files(&mut played), 0, "seed {seed}: the unneeded file was not deleted");
    }
}

#[test]
fn large_result_waits_for_disk_space_and_is_then_spilled_to_a_file() {
    let (value, text) = large_value();
    for seed in 0..3 {
        let mut played = without_memory(seed);
        let (function, worker) = (played.register(None), played.worker("3.11.7"));
        let id = played.call(&function, Value::Null);
        let task = played.task(worker);
        played.simulation.run_for(SECOND);
        played.simulation.fill_disk(NODE);
        played.complete(worker, task, &value);
        assert_eq!(played.ask("GET", &format!("/result/{id}?wait=20"), Value::Null).0, 503, "seed {seed}");
        played.simulation.free_disk(NODE);
        played.simulation.run_for(SECOND);
        assert_eq!(files(&mut played), 1, "seed {seed}");
        let expected = json!({"task_id": id, "status": "COMPLETED", "result": text});
        assert!(played.result(&id) == expected, "seed {seed}");
        cut_power(&mut played);
        let (_, answer) = played.ask("POST", "/results", json!({"task_ids": [id], "wait_s": 0}));
        assert!(answer == json!({"results": [expected]}), "seed {seed}");
    }
}

#[test]
fn call_that_races_with_data_removal_is_rejected_or_keeps_the_data() {
    let mut statuses = std::collections::BTreeSet::new();
    for step in 0..300 {
        let mut played = without_memory(3 * (step % 3) + 2);
        let function = played.register(None);
        let (data, options) = put(&mut played);
        played.simulation.run_for(TTL - Duration::from_micros(12 * step));
        let (status, _) = played.ask("POST", "/execute_function", call(&function, &options));
        played.simulation.run_for(SECOND);
        let is_there = played.ask("GET", &path(&data), Value::Null) == (200, data);
        assert_eq!(
            (is_there, files(&mut played)),
            (status == 201, usize::from(status == 201)),
            "step {step}"
        );
        statuses.insert(status);
    }
    assert_eq!(Vec::from_iter(statuses), [201, 409], "the calls should fall on both sides of the removal");
}

#[test]
fn missing_file_is_reported_once_and_can_be_uploaded_again() {
    for seed in 0..6 {
        let mut played = without_memory(seed);
        let function = played.register(None);
        let (data, options) = put(&mut played);
        played.simulation.run_for(SECOND);
        played.simulation.stored_blobs(NODE).clear();
        if seed < 3 {
            let (status, answer) = played.ask("GET", &path(&data), Value::Null);
            assert!(status == 500 && answer.to_string().contains("its file is missing"), "{status} {answer}");
        } else {
            cut_power(&mut played);
        }
        assert_eq!(played.ask("POST", "/execute_function", call(&function, &options)).0, 409, "seed {seed}");
        put(&mut played);
        cut_power(&mut played);
        assert_eq!(played.ask("GET", &path(&data), Value::Null), (200, data), "seed {seed}");
    }
}
