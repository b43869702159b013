//! Tests MSET, MSETNX and EXEC on keys of several cores when memory is short. A command must store all of its values or none, even while
//! other clients fill the memory. Each command writes a unique value, so reading the keys shows whether that command was executed.

use crate::{Dht, config, node_setup};
use dht::{EvictionPolicy, Limits};
use sim::{Client, Faults, Simulation, for_seeds};

const SEEDS: u64 = 60;
const ROUNDS: usize = 40;

/// Sends a request and returns its reply, which has the given number of lines.
fn ask(simulation: &mut Simulation<Dht>, client: Client, request: impl AsRef<[u8]>, lines: usize) -> String {
    simulation.send(client, request);
    let count = |received: &[u8]| received.iter().filter(|byte| **byte == b'\n').count();
    simulation.run_until(|simulation| count(simulation.received(client)) >= lines);
    String::from_utf8_lossy(&simulation.take_received(client)).into_owned()
}

/// Stores one value under all keys with MSET, MSETNX or EXEC. Returns true if the command was executed, and false if it was refused.
fn store(simulation: &mut Simulation<Dht>, client: Client, name: &str, keys: &[String], value: &str) -> bool {
    let mut request = Vec::new();
    let pairs = keys.iter().map(|key| [key.as_bytes(), value.as_bytes()]);
    if name == "EXEC" {
        request.extend(b"MULTI\r\n");
        pairs.for_each(|[key, value]| wire::resp::write_request(&mut request, &[b"SET", key, value]));
        request.extend(b"EXEC\r\n");
    } else {
        let words: Vec<&[u8]> = [name.as_bytes()].into_iter().chain(pairs.flatten()).collect();
        wire::resp::write_request(&mut request, &words);
    }
    simulation.send(client, request);
    let replies = crate::ask(simulation, client, "PING", "+PONG\r\n");
    let all_stored = format!("*{}\r\n{}+PONG\r\n", keys.len(), "+OK\r\n".repeat(keys.len()));
    let was_executed =
        ["+OK\r\n+PONG\r\n", ":1\r\n+PONG\r\n"].contains(&&*replies) || replies.ends_with(&all_stored);
    let was_refused = replies.contains("OOM ") && !replies.contains('*');
    assert!(was_executed != was_refused, "{name}: {replies}");
    was_executed
}

/// Returns how many commands were executed and how many refused.
fn run(seed: u64, policy: EvictionPolicy) -> [usize; 2] {
    let cores = 2 + (seed % 3) as u16;
    let limits = Limits { memory_max: u64::from(cores) * (96 << 10), policy, ..Limits::default() };
    let faults = if seed.is_multiple_of(2) { Faults::none() } else { Faults::rough() };
    let mut simulation: Simulation<Dht> =
        Simulation::new(seed, node_setup(config(limits)).cores(cores).faults(faults));
    let (client, filler) = (simulation.client(), simulation.client());
    let mut outcomes = [0, 0];
    for round in 0..ROUNDS {
        // Meanwhile another client stores and removes values on all cores.
        for _ in 0..simulation.workload().below(12) {
            let draw = simulation.workload();
            let (key, length) = (draw.below(300), draw.between(100, 2_000) as usize);
            let (key, removes) = (format!("f{{{}}}{key}", key % 8), draw.below(4) == 0);
            let request = match removes {
                true => format!("DEL {key}\r\n"),
                false => format!("SET {key} {}\r\n", "f".repeat(length)),
            };
            simulation.send(filler, request);
        }
        let draw = simulation.workload();
        // The keys are spread over all cores. They use only a few hash tags, so that only a few slots have tables.
        let (count, first) = (2 + draw.below(5), draw.below(8));
        let keys: Vec<String> = (0..count).map(|key| format!("{{{}}}:{round}", first + key)).collect();
        let mark = format!("<{seed}.{round}>");
        // Sometimes the values together exceed the memory of the node.
        let longest = if draw.below(4) == 0 { 90_000 } else { 6_000 };
        let length = draw.between(10, longest) as usize;
        let name = ["MSET", "MSETNX", "EXEC"][draw.below(3) as usize];
        let value = format!("{mark}{}", "v".repeat(length));
        let was_executed = store(&mut simulation, client, name, &keys, &value);
        outcomes[usize::from(!was_executed)] += 1;
        let is_stored = |key: &&String| {
            let request = format!("GETRANGE {key} 0 {}\r\n", mark.len() - 1);
            ask(&mut simulation, client, request, 2).contains(&mark)
        };
        let found = keys.iter().filter(is_stored).count();
        let is_atomic = match was_executed {
            // A stored value may have been evicted again, if the policy allows it.
            true => found == keys.len() || policy != EvictionPolicy::NoEviction,
            false => found == 0,
        };
        let all = keys.len();
        assert!(is_atomic, "round {round}: {found} of {all} are stored; {name} executed: {was_executed}");
        if simulation.workload().below(3) > 0 {
            ask(&mut simulation, client, format!("DEL {}\r\n", keys.join(" ")), 1);
        }
    }
    outcomes
}

fn check(policy: EvictionPolicy) {
    let (mut executed, mut refused) = (0, 0);
    for_seeds(SEEDS, |seed| {
        let outcomes = run(seed, policy);
        executed += outcomes[0];
        refused += outcomes[1];
    });
    assert!(executed > 300 && refused > 30, "{executed} executed, {refused} refused: memory was not short");
}

#[test]
fn multi_key_writes_are_atomic_without_eviction() {
    check(EvictionPolicy::NoEviction);
}

#[test]
fn multi_key_writes_are_atomic_with_eviction() {
    check(EvictionPolicy::AllKeysLru);
}

fn used_memory(simulation: &mut Simulation<Dht>, client: Client) -> usize {
    let info = crate::ask(simulation, client, "INFO memory\r\nPING", "+PONG\r\n");
    info.lines()
        .find_map(|line| line.strip_prefix("used_memory_dataset:")?.parse().ok())
        .expect("INFO should report used_memory_dataset")
}

#[test]
fn the_index_of_field_expiries_is_counted() {
    let mut simulation: Simulation<Dht> = Simulation::new(0, node_setup(config(Limits::default())).cores(2));
    let client = simulation.client();
    let mut for_each_key = |command: &str, rest: &str| {
        for key in 0..200 {
            ask(
                &mut simulation,
                client,
                format!("{command} key{key} {rest}\r\n"),
                if command == "HSET" { 1 } else { 2 },
            );
        }
        used_memory(&mut simulation, client)
    };
    let without = for_each_key("HSET", "field value");
    let with = for_each_key("HEXPIRE", "1000 FIELDS 1 field");
    assert!(with > without + 200 * 100, "{without} and {with}");
    assert!(for_each_key("HPERSIST", "FIELDS 1 field") < with - 200 * 100);
}

#[test]
fn a_list_that_has_shrunk_is_packed_again_and_keeps_its_expiry() {
    let mut simulation: Simulation<Dht> = Simulation::new(0, node_setup(config(Limits::default())));
    let client = simulation.client();
    let dialog = [
        (&*format!("RPUSH list{}", " element".repeat(1000)), ":1000"),
        ("EXPIREAT list 33333333333", ":1"),
        ("OBJECT ENCODING list", "$9\r\nquicklist"),
        ("LTRIM list 0 0", "+OK"),
        ("OBJECT ENCODING list", "$8\r\nlistpack"),
        ("EXPIRETIME list", ":33333333333"),
        ("LPOP list", "$7\r\nelement"),
    ];
    crate::check(&mut simulation, client, &dialog);
}
