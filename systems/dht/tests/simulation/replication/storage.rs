//! Damaged files and small disks, on three nodes and on a node without replication.

use super::cluster::{Cluster, HOSTS, MS, for_clusters_of};
use super::delays;
use crate::resp::{Bytes, Reply};
use crate::{Dht, NODE, check, config, crash, durable_config, racing_setup};
use dht::{Config, Durability, Limits};
use machine::NodeId;
use sim::{DiskDamage, Faults, Simulation, for_seeds};

const SEEDS: u64 = 6;
const REFUSAL: &str = "has lost durable data";
const DISK_BYTES: u64 = 32 << 10;
/// The number of values that add up to three times the size of the disk.
const WRITES: u64 = 100;

fn value(number: u64) -> String {
    format!("{number:01000}")
}

fn form(cluster: &mut Cluster<'_>) {
    cluster.cores_max = cluster.cores_max.min(2);
    cluster.common_join = HOSTS[..3].to_vec();
    HOSTS[..3].iter().for_each(|host| cluster.add(*host, true));
    cluster.settle();
}

fn write(key: &str, number: u64, host: NodeId, cluster: &mut Cluster<'_>) {
    let request = format!("SET {key} {}", value(number));
    cluster.run_until("a write is acknowledged", |cluster| cluster.ask(host, &request) == Reply::ok());
}

fn assert_has(key: &str, number: u64, cluster: &mut Cluster<'_>) {
    let (leader, _) = cluster.roles();
    assert_eq!(cluster.ask(leader, &format!("GET {key}")), Reply::Bulk(Bytes::new(value(number))));
}

/// Writes the key `late` to only two nodes, and cuts their power. Then starts one of them with a damaged disk, and the node that lags.
/// Returns the damaged node and the lagging node.
fn damage_one_of_two_copies(damage: DiskDamage, cluster: &mut Cluster<'_>) -> (NodeId, NodeId) {
    form(cluster);
    let first = cluster.rng.below(3) as usize;
    let [damaged, lagging, intact] = [0, 1, 2].map(|offset| HOSTS[(first + offset) % 3]);
    write("early", 0, lagging, cluster);
    cluster.sim.kill(lagging);
    (0..10).for_each(|number| write("filler", number, intact, cluster));
    write("late", 1, intact, cluster);
    [damaged, intact].into_iter().for_each(|host| cluster.sim.power_cut(host));
    assert!(cluster.sim.damage_disk(damaged, damage));
    cluster.host(damaged).expected_failure = Some(REFUSAL);
    [damaged, lagging].into_iter().for_each(|host| cluster.start(host));
    (damaged, lagging)
}

fn serves_without_the_write(host: NodeId, cluster: &mut Cluster<'_>) -> bool {
    cluster.run_for(3000 * MS);
    cluster.ask(host, "GET late") == Reply::Nil
}

#[test]
fn one_damaged_disk_of_three_loses_no_write() {
    for_clusters_of(3, SEEDS, delays(), |cluster| {
        let (damaged, lagging) = damage_one_of_two_copies(DiskDamage::Any, cluster);
        assert!(!serves_without_the_write(lagging, cluster));
        assert_eq!(cluster.count_events(REFUSAL), 1);
        // The operator wipes the disk either after or before the intact node returns.
        if cluster.rng.below(2) == 0 {
            cluster.members().into_iter().for_each(|host| cluster.start(host));
            write("filler", 0, lagging, cluster);
        }
        cluster.add(damaged, true);
        assert!(!serves_without_the_write(lagging, cluster));
        cluster.repair();
        cluster.common_data();
        assert_has("early", 0, cluster);
        assert_has("late", 1, cluster);
    });
}

#[test]
fn ignored_watermark_is_detected() {
    let coverage = for_clusters_of(3, SEEDS, delays(), |cluster| {
        cluster.use_realistic_settings();
        cluster.sim.ignore_watermarks();
        let (damaged, lagging) = damage_one_of_two_copies(DiskDamage::TruncatedLog, cluster);
        // Raft itself notices some truncations.
        cluster.host(damaged).expected_failure = Some("");
        cluster.host(lagging).expected_failure = Some("contradicts the leader's");
        cluster.run_for(3000 * MS);
        if cluster.sim.is_alive(lagging) && cluster.ask(lagging, "GET late") == Reply::Nil {
            cluster.count("lost write");
        }
    });
    coverage.assert_all(&["lost write"]);
}

#[test]
fn single_node_reports_a_damaged_disk() {
    for_seeds(SEEDS, |seed| {
        let mut simulation =
            Simulation::new(seed, racing_setup(seed, durable_config(seed, Durability::Sync)));
        overwrite(10, &mut simulation);
        crash(&mut simulation);
        assert!(simulation.damage_disk(NODE, DiskDamage::Any));
        simulation.allow_failures();
        simulation.restart(NODE);
        assert!(!simulation.is_alive(NODE) && simulation.failures()[0].1.contains(REFUSAL));
    });
}

#[test]
fn cluster_keeps_accepting_writes_on_small_disks() {
    // A follower that stalls for long receives more records at once than such a disk can hold.
    let faults = Faults { stall_max: 5 * MS, slow_disk_max: 5 * MS, slow_turn_max: 5 * MS, ..delays() };
    for_clusters_of(3, SEEDS, faults, |cluster| {
        cluster.use_realistic_settings();
        cluster.sim.set_disk_size(DISK_BYTES);
        form(cluster);
        for number in 0..WRITES {
            let host = cluster.pick(&HOSTS[..3]);
            write(&format!("key{}", number % 4), number, host, cluster);
            if cluster.rng.below(50) == 0 {
                cluster.sim.power_cut(host);
                cluster.settle();
            }
        }
        cluster.repair();
        cluster.common_data();
        (WRITES - 4..WRITES).for_each(|number| assert_has(&format!("key{}", number % 4), number, cluster));
    });
}

/// Overwrites four keys and checks their previous values, with crashes in between.
fn overwrite(writes: u64, simulation: &mut Simulation<Dht>) {
    let mut client = simulation.client();
    for number in 0..writes {
        if simulation.workload().below(20) == 0 {
            crash(simulation);
            simulation.restart(NODE);
            client = simulation.client();
        }
        let previous = number.checked_sub(4).map_or("$-1".into(), |old| format!("$1000\r\n{}", value(old)));
        check(simulation, client, &[(&format!("GETSET key{} {}", number % 4, value(number)), &previous)]);
    }
}

fn node_with_little_space(seed: u64) -> Simulation<Dht> {
    let config = Config { durability: Durability::Sync, has_data: true, ..config(Limits::default()) };
    let mut simulation = Simulation::new(seed, racing_setup(seed, config));
    simulation.set_disk_size(DISK_BYTES);
    simulation
}

#[test]
fn single_node_keeps_accepting_writes_on_a_small_disk() {
    for_seeds(SEEDS, |seed| overwrite(WRITES, &mut node_with_little_space(seed)));
}

#[test]
#[should_panic(expected = "GETSET")]
fn missing_snapshot_request_is_detected() {
    let mut simulation = node_with_little_space(0);
    simulation.never_request_snapshots();
    overwrite(WRITES, &mut simulation);
}
