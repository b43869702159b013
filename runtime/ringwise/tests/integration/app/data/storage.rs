//! Damaged files and small disks.

use super::{NUMBERS, app, ask, entries, on_both, random_node, restart_all, send};
use ringwise::app::{AppService, ClientRequest, Core, ReplicatedService, Request, Response, Result};
use ringwise::sim::{self, DiskDamage, Faults, Setup, Simulation};
use ringwise::{NodeId, Service, timeout};
use std::time::Duration;

const DISK_BYTES: u64 = 48 << 10;
/// The number of writes whose keys add up to twice the size of the disk.
const WRITES: u64 = 100;

/// Increments one of four counters with long keys, which are in two kinds of table.
fn increment(number: u64) -> ClientRequest {
    ClientRequest::post(format!("/{}/{:01000}", ["numbers", "sharded"][number as usize % 2], number % 4))
}

/// Increments the counters and checks their values, with power cuts in between.
fn overwrite<S: Service>(sim: &mut Simulation<S>, writes: u64) {
    sim.set_disk_size(DISK_BYTES);
    for number in 0..writes {
        if sim.workload().below(40) == 0 {
            restart_all(sim, sim.cores());
        }
        assert_eq!(send(sim, increment(number)), (200, (number / 4 + 1).to_string()), "a write has failed");
    }
}

fn restart_damaged<S: Service>(sim: &mut Simulation<S>, node: NodeId, damage: DiskDamage) {
    sim.power_cut(node);
    assert!(sim.damage_disk(node, damage));
    sim.allow_failures();
    sim.restart(node);
}

fn assert_refused<S: Service>(sim: &Simulation<S>, node: NodeId) {
    assert!(!sim.is_alive(node) && sim.failures()[0].1.contains("has lost durable data"));
}

/// Writes the key `late` to only two nodes, and cuts their power. Then starts one of them with a damaged disk, and the node that lags.
/// Returns the damaged, the lagging and the intact node.
fn damage_one_of_two_copies(sim: &mut Simulation<ReplicatedService>, damage: DiskDamage) -> [NodeId; 3] {
    let first = random_node(sim).0;
    let [damaged, lagging, intact] = [0, 1, 2].map(|offset| NodeId((first + offset) % 3));
    let writes = sim.workload().between(1, 40);
    overwrite(sim, writes);
    sim.run_for(Duration::from_secs(1));
    sim.kill(lagging);
    sim.run_for(Duration::from_secs(3));
    assert_eq!(ask(sim, intact, ClientRequest::post("/numbers/late")).0, 200);
    sim.power_cut(intact);
    restart_damaged(sim, damaged, damage);
    sim.restart(lagging);
    [damaged, lagging, intact]
}

/// Returns whether a node has the key `late`, or `None` if the node does not serve.
fn has_the_write(sim: &mut Simulation<ReplicatedService>, node: NodeId) -> Option<bool> {
    sim.run_for(Duration::from_secs(3));
    let (status, body) = ask(sim, node, ClientRequest::get("/numbers"));
    (status == 200).then(|| body.contains(r#"["late",1]"#))
}

#[test]
fn one_damaged_disk_of_three_loses_no_write() {
    sim::seeds(6).nodes(3).cores(2).faults(Faults::rough()).run(app().replicated(3), |sim| {
        let [damaged, lagging, intact] = damage_one_of_two_copies(sim, DiskDamage::Any);
        assert_eq!(has_the_write(sim, lagging), None);
        assert_refused(sim, damaged);
        // The operator wipes the disk either after or before the intact node returns.
        if sim.seed().is_multiple_of(2) {
            sim.stop_faults();
            assert_eq!(has_the_write(sim, lagging), Some(true));
        }
        sim.wipe_disk(damaged);
        sim.restart(damaged);
        assert_ne!(has_the_write(sim, lagging), Some(false));
        sim.stop_faults();
        entries(sim, "/numbers");
        assert_eq!(has_the_write(sim, damaged), Some(true));
        sim.kill(intact);
        assert_eq!(has_the_write(sim, damaged), Some(true), "the wiped node must vote again");
    });
}

#[test]
fn ignored_watermark_is_detected() {
    assert!((0..20).any(|seed| {
        let sim = &mut Simulation::new(seed, Setup::new(app().replicated(3)).nodes(3).all_logs());
        sim.ignore_watermarks();
        let [_, lagging, _] = damage_one_of_two_copies(sim, DiskDamage::TruncatedLog);
        has_the_write(sim, lagging) == Some(false)
    }));
}

#[test]
fn single_node_reports_a_damaged_disk() {
    sim::seeds(5).cores(3).faults(Faults::rough()).run::<AppService>(app(), |sim| {
        overwrite(sim, 30);
        restart_damaged(sim, NodeId(0), DiskDamage::Any);
        assert_refused(sim, NodeId(0));
    });
}

#[test]
fn tables_keep_accepting_writes_on_small_disks() {
    fn test<S: Service>(sim: &mut Simulation<S>) {
        overwrite(sim, WRITES);
    }
    // A follower that stalls for long receives more records at once than such a disk can hold.
    let brief = Duration::from_millis(10);
    on_both!(app(), Faults { stall_max: brief, slow_disk_max: brief, ..Faults::rough() }, test);
}

#[test]
#[should_panic(expected = "a write has failed")]
fn missing_snapshot_request_is_detected() {
    sim::seeds(1).run::<AppService>(app(), |sim| {
        sim.never_request_snapshots();
        overwrite(sim, WRITES);
    });
}

/// Reads a key whose write cannot become durable, and returns the number of reads that time out before one is refused.
async fn read_until_refused(_: Request, core: Core) -> Result {
    let brief = Duration::from_micros(100);
    let write = NUMBERS.update(&core, "hot", |value: &mut Option<u64>| Ok(*value.insert(1)));
    assert!(timeout(brief, write).await.is_err());
    let mut timeouts = 0;
    while timeouts < 5000 && timeout(brief, NUMBERS.get(&core, "hot")).await.is_err() {
        timeouts += 1;
    }
    assert_eq!(timeout(brief, NUMBERS.get(&core, "hot")).await?.unwrap_err().status(), 503);
    assert_eq!(NUMBERS.get(&core, "cold").await?, Some(1));
    Ok(Response::json(&timeouts))
}

#[test]
fn reads_that_time_out_on_a_hung_disk_are_bounded() {
    sim::seeds(1).cores(1).run::<AppService>(app().get("/read/until/refused", read_until_refused), |sim| {
        assert_eq!(send(sim, ClientRequest::post("/numbers/cold")).0, 200);
        sim.set_disk_hung(NodeId(0), true);
        let (_, timeouts) = send(sim, ClientRequest::get("/read/until/refused"));
        assert!((1000..2100).contains(&timeouts.parse().unwrap()), "{timeouts}");
        sim.set_disk_hung(NodeId(0), false);
        assert_eq!(send(sim, ClientRequest::post("/numbers/hot")), (200, "2".into()));
    });
}
