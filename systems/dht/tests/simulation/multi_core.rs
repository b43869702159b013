//! Tests that commands on keys of several cores are atomic. No client may see a partly executed MSET, MSETNX, RENAME or DEL, regardless of
//! how requests are pipelined, split and delayed.

use crate::{Dht, ask, config, node_setup, racing_setup};
use dht::Limits;
use sim::{Client, Faults, Simulation, for_seeds};
use std::time::Duration;

const SEEDS: u64 = 100;
const ROUNDS: usize = 12;
const WRITERS: usize = 3;
const READERS: usize = 3;

/// Returns random requests for a writer, which use the keys of several cores.
fn write_requests(writer: usize, rng: &mut machine::Rng) -> String {
    let value = rng.below(1_000_000);
    match rng.below(6) {
        0 | 1 => format!("MSET a {value} b {value} c {value} d {value} e {value}\r\n"),
        2 => format!(
            "SET token{writer} 1\r\nRENAME token{writer} moved{writer}\r\nCOPY moved{writer} copy REPLACE\r\n"
        ),
        3 => "RENAME here there\r\n".into(),
        4 => "RENAME there here\r\n".into(),
        _ => "MSETNX p 1 q 2 r 3 s 4\r\nDEL p q r s\r\n".into(),
    }
}

/// The requests of a reader. The keys `m1` to `m6` do not exist. They make EXISTS visit more cores, which gives a
/// RENAME more chances to run between two of those visits.
const READS: &str = "MGET a b c d e\r\nEXISTS here there m1 m2 m3 m4 m5 m6\r\nEXISTS p q r s\r\n";

/// Checks the replies to `count` repetitions of [`READS`].
fn check(received: &str, count: usize) -> Result<(), String> {
    let mut lines = received.lines();
    let mut next = || lines.next().ok_or("a reply is missing");
    for _ in 0..count {
        if next()? != "*5" {
            return Err("not five values".into());
        }
        let mut values = Vec::new();
        for _ in 0..5 {
            next()?;
            values.push(next()?.to_owned());
        }
        if values.iter().any(|value| *value != values[0]) {
            return Err(format!("a part of an MSET: {values:?}"));
        }
        let (one_of_two, all_of_four) = (next()?, next()?);
        if one_of_two != ":1" {
            return Err(format!("a part of a RENAME: {one_of_two}"));
        }
        if all_of_four != ":0" && all_of_four != ":4" {
            return Err(format!("a part of an MSETNX or a DEL: {all_of_four}"));
        }
    }
    Ok(())
}

fn run(seed: u64) -> Result<u64, String> {
    let mut simulation: Simulation<Dht> =
        Simulation::new(seed, racing_setup(seed, config(Limits::default())));
    // The seed is part of the key names, so the cores that own the renamed key vary with the seed.
    let place = |requests: &str| requests.replace("here", &format!("here{seed}"));
    let (writers, readers) = (simulation.clients(WRITERS), simulation.clients(READERS));
    simulation.send(writers[0], place("MSET a 0 b 0 c 0 d 0 e 0 here 1\r\n"));
    simulation.run_until(|simulation| simulation.received(writers[0]) == b"+OK\r\n");
    let mut counts = vec![0; READERS];
    for _ in 0..ROUNDS {
        for (number, writer) in writers.iter().enumerate() {
            let count = simulation.workload().below(4);
            let requests: String =
                (0..count).map(|_| write_requests(number, simulation.workload())).collect();
            simulation.send(*writer, place(&requests));
        }
        for (reader, total) in readers.iter().zip(&mut counts) {
            let count = simulation.workload().below(3) as usize;
            *total += count;
            simulation.send(*reader, place(READS).repeat(count));
        }
        let pause = simulation.workload().below(300);
        simulation.run_for(Duration::from_micros(pause));
    }
    let all: Vec<Client> = writers.into_iter().chain(readers.iter().copied()).collect();
    all.iter().for_each(|client| simulation.finish(*client));
    let all_ended = |simulation: &Simulation<Dht>| all.iter().all(|client| simulation.is_closed(*client));
    if !simulation.run_within(Duration::from_secs(60), all_ended) {
        return Err("a client is never closed".into());
    }
    for (reader, count) in readers.iter().zip(counts) {
        check(&String::from_utf8_lossy(simulation.received(*reader)), count)?;
    }
    Ok(simulation.trace_hash())
}

#[test]
fn commands_on_several_cores_are_atomic() {
    for_seeds(SEEDS, |seed| {
        let hash = run(seed).unwrap_or_else(|why| panic!("{why}"));
        if seed % 10 == 0 {
            assert_eq!(Ok(hash), run(seed), "the same seed gave another run");
        }
    });
}

#[test]
fn a_transaction_of_a_closed_client_leaves_no_lock() {
    for_seeds(SEEDS, |seed| {
        let setup = node_setup(config(Limits::default())).cores(3).faults(Faults::rough());
        let mut simulation: Simulation<Dht> = Simulation::new(seed, setup);
        for _ in 0..5 {
            let closed = simulation.client();
            simulation.send(closed, "MSET a 1 b 2 c 3 d 4\r\nRENAME a e\r\nMGET a b c d e\r\n".repeat(5));
            let pause = simulation.workload().below(400);
            simulation.run_for(Duration::from_micros(pause));
            simulation.reset(closed);
        }
        // Requests that were sent before a reset may still arrive.
        simulation.run_for(Duration::from_secs(5));
        let client = simulation.client();
        simulation.send(client, "MSET a 5 b 5 c 5 d 5 e 5\r\nMGET a b c d e\r\nDEL a b c d e\r\nDBSIZE\r\n");
        simulation.run_until(|simulation| simulation.received(client).ends_with(b":5\r\n:0\r\n"));
        simulation.shut_down();
    });
}

#[test]
fn concurrent_config_sets_converge_on_all_cores() {
    for_seeds(16, |seed| {
        let mut simulation: Simulation<Dht> =
            Simulation::new(seed, racing_setup(seed, config(Limits::default())));
        let clients = simulation.clients(8);
        for (number, client) in clients.iter().enumerate() {
            simulation.send(*client, format!("CONFIG SET maxmemory {}mb\r\n", 100 + number));
        }
        simulation.run_for(Duration::from_secs(5));
        let mut replies: Vec<String> = clients
            .iter()
            .map(|client| ask(&mut simulation, *client, "CONFIG GET maxmemory\r\nPING", "+PONG\r\n"))
            .collect();
        replies.dedup();
        assert_eq!(replies.len(), 1, "{replies:?}");
    });
}
