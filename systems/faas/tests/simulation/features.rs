//! One test for each feature of the API.

use crate::played::{Played, call, function};
use crate::scenario::NODE;
use faas::Limits;
use serde_json::{Value, json};
use std::assert_matches;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// The SHA-256 of `"abc"`, with its quotation marks.
const SHA256: &str = "6cc43f858fbb763301637b5af970e2a46b46f461f27e5a0f41e009c59b827b25";

#[test]
fn stored_results_never_block_new_tasks() {
    let mut played = Played::new(1, 1, Limits { bytes_max: 200_000, ..Limits::default() });
    let (function, worker) = (played.register(None), played.worker("3.11.7"));
    let run = |played: &mut Played, is_fetched: bool| {
        let id = played.call(&function, Value::Null);
        let task = played.task(worker);
        played.complete(worker, task, &[7; 40_000]);
        if is_fetched {
            assert_eq!(played.result(&id)["status"], "COMPLETED");
        } else {
            played.simulation.run_for(SECOND);
        }
        id
    };
    let unfetched = run(&mut played, false);
    let fetched: Vec<String> = (0..20).map(|_| run(&mut played, true)).collect();
    let status = |played: &mut Played, id: &str| played.ask("GET", &format!("/result/{id}"), Value::Null).0;
    assert_eq!(status(&mut played, &fetched[0]), 404, "fetched results should be evicted first");
    assert_eq!(status(&mut played, &fetched[19]), 200, "the newest result should be kept");
    assert_eq!(status(&mut played, &unfetched), 200, "the unfetched result should be kept");
    let calls = vec![call(&function, &json!({"payload": "x".repeat(90_000)})); 2];
    assert_eq!(played.ask("POST", "/execute_functions", json!({"tasks": calls})).0, 201);
    let (status, answer) = played.ask("POST", "/execute_functions", json!({"tasks": calls}));
    assert_eq!(status, 429, "{answer}");
    assert!(answer["detail"].as_str().is_some_and(|detail| detail.contains("--bytes-max")), "{answer}");
}

#[test]
fn output_traceback_and_error_outlive_a_power_cut() {
    let mut played = Played::new(2, 2, Limits::default());
    let (function, worker) = (played.register(None), played.worker("3.11.7"));
    let id = played.call(&function, Value::Null);
    let task = played.task(worker);
    played.fail(worker, task);
    let result = played.result(&id);
    assert_eq!(result["output"], "red\n", "{result}");
    assert_eq!(result["traceback"], "Traceback (most recent call last)", "{result}");
    assert_eq!(result["error"], "ValueError: no such colour", "{result}");
    played.simulation.power_cut(NODE);
    played.simulation.run_for(SECOND);
    played.simulation.restart(NODE);
    assert_eq!(played.result(&id), result);
}

#[test]
fn bulk_results_are_returned_as_tasks_end() {
    for cores in 1..=3 {
        let mut played = Played::new(cores.into(), cores, Limits::default());
        let (function, worker) = (played.register(None), played.worker("3.11.7"));
        let mut ids: Vec<String> = (0..5).map(|_| played.call(&function, Value::Null)).collect();
        let unknown = "7c9e6679-7425-40de-944b-e07fc1f90ae7";
        let (_, answer) = played.ask("POST", "/results", json!({"task_ids": [ids[0], unknown], "wait_s": 9}));
        assert_eq!(answer, json!({"results": [{"task_id": unknown, "status": "UNKNOWN"}]}));
        let before = played.simulation.now();
        let (_, answer) = played.ask("POST", "/results", json!({"task_ids": ids, "wait_s": 2}));
        assert_eq!(answer, json!({"results": []}));
        assert!(played.simulation.now() - before >= 2 * SECOND, "the request should wait for `wait_s`");
        while !ids.is_empty() {
            let client = played.send("POST", "/results", &json!({"task_ids": ids, "wait_s": 30}));
            let task = played.task(worker);
            played.complete(worker, task, b"value");
            let (_, answer) = played.response(client);
            let ended: Vec<&Value> =
                answer["results"].as_array().expect("the response should contain a list").iter().collect();
            assert_eq!((ended.len(), &ended[0]["result"]), (1, &json!("dmFsdWU=")), "{answer}");
            ids.retain(|id| ended[0]["task_id"] != **id);
        }
    }
}

#[test]
fn many_tasks_are_cancelled_at_once() {
    let mut played = Played::new(3, 3, Limits::default());
    let (function, worker) = (played.register(None), played.worker("3.11.7"));
    let ids: Vec<String> = (0..6).map(|_| played.call(&function, Value::Null)).collect();
    let task = played.task(worker);
    played.complete(worker, task, b"value");
    played.result(&task.0.to_string());
    let list = json!({"task_ids": ids});
    assert_eq!(played.ask("POST", "/cancel", list.clone()), (200, json!({"cancelled": 5})));
    assert_eq!(played.ask("POST", "/cancel", list), (200, json!({"cancelled": 0})));
    assert_eq!(played.ask("POST", "/cancel", json!({"task_ids": []})), (200, json!({"cancelled": 0})));
}

#[test]
fn the_newest_tasks_are_listed_first() {
    for cores in [1, 3] {
        let mut played = Played::new(11, cores, Limits::default());
        let function = played.register(None);
        let mut ids: Vec<String> = (0..9).map(|_| played.call(&function, Value::Null)).collect();
        let (_, answer) = played.ask("GET", "/tasks?limit=5", Value::Null);
        let listed = answer["tasks"].as_array().expect("the response should contain a list").iter();
        ids.reverse();
        assert_eq!(listed.filter_map(|task| task["task_id"].as_str()).collect::<Vec<_>>(), ids[..5]);
        assert_eq!(answer["count"], 9);
    }
}

#[test]
fn a_batch_that_is_sent_again_with_its_key_is_accepted_once() {
    let mut played = Played::new(8, 3, Limits::default());
    let function = played.register(None);
    let batch = json!({"tasks": vec![call(&function, &Value::Null); 5]});
    let first = played.ask_once("a", "/execute_functions", &batch);
    assert_eq!((first.0, first.1["task_ids"].as_array().map(Vec::len)), (201, Some(5)));
    played.simulation.run_for(SECOND);
    played.simulation.kill(NODE);
    played.simulation.run_for(SECOND);
    played.simulation.restart(NODE);
    // Each connection may be accepted by a different core.
    for _ in 0..6 {
        assert_eq!(played.ask_once("a", "/execute_functions", &batch), first);
    }
    assert_ne!(played.ask_once("b", "/execute_functions", &batch), first);
    assert_eq!(played.ask("GET", "/tasks", Value::Null).1["count"], 10);
}

#[test]
fn repeated_registration_with_a_key_returns_the_same_function() {
    let mut played = Played::new(9, 3, Limits::default());
    let first = played.register(Some("3.11"));
    let mut again = |name: &str, python: &str| {
        let (status, answer) = played.ask_once("a", "/register_function", &function(name, Some(python)));
        assert_eq!(status, 201, "{answer}");
        answer["function_id"].as_str().expect("registration failed").to_owned()
    };
    // Each connection may be accepted by a different core.
    for _ in 0..6 {
        assert_eq!(again("f", "3.11"), first);
    }
    assert_ne!(again("f", "3.12"), first);
    assert_ne!(again("g", "3.11"), first);
    assert_ne!(played.register(Some("3.11")), first, "a registration without a key should get a new ID");
}

#[test]
fn full_worker_gets_tasks_again_after_its_last_task_fails() {
    let mut played = Played::new(10, 1, Limits::default());
    let (function, worker) = (played.register(None), played.worker_with_two_slots("3.11.7"));
    (0..2).for_each(|_| drop(played.call(&function, Value::Null)));
    let [long, returned] = [(); 2].map(|()| played.task(worker));
    played.return_task(worker, returned);
    assert_eq!(played.task_within(worker, SECOND), None, "a worker without room should get no task");
    played.fail(worker, long);
    assert_eq!(played.task_within(worker, SECOND).map(|(id, _)| id), Some(returned.0));
}

#[test]
fn least_recently_used_function_is_evicted() {
    for cores in [1, 3] {
        let mut played = Played::new(12, cores, Limits { functions_max: 4, ..Limits::default() });
        let [busy, old, called, new] = [(); 4].map(|()| {
            played.simulation.run_for(2 * SECOND);
            played.register(None)
        });
        let worker = played.worker("3.11.7");
        let id = played.call(&busy, Value::Null);
        let task = played.task(worker);
        let unwanted = played.call(&called, Value::Null);
        assert_eq!(played.ask("DELETE", &format!("/task/{unwanted}"), Value::Null).0, 200);
        // Each request may reach a different core.
        let is_registered = (0..9).any(|_| {
            played.simulation.run_for(2 * SECOND);
            played.ask("POST", "/register_function", function("f", None)).0 == 201
        });
        assert!(is_registered, "no function was evicted to make room");
        played.complete(worker, task, b"value");
        assert_eq!(played.result(&id)["status"], "COMPLETED");
        for is_restarted in [false, true] {
            if is_restarted {
                played.simulation.power_cut(NODE);
                played.simulation.run_for(SECOND);
                played.simulation.restart(NODE);
            }
            let status =
                |function: &String| played.ask("POST", "/execute_function", call(function, &Value::Null)).0;
            assert_eq!([&busy, &old, &called, &new].map(status), [201, 404, 201, 201], "{cores} cores");
        }
    }
}

#[test]
fn retry_backoff_doubles_and_survives_a_restart() {
    let mut played = Played::new(4, 1, Limits::default());
    let function = played.register(None);
    let mut worker = played.worker("3.11.7");
    let id = played.call(&function, json!({"retries": 2, "retry_delay_s": 4}));
    let first = played.task(worker);
    played.fail(worker, first);
    assert_eq!(played.task_within(worker, 3 * SECOND), None, "the first backoff should be 4 s");
    let second = played.task_within(worker, 2 * SECOND).expect("the task should be retried");
    played.fail(worker, second);
    played.simulation.run_for(SECOND);
    played.simulation.kill(NODE);
    played.simulation.run_for(SECOND);
    played.simulation.restart(NODE);
    worker = played.worker("3.11.7");
    assert_eq!(played.task_within(worker, 4 * SECOND), None, "the second backoff should be 8 s");
    let third = played.task_within(worker, 4 * SECOND).expect("the task should be retried again");
    assert_eq!((first.1, second.1, third.1), (1, 2, 3));
    played.fail(worker, third);
    assert_eq!(played.result(&id)["status"], "FAILED");
}

#[test]
fn delayed_calls_wait_and_higher_priorities_run_first() {
    let mut played = Played::new(5, 1, Limits::default());
    let function = played.register(None);
    let late = played.call(&function, json!({"delay_s": 10}));
    let [low, usual, high] = [-1, 0, 1].map(|priority| played.call(&function, json!({"priority": priority})));
    played.simulation.power_cut(NODE);
    played.simulation.run_for(SECOND);
    played.simulation.restart(NODE);
    let worker = played.worker("3.11.7");
    for expected in [high, usual, low] {
        let task = played.task_within(worker, SECOND).expect("a task should be ready");
        assert_eq!(task.0.to_string(), expected);
        played.complete(worker, task, b"value");
    }
    assert_eq!(played.task_within(worker, 5 * SECOND), None, "the delayed task is not due yet");
    assert_eq!(played.task(worker).0.to_string(), late);
}

#[test]
fn functions_run_on_the_python_that_pickled_them() {
    for cores in [1, 3] {
        let mut played = Played::new(6, cores, Limits::default());
        let old = played.worker("3.11.7");
        let [function, other] = [Some("3.13"), Some("3.11")].map(|python| played.register(python));
        let id = played.call(&function, Value::Null);
        let result = played.result(&id);
        assert_eq!(result["status"], "FAILED");
        let error = result["error"].as_str().unwrap_or_default();
        assert!(error.contains("another Python: by 3.13, and workers have 3.11"), "{result}");
        let new = played.worker("3.13.0");
        played.simulation.run_for(SECOND);
        let ids = [&function, &other].map(|function| played.call(function, Value::Null));
        for (worker, id) in [new, old].into_iter().zip(ids) {
            let task = played.task(worker);
            assert_eq!(task.0.to_string(), id);
            played.complete(worker, task, b"value");
        }
    }
}

#[test]
fn clients_get_503_within_a_second_of_a_full_disk() {
    let mut played = Played::new(7, 2, Limits::default());
    let (function, worker) = (played.register(None), played.worker("3.11.7"));
    let ids = [(); 2].map(|()| played.call(&function, Value::Null));
    let task = played.task(worker);
    let waits: Vec<_> =
        ids.iter().map(|id| played.send("GET", &format!("/result/{id}?wait=60"), &Value::Null)).collect();
    played.simulation.run_for(SECOND);
    played.simulation.fill_disk(NODE);
    let before = played.simulation.now();
    assert_eq!(played.ask("POST", "/execute_function", call(&function, &Value::Null)).0, 503);
    played.complete(worker, task, b"value");
    let at = ids.iter().position(|id| *id == task.0.to_string()).expect("the task should be among `ids`");
    assert_eq!(played.response(waits[at]).0, 503, "the result cannot be made durable");
    // Only core 0 stores uploaded data. Repeat the upload, so that the other cores probably receive it too.
    for _ in 0..6 {
        assert_eq!(played.ask("PUT", &format!("/data/{SHA256}"), json!("abc")).0, 503);
    }
    let (status, _) = played.ask("POST", "/results", json!({"task_ids": [ids[at]], "wait_s": 30}));
    assert_eq!(status, 503);
    assert!(played.simulation.now() - before < SECOND);
    played.simulation.free_disk(NODE);
    // The log retries the write after a short delay.
    played.simulation.run_for(SECOND);
    assert_eq!(played.result(&ids[at])["status"], "COMPLETED");
}

#[test]
fn attempt_numbers_count_only_started_attempts() {
    for cores in [1, 3] {
        let mut played = Played::new(13, cores, Limits::default());
        let (function, worker) = (played.register(None), played.worker("3.11.7"));
        let id = played.call(&function, Value::Null);
        let first = played.task(worker);
        played.return_task(worker, first);
        // The worker is unavailable until it requests tasks again, so the task waits.
        restart(&mut played);
        assert_eq!(played.ask("GET", &format!("/status/{id}"), Value::Null).1["attempts"], 0);
        let worker = played.worker("3.11.7");
        assert_eq!(played.task(worker), first, "a returned task keeps its number");
        played.lose(worker);
        let worker = played.worker("3.11.7");
        assert_eq!(played.task(worker).1, 2, "a lost attempt may have started");
    }
}

#[test]
fn cancel_queued_leaves_running_tasks_alone() {
    let mut played = Played::new(14, 3, Limits::default());
    let (function, worker) = (played.register(None), played.worker("3.11.7"));
    let mut ids: Vec<String> = (0..6).map(|_| played.call(&function, Value::Null)).collect();
    let task = played.task(worker);
    let (status, answer) = played.ask("POST", "/cancel/queued", json!({"task_ids": ids}));
    let mut cancelled: Vec<String> =
        serde_json::from_value(answer["task_ids"].clone()).expect("a list of IDs");
    ids.retain(|id| *id != task.0.to_string());
    ids.sort();
    cancelled.sort();
    assert_eq!((status, &answer["cancelled"], cancelled), (200, &json!(5), ids));
    played.complete(worker, task, b"value");
    assert_eq!(played.result(&task.0.to_string())["status"], "COMPLETED");
    let nothing = json!({"cancelled": 0, "task_ids": []});
    assert_eq!(played.ask("POST", "/cancel/queued", json!({"task_ids": []})), (200, nothing));
}

/// The counts that are recovered from the log can be lower than the counts before the restart. When a counter drops, Prometheus assumes
/// that it restarted from zero. If the counters included the recovered tasks, Prometheus would therefore count those tasks twice.
#[test]
fn counters_leave_out_recovered_tasks() {
    let mut played = Played::new(15, 2, Limits { results_max: 1, ..Limits::default() });
    let (function, worker) = (played.register(None), played.worker("3.11.7"));
    for _ in 0..5 {
        let id = played.call(&function, Value::Null);
        let task = played.task(worker);
        played.complete(worker, task, b"value");
        played.result(&id);
    }
    let names = [
        "faas_tasks_accepted_total",
        "faas_tasks_ended_total{how=\"completed\"}",
        "faas_tasks_forgotten_total",
    ];
    let counters = |played: &Played| names.map(|name| played.simulation.metrics(NODE).number(name));
    assert_matches!(counters(&played), [5, 5, 3..=4]);
    restart(&mut played);
    assert_eq!(played.ask("GET", "/", Value::Null).1["tasks"]["accepted"], 5);
    assert_eq!(counters(&played), [0, 0, 0]);
}

fn restart(played: &mut Played) {
    played.simulation.run_for(SECOND);
    played.simulation.kill(NODE);
    played.simulation.run_for(SECOND);
    played.simulation.restart(NODE);
}
