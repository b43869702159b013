//! Snapshots, shutdowns and restarts in fixed scenarios. `crashes` and `replay` test them with random requests.

use crate::{Dht, NODE, ask, ask_for_a_second, check, config, node_setup, racing_setup};
use dht::{Config, Durability, Limits};
use sim::{Client, Simulation, for_seeds};
use std::time::Duration;

/// A simulation without faults, in which no snapshot starts automatically.
fn calm_simulation(seed: u64, cores: u16, durability: Durability) -> Simulation<Dht> {
    let limits = Limits { snapshot_after: 0, ..Limits::default() };
    let config = Config { durability, has_data: true, ..config(limits) };
    Simulation::new(seed, node_setup(config).all_logs().cores(cores))
}

fn set_many(simulation: &mut Simulation<Dht>, client: Client, count: usize) {
    for number in 0..count {
        check(simulation, client, &[(&format!("SET key{number} {number}"), "+OK")]);
    }
}

#[test]
fn a_snapshot_replaces_the_log_and_there_is_one_at_a_time() {
    for cores in [1, 3] {
        let mut simulation = calm_simulation(1, cores, Durability::Sync);
        let (client, other) = (simulation.client(), simulation.client());
        set_many(&mut simulation, client, 300);
        check(&mut simulation, client, &[("DEL key7", ":1"), ("BGSAVE", "+Background saving started")]);
        let dialog = [
            ("BGSAVE", "-ERR Background save already in progress"),
            ("SAVE", "-ERR Background save already in progress"),
            ("BGSAVE SCHEDULE", "+Background saving scheduled"),
            // The keys are removed while the snapshot is being written.
            ("FLUSHALL", "+OK"),
        ];
        check(&mut simulation, other, &dialog);
        check(&mut simulation, client, &[("MSET a 1 b 2 c 3 d 4", "+OK")]);
        simulation.run_for(Duration::from_secs(2));
        let info = ask(&mut simulation, client, "INFO persistence", "\r\n");
        assert!(info.contains("rdb_bgsave_in_progress:0\r\n"));
        check(&mut simulation, client, &[("SAVE", "+OK")]);
        let info = ask(&mut simulation, client, "INFO persistence", "\r\n");
        for line in
            ["rdb_changes_since_last_save:0", "rdb_last_bgsave_status:ok", "rdb_saves:3", "snapshot_keys:4"]
        {
            assert!(info.contains(&format!("{line}\r\n")), "{line} of {info}");
        }
        simulation.power_cut(NODE);
        simulation.restart(NODE);
        let client = simulation.client();
        check(&mut simulation, client, &[("DBSIZE", ":4")]);
        let info = ask(&mut simulation, client, "INFO persistence", "\r\n");
        let replayed =
            info.lines().find_map(|line| line.strip_prefix("log_replayed:")?.parse::<usize>().ok());
        assert!(replayed.expect("a number") < 8 * usize::from(cores), "{replayed:?} of {cores}");
    }
}

#[test]
fn all_databases_survive_a_power_cut() {
    for saves in [false, true] {
        let mut simulation = calm_simulation(4, 2, Durability::Sync);
        let client = simulation.client();
        let dialog = [
            ("MSET a 0 b 0", "+OK"),
            ("SELECT 3", "+OK"),
            ("MSET a 3 c 3", "+OK"),
            ("SELECT 9", "+OK"),
            ("MSET a 9 d 9 e 9", "+OK"),
            (if saves { "SAVE" } else { "PING" }, if saves { "+OK" } else { "+PONG" }),
            ("SWAPDB 0 3", "+OK"),
            ("MOVE d 0", ":1"),
            ("FLUSHDB", "+OK"),
            ("SET f 9", "+OK"),
        ];
        check(&mut simulation, client, &dialog);
        simulation.power_cut(NODE);
        simulation.restart(NODE);
        let client = simulation.client();
        let found = [
            ("MGET a b c d", "*4\r\n$1\r\n3\r\n$-1\r\n$1\r\n3\r\n$1\r\n9"),
            ("SELECT 3", "+OK"),
            ("MGET a b c", "*3\r\n$1\r\n0\r\n$1\r\n0\r\n$-1"),
            ("SELECT 9", "+OK"),
            ("KEYS *", "*1\r\n$1\r\nf"),
        ];
        check(&mut simulation, client, &found);
    }
}

#[test]
fn without_a_log_a_clean_stop_saves_and_a_kill_does_not() {
    for cores in [1, 3] {
        let mut simulation = calm_simulation(5, cores, Durability::Memory);
        let client = simulation.client();
        check(
            &mut simulation,
            client,
            &[("MSET a 1 b 2 c 3 d 4", "+OK"), ("BGSAVE", "+Background saving started")],
        );
        check(&mut simulation, client, &[("SELECT 2", "+OK"), ("SET e 5", "+OK")]);
        simulation.drain(NODE);
        simulation.run_until(|simulation| simulation.drained(NODE));
        // The node has shut down cleanly, so this only simulates the exit of the process.
        simulation.kill(NODE);
        simulation.restart(NODE);
        let client = simulation.client();
        check(&mut simulation, client, &[("DBSIZE", ":4"), ("SELECT 2", "+OK"), ("DEL e", ":1")]);
        simulation.kill(NODE);
        simulation.restart(NODE);
        let client = simulation.client();
        check(&mut simulation, client, &[("DBSIZE", ":4"), ("SELECT 2", "+OK"), ("GET e", "$1\r\n5")]);
    }
}

#[test]
fn on_a_full_disk_a_snapshot_fails_and_the_log_continues() {
    let mut simulation = calm_simulation(3, 2, Durability::Sync);
    let client = simulation.client();
    set_many(&mut simulation, client, 200);
    check(&mut simulation, client, &[("BGSAVE", "+Background saving started")]);
    simulation.fill_disk(NODE);
    simulation.run_for(Duration::from_secs(1));
    simulation.free_disk(NODE);
    simulation.run_for(Duration::from_secs(1));
    let info = ask(&mut simulation, client, "INFO persistence", "\r\n");
    assert!(info.contains("rdb_last_bgsave_status:err\r\n"), "{info}");
    check(&mut simulation, client, &[("SET more 1", "+OK"), ("SAVE", "+OK")]);
    simulation.power_cut(NODE);
    simulation.restart(NODE);
    let client = simulation.client();
    check(&mut simulation, client, &[("DBSIZE", ":201")]);
}

#[test]
fn a_snapshot_excludes_writes_pipelined_after_save() {
    for_seeds(16, |seed| {
        let config = Config { has_data: true, ..config(Limits::default()) };
        let mut simulation: Simulation<Dht> = Simulation::new(seed, racing_setup(seed, config));
        let client = simulation.client();
        let save = if seed < 8 { "SAVE" } else { "BGSAVE" };
        let pipeline = format!("MSET a 1 b 2 c 3 d 4\r\n{save}\r\nDEL a\r\nDEL b\r\nDEL c\r\nDEL d\r\nPING");
        ask(&mut simulation, client, &pipeline, "+PONG\r\n");
        simulation.run_for(Duration::from_secs(5));
        simulation.kill(NODE);
        simulation.restart(NODE);
        let client = simulation.client();
        check(&mut simulation, client, &[("DBSIZE", ":4")]);
    });
}

#[test]
fn config_set_appendonly_makes_writes_survive_a_kill_but_waitaof_still_needs_a_sync() {
    for_seeds(12, |seed| {
        let mut simulation = calm_simulation(seed, 1 + (seed % 4) as u16, Durability::Batch);
        let client = simulation.client();
        set_many(&mut simulation, client, 10);
        simulation.set_disk_hung(NODE, true);
        check(&mut simulation, client, &[("CONFIG SET appendonly yes", "+OK"), ("DBSIZE", ":10")]);
        set_many(&mut simulation, client, 20);
        check(&mut simulation, client, &[("WAITAOF 1 0 100", "*2\r\n:0\r\n:0"), ("SET last 1", "+OK")]);
        simulation.kill(NODE);
        simulation.set_disk_hung(NODE, false);
        simulation.restart(NODE);
        let client = simulation.client();
        check(&mut simulation, client, &[("DBSIZE", ":21")]);
    });
}

#[test]
fn writes_wait_and_reads_go_on_while_the_disk_is_seconds_behind() {
    for_seeds(12, |seed| {
        let mut simulation = calm_simulation(seed, 1 + (seed % 3) as u16, Durability::Batch);
        let reader = simulation.client();
        if seed % 2 == 0 {
            check(&mut simulation, reader, &[("CONFIG SET appendonly yes", "+OK")]);
        }
        simulation.set_disk_hung(NODE, true);
        check(&mut simulation, reader, &[("SET a 1", "+OK")]);
        simulation.run_for(Duration::from_secs(3));
        let writers = ["INCR a\r\n", "EVAL \"return redis.call('INCR', 'a')\" 0\r\n"].map(|request| {
            let writer = simulation.client();
            assert_eq!(ask_for_a_second(&mut simulation, writer, request), "");
            writer
        });
        check(&mut simulation, reader, &[("GET a", "$1\r\n1"), ("PUBLISH news 1", ":0"), ("PING", "+PONG")]);
        simulation.set_disk_hung(NODE, false);
        simulation
            .run_until(|simulation| writers.iter().all(|writer| !simulation.received(*writer).is_empty()));
        check(&mut simulation, reader, &[("INCR a", ":4"), ("WAITAOF 1 0 0", "*2\r\n:1\r\n:0")]);
        simulation.power_cut(NODE);
        simulation.restart(NODE);
        let client = simulation.client();
        check(&mut simulation, client, &[("GET a", "$1\r\n4")]);
    });
}
