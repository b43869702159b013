//! Disks that are slow, hang, are wiped or are restored from old copies, and addresses that are swapped. All nodes have the same `--join`.

use super::clients::{Clients, Mix};
use super::cluster::{Cluster, Coverage, HOSTS, MS, for_clusters};
use super::{delays, finish};
use crate::resp::{Bytes, Reply};
use core::assert_matches;
use machine::NodeId;
use std::time::Duration;

fn with_common_command_line(seeds: u64, test: impl Fn(&mut Cluster<'_>)) -> Coverage {
    for_clusters(seeds, delays(), |cluster| {
        let size = cluster.pick(&[3, 3, 3, 5]);
        cluster.common_join = HOSTS[..size].to_vec();
        for host in shuffle(HOSTS[..size].to_vec(), cluster) {
            cluster.add(host, true);
            pause_briefly(cluster);
        }
        cluster.settle();
        test(cluster);
    })
}

fn shuffle(mut hosts: Vec<NodeId>, cluster: &mut Cluster<'_>) -> Vec<NodeId> {
    (1..hosts.len()).for_each(|index| hosts.swap(index, cluster.rng.below(index as u64 + 1) as usize));
    hosts
}

fn pause_briefly(cluster: &mut Cluster<'_>) {
    let span = MS * cluster.pick(&[0, 0, 10, 200, 700]);
    cluster.run_for(span);
}

/// Splits the members at random into a minority, which often includes the leader, and a majority.
fn split(cluster: &mut Cluster<'_>) -> (Vec<NodeId>, Vec<NodeId>) {
    let mut minority = shuffle(cluster.members(), cluster);
    let leader = cluster.leader().filter(|_| cluster.rng.below(2) == 0);
    minority.sort_by_key(|host| Some(*host) != leader);
    let majority = minority.split_off(cluster.rng.between(1, minority.len() as u64 / 2) as usize);
    (minority, majority)
}

/// Sets `key` through one of `hosts`, and fails if that takes longer than `limit`.
#[track_caller]
fn write_within(limit: Duration, key: &str, hosts: &[NodeId], cluster: &mut Cluster<'_>) {
    let began = cluster.sim.now();
    cluster.run_until("a write is acknowledged", |cluster| {
        assert!(cluster.sim.now().since(began) < limit, "no write was acknowledged within {limit:?}");
        let host = cluster.pick(hosts);
        cluster.sim.is_alive(host) && cluster.ask(host, &format!("SET {key} yes")) == Reply::ok()
    });
    assert!(cluster.sim.now().since(began) < limit, "the write took longer than {limit:?}");
}

fn write(key: &str, hosts: &[NodeId], cluster: &mut Cluster<'_>) {
    write_within(10_000 * MS, key, hosts, cluster);
}

#[track_caller]
fn assert_has(key: &str, host: NodeId, cluster: &mut Cluster<'_>) {
    write("probe", &[host], cluster);
    assert_eq!(cluster.ask(host, &format!("GET {key}")), Reply::Bulk(Bytes::new("yes")), "{key} is lost");
}

fn hang_disks(clients: &mut Clients, cluster: &mut Cluster<'_>) {
    let (hung, others) = split(cluster);
    hung.iter().for_each(|host| cluster.sim.set_disk_hung(*host, true));
    clients.send_burst(cluster);
    // With five nodes, the successor of a hung leader cannot be another hung node, because that node cannot store its vote.
    write_within(8000 * MS, "key", &others, cluster);
    cluster.run_until("the leader knows of every hung disk", |cluster| {
        clients.run_for(cluster, 100 * MS);
        let Some(leader) = cluster.leader_among(&others) else { return false };
        let members = cluster.view(leader).members;
        members.iter().filter(|member| member.is_disk_hung || member.is_syncing).count() == hung.len()
    });
    hung.iter().for_each(|host| cluster.sim.set_disk_hung(*host, false));
}

fn wipe_minority(clients: &mut Clients, cluster: &mut Cluster<'_>) {
    let (wiped, others) = split(cluster);
    if cluster.rng.below(3) == 0 {
        cluster.members().into_iter().for_each(|host| cluster.sim.power_cut(host));
    }
    for host in wiped {
        cluster.add(host, true);
        let span = MS * cluster.pick(&[5, 100, 2500]);
        clients.run_for(cluster, span);
    }
    others.iter().for_each(|host| cluster.start(*host));
}

/// Two members restart at each other's addresses. If the nodes have host names, their two names lead to wrong nodes for a while instead.
fn swap_addresses(clients: &mut Clients, cluster: &mut Cluster<'_>) {
    let hosts = shuffle(cluster.members(), cluster);
    let [one, other] = [hosts[0], hosts[1]];
    [one, other].into_iter().for_each(|host| cluster.sim.kill(host));
    for (host, image) in [(one, cluster.sim.copy_disk(other)), (other, cluster.sim.copy_disk(one))] {
        if cluster.uses_names {
            let wrong = cluster.pick(&[if host == one { other } else { one }, hosts[2]]);
            let wrong = cluster.sim.ip_address(wrong);
            cluster.sim.set_addresses(&format!("node{}", host.0), vec![wrong]);
        } else {
            cluster.sim.restore_disk(host, image);
        }
    }
    [one, other].into_iter().for_each(|host| cluster.start(host));
    let span = MS * cluster.rng.between(100, 3000) as u32;
    clients.run_for(cluster, span);
    [one, other]
        .into_iter()
        .for_each(|host| cluster.sim.set_addresses(&format!("node{}", host.0), Vec::new()));
    cluster.run_until("all members are linked", |cluster| {
        clients.run_for(cluster, 100 * MS);
        hosts.iter().all(|host| cluster.view(*host).members.iter().all(|member| member.is_reachable))
    });
    cluster.reached.insert(if cluster.uses_names { "stale names" } else { "swapped addresses" });
}

#[test]
fn no_write_is_lost_if_a_minority_of_the_disks_hangs_or_is_wiped() {
    let coverage = with_common_command_line(20, |cluster| {
        let mut clients = Clients::new(cluster, Mix::Lists);
        for _ in 0..2 {
            clients.run_for(cluster, 200 * MS);
            clients.send_burst(cluster);
            let fault = cluster.pick(&[hang_disks, wipe_minority, swap_addresses]);
            fault(&mut clients, cluster);
            cluster.run_until("all members vote again", |cluster| {
                clients.run_for(cluster, 100 * MS);
                cluster.has_stable_members()
            });
        }
        finish(cluster, clients);
    });
    coverage.assert_all(&["the disk hangs", "joined the cluster", "stale names", "swapped addresses"]);
}

/// Both nodes dial their own name too, so they reach each other through the wrong names, until they close those links.
#[test]
fn nodes_whose_names_were_swapped_are_separated_only_briefly() {
    for_clusters(2, sim::Faults { slow_disk: 0, stall: 0, ..delays() }, |cluster| {
        cluster.uses_names = true;
        cluster.common_join = HOSTS[..3].to_vec();
        HOSTS[..3].iter().for_each(|host| cluster.add(*host, true));
        cluster.settle();
        for (host, other) in [(HOSTS[0], HOSTS[1]), (HOSTS[1], HOSTS[0])] {
            cluster.sim.kill(host);
            let wrong = cluster.sim.ip_address(other);
            cluster.sim.set_addresses(&format!("node{}", host.0), vec![wrong]);
        }
        // Nodes that close their links at the same instant still see each other's link, and then wait for their next check.
        for host in &HOSTS[..2] {
            cluster.start(*host);
            cluster.run_for(450 * MS);
        }
        HOSTS[..2].iter().for_each(|host| cluster.sim.set_addresses(&format!("node{}", host.0), Vec::new()));
        let mut separated = Duration::ZERO;
        for _ in 0..50 {
            cluster.run_for(100 * MS);
            if cluster.view(HOSTS[0]).members.iter().any(|member| !member.is_reachable) {
                separated += 100 * MS;
            }
        }
        assert!(separated < 1000 * MS, "the nodes were separated for {separated:?}");
    });
}

#[test]
fn a_majority_with_slow_disks_elects_a_leader_and_loses_nothing() {
    with_common_command_line(6, |cluster| {
        let mut clients = Clients::new(cluster, Mix::Lists);
        clients.run_for(cluster, 200 * MS);
        let hosts = shuffle(cluster.members(), cluster);
        for host in &hosts[..cluster.rng.between(1, hosts.len() as u64) as usize] {
            let longest = MS * cluster.rng.between(300, 5000) as u32;
            let shortest = cluster.pick(&[300 * MS, longest]);
            cluster.sim.set_disk_delay_range(*host, shortest..=longest);
        }
        clients.run_for(cluster, 500 * MS);
        let (leader, followers) = cluster.roles();
        cluster.sim.kill(leader);
        cluster.run_until("another node leads", |cluster| cluster.leader().is_some());
        write_within(60_000 * MS, "key", &followers, cluster);
        cluster.members().into_iter().for_each(|host| cluster.sim.power_cut(host));
        finish(cluster, clients);
        assert_has("key", leader, cluster);
    });
}

#[test]
fn a_leader_with_a_slow_disk_hands_over_once_and_without_a_restart() {
    // A random delay of a vote or of its sync would make the successor repeat its election.
    for_clusters(4, sim::Faults { slow_disk: 0, stall: 0, ..delays() }, |cluster| {
        cluster.use_realistic_settings();
        cluster.form(3);
        let mut clients = Clients::new(cluster, Mix::Lists);
        let (slow, _) = cluster.roles();
        let before = cluster.view(slow);
        let delay = cluster.pick(&[300, 700, 3000]);
        cluster.sim.set_disk_delay(slow, delay * MS);
        let is_idle = cluster.sim.seed() % 2 == 0;
        let deadline = cluster.sim.now() + 40_000 * MS;
        cluster.run_until("another node leads", |cluster| {
            if !is_idle {
                clients.run_for(cluster, 100 * MS);
            }
            cluster.leader().is_some_and(|leader| leader != slow)
        });
        assert!(cluster.sim.now() < deadline, "the handover has waited for a whole series of probes");
        cluster.run_for(15_000 * MS);
        let after = cluster.view(cluster.roles().0);
        assert_eq!((after.term, cluster.sim.counts().of("restart requested")), (before.term + 1, 0));
        assert!(after.members.iter().all(|it| it.slow_disk_ms.is_some() == (it.node == before.node)));
        cluster.repair();
        cluster.run_until("no disk is reported as slow", |cluster| {
            cluster.view(slow).members.iter().all(|member| member.slow_disk_ms.is_none())
        });
        finish(cluster, clients);
    });
}

#[test]
fn equally_slow_disks_cause_no_election() {
    with_common_command_line(2, |cluster| {
        let (leader, _) = cluster.roles();
        let term = cluster.view(leader).term;
        cluster.members().into_iter().for_each(|host| cluster.sim.set_disk_delay(host, 3000 * MS));
        (0..4).for_each(|_| write_within(20_000 * MS, "key", &[leader], cluster));
        assert_eq!((cluster.leader(), cluster.view(leader).term), (Some(leader), term));
    });
}

#[test]
fn an_idle_leader_with_a_hung_disk_steps_down_only_if_a_majority_can_store_entries() {
    for_clusters(2, delays(), |cluster| {
        cluster.use_realistic_settings();
        cluster.form(3);
        let (leader, followers) = cluster.roles();
        cluster.sim.set_disk_hung(leader, true);
        let has_majority = cluster.sim.seed() % 2 == 0;
        if !has_majority {
            cluster.submit(leader, "SET key yes");
            cluster.run_for(100 * MS);
            cluster.sim.set_disk_hung(followers[0], true);
        }
        cluster.run_for(11_000 * MS);
        assert_eq!(cluster.roles().0 != leader, has_majority);
    });
}

/// A leader with a slow disk logs a probe every five seconds, even before its first commit. The empty entry with which it begins to lead
/// follows those probes. If they are all lost, the next leader's first writes get their indexes.
#[test]
fn a_deposed_idle_leader_applies_the_writes_that_replace_its_uncommitted_entries() {
    for_clusters(2, delays(), |cluster| {
        cluster.use_realistic_settings();
        cluster.form(3);
        let (first, _) = cluster.roles();
        cluster.members().into_iter().for_each(|host| cluster.sim.set_disk_delay(host, 300 * MS));
        cluster.submit(first, "REPLICATION TRANSFER");
        cluster
            .run_until("another node is elected", |cluster| cluster.leader().is_some_and(|it| it != first));
        let (idle, others) = cluster.roles();
        others.iter().for_each(|host| cluster.sim.set_disk_hung(*host, true));
        cluster.run_for(30_000 * MS);
        assert_eq!(cluster.leader(), Some(idle));

        // The leader learns that the followers have stored the entry of its election, but can send them nothing more.
        let committed = cluster.view(idle).committed;
        let snapshots = cluster.count_events("receiving a snapshot");
        for host in &others {
            cluster.sim.cut_link(idle, *host, false);
            cluster.sim.set_disk_delay(*host, Duration::ZERO);
            cluster.sim.set_disk_hung(*host, false);
        }
        cluster.run_until("the leader is replaced", |cluster| cluster.leader_among(&others).is_some());
        assert!(cluster.view(idle).committed > committed, "the idle node has never begun to lead");
        write("key", &others, cluster);

        cluster.repair();
        cluster.common_data();
        // A restart or a snapshot would have restored a skipped write.
        assert_eq!(cluster.sim.counts().of("restart requested"), 0);
        assert_eq!(cluster.count_events("receiving a snapshot"), snapshots);
    });
}

/// Until the cluster is complete, the loss of its first node's disk would lose an acknowledged write.
#[test]
fn a_new_cluster_acknowledges_no_write_before_all_its_nodes_vote() {
    for_clusters(4, delays(), |cluster| {
        cluster.common_join = HOSTS[..3].to_vec();
        HOSTS[..3].iter().for_each(|host| cluster.add(*host, true));
        cluster.run_until("the cluster is created", |cluster| cluster.count_events("created a cluster") > 0);
        HOSTS[1..3].iter().for_each(|host| cluster.sim.kill(*host));
        cluster.run_for(1000 * MS);
        assert_ne!(cluster.ask(HOSTS[0], "SET key yes"), Reply::ok());
        cluster.settle();
        write("key", &HOSTS[..3], cluster);
    });
}

/// Makes `survivor` the first node of a new cluster, and lets all other nodes join it.
fn recover(survivor: NodeId, cluster: &mut Cluster<'_>) {
    let old = cluster.view(survivor).cluster;
    for host in cluster.members() {
        cluster.host(host).expected_failure = Some("was replaced by `dht cluster recover`");
    }
    cluster.run_until("the survivor has recovered", |cluster| {
        cluster.submit(survivor, "REPLICATION RECOVER");
        cluster.run_for(300 * MS);
        cluster.view(survivor).cluster != old && cluster.leader() == Some(survivor)
    });
    for host in cluster.members() {
        if !cluster.sim.is_alive(host) || cluster.view(host).cluster == old {
            cluster.add(host, true);
        }
    }
    cluster.common_data();
}

#[test]
fn a_cluster_with_a_wiped_majority_does_not_serve_until_it_is_recovered() {
    with_common_command_line(6, |cluster| {
        write("old", &cluster.members(), cluster);
        cluster.settle();
        let (survivors, wiped) = split(cluster);
        let stops_all = cluster.rng.below(2) == 0;
        wiped.iter().chain(survivors.iter().filter(|_| stops_all)).for_each(|host| cluster.sim.kill(*host));
        for host in shuffle(cluster.members(), cluster) {
            if wiped.contains(&host) {
                cluster.add(host, true)
            } else {
                cluster.start(host)
            }
            let span = MS * cluster.pick(&[300, 2500]);
            cluster.run_for(span);
            assert_matches!(cluster.ask(host, "GET old"), Reply::Error(_), "{host:?} serves");
        }
        cluster.run_for(2000 * MS);
        assert_eq!(cluster.leader(), None);
        let index = |host: &NodeId| (cluster.view(*host).term, cluster.view(*host).committed);
        let survivor = survivors.iter().copied().max_by_key(index).expect("a node survives");
        survivors.iter().filter(|host| **host != survivor).for_each(|host| cluster.sim.kill(*host));
        recover(survivor, cluster);
        assert_has("old", wiped[0], cluster);
    });
}

/// Writes `key` and some other keys, with elections and snapshots in between. The two sides of a divergence thus reach all combinations
/// of terms and log lengths.
fn advance(key: &str, hosts: &[NodeId], cluster: &mut Cluster<'_>) {
    write(key, hosts, cluster);
    for _ in 0..cluster.rng.below(4) {
        let host = cluster.pick(hosts);
        match cluster.rng.below(3) {
            0 => cluster.submit(host, "BGSAVE"),
            1 => cluster.leader().into_iter().for_each(|leader| cluster.sim.kill(leader)),
            _ => (0..cluster.rng.below(20)).for_each(|_| write("other", hosts, cluster)),
        }
        cluster.run_for(100 * MS);
        hosts.iter().for_each(|host| cluster.start(*host));
    }
    write("other", hosts, cluster);
}

/// Copies the disks of `restored`, writes `day`, and stops all nodes. Then puts the copies back.
fn restore_old_disks(restored: &[NodeId], cluster: &mut Cluster<'_>) {
    let members = cluster.members();
    // The copies must show that the last promotion is committed, or the restored nodes would not be a majority.
    cluster.run_for(100 * MS);
    restored.iter().for_each(|host| cluster.sim.power_cut(*host));
    let images: Vec<_> = restored.iter().map(|host| cluster.sim.copy_disk(*host)).collect();
    cluster.settle();
    advance("day", &members, cluster);
    cluster.settle();
    // A follower stores the commit index with its next record, so the second write makes `day` committed on every disk.
    write("other", &members, cluster);
    cluster.settle();
    members.iter().for_each(|host| cluster.sim.kill(*host));
    restored.iter().zip(images).for_each(|(host, image)| cluster.sim.restore_disk(*host, image));
}

#[test]
fn divergence_after_a_restored_majority_is_reported_as_soon_as_the_members_meet() {
    with_common_command_line(12, |cluster| {
        let (newer, restored) = split(cluster);
        restore_old_disks(&restored, cluster);
        restored.iter().for_each(|host| cluster.start(*host));
        advance("restored", &restored, cluster);
        cluster.run_for(200 * MS);
        newer.iter().for_each(|host| cluster.start(*host));
        let has_met = |cluster: &Cluster<'_>, host: NodeId, count: usize| {
            let view = cluster.view(host);
            view.members.iter().filter(|member| member.has_diverged).count() == count
        };
        cluster.run_until("every member reports the divergence", |cluster| {
            let reached = cluster.view(newer[0]).members.iter().filter(|member| member.is_reachable).count();
            assert!(
                reached <= newer.len() + 1 || cluster.view(newer[0]).leader.is_none(),
                "a diverged member follows"
            );
            newer.iter().all(|host| has_met(cluster, *host, restored.len()))
                && restored.iter().all(|host| has_met(cluster, *host, newer.len()))
        });
        // Neither side has overwritten the other, so the operator can keep either one.
        cluster.run_for(1000 * MS);
        assert_has("restored", restored[0], cluster);
        restored.iter().chain(&newer[1..]).for_each(|host| cluster.sim.kill(*host));
        recover(newer[0], cluster);
        assert_has("day", newer[0], cluster);
    });
}

/// After a crash, a node does not know that its last entries were committed. Its history then agrees with the newer node's when they meet,
/// and diverges only when it applies those entries.
#[test]
fn divergence_in_entries_that_are_applied_after_the_members_meet_is_reported() {
    let coverage = with_common_command_line(12, |cluster| {
        let (newer, restored) = split(cluster);
        restore_old_disks(&restored, cluster);
        restored.iter().for_each(|host| cluster.start(*host));
        write("restored", &restored, cluster);
        restored.iter().for_each(|host| cluster.sim.kill(*host));
        // The newer node stops instead if Raft itself notices the divergence first.
        newer
            .iter()
            .for_each(|host| cluster.host(*host).expected_failure = Some("restored from an old copy"));
        cluster.members().into_iter().for_each(|host| cluster.start(host));
        cluster.run_for(3000 * MS);
        let is_reported = !cluster.sim.is_alive(newer[0])
            || cluster.view(newer[0]).members.iter().any(|member| member.has_diverged);
        if is_reported {
            cluster.count("divergence");
        }
        for host in restored.iter().filter(|_| !is_reported) {
            assert_has("day", *host, cluster);
        }
        restored.iter().chain(&newer[1..]).for_each(|host| cluster.sim.kill(*host));
        cluster.start(newer[0]);
        recover(newer[0], cluster);
        assert_has("day", newer[0], cluster);
    });
    coverage.assert_all(&["divergence"]);
}

#[test]
fn a_restored_minority_catches_up_or_stops() {
    with_common_command_line(4, |cluster| {
        let (restored, others) = split(cluster);
        restore_old_disks(&restored, cluster);
        for host in shuffle(cluster.members(), cluster) {
            cluster.host(host).expected_failure =
                restored.contains(&host).then_some("restored from an old copy");
            cluster.start(host);
            pause_briefly(cluster);
        }
        assert_has("day", others[0], cluster);
        cluster.common_data();
    });
}
