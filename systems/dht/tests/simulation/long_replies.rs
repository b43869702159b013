//! Tests long replies, which the server writes in steps. Each step must use the value as it was when the command ran.

use crate::resp::{Bytes, Command, Connection, Reply, Request};
use crate::{NODE, durable_config, racing_setup};
use dht::Durability;
use sim::{Simulation, for_seeds};
use std::time::Duration;

const ELEMENTS: usize = 1500;

fn element(number: usize) -> String {
    format!("{number:0300}")
}

/// Each case has the key, the command that adds element number `n`, and commands that list all elements.
type Case = (&'static str, fn(usize) -> String, &'static [&'static str]);

const CASES: [Case; 5] = [
    ("list", |n| format!("RPUSH list {}", element(n)), &["LRANGE list 0 -1"]),
    ("hash", |n| format!("HSET hash {} 1", element(n)), &["HGETALL hash", "HKEYS hash"]),
    ("set", |n| format!("SADD set {}", element(n)), &["SMEMBERS set"]),
    (
        "zset",
        |n| format!("ZADD zset {n} {}", element(n)),
        &["ZRANGE zset 0 -1 WITHSCORES", "ZREVRANGEBYSCORE zset +inf -inf"],
    ),
    (
        "stream",
        |n| format!("XADD stream * name {}", element(n)),
        &["XRANGE stream - +", "XREVRANGE stream + -", "XREAD STREAMS stream 0"],
    ),
];

fn collect_elements(reply: &Reply, into: &mut Vec<Bytes>) {
    match reply {
        Reply::Array(items) => items.iter().for_each(|item| collect_elements(item, into)),
        Reply::Bulk(bytes) if bytes.len() == element(0).len() => into.push(bytes.clone()),
        _ => {}
    }
}

#[track_caller]
fn assert_lists_all(reply: &Reply) {
    let mut found = Vec::new();
    collect_elements(reply, &mut found);
    found.sort();
    assert!(
        found.iter().cloned().eq((0..ELEMENTS).map(|n| Bytes::new(element(n)))),
        "{} elements",
        found.len()
    );
}

#[test]
fn a_long_reply_keeps_its_place_and_ignores_later_changes() {
    for_seeds(15, |seed| {
        let (key, add, reads) = CASES[seed as usize % CASES.len()];
        let durability = if seed % 2 == 0 { Durability::Sync } else { Durability::Batch };
        let mut simulation =
            Simulation::<crate::Dht>::new(seed, racing_setup(seed, durable_config(seed, durability)));
        let mut connection = Connection::open(&mut simulation);
        let additions: Vec<_> = (0..ELEMENTS).map(|n| Request::command(&add(n))).collect();
        connection.ask(&mut simulation, &additions);
        let mut requests: Vec<_> = reads.iter().map(|read| Request::command(read)).collect();
        let last = [reads[0], "INCR other", "CLIENT GETNAME", &add(ELEMENTS), &format!("DEL {key}")];
        requests.extend([Request::Transaction(last.map(Command::new).into()), Request::command("ECHO end")]);
        let replies = connection.ask(&mut simulation, &requests);
        let [listings @ .., transaction, end] = &replies[..] else { unreachable!() };
        listings.iter().chain(&transaction.items()[..1]).for_each(assert_lists_all);
        assert_eq!(transaction.items()[1..3], [Reply::Integer(1), Reply::Nil]);
        assert_eq!(*end, Reply::Bulk(Bytes::new("end")));
    });
}

#[test]
fn a_short_range_of_a_large_list_counts_only_its_own_bytes_as_unread() {
    let limits = dht::Limits { clients_memory: dht::MemoryShare::Bytes(16 << 20), ..dht::Limits::default() };
    let mut simulation = Simulation::<crate::Dht>::new(1, crate::node_setup(crate::config(limits)));
    let additions: Vec<_> = (0..8 * ELEMENTS).map(|n| Request::command(&CASES[0].1(n))).collect();
    let mut observer = Connection::open(&mut simulation);
    observer.ask(&mut simulation, &additions);
    let reader = simulation.client();
    simulation.stall(reader);
    simulation.send(reader, "LRANGE list 0 299\r\n".repeat(60) + "SET last 1\r\n");
    simulation.run_for(Duration::from_secs(1));
    assert_eq!(observer.ask(&mut simulation, &[Request::command("GET last")])[0].number(), 1);
}

#[test]
fn an_unread_reply_is_not_written_ahead() {
    for (_, add, reads) in CASES {
        let mut simulation = Simulation::<crate::Dht>::new(
            1,
            crate::node_setup(crate::config(dht::Limits::default())).cores(2),
        );
        let additions: Vec<_> = (0..8 * ELEMENTS).map(|n| Request::command(&add(n))).collect();
        let mut observer = Connection::open(&mut simulation);
        observer.ask(&mut simulation, &additions);
        for read in reads {
            let reader = simulation.client();
            simulation.stall(reader);
            simulation.send(reader, Request::command(read).encode());
            simulation.run_for(Duration::from_secs(1));
            // The reply has about 3.6 MB. If it were written at once, more than fifty pieces of 64 KiB would be queued for the reader. The
            // field `oll` of CLIENT LIST shows how many are queued.
            let list = observer.ask(&mut simulation, &[Request::command("CLIENT LIST")])[0].bytes();
            let list = String::from_utf8_lossy(&list);
            let name = read.split(' ').next().expect("a name").to_lowercase();
            let line = list
                .lines()
                .find(|line| line.contains(&format!(" cmd={name} ")))
                .expect("the reader is listed");
            assert!(line.contains(" oll=1 "), "{line}");
        }
        assert_eq!(simulation.metrics(NODE).number("ringwise_dht_overfull_total"), 0);
    }
}
