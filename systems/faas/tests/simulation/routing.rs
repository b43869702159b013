//! Tests that a function with a `queue` runs only on workers with a label of that name, even if tasks and workers are on different cores.

use crate::played::{Played, function};
use faas::Limits;
use serde_json::{Value, json};
use sim::for_seeds;
use std::time::Duration;

const SEEDS: u64 = 12;
const SECOND: Duration = Duration::from_secs(1);

fn register_with(played: &mut Played, setting: &str, value: Value) -> String {
    let mut body = function(setting, None);
    body[setting] = value;
    let (_, answer) = played.ask("POST", "/register_function", body);
    answer["function_id"].as_str().expect("registration failed").to_owned()
}

#[track_caller]
fn assert_missing(played: &mut Played, task: &str, expected: &str) {
    let status = played.status(task);
    assert!(status["missing"].as_str().is_some_and(|why| why.contains(expected)), "{status}");
}

#[test]
fn tasks_without_a_suitable_worker_explain_why_and_block_no_others() {
    for_seeds(SEEDS, |seed| {
        let mut played = Played::new(seed, 1 + (seed % 4) as u16, Limits::default());
        let function = register_with(&mut played, "queue", json!("gpu"));
        let on_gpu = played.call(&function, json!({"priority": 5}));
        let function = played.register(None);
        let plain = played.call(&function, Value::Null);
        assert_missing(&mut played, &plain, "no worker is connected");

        let unlabelled = played.worker("3.11.7");
        let attempt = played.task(unlabelled);
        assert_eq!(attempt.0.to_string(), plain);
        played.complete(unlabelled, attempt, b"value");
        played.simulation.run_for(600 * SECOND);

        let other = played.join(2, &["ssd"], &[]);
        assert_eq!(played.task_within(other, SECOND), None);
        assert_missing(&mut played, &on_gpu, "--label gpu");

        let labelled = played.join(1, &["ssd", "gpu"], &[]);
        assert_eq!(played.task(labelled).0.to_string(), on_gpu);
    });
}

#[test]
fn backlog_on_the_core_of_a_labelled_worker_does_not_starve_its_queue() {
    for_seeds(SEEDS, |seed| {
        let mut played = Played::new(seed, 2, Limits::default());
        let plain = played.register(None);
        for _ in 0..40 {
            played.call(&plain, Value::Null);
        }
        let function = register_with(&mut played, "queue", json!("gpu"));
        let task = played.call(&function, Value::Null);
        let worker = played.join(1, &["gpu"], &[]);
        let has_run = (0..6).any(|_| {
            let attempt = played.task(worker);
            played.simulation.run_for(SECOND);
            played.complete(worker, attempt, b"value");
            attempt.0.to_string() == task
        });
        assert!(has_run);
    });
}
