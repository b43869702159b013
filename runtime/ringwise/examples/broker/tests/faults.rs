//! Failing and damaged disks, bad requests, and the graceful stop.

use super::{NODE, Sim, app, ask, connect, load, producers, take_reply};
use ringwise::sim::{self, Faults};
use std::time::Duration;

const SEGMENT: &str = "data/0/0.log";

/// Restarts the broker, and returns the reason for which it refuses to start.
fn refusal(sim: &mut Sim) -> String {
    sim.allow_failures();
    sim.restart(NODE);
    assert!(connect(sim).is_none(), "the broker has started");
    sim.failures().last().unwrap().1.clone()
}

/// Stores two records, kills the broker, and returns the segment.
fn two_records(sim: &mut Sim) -> Vec<u8> {
    let client = connect(sim).unwrap();
    assert_eq!(ask(sim, client, "PUB t a 1").unwrap(), "OK 0");
    assert_eq!(ask(sim, client, "PUB t b 2").unwrap(), "OK 1");
    sim.kill(NODE);
    sim.read_file(NODE, SEGMENT).unwrap()
}

#[test]
fn requests_get_their_replies() {
    sim::seeds(3).cores(2).faults(Faults::rough()).run(app(1), |sim: &mut Sim| {
        let client = connect(sim).unwrap();
        for (request, reply) in [
            ("PUB prices tea 3 euros", "OK 0"),
            ("PUB prices milk 1 euro", "OK 1"),
            ("READ prices 0", "RECORD 0 tea 3 euros"),
            ("PUB prices tea 4 euros", "OK 2"),
            ("READ prices 0", "RECORD 1 milk 1 euro"),
            ("READ prices 2", "RECORD 2 tea 4 euros"),
            ("READ prices 3", "END"),
            ("READ prices 18446744073709551615", "END"),
            ("READ price 0", "END"),
        ] {
            assert_eq!(ask(sim, client, request).unwrap(), reply);
        }
        for request in ["", "PUB", "PUB t k", "PUB  k v", "READ t", "READ t -1", "READ t 0 0", "GET t"] {
            assert!(ask(sim, client, request).unwrap().starts_with("ERR "), "{request}");
        }
    });
}

#[test]
fn a_torn_tail_is_cut_off() {
    sim::seeds(1).run(app(1), |sim: &mut Sim| {
        let intact = two_records(sim);
        sim.write_file(NODE, SEGMENT, [&intact[..], b"0123abcd 2 t c\0\0\0"].concat());
        sim.restart(NODE);
        let client = connect(sim).unwrap();
        assert_eq!(sim.read_file(NODE, SEGMENT).unwrap(), intact);
        assert_eq!(ask(sim, client, "PUB t c 3").unwrap(), "OK 2");
    });
}

#[test]
fn damage_at_any_byte_is_refused_and_left_alone() {
    sim::seeds(1).run(app(1), |sim: &mut Sim| {
        let intact = two_records(sim);
        for position in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[position] ^= 0x20;
            for damaged in [&flipped[..], &intact[..position]] {
                sim.write_file(NODE, SEGMENT, damaged);
                assert!(refusal(sim).contains("0.log\" is damaged"));
                assert_eq!(sim.read_file(NODE, SEGMENT).unwrap(), damaged);
            }
        }
    });
}

#[test]
fn a_missing_segment_is_refused() {
    sim::seeds(1).run(app(1), |sim: &mut Sim| {
        let intact = two_records(sim);
        sim.write_file(NODE, "data/0/2.log", intact);
        assert!(refusal(sim).contains("1.log"));
    });
}

#[test]
fn a_failed_write_ends_the_writes_but_not_the_reads() {
    sim::seeds(1).run(app(1), |sim: &mut Sim| {
        let client = connect(sim).unwrap();
        assert_eq!(ask(sim, client, "PUB t a 1").unwrap(), "OK 0");
        sim.fill_disk(NODE);
        assert!(ask(sim, client, "PUB t a 2").unwrap().starts_with("ERR "));
        sim.free_disk(NODE);
        assert!(ask(sim, client, "PUB t a 3").unwrap().starts_with("ERR "));
        assert_eq!(ask(sim, client, "READ t 0").unwrap(), "RECORD 0 a 1");
    });
}

/// A kill keeps the page cache, which may hold bytes that a failed sync has lost. Only a later power cut reveals that.
#[test]
fn failed_syncs_lose_no_acknowledged_record() {
    sim::seeds(30).faults(Faults { disk_fails: 15, ..Faults::none() }).run(app(1), |sim: &mut Sim| {
        sim.allow_failures();
        let mut producers = producers();
        for round in 0..8 {
            if let Some(client) = connect(sim) {
                producers.iter_mut().for_each(|producer| producer.check(sim, client));
                load(sim, &mut producers);
                if round % 2 == 0 { sim.kill(NODE) } else { sim.power_cut(NODE) }
            }
            sim.restart(NODE);
        }
        assert!(
            sim.failures().iter().all(|(_, reason)| reason.contains("os error 5")),
            "{:?}",
            sim.failures()
        );
    });
}

#[test]
fn concurrent_records_share_a_sync_and_a_stop_answers_them() {
    sim::seeds(5).cores(2).run(app(1), |sim: &mut Sim| {
        let idle = connect(sim).unwrap();
        let clients: Vec<_> = (0..20).map(|_| connect(sim).unwrap()).collect();
        sim.set_disk_delay(NODE, Duration::from_millis(500));
        for (key, &client) in clients.iter().enumerate() {
            sim.send(client, format!("PUB t {key} v\n"));
        }
        sim.run_for(Duration::from_millis(100));
        sim.shut_down();
        // A commit takes 1.5 s of virtual time, so twenty separate ones would not end in time.
        assert!(sim.run_within(Duration::from_secs(5), |sim| sim.drained(NODE) && sim.is_closed(idle)));
        sim.run_for(Duration::from_millis(100));
        assert!(clients.iter().all(|&client| take_reply(sim, client).unwrap().starts_with("OK ")));
    });
}

#[test]
fn the_guide_quotes_this_example() {
    let sources = [
        include_str!("../main.rs"),
        include_str!("../server.rs"),
        include_str!("../log.rs"),
        include_str!("../index.rs"),
        include_str!("../segment.rs"),
        include_str!("../tests.rs"),
    ];
    let unindent = |code: &str| code.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let sources = unindent(&sources.concat());
    let blocks: Vec<_> = include_str!("../../../guide/broker.md").split("```rust,ignore\n").skip(1).collect();
    assert!(!blocks.is_empty());
    for block in blocks {
        let (code, _) = block.split_once("```").unwrap();
        assert!(sources.contains(&unindent(code)), "the example does not contain this code:\n{code}");
    }
}
