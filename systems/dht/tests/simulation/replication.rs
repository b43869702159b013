//! Replicated clusters under random faults. For each seed, the test checks the history that the clients have recorded. It also checks that
//! all nodes end with the same data. Each test also asserts that certain situations, such as a snapshot transfer, have occurred in at least
//! one of its seeds.
//!
//! To test a hundred times as many seeds, run `RINGWISE_SEEDS=100x cargo test -p dht --test simulation replication::`.

mod clients;
mod clocks;
mod cluster;
mod disks;
mod faults;
mod features;
mod history;
mod job_queues;
mod scenarios;
mod shards;
mod storage;

use crate::model::Data;
use clients::{Clients, Mix};
use cluster::{Cluster, Coverage, MS};
use faults::Nemesis;
use sim::Faults;

/// Returns faults that only add small network and disk delays. Failures of whole nodes and links are injected by the [`Nemesis`].
fn delays() -> Faults {
    Faults { delay: (MS / 100, MS / 2), cut: 20, stall: 1, slow_disk: 10, slow_turn: 3, ..Faults::rough() }
}

fn run(seeds: u64, faults: Faults, mix: Mix) -> Coverage {
    cluster::for_clusters(seeds, faults, |cluster| {
        let size = *cluster.rng.pick(&[2, 3, 3, 3, 3, 3, 4, 5]).expect("there are sizes");
        if mix == Mix::Features {
            features::limit_memory(cluster);
        }
        cluster.form(size);
        let mut clients = Clients::new(cluster, mix);
        let mut nemesis = Nemesis::new(cluster);
        for _ in 0..12 {
            let calm = MS * cluster.rng.between(20, 900) as u32;
            clients.run_for(cluster, calm);
            clients.send_burst(cluster);
            nemesis.strike(cluster);
        }
        clients.run_for(cluster, 500 * MS);
        nemesis.retire(cluster);
        finish(cluster, clients);
    })
}

/// Stops the faults, and checks the history and that all nodes have the same data. Then cuts the power of the whole cluster, and checks
/// that the restart does not change the data. Returns the data.
fn finish(cluster: &mut Cluster<'_>, mut clients: Clients) -> Data {
    cluster.repair();
    clients.finish(cluster);
    let data = cluster.common_data();
    clients.check(&data);
    clients.check_features(cluster, &data);
    assert_eq!(
        cluster.count_events("differ from those of this node"),
        0,
        "a comparison of checksums has failed"
    );
    cluster.members().into_iter().for_each(|host| cluster.sim.power_cut(host));
    cluster.repair();
    let differences = crate::dump::differences(&data, &cluster.common_data());
    assert!(differences.is_empty(), "the restart has changed the data:\n{}", differences.join("\n"));
    data
}

#[test]
fn histories_are_strictly_serializable_under_faults() {
    run(25, delays(), Mix::Lists).assert_all(&[
        "acknowledged through the leader",
        "acknowledged through a follower",
        "READONLY read on a follower",
        "blocking pop",
        "large write",
        "refused",
        "unknown outcome",
        "restart requested",
        "received a snapshot",
        "has been removed",
        "disk wiped",
        "on_stored full",
        "log lost its tail",
    ]);
}

#[test]
fn histories_are_strictly_serializable_when_connections_are_reset() {
    let faults = Faults { reset: 2, refuse: 100, lose_dial: 50, full: 2, ..delays() };
    run(8, faults, Mix::Lists).assert_all(&["fault: reset", "fault: disk full", "received a snapshot"]);
}

#[test]
fn pubsub_watch_functions_and_eviction_are_consistent_under_faults() {
    run(6, delays(), Mix::Features).assert_all(&[
        "pubsub: received",
        "pubsub: disconnected",
        "watch: committed",
        "watch: aborted",
        "watch: disconnected",
        "functions: called",
        "functions: not found",
        "cache: hit",
        "cache: evicted",
        "received a snapshot",
        "restart requested",
    ]);
}

#[test]
fn all_nodes_have_the_same_data_after_commands_of_all_types() {
    run(8, delays(), Mix::AllCommands).assert_all(&[
        "a follower moved a value between cores",
        "received a snapshot",
        "restart requested",
    ]);
}
