//! Tests SYNC, which sends a point-in-time snapshot as an RDB file. `tests/dht/test_redis_exports.py` checks the format against real
//! servers.

use crate::resp::{Connection, Request};
use crate::{Dht, check, config, node_setup, racing_setup};
use dht::Limits;
use dht::rdb::crc64;
use sim::{Client, Simulation, for_seeds};
use std::collections::BTreeMap;
use std::time::Duration;

const MARK_BYTES: usize = 40;

fn open_reader(simulation: &mut Simulation<Dht>) -> Client {
    let reader = simulation.client();
    check(simulation, reader, &[("REPLCONF capa eof rdb-only 1", "+OK")]);
    reader
}

/// Waits for the end of the file, and returns its keys and values. They must be strings of less than 64 bytes in database 0.
fn read_file(simulation: &mut Simulation<Dht>, reader: Client) -> BTreeMap<String, String> {
    simulation.run_until(|simulation| simulation.is_closed(reader));
    let received = simulation.take_received(reader);
    let (mark, rest) = received.strip_prefix(b"$EOF:").expect("the header").split_at(MARK_BYTES);
    let (file, checksum) = rest[2..].strip_suffix(mark).expect("the end mark").split_last_chunk().unwrap();
    assert_eq!(crc64(0, file), u64::from_le_bytes(*checksum));
    let mut bytes = file.strip_prefix(b"REDIS0010").expect("the version").iter().copied();
    let mut strings = BTreeMap::new();
    loop {
        match bytes.next().unwrap() {
            0xff => return strings,
            0xfe => assert_eq!(bytes.next(), Some(0)),
            kind => {
                let [key, value] = [(); 2].map(|()| {
                    let length = bytes.next().unwrap();
                    bytes.by_ref().take(length.into()).map(char::from).collect::<String>()
                });
                assert!(kind == 0xfa || strings.insert(key, value).is_none(), "a key appears twice");
            }
        }
    }
}

fn set_all(keys: usize, value: &str) -> Vec<Request> {
    (0..keys).map(|key| Request::command(&format!("SET {key:05} {value}"))).collect()
}

#[test]
fn each_file_has_a_prefix_of_a_pipeline_that_overwrites_and_flushes_all_keys() {
    const KEYS: usize = 1200;
    for_seeds(16, |seed| {
        let mut simulation = Simulation::new(seed, racing_setup(seed, config(Limits::default())));
        let mut writer = Connection::open(&mut simulation);
        writer.ask(&mut simulation, &set_all(KEYS, "old"));
        let readers = [(); 2].map(|()| open_reader(&mut simulation));
        let mut changes = set_all(KEYS, "new");
        changes.truncate(KEYS / 2);
        for (reader, part) in readers.into_iter().zip(changes.chunks(KEYS / 4)) {
            writer.send(&mut simulation, part);
            simulation.send(reader, "SYNC\r\n");
        }
        simulation
            .run_until(|simulation| readers.iter().all(|reader| !simulation.received(*reader).is_empty()));
        writer.send(&mut simulation, &[Request::command("FLUSHALL"), Request::command("SET later 1")]);
        for reader in readers {
            let values: Vec<String> = read_file(&mut simulation, reader).into_values().collect();
            assert!(values.len() == KEYS && values.is_sorted(), "{values:?}");
        }
    });
}

#[test]
fn a_slow_reader_gets_the_whole_file_and_a_stalled_reader_is_closed() {
    const KEYS: usize = 20_000;
    let mut simulation = Simulation::new(1, node_setup(config(Limits::default())).cores(2));
    Connection::open(&mut simulation).ask(&mut simulation, &set_all(KEYS, &"x".repeat(60)));
    let [slow, stalled] = [(); 2].map(|()| open_reader(&mut simulation));
    simulation.slow_down(slow, 10_000);
    simulation.stall(stalled);
    [slow, stalled].into_iter().for_each(|reader| simulation.send(reader, "SYNC\r\n"));
    simulation.run_for(Duration::from_secs(200));
    assert_eq!(read_file(&mut simulation, slow).len(), KEYS);
    simulation.unstall(stalled);
    simulation.run_until(|simulation| !simulation.is_open(stalled));
    assert!(simulation.received(stalled).len() < KEYS * 60);
}
