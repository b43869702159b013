//! A subscriber gets each message exactly once, in the order of its publisher, and never before the write that precedes it.
//!
//! Each publisher pipelines numbered steps. A step writes its number to a key, and then publishes the number.

use crate::model::scripts::{EXCEED_BUDGET, eval, load};
use crate::resp::{Command, Connection, Reply, Request};
use crate::{Dht, NODE, config, crash, racing_setup};
use dht::{Config, Durability, Limits};
use sim::{Simulation, for_seeds};
use std::time::Duration;

const PUBLISHERS: usize = 2;
const STEPS: usize = 24;
const KEYS: usize = 7;
const SUBSCRIPTIONS: [&str; 3] =
    ["SUBSCRIBE news0 news1", "SUBSCRIBE news0 news1", "PSUBSCRIBE news* unused*"];

fn key(publisher: usize, step: usize) -> String {
    format!("key{publisher}:{}", step % KEYS)
}

fn draw_step(
    simulation: &mut Simulation<Dht>,
    publisher: usize,
    step: usize,
    will_crash: bool,
) -> Vec<Request> {
    let (key, other) = (key(publisher, step), format!("other{step}"));
    let texts = [
        format!("SET {key} {step}"),
        format!("PUBLISH news{} {publisher}:{step}", step % 2),
        format!("DEL {other}"),
    ];
    let [write, publish, delete] = texts.each_ref().map(|text| Command::new(text));
    // A script is rolled back the first time that it uses an undeclared key. The server remembers the script, and does not roll it back
    // again. To provoke a rollback every time, each step uses a new variant of the script.
    let variant = step as u64;
    // The second publisher sends only scripts, so that several of them share a transaction.
    let commands = match simulation.workload().below([40, 10][publisher]) {
        0 if publisher == 0 => vec![eval(0, &[&key], &[write, publish, Command::new(EXCEED_BUDGET)])],
        0..=2 => vec![eval(variant, &[&key], &[write, publish, delete])],
        3..=9 => vec![eval(0, &[&key], &[write, publish])],
        10..=14 => return vec![Request::Transaction(vec![write, publish])],
        15..=19 => return vec![Request::Transaction(vec![write, publish, delete])],
        20..=24 => return vec![Request::Command(write), Request::Transaction(vec![publish])],
        // A script does not wait until the earlier writes of its pipeline are durable, so a crash may lose those writes even though the
        // script's message was delivered.
        25..=28 if !will_crash => vec![write, eval(0, &[], &[publish])],
        _ => vec![write, publish],
    };
    commands.into_iter().map(Request::Command).collect()
}

struct Subscriber {
    connection: Connection,
    /// The last step that has been received from each publisher.
    seen: [usize; PUBLISHERS],
}

impl Subscriber {
    fn new(simulation: &mut Simulation<Dht>, subscription: &str) -> Self {
        let mut connection = Connection::open(simulation);
        let request = Request::command(subscription);
        connection.ask(simulation, std::slice::from_ref(&request));
        connection.receive(simulation, &request);
        Self { connection, seen: [0; PUBLISHERS] }
    }

    fn receive(&mut self, simulation: &mut Simulation<Dht>) {
        while let Some(message) = self.connection.poll(simulation, &Request::command("SUBSCRIBE")) {
            let text = message.items().last().expect("a message has a payload").bytes();
            let publisher = usize::from(text[0] - b'0');
            self.seen[publisher] += 1;
            assert_eq!(text.escape_ascii().to_string(), format!("{publisher}:{}", self.seen[publisher]));
        }
    }
}

/// Checks that a reader sees the writes that preceded the most recently received messages.
fn check_writes(simulation: &mut Simulation<Dht>, reader: &mut Connection, subscribers: &[Subscriber]) {
    for publisher in 0..PUBLISHERS {
        let seen = subscribers.iter().map(|subscriber| subscriber.seen[publisher]).max().unwrap_or(0);
        let steps = seen.saturating_sub(2)..=seen;
        let reads: Vec<_> =
            steps.clone().map(|step| Request::command(&format!("GET {}", key(publisher, step)))).collect();
        for (step, value) in steps.zip(reader.ask(simulation, &reads).iter().map(Reply::number)) {
            assert!(value >= step as i64, "message {publisher}:{seen} has overtaken write {step}");
        }
    }
}

/// Starts the subscribers, and then sends all steps of the publishers.
fn start(seed: u64, durability: Durability, will_crash: bool) -> (Simulation<Dht>, Vec<Subscriber>) {
    let config = Config { durability, has_data: true, ..config(Limits::default()) };
    let mut simulation = Simulation::new(seed, racing_setup(seed, config));
    let loads: Vec<_> = (0..=STEPS as u64).map(|variant| Request::Command(load(variant))).collect();
    Connection::open(&mut simulation).ask(&mut simulation, &loads);
    let subscribers = SUBSCRIPTIONS.map(|subscription| Subscriber::new(&mut simulation, subscription));
    for publisher in 0..PUBLISHERS {
        let requests: Vec<_> =
            (1..=STEPS).flat_map(|step| draw_step(&mut simulation, publisher, step, will_crash)).collect();
        Connection::open(&mut simulation).send(&mut simulation, &requests);
    }
    (simulation, subscribers.into())
}

fn wait_for_messages(simulation: &mut Simulation<Dht>, subscribers: &mut [Subscriber]) {
    let has_input = |simulation: &Simulation<Dht>| {
        subscribers.iter().any(|subscriber| !simulation.received(subscriber.connection.client).is_empty())
    };
    assert!(simulation.run_within(simulation.patience(), has_input), "a message was lost");
    subscribers.iter_mut().for_each(|subscriber| subscriber.receive(simulation));
}

#[test]
fn each_message_arrives_once_in_order_and_after_its_write() {
    for_seeds(48, |seed| {
        let durability = [Durability::Memory, Durability::Batch, Durability::Sync][(seed % 3) as usize];
        let (mut simulation, mut subscribers) = start(seed, durability, false);
        let mut reader = Connection::open(&mut simulation);
        while subscribers.iter().any(|subscriber| subscriber.seen != [STEPS; PUBLISHERS]) {
            wait_for_messages(&mut simulation, &mut subscribers);
            check_writes(&mut simulation, &mut reader, &subscribers);
        }
        simulation.run_for(Duration::from_secs(1));
        for subscriber in &subscribers {
            assert_eq!(simulation.received(subscriber.connection.client), b"");
        }
    });
}

#[test]
fn sync_keeps_the_write_before_a_message_that_was_received() {
    for_seeds(48, |seed| {
        let (mut simulation, mut subscribers) = start(seed, Durability::Sync, true);
        let last = simulation.workload().between(1, STEPS as u64) as usize;
        while subscribers.iter().all(|subscriber| subscriber.seen[0] < last) {
            wait_for_messages(&mut simulation, &mut subscribers);
        }
        crash(&mut simulation);
        simulation.restart(NODE);
        let mut reader = Connection::open(&mut simulation);
        check_writes(&mut simulation, &mut reader, &subscribers);
    });
}
