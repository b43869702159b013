//! A call or a result is logged as several records, and sometimes only the earlier records survive a crash. The
//! surviving records must not affect a later call or result with the same task ID.

use crate::played::{Played, call};
use crate::scenario::NODE;
use faas::Limits;
use faas::Uuid;
use serde_json::{Value, json};
use sim::{Counts, for_seeds};
use std::time::Duration;

const SEEDS: u64 = 100;

impl Played {
    /// Kills the service after `delay`, and starts it again.
    fn kill_after(&mut self, delay: Duration) {
        self.simulation.run_for(delay);
        self.simulation.kill(NODE);
        self.simulation.run_for(Duration::from_secs(1));
        self.simulation.restart(NODE);
    }
}

/// Returns the delay before a crash. Depending on the seed, the service crashes before, during or after its write to
/// the log.
fn delay(seed: u64) -> Duration {
    Duration::from_micros(seed % 20 * 100)
}

#[test]
fn result_does_not_inherit_the_output_of_a_lost_result() {
    let mut counts = Counts::new();
    for_seeds(SEEDS, |seed| {
        let mut played = Played::new(seed, 1, Limits::default());
        let (function, worker) = (played.register(None), played.worker("3.11.7"));
        let id = played.call(&function, Value::Null);
        let attempt = played.task(worker);
        played.fail(worker, attempt);
        played.kill_after(delay(seed));
        counts.add(played.simulation.counts());
        if played.status(&id)["status"] != "FAILED" {
            played.simulation.run_for(Duration::from_secs(120));
            let worker = played.worker("3.11.7");
            let attempt = played.task(worker);
            played.complete(worker, attempt, b"value");
        }
        let result = played.result(&id);
        played.kill_after(Duration::ZERO);
        assert_eq!(played.result(&id), result);
    });
    counts.assert_all(&["log lost its tail"]);
}

#[test]
fn call_does_not_inherit_the_options_of_a_lost_call() {
    let mut counts = Counts::new();
    for_seeds(SEEDS, |seed| {
        let mut played = Played::new(seed, 1, Limits::default());
        let (function, id) = (played.register(None), Uuid(1).to_string());
        played.send("POST", "/execute_function", &call(&function, &json!({"task_id": id, "retries": 3})));
        played.kill_after(delay(seed));
        counts.add(played.simulation.counts());
        if played.status(&id)["status"].is_string() {
            return;
        }
        played.call(&function, json!({"task_id": id}));
        played.kill_after(Duration::ZERO);
        let worker = played.worker("3.11.7");
        let attempt = played.task(worker);
        played.fail(worker, attempt);
        assert_eq!(played.result(&id)["status"], "FAILED", "the task waits for a retry");
    });
    counts.assert_all(&["log lost its tail"]);
}
