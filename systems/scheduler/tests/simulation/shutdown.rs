//! Tests of graceful shutdown: running jobs finish, unstarted jobs move to other nodes, and nothing is lost. Also tests that an
//! idle cluster sends few messages but still detects a dead leader.

use crate::cluster::{Cluster, NODES, SERVERS, Submission};
use crate::crash_table::{job, over_seeds, settle, until_job};
use machine::{CoreId, NodeId};
use scheduler::{JobState, NODE_STOPPED};
use std::time::Duration;

/// Runs until these nodes have exited. Each is killed once it reports that its shutdown is complete.
fn until_left(cluster: &mut Cluster, nodes: &[u16]) -> Result<(), String> {
    const STEP: Duration = Duration::from_millis(50);
    for _ in 0..200 {
        for node in nodes.iter().map(|node| NodeId(*node)) {
            if cluster.simulation.is_alive(node) && cluster.simulation.drained(node) {
                cluster.simulation.kill(node);
            }
        }
        if !nodes.iter().any(|node| cluster.simulation.is_alive(NodeId(*node))) {
            return Ok(());
        }
        cluster.run_for(STEP)?;
    }
    Err(format!("after 10 s not all of {nodes:?} have left"))
}

fn submit_once_only(cluster: &mut Cluster, key: &str, takes: Duration) {
    let mut submission = Submission::new(key, takes);
    submission.at_most_once = true;
    cluster.submit(submission, None);
}

#[test]
fn stopping_worker_lets_its_job_finish() {
    over_seeds(|mut cluster| {
        submit_once_only(&mut cluster, "job", Duration::from_secs(4));
        until_job(&mut cluster, "it runs", |job| job.state == JobState::Running)?;
        let worker = cluster.leaders_job(0).and_then(|job| job.worker).ok_or("nobody has it")?;
        cluster.simulation.drain(NodeId(worker));
        until_left(&mut cluster, &[worker])?;
        // The leader may not know yet that a majority has the result.
        until_job(&mut cluster, "it has ended", |job| job.state != JobState::Running)?;
        let job = cluster.leaders_job(0).ok_or("gone")?;
        assert_eq!((job.state, job.worker), (JobState::Finished, Some(worker)), "{:#?}", job.history);
        settle(&mut cluster)
    });
}

#[test]
fn jobs_that_may_start_only_once_survive_a_stop_at_any_moment() {
    over_seeds(|mut cluster| {
        const JOBS: usize = 12;
        for number in 0..JOBS {
            submit_once_only(&mut cluster, &format!("job-{number}"), Duration::from_millis(500));
        }
        let moment = Duration::from_millis(cluster.simulation.seed() * 7 % 40);
        cluster.simulation.run_for(moment);
        let leader = cluster.leader().ok_or("no leader")?;
        let stopped: Vec<u16> = (0..SERVERS).filter(|node| *node != leader).take(2).collect();
        stopped.iter().for_each(|node| cluster.simulation.drain(NodeId(*node)));
        until_left(&mut cluster, &stopped)?;
        settle(&mut cluster)?;
        for number in 0..JOBS {
            let job = cluster.job(0, number).ok_or("gone")?;
            assert_eq!(job.state, JobState::Finished, "{:#?}", job.history);
        }
        Ok(())
    });
}

#[test]
fn shutdown_of_the_whole_cluster_waits_until_the_last_result_is_stored() {
    over_seeds(|mut cluster| {
        submit_once_only(&mut cluster, "job", Duration::from_secs(3));
        until_job(&mut cluster, "it runs", |job| job.state == JobState::Running)?;
        let all: Vec<u16> = (0..NODES).collect();
        all.iter().for_each(|node| cluster.simulation.drain(NodeId(*node)));
        until_left(&mut cluster, &all)?;
        settle(&mut cluster)?;
        let job = cluster.job(0, 0).ok_or("gone")?;
        assert_eq!(job.state, JobState::Finished, "{:#?}", job.history);
        Ok(())
    });
}

#[test]
fn job_that_outlasts_the_shutdown_deadline_is_reassigned_with_a_reason() {
    over_seeds(|mut cluster| {
        cluster.submit(job(8000), None);
        until_job(&mut cluster, "it runs", |job| job.state == JobState::Running)?;
        let worker = cluster.leaders_job(0).and_then(|job| job.worker).ok_or("nobody has it")?;
        cluster.simulation.drain_within(NodeId(worker), Duration::from_secs(3));
        until_left(&mut cluster, &[worker])?;
        until_job(&mut cluster, "it runs elsewhere", |job| {
            job.state == JobState::Running && job.worker != Some(worker)
        })?;
        let job = cluster.leaders_job(0).ok_or("gone")?;
        let has_reason = job.history.iter().any(|event| event.why == NODE_STOPPED);
        assert!(has_reason && job.attempt == 2, "{:#?}", job.history);
        settle(&mut cluster)
    });
}

#[test]
fn stopping_leader_transfers_leadership() {
    over_seeds(|mut cluster| {
        let leader = cluster.leader().ok_or("no leader")?;
        cluster.simulation.drain(NodeId(leader));
        until_left(&mut cluster, &[leader])?;
        cluster.run_until("another leads", |cluster| cluster.leader().is_some_and(|next| next != leader))?;
        settle(&mut cluster)
    });
}

#[test]
fn failed_program_is_retried_with_exponential_backoff() {
    over_seeds(|mut cluster| {
        let mut submission = job(100);
        submission.failures = 2;
        cluster.submit(submission, None);
        settle(&mut cluster)?;
        let job = cluster.job(0, 0).ok_or("gone")?;
        assert_eq!((job.state, job.attempt), (JobState::Finished, 3), "{:#?}", job.history);
        let times = |what: &str| -> Vec<u64> {
            job.history.iter().filter(|event| event.what == what).map(|event| event.at_ms).collect()
        };
        let (failed, assigned) = (times("failed"), times("assigned"));
        let waits: Vec<u64> = failed.iter().zip(&assigned[1..]).map(|(from, to)| to - from).collect();
        assert!(waits[0] >= 500 && waits[1] >= 1000, "{waits:?}");
        Ok(())
    });
}

#[test]
fn idle_cluster_sends_few_messages_and_detects_a_paused_leader() {
    over_seeds(|mut cluster| {
        cluster.run_for(Duration::from_secs(3))?;
        let before = cluster.simulation.counts().of("on_peer");
        cluster.run_for(Duration::from_secs(10))?;
        let messages = cluster.simulation.counts().of("on_peer") - before;
        assert!(messages < 1200, "{messages} messages in 10 s");
        let leader = cluster.leader().ok_or("no leader")?;
        cluster.simulation.pause(NodeId(leader), Duration::from_secs(10));
        let paused = cluster.simulation.now();
        cluster.run_until("another leads", |cluster| {
            let leads = |node| cluster.simulation.shard(NodeId(node), CoreId(0)).node().is_leader();
            (0..SERVERS).any(|node| node != leader && leads(node))
        })?;
        let took = cluster.simulation.now().since(paused);
        // Allow for a split vote and a second election.
        assert!(took <= Duration::from_secs(3), "electing a new leader took {took:?}");
        settle(&mut cluster)
    });
}
