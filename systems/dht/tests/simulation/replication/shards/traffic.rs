//! Measures the traffic between the nodes of clusters of several sizes, and prints it as a table.
//!
//! The clusters have no keys and no clients, so all traffic is overhead. Everything that a node writes to one link in one turn counts as a
//! single message. The byte counts exclude the TCP and TLS headers.

use super::operator::{Operator, SHARD_SIZE, add_shard, hosts_of, shards_in};
use crate::replication::cluster::{Cluster, MS, for_clusters_of};
use machine::CoreId;
use sim::Faults;
use std::time::Duration;

const IDLE_PERIOD: Duration = Duration::from_secs(4);

/// Messages and bytes per second.
type Rate = (f64, f64);

/// Runs `action`, and prints a row of the table. Returns the mean rates of the leaders and of the followers. The leader of shard 0 is
/// excluded, because that shard is the coordinator, which maintains the shard map.
fn measure(
    cluster: &mut Cluster<'_>,
    shards: u16,
    phase: &str,
    action: impl FnOnce(&mut Cluster<'_>),
) -> [Rate; 2] {
    let began = cluster.sim.now();
    let before: Vec<_> = cluster.all_hosts().map(|host| cluster.sim.sent_by(host)).collect();
    action(cluster);
    let seconds = cluster.sim.now().since(began).as_secs_f64();
    let leaders: Vec<_> = (0..shards)
        .map(|shard| cluster.leader_among(&hosts_of(shard)).expect("the shard has a leader"))
        .collect();
    let followers: Vec<_> = cluster.all_hosts().filter(|host| !leaders.contains(host)).collect();
    let rates = [&leaders[..1], &leaders[1..], &followers].map(|hosts| {
        let divisor = seconds * hosts.len() as f64;
        hosts.iter().fold((0.0, 0.0), |sum: Rate, host| {
            let (messages, bytes) = cluster.sim.sent_by(*host);
            let (old_messages, old_bytes) = before[usize::from(host.0)];
            (sum.0 + (messages - old_messages) as f64 / divisor, sum.1 + (bytes - old_bytes) as f64 / divisor)
        })
    });
    let cells = rates.map(|(messages, bytes)| format!("{messages:.0} / {:.1}", bytes / 1000.0)).join(" | ");
    let map_bytes = &cluster.await_shards(shards)["map_bytes"];
    println!("| {shards} | {map_bytes} | {phase} | {seconds:.1} | {cells} |");
    [rates[1], rates[2]]
}

/// Runs a rebalance. It waits for the end without sending requests, because their replies would count as traffic.
fn rebalance(cluster: &mut Cluster<'_>) {
    let id = cluster.retry(|cluster| cluster.sharding("REBALANCE CONFIRM"))["id"].as_u64();
    assert!(id.is_some(), "the new shards need slots");
    let has_ended = |cluster: &mut Cluster<'_>| {
        let is_informed = |host| cluster.sim.shard(host, CoreId(0)).last_operation() == id;
        cluster.members().into_iter().all(is_informed).then_some(())
    };
    cluster.poll_for(Duration::from_secs(600), has_ended).expect("the rebalance ends");
}

/// Returns the cluster sizes to measure. `RINGWISE_SHARDS` lists them as numbers of shards, separated by commas.
#[allow(clippy::disallowed_methods, reason = "the user selects the sizes; services never see this variable")]
fn sizes() -> Vec<u16> {
    let text = std::env::var("RINGWISE_SHARDS").unwrap_or_else(|_| "6".to_owned());
    let parse = |size: &str| size.parse().ok().filter(|size| *size >= 3);
    text.split(',').map(|size| parse(size).expect("RINGWISE_SHARDS lists numbers of at least 3")).collect()
}

#[test]
fn idle_traffic_grows_only_with_the_links_of_a_leader() {
    println!("\nThe last three columns are the messages / kB that one node sends per second.");
    println!("| shards | map bytes | phase | seconds | coordinator's leader | other leader | follower |");
    for shards in sizes() {
        for_clusters_of(shards * SHARD_SIZE, 1, Faults::none(), |cluster| {
            cluster.use_realistic_settings();
            (0..shards - 1).for_each(|shard| add_shard(cluster, shard));
            cluster.await_shards(shards - 1);
            rebalance(cluster);
            measure(cluster, shards, "adding the last shard", |cluster| {
                add_shard(cluster, shards - 1);
                cluster.run_for(1000 * MS);
                cluster.await_shards(shards);
                rebalance(cluster);
            });
            for shard in shards_in(&cluster.await_shards(shards)) {
                assert!(
                    [16_384 / shards, 16_384 / shards + 1].iter().any(|share| shard["slots"] == *share),
                    "{shard}"
                );
            }
            // Wait until the coordinator has recorded the new members in the shard map. It updates the map less often in a larger cluster.
            cluster.run_for(1000 * MS + 50 * MS * u32::from(shards));
            let [leader, follower] = measure(cluster, shards, "idle", |cluster| cluster.run_for(IDLE_PERIOD));
            assert!(follower.0 < 60.0 && follower.1 < 7000.0, "an idle follower sends {follower:?}");
            let links = f64::from(shards - 1);
            assert!(
                leader.0 < 120.0 + 3.0 * links && leader.1 < 10_000.0 + 100.0 * links,
                "an idle leader sends {leader:?}"
            );
        });
    }
}
