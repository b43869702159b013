//! Tests of the order in which the tasks of an application start.

use crate::played::{Played, call};
use crate::scenario::NODE;
use faas::Limits;
use faas::Uuid;
use faas::protocol::WorkerMode;
use serde_json::{Value, json};
use sim::for_seeds;
use std::time::Duration;

const SEEDS: u64 = 24;
const NAMES: [&str; 2] = ["short", "long"];

/// The time within which the tasks of different clients may be reordered, according to the manual.
const PERIOD: Duration = Duration::from_millis(50);

/// The time in which the service's reactions to an event end.
const SETTLE: Duration = Duration::from_millis(20);

struct Shop {
    played: Played,
    functions: [String; 2],
    mode: WorkerMode,
    /// The ID that the service has proposed for the client's next task.
    next_id: Option<String>,
}

impl Shop {
    fn new(seed: u64, limits: Limits) -> Self {
        let mut played = Played::with_token(seed, [2, 4, 8][(seed % 3) as usize], limits);
        let functions = NAMES.map(|name| {
            let (_, answer) =
                played.ask("POST", "/app/register_function", json!({"app": "shop", "name": name}));
            answer["function_id"].as_str().expect("registration failed").to_owned()
        });
        let mode = if seed.is_multiple_of(2) { WorkerMode::Push } else { WorkerMode::Pull };
        Self { played, functions, mode, next_id: None }
    }

    fn random(&mut self, bound: u64) -> u64 {
        self.played.simulation.workload().below(bound)
    }

    /// Submits a task of one of the functions, as `ringwise.App` does.
    fn submit(&mut self, function: usize) -> Uuid {
        let id = self.next_id.take().unwrap_or_else(|| Uuid(self.random(u64::MAX).into()).to_string());
        let body = call(&self.functions[function], &json!({"task_id": id}));
        let (status, answer) = self.played.ask("POST", "/app/execute_function", body);
        assert_eq!(status, 201, "{answer}");
        self.next_id = answer["next_task_id"].as_str().map(str::to_owned);
        Uuid::parse(&id).expect("the ID should be a UUID")
    }

    fn submit_any(&mut self) -> Uuid {
        let function = usize::from(self.random(4) == 0);
        self.submit(function)
    }

    /// Connects a worker with one slot and a reserve.
    fn worker(&mut self) -> usize {
        self.played.app_worker(self.mode, &["app shop long", "app shop short"])
    }

    /// Runs the worker's next task, which takes 5 ms unless it is in `short`.
    fn run(&mut self, worker: usize, short: &[Uuid]) -> Uuid {
        let attempt = self.played.task(worker);
        self.played.complete_after(worker, attempt, if short.contains(&attempt.0) { 5 } else { 5000 });
        attempt.0
    }
}

#[test]
fn tasks_of_one_client_start_in_order() {
    for_seeds(4 * SEEDS, |seed| {
        let mut shop = Shop::new(seed, Limits::default());
        let (mut submitted, mut short, mut started) = (Vec::new(), Vec::new(), Vec::new());
        let worker = shop.worker();
        while started.len() < 80 {
            for _ in 0..shop.random(4) {
                let is_short = shop.random(4) > 0;
                submitted.push(shop.submit(usize::from(!is_short)));
                short.extend(submitted.last().filter(|_| is_short));
            }
            for _ in 0..(submitted.len() - started.len()).min(shop.random(4) as usize) {
                started.push(shop.run(worker, &short));
            }
            let pause = Duration::from_micros(shop.random(8000));
            shop.played.simulation.run_for(pause);
        }
        assert_eq!(started, submitted[..started.len()]);
    });
}

#[test]
fn tasks_that_a_worker_returns_keep_their_place() {
    for_seeds(SEEDS, |seed| {
        let mut shop = Shop::new(seed, Limits::default());
        let submitted: Vec<_> = (0..40).map(|_| shop.submit(0)).collect();
        let worker = shop.worker();
        let mut started = vec![shop.run(worker, &submitted)];
        let held: Vec<_> = core::iter::from_fn(|| shop.played.task_within(worker, SETTLE)).collect();
        assert!(held.len() > 2, "the worker should have prefetched tasks");
        held[1..].iter().for_each(|attempt| shop.played.return_task(worker, *attempt));
        shop.played.complete(worker, held[0], b"value");
        started.push(held[0].0);
        started.extend((2..submitted.len()).map(|_| shop.run(worker, &submitted)));
        assert_eq!(started, submitted);
    });
}

#[test]
fn order_survives_a_power_cut() {
    for_seeds(SEEDS, |seed| {
        let mut shop = Shop::new(seed, Limits::default());
        let mut submitted: Vec<_> = (0..20).map(|_| shop.submit_any()).collect();
        shop.played.simulation.power_cut(NODE);
        shop.played.simulation.run_for(2 * PERIOD);
        shop.played.simulation.restart(NODE);
        shop.next_id = None;
        submitted.extend((0..20).map(|_| shop.submit_any()));
        let worker = shop.worker();
        let started: Vec<_> = submitted.iter().map(|_| shop.run(worker, &submitted)).collect();
        assert_eq!(started, submitted);
    });
}

#[test]
fn tasks_of_different_clients_are_reordered_only_within_a_period() {
    for_seeds(2 * SEEDS, |seed| {
        let mut shop = Shop::new(seed, Limits::default());
        let mut waiting = Vec::new();
        for _ in 0..60 {
            let before = shop.played.simulation.now();
            shop.next_id = None;
            waiting.push((shop.submit_any(), before, shop.played.simulation.now()));
            let pause = Duration::from_millis(shop.random(30));
            shop.played.simulation.run_for(pause);
        }
        shop.played.simulation.run_for(PERIOD);
        let short: Vec<_> =
            waiting.iter().map(|(id, ..)| *id).filter(|id| id.0 % 8 < seed as u128 % 9).collect();
        let worker = shop.worker();
        shop.played.simulation.run_for(SETTLE);
        while let Some(&(_, _, oldest_accepted)) = waiting.first() {
            let id = shop.run(worker, &short);
            let at = waiting.iter().position(|(other, ..)| *other == id).expect("a task started twice");
            let (_, sent, _) = waiting.remove(at);
            assert!(sent <= oldest_accepted + PERIOD, "a task has overtaken {at} others");
        }
    });
}

#[test]
fn one_client_can_fill_the_queues_of_all_cores() {
    for_seeds(SEEDS, |seed| {
        // The limit applies to each of the eight cores.
        let mut shop = Shop::new(3 * seed + 2, Limits { tasks_max: 40, ..Limits::default() });
        (0..120).for_each(|_| _ = shop.submit(0));
        assert_eq!(shop.played.ask("GET", "/", Value::Null).1["tasks"]["queued"], 120);
    });
}

#[test]
fn waiting_tasks_cause_no_messages() {
    for_seeds(SEEDS, |seed| {
        let mut shop = Shop::new(seed, Limits::default());
        let worker = shop.worker();
        let first = shop.submit(1);
        shop.run(worker, &[]);
        let second = shop.submit(0);
        shop.run(worker, &[first, second]);
        for _ in 0..30 {
            shop.next_id = None;
            shop.submit_any();
        }
        shop.played.simulation.run_for(10 * PERIOD);
        let before = shop.played.simulation.counts().of("on_peer");
        shop.played.simulation.run_for(10 * PERIOD);
        assert_eq!(shop.played.simulation.counts().of("on_peer"), before);
    });
}
