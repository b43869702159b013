//! Tests pipelines (tasks that take other tasks' results as *inputs*), groups of tasks and concurrency limits, with crashes, snapshots and
//! changes in the number of cores.

use crate::played::{Played, call, function};
use crate::scenario::NODE;
use faas::Limits;
use faas::Uuid;
use serde_json::{Value, json};
use sim::for_seeds;
use std::collections::BTreeSet;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// The concurrency limit in the random graphs.
const LIMIT: usize = 2;

fn id(number: usize) -> String {
    Uuid(number as u128).to_string()
}

fn task(function: &str, number: usize, inputs: &[usize]) -> Value {
    let inputs: Vec<String> = inputs.iter().copied().map(id).collect();
    call(function, &json!({"task_id": id(number), "inputs": inputs, "group": "g"}))
}

impl Played {
    #[track_caller]
    fn submit(&mut self, tasks: &[Value]) {
        let (status, body) = self.ask("POST", "/execute_functions", json!({"tasks": tasks}));
        assert_eq!(status, 201, "{body}");
    }

    fn register_limited(&mut self, limit: usize) -> String {
        let mut body = function("limited", None);
        body["concurrency"] = limit.into();
        self.ask("POST", "/register_function", body).1["function_id"]
            .as_str()
            .expect("registration failed")
            .to_owned()
    }

    fn below(&mut self, bound: usize) -> usize {
        self.simulation.workload().below(bound as u64) as usize
    }

    fn crash_and_restart(&mut self, cores: u16) {
        if self.below(2) == 0 {
            self.simulation.kill(NODE)
        } else {
            self.simulation.power_cut(NODE)
        }
        self.simulation.run_for(SECOND);
        self.simulation.set_cores(NODE, cores);
        self.simulation.restart(NODE);
    }

    fn exists(&mut self, number: usize) -> bool {
        self.status(id(number))["status"].is_string()
    }
}

/// A task in the test's model of the graph. The model predicts the task's outcome.
struct Node {
    inputs: Vec<usize>,
    is_limited: bool,
    raises: bool,
    /// The task's direct and indirect inputs that run and raise an exception. The service may report any of them as the `cause` of this
    /// task's failure.
    causes: BTreeSet<String>,
}

/// A random graph of tasks, and the workers that run it.
struct Graph {
    played: Played,
    /// One function without a concurrency limit, and two functions that share a limit because they have the same name.
    functions: [String; 3],
    nodes: Vec<Node>,
    workers: Vec<usize>,
    running: Vec<(usize, (Uuid, u32))>,
}

/// Returns a task's value. Some values are large enough to travel between cores as blobs.
fn value(number: usize) -> Vec<u8> {
    vec![number as u8; if number.is_multiple_of(7) { 20_000 } else { 1 + number }]
}

impl Graph {
    fn add_node(&mut self) -> Value {
        let Self { played, nodes, .. } = self;
        let number = nodes.len();
        let inputs: Vec<usize> = (0..played.below(4).min(number)).map(|_| played.below(number)).collect();
        let mut causes = BTreeSet::new();
        for &input in &inputs {
            let node = &nodes[input];
            causes.extend(node.causes.iter().cloned());
            causes.extend((node.raises && node.causes.is_empty()).then(|| id(input)));
        }
        let function = played.below(3);
        let mut body = task(&self.functions[function], number, &inputs);
        body["group_index"] = number.into();
        body["retries"] = played.below(2).into();
        nodes.push(Node { inputs, is_limited: function > 0, raises: played.below(12) == 0, causes });
        body
    }

    /// Submits a batch twice, and sometimes crashes the service while the first request is in progress.
    fn add_batch(&mut self) {
        let tasks: Vec<Value> = (0..=self.played.below(8)).map(|_| self.add_node()).collect();
        self.played.send("POST", "/execute_functions", &json!({"tasks": tasks}));
        if self.played.below(3) == 0 {
            let pause = self.played.below(5000);
            self.played.simulation.run_for(Duration::from_micros(pause as u64));
            self.crash();
        }
        self.played.submit(&tasks);
    }

    fn crash(&mut self) {
        let cores = 1 + self.played.below(4);
        self.played.crash_and_restart(cores as u16);
        self.running.clear();
        self.workers = (0..3).map(|_| self.played.join(2, &[], &[])).collect();
    }

    /// Checks the tasks that the workers have received, and ends some of them.
    fn work(&mut self) {
        let Self { played, nodes, running, .. } = self;
        played.simulation.run_for(Duration::from_millis(50));
        for &worker in &self.workers {
            while let Some(attempt) = played.task_within(worker, Duration::ZERO) {
                let node = &nodes[attempt.0.0 as usize];
                assert!(node.causes.is_empty(), "a task runs although an input fails");
                let expected: Vec<_> = node.inputs.iter().copied().map(value).collect();
                assert!(played.take_inputs(worker, attempt) == expected, "a task has the wrong inputs");
                running.push((worker, attempt));
            }
        }
        let limited = running.iter().filter(|(_, (task, _))| nodes[task.0 as usize].is_limited);
        assert!(limited.count() <= LIMIT, "the concurrency limit is exceeded");
        for (worker, attempt) in core::mem::take(running) {
            let number = attempt.0.0 as usize;
            match played.below(6) {
                0 | 1 => running.push((worker, attempt)),
                _ if nodes[number].raises => played.fail(worker, attempt),
                _ => played.complete(worker, attempt, &value(number)),
            }
        }
    }

    fn has_ended(&mut self) -> bool {
        let counts = &self.played.ask("GET", "/groups/g?limit=0", Value::Null).1["counts"];
        counts["queued"] == 0 && counts["running"] == 0
    }
}

#[test]
fn random_graphs_match_the_model() {
    for_seeds(20, |seed| {
        let mut played = Played::new(seed, 3, Limits::default());
        let functions =
            [played.register(None), played.register_limited(LIMIT), played.register_limited(LIMIT)];
        let mut graph =
            Graph { played, functions, nodes: Vec::new(), workers: Vec::new(), running: Vec::new() };
        graph.crash();
        for _ in 0..8 {
            graph.add_batch();
            (0..graph.played.below(4)).for_each(|_| graph.work());
        }
        let has_ended = (0..200).any(|_| {
            (0..10).for_each(|_| graph.work());
            graph.has_ended()
        });
        assert!(has_ended, "a task does not end");
        if seed.is_multiple_of(2) {
            graph.crash();
        }
        let Graph { mut played, nodes, .. } = graph;
        for (number, node) in nodes.iter().enumerate() {
            let result = played.result(&id(number));
            assert_eq!(result["status"] == "FAILED", node.raises || !node.causes.is_empty(), "{result}");
            assert!(
                result["cause"].as_str().map_or(node.causes.is_empty(), |id| node.causes.contains(id)),
                "{result}"
            );
        }
        let ids: Value = (0..nodes.len()).map(id).collect();
        assert_eq!(played.ask("GET", "/groups/g", Value::Null).1["task_ids"], ids);
        played.simulation.run_for(2 * Limits::default().result_ttl);
        assert_eq!(played.ask("GET", "/", Value::Null).1["bytes"], 0, "a result is still pinned");
        assert_eq!(played.ask("GET", "/groups", Value::Null).1, json!({"groups": []}));
    });
}

#[test]
fn tasks_fail_if_a_crash_loses_their_input_and_nobody_resubmits_it() {
    let has_orphans = |seed: u64| {
        let mut played = Played::new(seed, 4, Limits::default());
        let f = played.register(None);
        let tasks: Vec<_> = (0..8).map(|number| task(&f, number, &[0][..number.min(1)])).collect();
        played.send("POST", "/execute_functions", &json!({"tasks": tasks}));
        played.simulation.run_for(Duration::from_micros(seed % 50 * 100));
        played.crash_and_restart(4);
        let Some(orphan) = (0..8).find(|number| played.exists(*number)).filter(|first| *first > 0) else {
            return false;
        };
        assert_eq!(played.status(id(orphan))["state"], "waiting");
        played.simulation.run_for(1300 * SECOND);
        assert_eq!(played.result(&id(orphan))["cause"], id(0));
        true
    };
    assert!((0..500).any(has_orphans), "no seed lost the input task but kept a dependent task");
}

#[test]
fn inputs_outlive_the_limits_a_restart_and_a_dead_dependent() {
    for_seeds(6, |seed| {
        let mut limits = Limits { results_max: 1, ..Limits::default() };
        limits.retries.attempts_max = 1;
        let mut played = Played::new(seed, 3, limits);
        let f = played.register(None);
        let inputs: Vec<usize> = (0..10).collect();
        let mut tasks: Vec<Value> = (0..10).map(|number| task(&f, number, &[])).collect();
        tasks.push(task(&f, 10, &inputs));
        tasks[10]["delay_s"] = (3 * limits.result_ttl).as_secs().into();
        played.submit(&tasks);
        let worker = played.join(1, &[], &[]);
        for _ in &inputs {
            let attempt = played.task(worker);
            played.complete(worker, attempt, &value(attempt.0.0 as usize));
        }
        played.simulation.run_for(10 * SECOND);
        played.crash_and_restart(2);
        played.simulation.run_for(3 * limits.result_ttl);
        let worker = played.join(1, &[], &[]);
        played.task(worker);
        played.lose(worker);
        played.result(&id(10));
        assert_eq!(played.ask("POST", &format!("/task/{}/retry", id(10)), Value::Null).0, 200);
        let worker = played.join(1, &[], &[]);
        let attempt = played.task(worker);
        assert!(played.take_inputs(worker, attempt) == inputs.into_iter().map(value).collect::<Vec<_>>());
        played.complete(worker, attempt, b"value");
        played.simulation.run_for(10 * SECOND);
        assert_eq!(played.ask("GET", "/tasks", Value::Null).1["count"], 1);
    });
}

#[test]
fn full_store_keeps_groups_and_recently_fetched_results() {
    let mut played = Played::new(1, 1, Limits { results_max: 64, ..Limits::default() });
    let f = played.register(None);
    let worker = played.join(1, &[], &[]);
    for number in 0..100 {
        played.call(&f, json!({"task_id": id(number), "group": (number < 64).then_some("g")}));
        let attempt = played.task(worker);
        played.complete(worker, attempt, b"value");
        played.result(&id(number));
    }
    assert_eq!([10, 64, 97].map(|number| played.exists(number)), [true, false, true]);
}

#[test]
fn resumed_task_keeps_its_permit_and_the_highest_priority_gets_it_next() {
    for_seeds(6, |seed| {
        let mut played = Played::new(seed, 2, Limits::default());
        let f = played.register_limited(1);
        let worker = played.join(4, &[], &[]);
        played.call(&f, Value::Null);
        let mut attempt = played.task(worker);
        let ids = [0, 0, 5].map(|priority| played.call(&f, json!({"priority": priority})));
        played.simulation.run_for(SECOND);
        played.crash_and_restart(3);
        let idle = played.join(4, &[], &[]);
        assert_eq!(played.task_within(idle, SECOND), None);
        played.lose(idle);
        let worker = played.join(4, &[], &[attempt]);
        for next in [2, 0, 1] {
            assert_eq!(played.task_within(worker, 6 * SECOND), None);
            played.complete(worker, attempt, b"value");
            attempt = played.task(worker);
            assert_eq!(attempt.0.to_string(), ids[next]);
        }
    });
}

#[test]
fn snapshot_keeps_links_causes_and_settings() {
    let mut played = Played::new(1, 1, Limits::default());
    let f = played.register_limited(1);
    played.submit(&[task(&f, 0, &[]), task(&f, 1, &[0])]);
    played.ask("DELETE", "/groups/g", Value::Null);
    played.submit(&[task(&f, 2, &[]), task(&f, 3, &[2])]);
    played.ask("DELETE", &format!("/task/{}", id(2)), Value::Null);
    let large = json!({"payload": "!".repeat(4 << 20)});
    for _ in 0..17 {
        let task = played.call(&f, large.clone());
        played.ask("DELETE", &format!("/task/{task}"), Value::Null);
    }
    played.simulation.run_for(10 * SECOND);
    assert!(played.simulation.counts().of("on_stored saved") > 0, "no snapshot was written");
    played.crash_and_restart(3);
    assert_eq!(played.status(id(1))["waiting_for"], json!([id(0)]));
    assert_eq!(played.status(id(3))["cause"], id(2));
    assert_eq!(played.ask("GET", "/groups/g", Value::Null).1["task_ids"], json!([id(2), id(3)]));
    assert_eq!(played.ask("GET", "/functions", Value::Null).1["functions"][0]["concurrency"], 1);
}

#[test]
fn log_is_compacted_although_the_service_restarts_often() {
    let mut played = Played::new(1, 1, Limits::default());
    let f = played.register_limited(1);
    played.submit(&[task(&f, 0, &[])]);
    for _ in 0..3 {
        for _ in 0..6 {
            let task = played.call(&f, json!({"payload": "!".repeat(4 << 20)}));
            played.ask("DELETE", &format!("/task/{task}"), Value::Null);
        }
        played.simulation.run_for(10 * SECOND);
        played.crash_and_restart(1);
    }
    assert_eq!(played.simulation.counts().of("on_stored saved"), 1);
    assert!(played.exists(0));
}

/// Each waiting task fills the write buffer of the simulated disk, so the snapshot must pause for 5 ms after each task.
#[test]
fn snapshot_waits_for_the_disk_between_tasks() {
    let mut played = Played::new(1, 1, Limits::default());
    let f = played.register_limited(1);
    for _ in 0..900 {
        played.call(&f, json!({"payload": "!".repeat(2048)}));
    }
    for _ in 0..16 {
        let task = played.call(&f, json!({"payload": "!".repeat(4 << 20)}));
        played.ask("DELETE", &format!("/task/{task}"), Value::Null);
    }
    played.simulation.run_for(2 * SECOND);
    assert_eq!(played.simulation.counts().of("on_stored saved"), 0, "the snapshot has not waited");
    played.simulation.run_for(60 * SECOND);
    assert_eq!(played.simulation.counts().of("on_stored saved"), 1);
}
