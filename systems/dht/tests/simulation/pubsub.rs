//! Tests that published messages arrive in order, and only after the preceding writes are visible and logged. Also tests subscribers that
//! do not read.

use crate::{Dht, NODE, ask, check, config, crash, durable_config, node_setup, racing_setup};
use dht::{Config, Durability, Limits, OutputLimits};
use sim::{Client, Simulation, for_seeds};
use std::time::Duration;

const MESSAGES: usize = 60;
const KEYS: usize = 7;

fn subscriber(simulation: &mut Simulation<Dht>) -> Client {
    let client = simulation.client();
    ask(simulation, client, "SUBSCRIBE channel", ":1\r\n");
    client
}

/// Returns the numbers of the complete messages that a subscriber has received. Each message consists of `#` and a number.
fn numbers(simulation: &Simulation<Dht>, subscriber: Client) -> Vec<usize> {
    let text = String::from_utf8_lossy(simulation.received(subscriber));
    text.split_inclusive('\n')
        .filter_map(|line| line.strip_prefix('#')?.strip_suffix("\r\n")?.parse().ok())
        .collect()
}

/// Returns requests that write a key and then publish `number`. `way` selects plain commands, a transaction or a script. These variants
/// differ in which core executes the PUBLISH.
fn write_and_publish(number: usize, way: u64) -> String {
    let key = format!("key{}", number % KEYS);
    let (set, publish) = (format!("SET {key} {number}\r\n"), format!("PUBLISH channel #{number}\r\n"));
    match way {
        0 => format!("{set}{publish}"),
        1 => format!("MULTI\r\n{set}{publish}EXEC\r\n"),
        2 => format!("{set}MULTI\r\n{publish}EXEC\r\n"),
        3 => format!("MULTI\r\nMSET a 1 b 2\r\n{set}{publish}EXEC\r\n"),
        4 => format!(
            "EVAL \"redis.call('SET',KEYS[1],{number}) redis.call('PUBLISH','channel','#{number}')\" 1 {key}\r\n"
        ),
        _ => format!("EVAL \"redis.call('PUBLISH','channel','#{number}')\" 0\r\n"),
    }
}

/// Starts a node with three subscribers, and sends a pipeline that publishes ascending numbers. Each number is published by one of the
/// first `ways` variants of `write_and_publish`.
fn start(seed: u64, config: Config, ways: u64) -> (Simulation<Dht>, [Client; 3]) {
    let mut simulation = Simulation::new(seed, racing_setup(seed, config));
    let subscribers = [(); 3].map(|()| subscriber(&mut simulation));
    let pipeline: String =
        (0..MESSAGES).map(|number| write_and_publish(number, simulation.workload().below(ways))).collect();
    let publisher = simulation.client();
    simulation.send(publisher, pipeline);
    (simulation, subscribers)
}

/// Asserts that the write before message `number` is visible.
#[track_caller]
fn assert_written(simulation: &mut Simulation<Dht>, reader: Client, number: usize) {
    let reply = ask(simulation, reader, &format!("GET key{}\r\nPING", number % KEYS), "+PONG\r\n");
    let value = reply.lines().nth(1).and_then(|line| line.parse::<usize>().ok());
    assert!(value >= Some(number), "message {number} has overtaken its write: {reply:?}");
}

#[test]
fn the_messages_of_a_publisher_arrive_once_and_in_order() {
    for_seeds(48, |seed| {
        let config =
            if seed % 3 == 0 { config(Limits::default()) } else { durable_config(seed, Durability::Sync) };
        let (mut simulation, subscribers) = start(seed, config, 6);
        for subscriber in subscribers {
            simulation.run_until(|simulation| numbers(simulation, subscriber).len() >= MESSAGES);
            assert_eq!(numbers(&simulation, subscriber), Vec::from_iter(0..MESSAGES));
        }
    });
}

#[test]
fn a_message_never_overtakes_the_write_before_it() {
    for_seeds(24, |seed| {
        let (mut simulation, [subscriber, ..]) = start(seed, config(Limits::default()), 5);
        let reader = simulation.client();
        let mut seen = 0;
        while seen < MESSAGES {
            simulation.run_until(|simulation| numbers(simulation, subscriber).len() > seen);
            seen = numbers(&simulation, subscriber).len();
            assert_written(&mut simulation, reader, seen - 1);
        }
    });
}

#[test]
fn under_sync_the_write_before_a_received_message_survives_a_crash() {
    for_seeds(32, |seed| {
        let (mut simulation, [subscriber, ..]) = start(seed, durable_config(seed, Durability::Sync), 5);
        let wanted = simulation.workload().below(20) as usize;
        simulation.run_until(|simulation| numbers(simulation, subscriber).len() > wanted);
        crash(&mut simulation);
        let received = numbers(&simulation, subscriber);
        simulation.restart(NODE);
        let reader = simulation.client();
        received.into_iter().for_each(|number| assert_written(&mut simulation, reader, number));
    });
}

#[test]
fn a_subscriber_that_does_not_read_is_closed_and_delays_nobody() {
    const COUNT: usize = 400;
    for (cores, bytes) in [(1, 10_000), (3, 20_000)] {
        let output = OutputLimits::default().changed("pubsub 1mb 0 0").expect("valid limits");
        let mut simulation =
            Simulation::new(1, node_setup(config(Limits { output, ..Limits::default() })).cores(cores));
        let [stalled, healthy] = [(); 2].map(|()| subscriber(&mut simulation));
        simulation.stall(stalled);
        let publisher = simulation.client();
        let message = "x".repeat(bytes);
        let push = format!("*3\r\n$7\r\nmessage\r\n$7\r\nchannel\r\n${bytes}\r\n{message}\r\n");
        for _ in 0..COUNT {
            ask(&mut simulation, publisher, &format!("PUBLISH channel {message}"), "\r\n");
            simulation.run_until(|simulation| simulation.received(healthy).len() >= push.len());
            assert!(simulation.take_received(healthy) == push.as_bytes());
        }
        check(&mut simulation, publisher, &[("PUBSUB NUMSUB channel", "*2\r\n$7\r\nchannel\r\n:1")]);
    }
}

#[test]
fn the_idle_timeout_spares_subscribers_and_monitors() {
    let mut simulation =
        Simulation::new(1, node_setup(config(Limits { idle_max_s: 2, ..Limits::default() })).cores(2));
    let (subscriber, monitor, other) =
        (subscriber(&mut simulation), simulation.client(), simulation.client());
    check(&mut simulation, monitor, &[("MONITOR", "+OK")]);
    simulation.run_for(Duration::from_secs(10));
    assert_eq!([subscriber, monitor, other].map(|client| simulation.is_closed(client)), [false, false, true]);
}

/// A subscription does not wake the key's core, which therefore sleeps until its expiry timer fires. The core must still learn of the
/// subscriber before it publishes the expiry.
#[test]
fn an_expiry_on_a_sleeping_core_reaches_a_new_subscriber() {
    for_seeds(8, |seed| {
        let mut simulation = Simulation::new(seed, node_setup(config(Limits::default())).cores(4));
        let client = simulation.client();
        let set = format!("SET key{seed} value PX 50");
        check(&mut simulation, client, &[("CONFIG SET notify-keyspace-events Ex", "+OK"), (&set, "+OK")]);
        ask(&mut simulation, client, "SUBSCRIBE __keyevent@0__:expired", ":1\r\n");
        let end = format!("key{seed}\r\n");
        simulation.run_until(|simulation| simulation.received(client).ends_with(end.as_bytes()));
    });
}

#[test]
fn messages_about_one_key_keep_their_order_while_its_store_moves() {
    const PUBLISHERS: usize = 4;
    let script =
        r#"EVAL "return redis.call('PUBLISH', 'counts', '#' .. redis.call('INCR', KEYS[1]))" 1 count"#;
    for_seeds(24, |seed| {
        let mut simulation =
            Simulation::new(seed, racing_setup(seed, durable_config(seed, Durability::Sync)));
        let subscriber = simulation.client();
        ask(&mut simulation, subscriber, "SUBSCRIBE counts", ":1\r\n");
        let publishers = [(); PUBLISHERS].map(|()| simulation.client());
        // The first run adds the script to all stores.
        ask(&mut simulation, publishers[0], script, ":1\r\n");
        for publisher in publishers.iter().cycle().take(MESSAGES) {
            simulation.send(*publisher, format!("{script}\r\n"));
            simulation.run_for(Duration::from_micros(300));
        }
        let counts = |simulation: &Simulation<Dht>| -> Vec<usize> {
            let text = String::from_utf8_lossy(simulation.received(subscriber));
            text.lines().filter_map(|line| line.strip_prefix('#')?.parse().ok()).collect()
        };
        simulation.run_until(|simulation| {
            counts(simulation).len() > MESSAGES && simulation.received(subscriber).ends_with(b"\n")
        });
        assert_eq!(counts(&simulation), Vec::from_iter(1..=MESSAGES + 1));
    });
}
