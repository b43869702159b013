//! Tests recovery from a power cut or a kill at any moment. The recovered data must be the result of executing the requests up to some
//! point of the history. That prefix of the history must contain every write that the durability level promises to keep.

use crate::concurrent::{Disturbances, Run};
use crate::history::{OPERATIONS_MAX, Required};
use crate::{NODE, crash, durable_config, fails, racing_setup, recovered_crossings};
use dht::{Config, Durability};
use sim::{BrokenGuarantees, Counts, Faults, Setup, for_seeds};
use std::time::Duration;

const ROUNDS: usize = 4;
/// With `batch` durability, a write that was acknowledged more than this long before a crash must survive the crash.
const BATCH_WINDOW: Duration = Duration::from_millis(10);

/// The acknowledged requests that must survive a crash.
#[derive(Clone, Copy)]
enum Promise {
    /// No particular request must survive, but the data must still be the result of a prefix of the history.
    Nothing,
    OlderThan(Duration),
    /// All writes that were acknowledged or read.
    Everything,
    /// Like `Everything`, but the power is never cut.
    EverythingAfterKill,
}

fn setup(seed: u64, durability: Durability) -> Setup<Config> {
    racing_setup(seed, durable_config(seed, durability))
}

fn disturbances(seed: u64) -> Disturbances {
    let clock_jump = if seed.is_multiple_of(5) { 0 } else { 30 };
    Disturbances { clock_jump, disconnect: 5, snapshot: 30, pause: 60, full_disk: 0 }
}

fn run(seed: u64, setup: Setup<Config>, promise: Promise) -> Run {
    run_with(seed, setup, promise, disturbances(seed))
}

fn run_with(seed: u64, setup: Setup<Config>, promise: Promise, disturbances: Disturbances) -> Run {
    crash_repeatedly(Run::new(seed, setup, disturbances), promise)
}

fn crash_repeatedly(mut run: Run, promise: Promise) -> Run {
    for _ in 0..ROUNDS {
        let count = run.simulation.workload().between(10, OPERATIONS_MAX as u64);
        run.send_requests(count as usize);
        let delay_max_us = *run.simulation.workload().pick(&[50, 500, 8000]).expect("there are delays");
        run.run_for_up_to(Duration::from_micros(delay_max_us));
        let crashed_at = run.simulation.now();
        if matches!(promise, Promise::EverythingAfterKill) {
            run.simulation.kill(NODE);
            run.simulation.run_for(Duration::from_secs(1));
        } else {
            crash(&mut run.simulation);
        }
        run.disconnect_all();
        run.simulation.free_disk(NODE);
        run.simulation.restart(NODE);
        run.check(match promise {
            Promise::Nothing => Required::default(),
            Promise::OlderThan(age) => run.ended_before(crashed_at, age),
            Promise::Everything | Promise::EverythingAfterKill => run.all_acknowledged(),
        });
    }
    run
}

#[test]
fn sync_keeps_every_write_that_was_acknowledged_or_read() {
    let mut counts = Counts::new();
    let mut crossings = 0;
    for_seeds(16, |seed| {
        let run = run(seed, setup(seed, Durability::Sync), Promise::Everything);
        counts.add(run.simulation.counts());
        crossings += recovered_crossings(&run.simulation, NODE, run.simulation.cores());
    });
    assert!(crossings > 0, "no value moved between cores");
    counts.assert_all(&["power cut", "kill", "log lost its tail", "on_stored logged", "on_stored saved"]);
}

#[test]
fn write_keeps_everything_after_a_kill_and_a_prefix_after_a_power_cut() {
    let write = |seed| setup(seed, Durability::Write);
    for_seeds(16, |seed| {
        let full_disk = if seed % 3 == 0 { 50 } else { 0 };
        run_with(
            seed,
            write(seed),
            Promise::EverythingAfterKill,
            Disturbances { full_disk, ..disturbances(seed) },
        );
        run(seed, write(seed), Promise::Nothing);
    });
    assert!(fails(40, |seed| run(seed, write(seed), Promise::Everything)), "replies wait for the sync");
    let batch = |seed| run(seed, setup(seed, Durability::Batch), Promise::EverythingAfterKill);
    assert!(fails(40, batch), "the check cannot detect a lost write");
}

#[test]
fn batch_keeps_a_prefix() {
    let mut counts = Counts::new();
    for_seeds(16, |seed| {
        counts.add(run(seed, setup(seed, Durability::Batch), Promise::Nothing).simulation.counts())
    });
    counts.assert_all(&["power cut", "kill", "log lost its tail", "on_stored logged", "on_stored saved"]);
}

#[test]
fn a_crash_keeps_whole_scripts_and_no_attempt_that_was_rolled_back() {
    for_seeds(8, |seed| {
        let (durability, promise) = if seed % 3 == 0 {
            (Durability::Batch, Promise::Nothing)
        } else {
            (Durability::Sync, Promise::Everything)
        };
        crash_repeatedly(Run::new(seed, setup(seed, durability), disturbances(seed)).with_scripts(), promise);
    });
}

#[test]
fn a_snapshot_without_a_log_is_a_prefix() {
    let mut counts = Counts::new();
    for_seeds(16, |seed| {
        counts.add(run(seed, setup(seed, Durability::Memory), Promise::Nothing).simulation.counts())
    });
    counts.assert_all(&["on_stored saved"]);
}

#[test]
fn batch_loses_only_writes_within_its_window() {
    // The server meets `BATCH_WINDOW` only if the cores keep running and the disk keeps writing, so most faults are disabled.
    let setup = |seed| setup(seed, Durability::Batch).faults(Faults { cut: 200, ..Faults::none() });
    for_seeds(16, |seed| drop(run(seed, setup(seed), Promise::OlderThan(BATCH_WINDOW))));
    let too_short = Promise::OlderThan(Duration::from_millis(1));
    assert!(fails(40, |seed| run(seed, setup(seed), too_short)), "the check cannot detect a lost write");
}

#[test]
fn a_full_disk_refuses_whole_requests_and_keeps_a_prefix() {
    let mut counts = Counts::new();
    let mut refusals = 0;
    for_seeds(8, |seed| {
        let modes = [(Durability::Sync, Promise::Everything), (Durability::Batch, Promise::Nothing)];
        for (durability, promise) in modes {
            let disturbances = Disturbances { full_disk: 50, ..disturbances(seed) };
            let run = run_with(seed, setup(seed, durability), promise, disturbances);
            counts.add(run.simulation.counts());
            refusals += run.refusals;
        }
    });
    counts.assert_all(&["disk filled", "disk freed", "on_stored saved"]);
    assert!(refusals > 0, "no write was refused");
}

#[test]
fn the_check_detects_a_disk_that_loses_or_tears_records() {
    let lies = [
        BrokenGuarantees { unsynced: 300, ..BrokenGuarantees::none() },
        BrokenGuarantees { unchecked: 1000, ..BrokenGuarantees::none() },
    ];
    for broken in lies {
        let run = |seed| run(seed, setup(seed, Durability::Sync).lies(broken), Promise::Everything);
        assert!(fails(40, run), "{broken:?}");
    }
}
