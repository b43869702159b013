//! Damaged files, and small or slow disks, on one node and on three.

use crate::cluster::{Cluster, Submission, member};
use crate::faulty_node::{Defect, FaultyConfig};
use consensus::Standing;
use machine::NodeId;
use scheduler::Config;
use sim::{BrokenGuarantees, DiskDamage, Faults, for_seeds};
use std::time::Duration;

const SEEDS: u64 = 6;
const SECOND: Duration = Duration::from_secs(1);
const DISK_BYTES: u64 = 64 << 10;
const STDIN_BYTES: u64 = 2000;

fn form(seed: u64, size: u16, configure: impl FnOnce(&mut Config)) -> Cluster {
    let mut config = FaultyConfig::new(Config::new((0..size).map(member).collect()), Defect::None);
    configure(&mut config.node);
    let faults = Faults { cut: 20, stall: 1, slow_disk: 10, ..Faults::rough() };
    let mut cluster = Cluster::with_config(seed, config, (size, size), faults, BrokenGuarantees::none());
    cluster.simulation.allow_failures();
    wait_for_voters(&mut cluster);
    cluster
}

fn wait_for_voters(cluster: &mut Cluster) {
    let all_vote = |cluster: &Cluster| {
        (0..cluster.simulation.nodes()).all(|node| {
            let group = cluster.node(node).group();
            group.standing(NodeId(node)) == Standing::Voter && group.applied() > 0
        })
    };
    cluster.run_until("every node votes", all_vote).unwrap();
}

fn submit(count: usize, cluster: &mut Cluster) {
    for _ in 0..count {
        let number = cluster.submissions.len();
        let mut submission = Submission::new(&format!("job-{number}"), SECOND / 100);
        submission.stdin = "x".repeat(STDIN_BYTES as usize);
        cluster.submit(submission, None);
        let is_acknowledged = |cluster: &Cluster| {
            assert_eq!(cluster.simulation.counts().of("on_stored full"), 0, "the disk is full");
            cluster.submissions[number].acknowledged
        };
        cluster.run_until("the job is acknowledged", is_acknowledged).unwrap();
    }
}

fn restart_damaged(node: NodeId, damage: DiskDamage, cluster: &mut Cluster) {
    cluster.simulation.power_cut(node);
    assert!(cluster.simulation.damage_disk(node, damage));
    cluster.simulation.restart(node);
}

fn assert_refused(node: NodeId, cluster: &Cluster) {
    let simulation = &cluster.simulation;
    assert!(!simulation.is_alive(node) && simulation.failures()[0].1.contains("has lost durable data"));
}

/// Stores jobs on only two nodes, and cuts their power. Then starts one of them with a damaged disk, and the node that lags. Returns the
/// damaged node.
fn damage_one_of_two_copies(damage: DiskDamage, cluster: &mut Cluster) -> NodeId {
    let first = cluster.simulation.workload().below(3) as u16;
    let [damaged, lagging, intact] = [0, 1, 2].map(|offset| NodeId((first + offset) % 3));
    submit(2, cluster);
    cluster.simulation.kill(lagging);
    submit(4, cluster);
    cluster.simulation.power_cut(intact);
    restart_damaged(damaged, damage, cluster);
    cluster.simulation.restart(lagging);
    damaged
}

fn leader_lacks_a_job(cluster: &mut Cluster) -> bool {
    cluster.run_for(4 * SECOND).unwrap();
    cluster.leader().is_some() && (0..cluster.submissions.len()).any(|job| cluster.leaders_job(job).is_none())
}

#[test]
fn one_damaged_disk_of_three_loses_no_job() {
    for_seeds(SEEDS, |seed| {
        let cluster =
            &mut form(seed, 3, |config| (config.storage.snapshot_every, config.cluster.raft.tail) = (15, 5));
        let damaged = damage_one_of_two_copies(DiskDamage::Any, cluster);
        assert!(!leader_lacks_a_job(cluster));
        assert_refused(damaged, cluster);
        // The operator wipes the disk either after or before the intact node returns.
        if seed.is_multiple_of(2) {
            cluster.simulation.stop_faults();
            submit(1, cluster);
        }
        cluster.simulation.wipe_disk(damaged);
        cluster.simulation.restart(damaged);
        assert!(!leader_lacks_a_job(cluster));
        cluster.settle().unwrap();
        wait_for_voters(cluster);
    });
}

#[test]
fn ignored_watermark_is_detected() {
    assert!((0..20).any(|seed| {
        let cluster = &mut form(seed, 3, |_| {});
        cluster.simulation.ignore_watermarks();
        damage_one_of_two_copies(DiskDamage::TruncatedLog, cluster);
        leader_lacks_a_job(cluster)
    }));
}

#[test]
fn single_node_reports_a_damaged_disk() {
    for_seeds(SEEDS, |seed| {
        let cluster = &mut form(seed, 1, |config| config.storage.snapshot_every = 10);
        submit(1 + seed as usize % 6, cluster);
        restart_damaged(NodeId(0), DiskDamage::Any, cluster);
        assert_refused(NodeId(0), cluster);
    });
}

fn with_little_space(seed: u64, size: u16) -> Cluster {
    let mut cluster = form(seed, size, |config| config.storage.result_ttl = SECOND / 10);
    cluster.simulation.set_disk_size(DISK_BYTES);
    cluster
}

/// Submits jobs of three times the size of the disk, with power cuts in between. Each batch of jobs expires before the next one.
fn churn(cluster: &mut Cluster) {
    let nodes = cluster.simulation.nodes();
    for _ in 0..DISK_BYTES / STDIN_BYTES {
        submit(3, cluster);
        if cluster.simulation.workload().below(8) == 0 {
            let node = NodeId(cluster.simulation.workload().below(nodes.into()) as u16);
            cluster.simulation.power_cut(node);
            cluster.simulation.restart(node);
        }
        let is_done = |cluster: &Cluster| {
            let starts = cluster.starts.borrow();
            let mut batch = cluster.submissions.iter().rev().take(3).map(Submission::id);
            batch.all(|id| starts.iter().any(|(started, _)| *started == id))
                && (0..nodes).all(|node| cluster.store(node).newest().next().is_none())
        };
        cluster.run_until("the jobs have run and expired", is_done).unwrap();
    }
}

#[test]
fn nodes_keep_accepting_jobs_on_small_disks() {
    for_seeds(SEEDS, |seed| churn(&mut with_little_space(seed, if seed.is_multiple_of(2) { 1 } else { 3 })));
}

#[test]
#[should_panic(expected = "the disk is full")]
fn missing_snapshot_request_is_detected() {
    let cluster = &mut with_little_space(0, 1);
    cluster.simulation.never_request_snapshots();
    churn(cluster);
}

#[test]
fn leader_with_a_slow_disk_hands_over_and_its_vote_still_elects_a_leader() {
    for_seeds(SEEDS, |seed| {
        let cluster = &mut form(seed, 3, |_| {});
        submit(1, cluster);
        let slow = cluster.leader().unwrap();
        cluster.simulation.set_disk_delay_range(NodeId(slow), SECOND / 2..=SECOND);
        for _ in 0..8 {
            submit(1, cluster);
            cluster.run_for(SECOND).unwrap();
        }
        let successor = cluster.leader().unwrap();
        assert_ne!(successor, slow);
        cluster.simulation.kill(NodeId(successor));
        submit(2, cluster);
        cluster.settle().unwrap();
    });
}
