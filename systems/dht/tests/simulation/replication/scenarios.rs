//! Situations that random faults seldom produce.

use super::clients::{Clients, LARGE, Mix};
use super::cluster::{Cluster, Coverage, HOSTS, MS, for_clusters};
use super::{delays, finish};
use crate::resp::{Bytes, Connection, Reply, Request};
use dht::Standing;
use machine::{CoreId, NodeId};
use sim::Faults;

fn with_nodes(size: usize, seeds: u64, test: impl Fn(&mut Cluster<'_>)) -> Coverage {
    for_clusters(seeds, Faults::none(), |cluster| {
        cluster.form(size);
        test(cluster);
    })
}

fn bulk(text: &str) -> Reply {
    Reply::Bulk(Bytes::new(text))
}

fn is_cluster_down(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("CLUSTERDOWN"))
}

fn wait_for_successor(cluster: &mut Cluster<'_>, old: NodeId) -> NodeId {
    cluster.run_until("another node leads", |cluster| cluster.leader().is_some_and(|leader| leader != old));
    cluster.roles().0
}

#[test]
fn an_isolated_leader_answers_no_read_after_its_successor_has_written() {
    with_nodes(3, 8, |cluster| {
        let (old, followers) = cluster.roles();
        cluster.sim.set_clock_drift(old, -100_000);
        followers.iter().for_each(|host| cluster.sim.set_clock_drift(*host, 100_000));
        let mut reader = Connection::to(cluster.sim, old);
        let read = [Request::command("GET key")];
        assert_eq!(reader.ask(cluster.sim, &[Request::command("SET key old")]), [Reply::ok()]);
        cluster.isolate(old);
        if cluster.sim.seed() % 2 == 0 {
            cluster.sim.pause(old, 1000 * MS);
        }
        let new = wait_for_successor(cluster, old);
        assert_eq!(cluster.ask(new, "SET key new"), Reply::ok());
        reader.send(cluster.sim, &read);
        cluster.run_for(4000 * MS);
        let reply = reader.poll(cluster.sim, &read[0]);
        assert!(reply.as_ref().map_or(cluster.sim.is_closed(reader.client), is_cluster_down), "{reply:?}");
    });
}

#[test]
fn an_isolated_follower_stops_answering_readonly_reads_within_a_second() {
    for_clusters(6, Faults::none(), |cluster| {
        cluster.is_restless = cluster.sim.seed() % 2 == 1;
        cluster.form(3);
        let (leader, followers) = cluster.roles();
        assert_eq!(cluster.ask(leader, "SET key old"), Reply::ok());
        let mut reader = Connection::to(cluster.sim, followers[0]);
        let read = [Request::command("GET key")];
        assert_eq!(reader.ask(cluster.sim, &[Request::command("READONLY"), read[0].clone()])[1], bulk("old"));
        cluster.run_for(50 * MS);
        cluster.isolate(followers[0]);
        assert_eq!(cluster.ask(leader, "SET key new"), Reply::ok());
        // The follower answers from its own data, unless the reader has moved to a core that slept when the lease was granted.
        let reply = reader.ask(cluster.sim, &read).remove(0);
        assert!(reply == bulk("old") || (cluster.is_restless && is_cluster_down(&reply)), "{reply:?}");
        cluster.run_for(1000 * MS);
        reader.send(cluster.sim, &read);
        cluster.run_for(5000 * MS);
        let reply = reader.poll(cluster.sim, &read[0]);
        assert!(reply.as_ref().map_or(cluster.sim.is_closed(reader.client), is_cluster_down), "{reply:?}");
    });
}

/// Messages between cores are often delayed, so the cores of a follower apply a log record at different times.
#[test]
fn readonly_reads_on_several_cores_see_whole_transactions() {
    let slow_lanes = Faults { slow_lane: 300, slow_lane_max: 2 * MS, ..Faults::none() };
    for_clusters(4, slow_lanes, |cluster| {
        cluster.form(3);
        let (leader, followers) = cluster.roles();
        let writer = Connection::to(cluster.sim, leader);
        let mut readers: Vec<Connection> =
            followers.iter().map(|host| Connection::to(cluster.sim, *host)).collect();
        readers.iter_mut().for_each(|reader| drop(reader.ask(cluster.sim, &[Request::command("READONLY")])));
        let read = [Request::command("MGET a b c d e f")];
        for round in 0..150 {
            let write = ["a", "b", "c", "d", "e", "f"].map(|key| format!("SET {key} {round}"));
            writer.send(cluster.sim, &[Request::transaction(&write)]);
            readers.iter().for_each(|reader| reader.send(cluster.sim, &read));
            for reader in &mut readers {
                let reply = reader.receive(cluster.sim, &read[0]);
                assert!(reply.items().iter().all(|value| *value == reply.items()[0]), "{reply:?}");
            }
        }
    });
}

/// The receiver's disk is slow, so that a fault can hit each stage: receiving the snapshot, waiting for the log, and committing.
#[test]
fn a_snapshot_transfer_may_be_interrupted_at_any_stage() {
    let coverage = for_clusters(24, delays(), |cluster| {
        cluster.tail_bytes = 0;
        cluster.form(3);
        let mut clients = Clients::new(cluster, Mix::Lists);
        let (leader, followers) = cluster.roles();
        let receiver = followers[0];
        cluster.sim.kill(receiver);
        cluster.submit(leader, "SETRANGE padding 40000 x");
        clients.run_for(cluster, 400 * MS);
        let [begun, ended] =
            ["receiving a snapshot", "received a snapshot"].map(|event| cluster.count_events(event));
        cluster.sim.set_disk_delay(receiver, 15 * MS);
        cluster.start(receiver);
        cluster.run_until("the transfer begins", |cluster| {
            clients.run_for(cluster, MS);
            cluster.count_events("receiving a snapshot") > begun
        });
        let seed = cluster.sim.seed();
        clients.run_for(cluster, 10 * MS * (seed / 4 % 6) as u32);
        let is_complete = cluster.count_events("received a snapshot") > ended;
        cluster.reached.insert(if is_complete {
            "fault after the transfer"
        } else {
            "fault during the transfer"
        });
        match seed % 4 {
            0 => cluster.sim.power_cut(receiver),
            1 => cluster.sim.kill(leader),
            2 => cluster.sim.fill_disk(receiver),
            _ => HOSTS.into_iter().for_each(|host| cluster.sim.power_cut(host)),
        }
        clients.run_for(cluster, 600 * MS);
        finish(cluster, clients);
    });
    coverage.assert_all(&["fault during the transfer", "fault after the transfer", "restart requested"]);
}

#[test]
fn a_record_in_pieces_is_applied_completely_or_not_at_all_after_a_change_of_the_leader() {
    let slow_network = Faults { delay: (MS / 4, MS / 2), ..Faults::none() };
    let coverage = for_clusters(6, slow_network, |cluster| {
        cluster.form(3);
        let (old, _) = cluster.roles();
        let transaction = |letter: &str| {
            Request::transaction(&[
                format!("APPEND first {letter}"),
                format!("SET large {}", letter.repeat(4 * LARGE)),
                format!("APPEND last {letter}"),
            ])
        };
        let before = cluster.view(old).committed;
        Connection::to(cluster.sim, old).send(cluster.sim, &[transaction("a")]);
        cluster
            .sim
            .run_until(|sim| sim.shard(old, CoreId(0)).view().is_some_and(|view| view.committed > before));
        cluster.isolate(old);
        let new = wait_for_successor(cluster, old);
        let is_discarded = cluster.ask(new, "EXISTS first large last") == Reply::Integer(0);
        cluster.reached.extend(is_discarded.then_some("discarded pieces"));
        Connection::to(cluster.sim, new).ask(cluster.sim, &[transaction("b")]);
        let clients = Clients::new(cluster, Mix::Lists);
        finish(cluster, clients);
        let expected = bulk(if is_discarded { "b" } else { "ab" });
        assert_eq!(cluster.ask(old, "MGET first last"), Reply::Array(vec![expected; 2]));
    });
    coverage.assert_all(&["discarded pieces"]);
}

/// The new leader needs the lagging voter for a majority, so it cannot commit an entry until that voter has received the snapshot. For odd
/// seeds, the last write is so large that it is split into several log entries (pieces), and the new leader has applied only some of them.
#[test]
fn a_new_leader_sends_a_snapshot_to_the_only_other_voter() {
    for_clusters(8, Faults::none(), |cluster| {
        cluster.tail_bytes = 100_000;
        cluster.form(3);
        let (old, followers) = cluster.roles();
        let [new, lagging] = followers[..] else { panic!("there are two followers") };
        cluster.sim.kill(lagging);
        assert_eq!(cluster.ask(old, &format!("SET padding {}", "x".repeat(200_000))), Reply::ok());
        cluster.run_for(100 * MS);
        if cluster.sim.seed() % 2 == 1 {
            // The slow disk makes the first pieces of the large write become durable one heartbeat earlier than its other pieces.
            cluster.sim.set_disk_delay(new, 60 * MS);
            let before = cluster.view(old).committed;
            Connection::to(cluster.sim, old)
                .send(cluster.sim, &[Request::command(&format!("SET large {}", "x".repeat(8 * LARGE)))]);
            cluster.sim.run_until(|sim| {
                sim.shard(new, CoreId(0)).view().is_some_and(|view| view.committed > before)
            });
        }
        cluster.sim.kill(old);
        cluster.start(lagging);
        wait_for_successor(cluster, old);
        cluster.run_until("the two nodes commit a write", |cluster| {
            cluster.ask(new, "SET other value") == Reply::ok()
        });
        let clients = Clients::new(cluster, Mix::Lists);
        finish(cluster, clients);
    });
}

#[test]
fn a_leader_with_uncommitted_writes_brings_the_only_other_voter_up_to_date() {
    for_clusters(4, Faults::none(), |cluster| {
        cluster.tail_bytes = 0;
        cluster.form(3);
        let (leader, followers) = cluster.roles();
        cluster.sim.kill(followers[0]);
        assert_eq!(cluster.ask(leader, "SET key value"), Reply::ok());
        cluster.sim.kill(followers[1]);
        cluster.submit(leader, "SET key uncommitted");
        cluster.start(followers[0]);
        cluster.run_for(3000 * MS);
        assert_eq!(cluster.ask(cluster.roles().0, "SET other value"), Reply::ok());
    })
    .assert_all(&["stepping down"]);
}

#[test]
fn no_write_is_lost_if_the_leader_is_isolated_during_a_removal() {
    with_nodes(5, 6, |cluster| {
        let mut clients = Clients::new(cluster, Mix::Lists);
        let (leader, followers) = cluster.roles();
        let node = cluster.view(followers[0]).node;
        let request = format!("REPLICATION REMOVE {node}");
        cluster.host(followers[0]).expected_failure = Some("has been removed");
        cluster.submit(leader, &request);
        let delay = 40 * MS * (cluster.sim.seed() % 6) as u32;
        clients.run_for(cluster, delay);
        cluster.isolate(leader);
        clients.send_burst(cluster);
        clients.run_for(cluster, 1000 * MS);
        cluster.reconnect(leader);
        cluster.run_until("the removal is complete", |cluster| {
            clients.run_for(cluster, 100 * MS);
            let Some(leader) = cluster.leader() else { return false };
            cluster.submit(leader, &request);
            cluster.view(leader).members.iter().all(|member| member.node != node)
        });
        cluster.add(followers[0], true);
        finish(cluster, clients);
    });
}

#[test]
fn two_nodes_are_one_voter_and_one_learner() {
    with_nodes(2, 2, |cluster| {
        let [voter, learner, ..] = HOSTS;
        let standings: Vec<Standing> =
            cluster.view(learner).members.iter().map(|member| member.standing).collect();
        assert_eq!(standings, [Standing::Voter, Standing::Learner]);
        cluster.sim.kill(learner);
        assert_eq!(cluster.ask(voter, "SET key value"), Reply::ok());
        cluster.settle();
        cluster.sim.kill(voter);
        cluster.run_for(100 * MS);
        assert!(is_cluster_down(&cluster.ask(learner, "SET key other")));
        cluster.settle();
        assert_eq!(cluster.ask(learner, "GET key"), bulk("value"));
    });
}

#[test]
fn a_leader_hands_over_before_it_exits() {
    with_nodes(3, 4, |cluster| {
        let (old, _) = cluster.roles();
        let began = cluster.sim.now();
        cluster.terminate(old);
        let new = wait_for_successor(cluster, old);
        assert_eq!(cluster.ask(new, "SET key value"), Reply::ok());
        cluster.run_until("the old leader has exited", |cluster| !cluster.sim.is_alive(old));
        assert!(cluster.sim.now().since(began) <= 50 * MS);
    });
}

#[test]
fn a_wiped_founder_becomes_a_new_member_without_join() {
    with_nodes(3, 4, |cluster| {
        assert_eq!(cluster.ask(HOSTS[0], "SET key value"), Reply::ok());
        cluster.add(HOSTS[0], false);
        cluster.common_data();
        assert_eq!(cluster.view(HOSTS[0]).node, 4);
        assert_eq!(cluster.ask(HOSTS[0], "GET key"), bulk("value"));
    });
}

/// Until a node has been admitted to the cluster, it chooses a new disk ID at each start. After a power cut, the links of the node's
/// previous process still look alive. The next leader therefore sees two join requests with the same address but different IDs.
#[test]
fn a_request_to_join_from_a_dead_process_does_not_replace_its_successor() {
    with_nodes(3, 8, |cluster| {
        let (leader, followers) = cluster.roles();
        followers.iter().for_each(|host| cluster.sim.kill(*host));
        cluster.run_until("the leader has stepped down", |cluster| cluster.leader().is_none());
        // These clients occupy low connection numbers on the leader, and disconnect before the joining node restarts. The node's second
        // process reuses those numbers, so the leader handles the second process's request before the request of the dead process.
        let clients = [(); 12].map(|()| cluster.sim.connect(leader, 0));
        cluster.tick();
        cluster.add(followers[0], true);
        cluster.run_for(20 * MS);
        cluster.sim.power_cut(followers[0]);
        clients.into_iter().for_each(|client| cluster.sim.finish(client));
        cluster.tick();
        followers.iter().for_each(|host| cluster.start(*host));
        cluster.common_data();
    });
}

#[test]
fn a_survivor_recovers_from_a_lost_majority_and_old_members_must_join_again() {
    with_nodes(3, 4, |cluster| {
        let (leader, followers) = cluster.roles();
        let [survivor, lost] = followers[..] else { panic!("there are two followers") };
        assert!(
            matches!(cluster.ask(survivor, "REPLICATION RECOVER"), Reply::Error(_)),
            "the cluster has a leader"
        );
        cluster.sim.kill(lost);
        // The survivor has this write, but does not learn that it is committed.
        assert_eq!(cluster.ask(leader, "SET key value"), Reply::ok());
        cluster.sim.kill(leader);
        cluster.run_for(1000 * MS);
        cluster.submit(survivor, "REPLICATION RECOVER");
        cluster.run_until("the survivor leads", |cluster| cluster.leader() == Some(survivor));
        assert_eq!(cluster.ask(survivor, "GET key"), bulk("value"));
        for host in [leader, lost] {
            cluster.host(host).expected_failure = Some("was replaced by `dht cluster recover`");
            cluster.start(host);
            cluster.run_until("the old member has stopped", |cluster| !cluster.sim.is_alive(host));
        }
        [leader, lost].into_iter().for_each(|host| cluster.add(host, true));
        cluster.common_data();
        assert_eq!(cluster.ask(lost, "GET key"), bulk("value"));
    });
}

#[test]
fn reads_on_a_follower_find_a_renamed_value_under_exactly_one_name() {
    const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
    let faults = Faults { slow_lane: 200, slow_lane_max: MS, ..Faults::none() };
    let coverage = for_clusters(4, faults, |cluster| {
        cluster.cores_max = 6;
        cluster.form(3);
        let (leader, followers) = cluster.roles();
        assert_eq!(cluster.ask(leader, "SETRANGE a 70000 x"), Reply::Integer(70_001));
        cluster.settle();
        let mut writer = Connection::to(cluster.sim, leader);
        let mut reader = Connection::to(cluster.sim, followers[0]);
        reader.ask(cluster.sim, &[Request::command("READONLY")]);
        let reads = vec![Request::command(&format!("EXISTS {}", NAMES.join(" "))); 4];
        let writes = Vec::from_iter((0..60).map(|step| {
            let [from, to] = [step, step + 1].map(|index| NAMES[index % NAMES.len()]);
            Request::transaction(&[
                format!("APPEND {from} 1"),
                format!("RENAME {from} {to}"),
                format!("APPEND {to} 2"),
            ])
        }));
        for write in writes.chunks(1) {
            writer.send(cluster.sim, write);
            assert_eq!(reader.ask(cluster.sim, &reads), vec![Reply::Integer(1); reads.len()]);
            writer.receive(cluster.sim, &write[0]);
        }
        assert_eq!(cluster.ask(leader, "STRLEN a"), Reply::Integer(70_121));
        let data = cluster.common_data();
        cluster.members().into_iter().for_each(|host| cluster.sim.power_cut(host));
        cluster.repair();
        assert_eq!(crate::dump::differences(&data, &cluster.common_data()), [""; 0]);
    });
    coverage
        .assert_all(&["a follower moved a value between cores", "a recovery moved a value between cores"]);
}
