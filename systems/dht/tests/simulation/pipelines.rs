//! Pipelines keep their causal order: a client that sees a later write of a pipeline also sees the earlier ones.
//!
//! One client writes ascending numbers to keys of several cores without waiting for replies. Other clients read one
//! request at a time. Once a read has seen write `n`, that read and all later reads must reflect every write up to `n`.

use crate::resp::{Connection, Reply, Request};
use crate::{Dht, config, fails, racing_setup};
use dht::{Config, Durability, Limits};
use machine::Rng;
use sim::{Simulation, for_seeds};

const KEYS: usize = 9;
const READERS: usize = 4;
const READS: usize = 200;
const PIPELINE_MAX: u64 = 8;

/// Returns a command that writes `number` to a key. Depending on its index, the key holds a string, a hash or a list.
fn write_command(key: usize, number: usize) -> String {
    match key % 3 {
        0 => format!("SET key{key} {number}"),
        1 => format!("HSET key{key} field {number}"),
        _ => format!("LPUSH key{key} {number}"),
    }
}

fn read_command(key: usize) -> String {
    match key % 3 {
        0 => format!("GET key{key}"),
        1 => format!("HGET key{key} field"),
        _ => format!("LINDEX key{key} 0"),
    }
}

/// Generates a random request, and returns it with the indexes of the keys that it uses.
fn draw_request(
    rng: &mut Rng,
    is_on_one_key: bool,
    command: impl Fn(usize) -> String,
    string_command: String,
) -> (Request, Vec<usize>) {
    let keys: Vec<usize> = (0..3).map(|_| rng.below(KEYS as u64) as usize).collect();
    match rng.below(2) {
        _ if is_on_one_key => (Request::command(&command(keys[0])), vec![keys[0]]),
        0 => (Request::command(&string_command), vec![0, 3, 6]),
        _ => (Request::transaction(&keys.iter().copied().map(command).collect::<Vec<_>>()), keys),
    }
}

struct Read {
    request: Request,
    keys: Vec<usize>,
    /// The latest write that any reader had seen when this request was sent.
    seen: usize,
}

impl Read {
    fn draw(rng: &mut Rng, seen: usize) -> Self {
        let is_on_one_key = rng.below(3) > 0;
        let (request, keys) = draw_request(rng, is_on_one_key, read_command, "MGET key0 key3 key6".into());
        Self { request, keys, seen }
    }

    /// Checks the reply against `writes`, which lists the keys of each write. Returns the number of the latest write in the reply, or
    /// `self.seen` if that is higher.
    fn check(&self, reply: &Reply, writes: &[Vec<usize>]) -> usize {
        let values = if self.keys.len() == 1 { std::slice::from_ref(reply) } else { reply.items() };
        let seen = values.iter().map(|value| value.number() as usize).fold(self.seen, usize::max);
        for (key, value) in self.keys.iter().zip(values) {
            let least = writes[..=seen].iter().rposition(|keys| keys.contains(key)).unwrap_or(0);
            assert!(
                value.number() as usize >= least,
                "{:?} got {reply:?}: write {seen} to {:?} is visible, but write {least} to {key} is not",
                self.request,
                writes[seen],
            );
        }
        seen
    }
}

fn run(seed: u64) {
    let durability = if seed.is_multiple_of(5) { Durability::Sync } else { Durability::Memory };
    let config = Config { durability, has_data: true, ..config(Limits::default()) };
    let mut simulation: Simulation<Dht> = Simulation::new(seed, racing_setup(seed, config));
    let writer = Connection::open(&mut simulation);
    let locker = Connection::open(&mut simulation);
    let mut readers: Vec<(Connection, Option<Read>)> =
        (0..READERS).map(|_| (Connection::open(&mut simulation), None)).collect();
    // `writes[n]` lists the keys of write number `n`. There is no write 0, because a read of a missing key counts as the number 0.
    let mut writes = vec![Vec::new()];
    let mut seen = 0;
    for _ in 0..READS {
        if writes.len() < seen + 2 * PIPELINE_MAX as usize {
            let pipeline = draw_pipeline(simulation.workload(), &mut writes);
            writer.send(&mut simulation, &pipeline);
            // This transaction locks keys on up to two cores, which delays some of the writes.
            let rng = simulation.workload();
            let exists = format!("EXISTS key{} key{}", rng.below(KEYS as u64), rng.below(KEYS as u64));
            locker.send(&mut simulation, &[Request::transaction(&[exists])]);
        }
        for (connection, pending) in readers.iter_mut().filter(|(_, pending)| pending.is_none()) {
            let read = pending.insert(Read::draw(simulation.workload(), seen));
            connection.send(&mut simulation, std::slice::from_ref(&read.request));
        }
        simulation.run_until(|simulation| {
            readers.iter().any(|(reader, _)| !simulation.received(reader.client).is_empty())
        });
        for (connection, pending) in &mut readers {
            let read = pending.as_ref().expect("every reader has sent a request");
            if let Some(reply) = connection.poll(&mut simulation, &read.request) {
                seen = seen.max(read.check(&reply, &writes));
                *pending = None;
            }
        }
    }
}

fn draw_pipeline(rng: &mut Rng, writes: &mut Vec<Vec<usize>>) -> Vec<Request> {
    let mut pipeline = Vec::new();
    for _ in 0..rng.between(2, PIPELINE_MAX) {
        let number = writes.len();
        let is_on_one_key = rng.below(6) > 0;
        let mset = format!("MSET key0 {number} key3 {number} key6 {number}");
        let (request, keys) = draw_request(rng, is_on_one_key, |key| write_command(key, number), mset);
        pipeline.push(request);
        writes.push(keys);
    }
    pipeline
}

#[test]
fn a_read_sees_the_earlier_writes_of_a_pipeline() {
    for_seeds(160, run);
}

/// One client writes ascending numbers, each to all keys at once. Another reads the keys in a pipeline, and checks that the numbers never
/// decrease.
fn run_pipelined_reads(seed: u64, setup: sim::Setup<dht::Config>, keys: [&str; 4]) {
    let mut simulation: Simulation<Dht> = Simulation::new(seed, setup);
    let [writer, mut reader] = [(); 2].map(|()| Connection::open(&mut simulation));
    let write =
        |number| Request::command(&format!("MSET {}", keys.map(|key| format!("{key} {number}")).join(" ")));
    writer.send(&mut simulation, &(1..200).map(write).collect::<Vec<_>>());
    let reads = keys.map(|key| Request::command(&format!("GET {key}")));
    for _ in 0..50 {
        let numbers: Vec<i64> = reader.ask(&mut simulation, &reads).iter().map(Reply::number).collect();
        assert!(numbers.is_sorted(), "{numbers:?}");
    }
}

#[test]
fn only_a_strict_pipeline_executes_its_reads_in_order() {
    // A write of two keys locks them one after the other, so that reads can fall in between.
    let two_keys = ["a", "b", "a", "b"];
    let setup = |seed, limits| racing_setup(seed, config(limits));
    for_seeds(16, |seed| {
        run_pipelined_reads(
            seed,
            setup(seed, Limits { pending_max: 1, ..Limits::default() }),
            if seed < 8 { two_keys } else { ["a", "b", "c", "d"] },
        )
    });
    assert!(fails(16, |seed| run_pipelined_reads(
        seed,
        crate::always_spread(setup(seed, Limits::default())),
        two_keys
    )));
}
