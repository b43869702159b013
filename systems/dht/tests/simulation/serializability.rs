//! Concurrent commands and transactions on 1 to 16 cores are strictly serializable.

use crate::claims::Paths;
use crate::concurrent::{Disturbances, Run, SETTLING_TIME};
use crate::history::OPERATIONS_MAX;
use crate::{always_spread, config, fails, racing_setup};
use dht::{Config, Durability, Limits};
use sim::{BrokenGuarantees, Counts, Setup, for_seeds};

const ROUNDS: usize = 2;

fn run(seed: u64, setup: Setup<Config>, disturbances: Disturbances) -> Run {
    check_rounds(Run::new(seed, setup, disturbances))
}

fn check_rounds(mut run: Run) -> Run {
    for _ in 0..ROUNDS {
        run.send_requests(OPERATIONS_MAX);
        run.wait_for_replies();
        run.disconnect_all();
        // The requests of clients that disconnected early may still be on their way.
        run.simulation.run_for(SETTLING_TIME);
        run.check(run.all_acknowledged());
    }
    run
}

fn setup(seed: u64) -> Setup<Config> {
    let durability = [Durability::Memory, Durability::Batch, Durability::Sync][(seed % 3) as usize];
    let has_data = durability != Durability::Memory;
    racing_setup(seed, Config { durability, has_data, ..config(Limits::default()) })
}

#[test]
fn concurrent_requests_are_strictly_serializable() {
    for_seeds(64, |seed| {
        let trace = || run(seed, setup(seed), Disturbances::default()).simulation.trace_hash();
        let hash = trace();
        if seed % 15 == 0 {
            assert_eq!(trace(), hash, "the same seed gave another run");
        }
    });
}

#[test]
fn scripts_and_blocking_commands_are_strictly_serializable() {
    let disturbances = Disturbances { clock_jump: 10, disconnect: 5, ..Disturbances::default() };
    for_seeds(16, |seed| {
        check_rounds(Run::new(seed, setup(seed), disturbances).with_scripts()).simulation.shut_down()
    });
}

#[test]
fn requests_on_16_cores_are_strictly_serializable() {
    let disturbances =
        Disturbances { clock_jump: 20, disconnect: 5, snapshot: 10, ..Disturbances::default() };
    let mut paths = Paths::default();
    for_seeds(16, |seed| {
        let setup = setup(seed).cores(16);
        let run = Run::new(seed, if seed % 4 == 3 { setup } else { always_spread(setup) }, disturbances);
        let mut run = check_rounds(if seed % 2 == 0 { run.with_scripts() } else { run });
        paths.add(&run.simulation);
        run.simulation.shut_down();
    });
    paths.assert_all();
}

#[test]
fn keys_and_fields_expire_at_one_moment_on_all_cores() {
    let disturbances = Disturbances { clock_jump: 60, pause: 20, ..Disturbances::default() };
    for_seeds(48, |seed| drop(run(seed, setup(seed), disturbances)));
}

#[test]
fn a_client_that_disconnects_leaves_no_partial_transaction_and_no_lock() {
    let disturbances = Disturbances { disconnect: 40, ..Disturbances::default() };
    let mut counts = Counts::new();
    for_seeds(32, |seed| {
        let mut run = run(seed, setup(seed), disturbances);
        run.simulation.shut_down();
        counts.add(run.simulation.counts());
    });
    counts.assert_all(&["on_end reset", "on_end half", "transferred connections"]);
}

#[test]
fn the_check_detects_corrupted_bytes() {
    let broken = BrokenGuarantees { wrong_byte: 5, ..BrokenGuarantees::none() };
    assert!(fails(10, |seed| run(seed, setup(seed).lies(broken), Disturbances::default())));
}
