//! Tests the lists whose keys match a `--job-queues` pattern. Each of their elements must be delivered at least once, even if the leader
//! changes.

use super::cluster::{Cluster, MS, for_clusters};
use super::delays;
use crate::resp::{Bytes, Connection, Reply, Request};
use core::assert_matches;
use sim::Faults;

/// The keys belong to different cores, so the pop often has to borrow a list from another core.
const POP: &str = "BRPOP jobs:a jobs:b jobs:c jobs:d 0";

fn with_job_queues(seeds: u64, faults: Faults, test: impl Fn(&mut Cluster<'_>)) {
    for_clusters(seeds, faults, |cluster| {
        cluster.job_queues = vec!["jobs:*".to_owned()];
        cluster.form(3);
        test(cluster);
    });
}

fn ask_leader(cluster: &mut Cluster<'_>, request: &str) -> Reply {
    cluster.ask(cluster.roles().0, request)
}

#[track_caller]
fn assert_list(cluster: &mut Cluster<'_>, key: &str, expected: &[&str]) {
    let expected = expected.iter().map(|element| Reply::Bulk(Bytes::new(*element))).collect();
    assert_eq!(ask_leader(cluster, &format!("LRANGE {key} 0 -1")), Reply::Array(expected), "{key}");
}

/// Ends the current term by a kill, a handover or a power cut of all nodes.
fn change_leader(cluster: &mut Cluster<'_>) {
    let (leader, _) = cluster.roles();
    let term = cluster.view(leader).term;
    match cluster.rng.below(3) {
        0 => cluster.sim.kill(leader),
        1 => cluster.submit(leader, "REPLICATION TRANSFER"),
        _ => cluster.members().into_iter().for_each(|host| cluster.sim.power_cut(host)),
    }
    cluster.run_until("a new term has begun", |cluster| {
        cluster.settle();
        cluster.view(leader).term > term
    });
}

#[test]
fn a_new_leader_pushes_back_only_the_last_job_of_each_connection() {
    with_job_queues(16, Faults::none(), |cluster| {
        for key in ["jobs:a", "jobs:left", "jobs:multi", "jobs:replaced", "other"] {
            ask_leader(cluster, &format!("RPUSH {key} 1 2 3"));
        }
        let host = cluster.members()[cluster.rng.below(3) as usize];
        let mut worker = Connection::to(cluster.sim, host);
        for request in [POP, POP, "BLPOP jobs:left 0", "BRPOP other 0", "BRPOP jobs:replaced 0"] {
            worker.ask(cluster.sim, &[Request::command(request)]);
        }
        worker.ask(cluster.sim, &[Request::transaction(&["BRPOP jobs:multi 0".to_owned()])]);
        ask_leader(cluster, "SET jobs:replaced string");
        assert_list(cluster, "jobs:a", &["1"]);
        if cluster.sim.seed() % 2 == 0 {
            cluster.members().into_iter().for_each(|host| assert_eq!(cluster.ask(host, "SAVE"), Reply::ok()));
        }
        for _ in 0..3 {
            change_leader(cluster);
            assert_list(cluster, "jobs:a", &["1", "2"]);
            assert_list(cluster, "jobs:left", &["1", "2", "3"]);
            assert_list(cluster, "jobs:multi", &["1", "2"]);
            assert_list(cluster, "other", &["1", "2"]);
        }
        cluster.common_data();
    });
}

#[test]
fn a_job_is_pushed_back_only_within_its_grace_period() {
    with_job_queues(3, Faults::none(), |cluster| {
        ask_leader(cluster, "RPUSH jobs:a recent old");
        for pause_ms in [3000, 9900] {
            ask_leader(cluster, POP);
            cluster.run_for(pause_ms * MS);
        }
        change_leader(cluster);
        assert_list(cluster, "jobs:a", &["recent"]);
    });
}

/// Before each change of the leader, every worker discards the reply to its last pop, as if that reply had been lost. Some pops find a job
/// at once, and others block first.
#[test]
fn no_job_is_lost_with_its_reply() {
    const WORKERS: usize = 3;
    const ROUNDS: usize = 4;
    const TERMS: usize = 4;
    with_job_queues(10, Faults { stall: 0, slow_turn: 0, slow_disk: 0, ..delays() }, |cluster| {
        let pop = [Request::command(POP)];
        let keys = ["jobs:a", "jobs:b", "jobs:c", "jobs:d"];
        let mut submitted = Vec::new();
        let mut found = Vec::new();
        for _ in 0..TERMS {
            let (leader, _) = cluster.roles();
            let mut workers = [(); WORKERS].map(|()| Connection::to(cluster.sim, leader));
            for round in 1..=ROUNDS {
                workers.iter().for_each(|worker| worker.send(cluster.sim, &pop));
                for _ in 0..WORKERS {
                    let job = submitted.len().to_string();
                    let key = keys[cluster.rng.below(4) as usize];
                    assert_matches!(cluster.ask(leader, &format!("LPUSH {key} {job}")), Reply::Integer(_));
                    submitted.push(Reply::Bulk(Bytes::new(job.as_str())));
                }
                for worker in &mut workers {
                    let reply = worker.receive(cluster.sim, &pop[0]);
                    found.extend((round < ROUNDS).then(|| reply.items()[1].clone()));
                }
            }
            change_leader(cluster);
        }
        for key in keys {
            found.extend_from_slice(ask_leader(cluster, &format!("LRANGE {key} 0 -1")).items());
        }
        assert!(submitted.iter().all(|job| found.contains(job)), "a job is lost: {found:?}");
        assert_eq!(found.len(), submitted.len(), "a confirmed job was pushed back");
        cluster.common_data();
    });
}
