//! One shard of three nodes grows to three shards and shrinks to one, while faults and cancellations interrupt the moves of slots.
//!
//! For lists, each seed checks that the history is strictly serializable. For all other types, it compares the replies and the final values
//! with those of the reference model in `crate::model`. It also checks that no two nodes accept writes to the same slot at once, and that
//! every rebalance and drain ends. The module `recovery` adds the loss of a whole shard. CONTRIBUTING.md has the commands
//! that run many more seeds.

mod campaign;
mod ledger;
mod model_client;
mod operator;
mod recovery;
mod traffic;

use super::cluster::{Cluster, Coverage, for_clusters_of};
use super::delays;
use campaign::Campaign;
use operator::{Operator, SHARD_SIZE, add_shard, name_of};
use sim::Faults;

const SHARDS: u16 = 3;

fn grow_and_shrink(cluster: &mut Cluster<'_>) {
    cluster.has_cluster_clients = true;
    // More cores make the simulation slower, so most seeds use only one or two per node.
    cluster.cores_max = cluster.pick(&[1, 2, 2, 3]);
    add_shard(cluster, 0);
    cluster.settle();
    let mut campaign = Campaign::new(cluster);
    for shard in 1..SHARDS {
        add_shard(campaign.cluster, shard);
        if shard + 1 == SHARDS || campaign.cluster.rng.below(4) == 0 {
            campaign.await_shards(shard + 1);
            campaign.operate("REBALANCE");
        }
    }
    let mut shards: Vec<u16> = (0..SHARDS).collect();
    let survivor = shards.remove(campaign.cluster.sim.seed() as usize % shards.len());
    while !shards.is_empty() {
        let shard = shards.swap_remove(campaign.cluster.rng.below(shards.len() as u64) as usize);
        campaign.operate(&format!("DRAIN {}", name_of(shard)));
        campaign.remove(shard);
    }
    campaign.cluster.count(format!("seeds: ended with shard {}", name_of(survivor)));
    campaign.finish();
}

fn run(seeds: u64, faults: Faults, test: fn(&mut Cluster<'_>)) -> Coverage {
    let coverage = for_clusters_of(SHARDS * SHARD_SIZE, seeds, faults, test);
    coverage.totals.iter().for_each(|(name, count)| println!("{count:>10} {name}"));
    coverage
}

#[test]
fn growing_and_shrinking_loses_nothing_under_faults() {
    run(12, delays(), grow_and_shrink).assert_all(&[
        "faults by kind: Kill",
        "faults by kind: PowerCut",
        "faults by kind: Isolate",
        "faults by stage: Copying",
        "faults by stage: Prepared",
        "faults by stage: Released",
        "faults by victim: source",
        "faults by victim: target",
        "operations: cancelled with slots left",
        "requests: redirected",
        "requests: acknowledged on a cluster client port",
        "requests: acknowledged through a follower",
        "requests: blocking pop",
        "requests: compared with the model",
        "requests: unknown outcome",
        "seeds: ended with shard main",
        "seeds: ended with shard s",
    ]);
}

#[test]
fn growing_and_shrinking_loses_nothing_when_connections_are_reset() {
    run(2, Faults { reset: 1, refuse: 100, lose_dial: 50, ..delays() }, grow_and_shrink)
        .assert_all(&["fault: reset"]);
}

#[test]
fn recovery_and_cancellation_keep_the_writes_of_healthy_shards() {
    run(6, delays(), recovery::recover_and_cancel).assert_all(&[
        "recoveries by victim: source",
        "recoveries by victim: target",
        "cancellations: before the recovery",
        "cancellations: after the recovery",
        "surviving writes: acknowledged by a healthy shard",
        "surviving writes: acknowledged by the recovered shard",
    ]);
}
