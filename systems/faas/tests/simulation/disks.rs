//! Damaged files and small disks under the embedded log.

use crate::played::Played;
use crate::scenario::NODE;
use faas::Limits;
use serde_json::Value;
use sim::{DiskDamage, for_seeds};
use std::time::Duration;

const SEEDS: u64 = 9;
const DISK_BYTES: u64 = 64 << 10;
/// The number of results that add up to three times the size of the disk.
const TASKS: u64 = 200;
const RESULTS_MAX: usize = 3;

fn service(seed: u64) -> Played {
    let mut played =
        Played::new(seed, 1 + (seed % 3) as u16, Limits { results_max: RESULTS_MAX, ..Limits::default() });
    played.simulation.set_disk_size(DISK_BYTES);
    played
}

/// Completes tasks, with power cuts in between. Returns the ID of the last task.
fn complete_tasks(count: u64, played: &mut Played) -> String {
    let function = played.register(None);
    let mut worker = played.worker("3.11.7");
    let mut ids = Vec::new();
    for _ in 0..count {
        ids.push(played.call(&function, Value::Null));
        let attempt = played.task(worker);
        played.complete(worker, attempt, &[0; 1000]);
        played.simulation.run_for(Duration::from_millis(10));
        assert_eq!(played.simulation.counts().of("on_stored full"), 0, "the disk is full");
        if played.simulation.workload().below(10) == 0 {
            played.simulation.power_cut(NODE);
            played.simulation.restart(NODE);
            worker = played.worker("3.11.7");
        }
        // Fetching a result would change the order of eviction.
        let oldest = &ids[ids.len().saturating_sub(RESULTS_MAX)];
        assert_eq!(played.status(oldest)["status"], "COMPLETED", "one of the newest results is lost");
    }
    ids.pop().expect("the count is not zero")
}

#[test]
fn service_reports_a_damaged_disk_and_starts_from_a_backup() {
    for_seeds(SEEDS, |seed| {
        let mut played = service(seed);
        let id = complete_tasks(played.simulation.workload().between(1, 60), &mut played);
        let simulation = &mut played.simulation;
        simulation.power_cut(NODE);
        let backup = simulation.copy_disk(NODE);
        assert!(simulation.damage_disk(NODE, DiskDamage::Any));
        simulation.allow_failures();
        simulation.restart(NODE);
        assert!(!simulation.is_alive(NODE) && simulation.failures()[0].1.contains("has lost durable data"));
        simulation.restore_disk(NODE, backup);
        simulation.restart(NODE);
        assert_eq!(played.status(id)["status"], "COMPLETED");
    });
}

#[test]
fn ignored_watermark_is_detected() {
    let mut played = service(0);
    played.simulation.ignore_watermarks();
    let id = complete_tasks(1, &mut played);
    played.simulation.power_cut(NODE);
    assert!(played.simulation.damage_disk(NODE, DiskDamage::MissingLog));
    played.simulation.restart(NODE);
    assert_eq!(played.ask("GET", &format!("/result/{id}"), Value::Null).0, 404);
}

#[test]
fn service_keeps_accepting_tasks_on_a_small_disk() {
    for_seeds(SEEDS, |seed| _ = complete_tasks(TASKS, &mut service(seed)));
}

#[test]
#[should_panic(expected = "disk")]
fn missing_snapshot_request_is_detected() {
    let mut played = service(0);
    played.simulation.never_request_snapshots();
    complete_tasks(TASKS, &mut played);
}
