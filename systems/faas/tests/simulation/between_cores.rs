//! Tests that span cores: batches with idempotency keys, tasks that run on another core's workers, and many clients waiting for one task.

use crate::data::path;
use crate::http::{field, request, responses};
use crate::played::{Played, call, function};
use crate::scenario::NODE;
use faas::Limits;
use serde_json::{Value, json};
use sim::Simulation;
use std::assert_matches;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn batch_key_is_never_recovered_without_its_tasks() {
    for seed in 0..60 {
        let mut played = Played::new(seed, 3, Limits::default());
        let function = played.register(None);
        let batch = json!({"tasks": vec![call(&function, &Value::Null); 3]});
        let client = played.send_once("a", "/execute_functions", &batch);
        // A core takes up to 2 ms to make its records durable, so each seed cuts the power at a different point in that
        // time.
        played.simulation.run_for(Duration::from_micros(100 * (1 + seed % 25)));
        played.simulation.power_cut(NODE);
        let before = responses(played.simulation.received(client)).pop();
        played.simulation.run_for(SECOND);
        played.simulation.restart(NODE);
        let (status, answer) = played.ask_once("a", "/execute_functions", &batch);
        assert_eq!(status, 201, "{answer}");
        if let Some((_, before)) = before {
            assert_eq!(serde_json::from_str::<Value>(&before).expect("the body should be JSON"), answer);
        }
        for id in answer["task_ids"].as_array().expect("`task_ids` should be a list") {
            let path = format!("/status/{}", id.as_str().expect("the ID should be a string"));
            assert_eq!(played.ask("GET", &path, Value::Null).0, 200, "seed {seed}: no core has {id}");
        }
    }
}

#[test]
fn task_id_from_a_timed_out_wait_survives_a_power_cut() {
    for seed in 0..60 {
        let mut played = Played::new(seed, 3, Limits::default());
        let function = played.register(None);
        let client = played.send("POST", "/execute_function?wait=0.001", &call(&function, &Value::Null));
        let has_id = |simulation: &Simulation<_>| !responses(simulation.received(client)).is_empty();
        assert!(played.simulation.run_within(SECOND, has_id));
        played.simulation.power_cut(NODE);
        let (_, answer) = responses(played.simulation.received(client)).remove(0);
        played.simulation.run_for(SECOND);
        played.simulation.restart(NODE);
        let id = field(&answer, "task_id").expect("the response should have a task ID");
        assert_eq!(played.ask("GET", &format!("/status/{id}"), Value::Null).0, 200, "seed {seed}");
    }
}

#[test]
fn call_is_rejected_if_its_data_is_evicted_concurrently() {
    let limits = Limits { data_max: 1000, data_bytes_max: 2000, ..Limits::default() };
    let mut statuses = [0; 2];
    for seed in 0..300 {
        let mut played = Played::new(seed, 3, limits);
        let function = played.register(None);
        let [old, new] = ["old", "new"].map(|text| json!(text.repeat(250)));
        assert_eq!(played.ask("PUT", &path(&old), old.clone()).0, 201);
        played.simulation.run_for(60 * SECOND);
        // Uploading `new` evicts `old` at the same moment as a call refers to `old`.
        played.send("PUT", &path(&new), &new);
        let named = path(&old).split_off("/data/".len());
        let client = played.send_once("a", "/execute_function", &call(&function, &json!({"data": [named]})));
        let (status, answer) = played.response(client);
        assert_matches!(status, 201 | 409, "{answer}");
        statuses[usize::from(status == 409)] += 1;
        played.simulation.run_for(SECOND);
        let found = played.ask("GET", &path(&old), Value::Null).0;
        assert!(status == 409 || found == 200, "seed {seed}: a task has lost its data");
    }
    assert!(statuses.iter().all(|count| *count > 0), "{statuses:?}");
}

#[test]
fn call_is_rejected_if_its_function_is_evicted_concurrently() {
    let mut statuses = [0; 2];
    for seed in 0..300 {
        let mut played = Played::new(seed, 3, Limits { functions_max: 2, ..Limits::default() });
        let [old, _] = [(); 2].map(|()| {
            played.simulation.run_for(2 * SECOND);
            played.register(None)
        });
        played.send("POST", "/register_function", &function("f", None));
        let client = played.send_once("a", "/execute_function", &call(&old, &Value::Null));
        let (status, answer) = played.response(client);
        assert_matches!(status, 201 | 404, "{answer}");
        statuses[usize::from(status == 404)] += 1;
        played.simulation.run_for(SECOND);
        let (_, functions) = played.ask("GET", "/functions", Value::Null);
        assert_eq!(functions.to_string().contains(&old), status == 201, "seed {seed}: {functions}");
    }
    assert!(statuses.iter().all(|count| *count > 0), "{statuses:?}");
}

#[test]
fn repeated_registration_is_durable_and_known_to_all_cores() {
    for seed in 0..60 {
        let mut played = Played::new(seed, 3, Limits::default());
        let register = |played: &mut Played| {
            played.simulation.run_for(Duration::from_micros(100));
            played.send_once("a", "/register_function", &function("f", None))
        };
        let clients = [(); 8].map(|()| register(&mut played));
        let answer = |simulation: &Simulation<_>| {
            clients.iter().find_map(|client| responses(simulation.received(*client)).pop())
        };
        assert!(played.simulation.run_within(SECOND, |simulation| answer(simulation).is_some()));
        let (status, body) = answer(&played.simulation).expect("a client should have a response");
        assert_eq!(status, 201, "{body}");
        if seed % 2 == 0 {
            played.simulation.power_cut(NODE);
            played.simulation.run_for(SECOND);
            played.simulation.restart(NODE);
        }
        let body: Value = serde_json::from_str(&body).expect("the body should be JSON");
        // Each connection may be accepted by a different core.
        (0..4).for_each(|_| {
            drop(played.call(body["function_id"].as_str().expect("the ID should be a string"), Value::Null))
        });
    }
}

#[test]
fn tasks_do_not_bounce_between_cores_while_their_worker_is_busy() {
    for seed in 0..12 {
        let mut played = Played::new(seed, 2, Limits::default());
        let [old, new] = ["3.11.7", "3.13.0"].map(|python| played.worker(python));
        let [function, other] = [Some("3.11"), Some("3.13")].map(|python| played.register(python));
        (0..6).for_each(|_| drop(played.call(&function, Value::Null)));
        let mut task = played.task(old);
        played.simulation.run_for(SECOND);
        let before = played.simulation.counts().of("on_peer");
        played.simulation.run_for(SECOND);
        let messages = played.simulation.counts().of("on_peer") - before;
        assert!(messages < 100, "seed {seed}: {messages} messages while nothing happens");
        let id = played.call(&other, Value::Null);
        let found =
            played.task_within(new, SECOND).expect("the free worker should get the task that it can run");
        assert_eq!(found.0.to_string(), id);
        for _ in 0..5 {
            played.complete(old, task, b"value");
            task = played.task(old);
        }
    }
}

#[test]
fn tasks_wait_for_a_worker_with_the_same_python_version() {
    let mut played = Played::new(3, 2, Limits::default());
    let [_, new] = ["3.11.7", "3.13.0"].map(|python| played.worker(python));
    let function = played.register(Some("3.13"));
    played.simulation.run_for(SECOND);
    played.lose(new);
    let id = played.call(&function, Value::Null);
    played.simulation.run_for(60 * SECOND);
    let (_, status) = played.ask("GET", &format!("/status/{id}"), Value::Null);
    assert_eq!(status["status"], "QUEUED", "{status}");
    assert!(status["missing"].as_str().is_some_and(|why| why.contains("by 3.13")), "{status}");
    played.simulation.kill(NODE);
    played.simulation.run_for(SECOND);
    played.simulation.restart(NODE);
    played.worker("3.11.7");
    played.simulation.run_for(60 * SECOND);
    let back = played.worker("3.13.0");
    assert_eq!(played.task(back).0.to_string(), id);
}

#[test]
fn any_number_of_clients_wait_for_one_task() {
    const CONNECTIONS: usize = 200;
    const REQUESTS: usize = 60;
    let mut played = Played::new(5, 3, Limits::default());
    let (function, worker) = (played.register(None), played.worker("3.11.7"));
    let id = played.call(&function, Value::Null);
    let task = played.task(worker);
    let requests = request("GET", &format!("/result/{id}?wait=60"), "").repeat(REQUESTS);
    let clients: Vec<_> = (0..CONNECTIONS).map(|_| played.simulation.connect(NODE, 0)).collect();
    clients.iter().for_each(|client| played.simulation.send(*client, &requests));
    played.simulation.run_for(SECOND);
    played.complete(worker, task, b"value");
    played.simulation.run_for(SECOND);
    for client in clients {
        let responses = responses(played.simulation.received(client));
        assert_eq!(responses.len(), REQUESTS);
        assert!(responses.iter().all(|(_, body)| body.contains("COMPLETED")));
    }
}
