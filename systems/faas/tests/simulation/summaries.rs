//! The summary in the log of tasks that no worker can run, and of evicted results.

use crate::played::{Played, function};
use faas::Limits;
use serde_json::{Value, json};
use sim::for_seeds;
use std::cell::RefCell;
use std::time::Duration;

thread_local! {
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

fn start(seed: u64, limits: Limits) -> Played {
    LINES.take();
    Played::with_log(seed, 1 + (seed % 3) as u16, limits, |line| {
        LINES.with_borrow_mut(|lines| lines.push(line.to_owned()));
    })
}

/// Returns the lines of the next summary. The calls before it must have taken less than 30 seconds.
fn next_summary(played: &mut Played) -> Vec<String> {
    played.simulation.run_for(Duration::from_secs(60));
    LINES.take()
}

fn submit(played: &mut Played, queue: &str, count: usize) -> Vec<String> {
    let mut registration = function("f", None);
    registration["queue"] = queue.into();
    let (_, answer) = played.ask("POST", "/register_function", registration);
    let function = answer["function_id"].as_str().expect("the registration should succeed");
    (0..count).map(|_| played.call(function, json!({}))).collect()
}

#[test]
fn tasks_without_a_worker_are_logged_once_a_minute_for_all_cores() {
    for_seeds(6, |seed| {
        let mut played = start(seed, Limits::default());
        let mut ids = submit(&mut played, "gpu", 9);
        for number in 0..12 {
            ids.extend(submit(&mut played, &format!("queue{number}"), 1));
        }
        played.simulation.run_for(Duration::from_secs(10));
        for _ in 0..2 {
            let lines = next_summary(&mut played);
            assert_eq!(lines.len(), 11, "{lines:?}");
            assert!(
                lines[0].starts_with("9 tasks are waiting, because no connected worker has the label gpu")
            );
            assert_eq!(lines[10], "3 tasks are waiting for other kinds of workers");
        }
        played.ask("POST", "/cancel", json!({"task_ids": ids}));
        assert_eq!(next_summary(&mut played), [""; 0]);
    });
}

#[test]
fn only_results_that_are_evicted_before_their_ttl_are_logged() {
    for_seeds(6, |seed| {
        let result_ttl = Duration::from_secs(90);
        let mut played = start(seed, Limits { results_max: 6, result_ttl, ..Limits::default() });
        let ids = submit(&mut played, "gpu", 30);
        played.ask("POST", "/cancel", json!({"task_ids": ids}));
        played.simulation.run_for(Duration::from_secs(10));
        let stored = |played: &mut Played| played.ask("GET", "/tasks", Value::Null).1["count"].as_u64();
        let kept = stored(&mut played).expect("the listing should have a count");
        let lines = next_summary(&mut played);
        assert!(kept > 0 && lines.len() == 1, "{lines:?}");
        assert!(lines[0].starts_with(&format!("{} results were evicted", 30 - kept)), "{lines:?}");
        assert_eq!(next_summary(&mut played), [""; 0]);
        assert_eq!(stored(&mut played), Some(0));
    });
}
