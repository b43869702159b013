//! Steps of the wall clock, while the service runs and while it is down.

use crate::played::{Played, call};
use crate::scenario::NODE;
use faas::Limits;
use serde_json::json;
use sim::{Counts, for_seeds};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn clock_steps_stall_no_task_and_lose_no_result_or_idempotency_key() {
    let mut counts = Counts::new();
    for_seeds(12, |seed| {
        let mut played = Played::new(seed, 1 + (seed % 3) as u16, Limits::default());
        let body = call(&played.register(None), &json!({"delay_s": 2, "retries": 1, "retry_delay_s": 2}));
        let mut ids = Vec::new();
        for key in ["a", "b", "c"] {
            let mut worker = played.worker("3.11.7");
            let id = played.ask_once(key, "/execute_function", &body).1["task_id"].clone();
            played.simulation.step_clocks(&[NODE]);
            assert_eq!(played.ask_once(key, "/execute_function", &body).1["task_id"], id, "the key is lost");
            for attempt in 1..=2 {
                assert_eq!(played.task_within(worker, SECOND), None, "the delay has ended early");
                if played.simulation.workload().below(2) == 0 {
                    played.simulation.kill(NODE);
                    played.simulation.step_clocks(&[NODE]);
                    played.simulation.restart(NODE);
                    worker = played.worker("3.11.7");
                }
                let task = played.task_within(worker, 3 * SECOND).expect("the delay should have ended");
                assert_eq!((json!(task.0.to_string()), task.1), (id.clone(), attempt));
                played.simulation.step_clocks(&[NODE]);
                if attempt == 1 {
                    played.fail(worker, task);
                } else {
                    played.complete(worker, task, b"value");
                    ids.push(task.0.to_string());
                }
            }
            ids.iter().for_each(|id| assert_eq!(played.result(id)["status"], "COMPLETED"));
            played.lose(worker);
        }
        counts.add(played.simulation.counts());
    });
    counts.assert_all(&["clock set back", "clock set forward", "restart"]);
}

#[test]
fn delay_of_years_ends_on_time_across_a_restart() {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    for_seeds(4, |seed| {
        let mut played = Played::new(seed, 1 + (seed % 3) as u16, Limits::default());
        let function = played.register(None);
        let id = played.call(&function, json!({"delay_s": (800 * DAY).as_secs()}));
        played.simulation.run_for(100 * DAY);
        played.simulation.kill(NODE);
        played.simulation.restart(NODE);
        played.simulation.run_for(699 * DAY);
        // A registration evicts the functions that have not been used for 90 days, unless a task needs them.
        played.register(Some("3.11"));
        assert_eq!(played.status(&id)["state"], "delayed");
        played.simulation.run_for(DAY + SECOND);
        let worker = played.worker("3.11.7");
        let task = played.task(worker);
        played.complete(worker, task, b"value");
        assert_eq!(played.result(&id)["status"], "COMPLETED");
    });
}
