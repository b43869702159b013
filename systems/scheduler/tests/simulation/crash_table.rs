//! Simulates each moment at which a node can fail, with several seeds.
//!
//! Each test causes the failure, checks the outcome, and then runs the cluster's final checks.

use crate::cluster::{Cluster, NODES, SERVERS, Submission};
use crate::faulty_node::Defect;
use machine::{CoreId, NodeId};
use scheduler::{Job, JobState};
use sim::{BrokenGuarantees, Faults, for_seeds};
use std::time::Duration;

const SEEDS: u64 = 2;

fn with_leader(seed: u64) -> Result<Cluster, String> {
    let mut cluster = Cluster::new(seed, Faults::rough(), BrokenGuarantees::none(), Defect::None);
    cluster.run_until("there is a leader", |cluster| cluster.leader().is_some())?;
    Ok(cluster)
}

pub(crate) fn over_seeds(mut row: impl FnMut(Cluster) -> Result<(), String>) {
    for_seeds(SEEDS, |seed| with_leader(seed).and_then(&mut row).unwrap_or_else(|why| panic!("{why}")));
}

pub(crate) fn job(millis: u64) -> Submission {
    Submission::new("job", Duration::from_millis(millis))
}

/// Runs until the leader's copy of the first job satisfies the condition.
pub(crate) fn until_job(
    cluster: &mut Cluster,
    what: &str,
    condition: impl Fn(&Job) -> bool,
) -> Result<(), String> {
    cluster.run_until(what, |cluster| cluster.leaders_job(0).is_some_and(&condition))
}

/// Restarts all dead nodes, and checks the jobs.
pub(crate) fn settle(cluster: &mut Cluster) -> Result<(), String> {
    for node in 0..NODES {
        if !cluster.simulation.is_alive(NodeId(node)) {
            cluster.simulation.restart(NodeId(node));
        }
    }
    cluster.settle()
}

pub(crate) fn kill(cluster: &mut Cluster, node: u16) {
    cluster.simulation.kill(NodeId(node));
}

#[test]
fn job_resubmitted_after_leader_dies_before_acknowledging_is_stored_once() {
    over_seeds(|mut cluster| {
        let leader = cluster.leader().ok_or("no leader")?;
        cluster.submit(job(200), Some(leader));
        cluster.simulation.run_for(Duration::from_micros(cluster.simulation.seed() * 37 % 3000));
        kill(&mut cluster, leader);
        settle(&mut cluster)?;
        assert_eq!(cluster.store(0).count(), 1);
        Ok(())
    });
}

#[test]
fn next_leader_assigns_a_job_that_a_dead_leader_acknowledged() {
    over_seeds(|mut cluster| {
        let leader = cluster.leader().ok_or("no leader")?;
        cluster.submit(job(200), Some(leader));
        cluster.run_until("it is acknowledged", |cluster| cluster.submissions[0].acknowledged)?;
        kill(&mut cluster, leader);
        until_job(&mut cluster, "the next leader has it finished", |job| job.state == JobState::Finished)?;
        settle(&mut cluster)
    });
}

#[test]
fn next_leader_sends_an_unsent_assignment_as_the_same_attempt() {
    over_seeds(|mut cluster| {
        let leader = cluster.leader().ok_or("no leader")?;
        // The leader dies as soon as the assignment is committed, before any message about it can have arrived.
        cluster.submit(job(200), Some(leader));
        let delay_min = Faults::rough().delay.0;
        cluster.run_in_steps_until(delay_min, "it is assigned", |cluster| {
            cluster.leaders_job(0).is_some_and(|job| job.state != JobState::Accepted)
        })?;
        assert!(cluster.starts.borrow().is_empty(), "the worker has already started the job");
        kill(&mut cluster, leader);
        until_job(&mut cluster, "it has finished", |job| job.state == JobState::Finished)?;
        let attempt = cluster.leaders_job(0).map(|job| job.attempt);
        assert_eq!(attempt, Some(1), "the next leader sends the same attempt");
        settle(&mut cluster)
    });
}

/// Kills the worker of a running job, and checks that the second attempt runs on another worker. Returns how long the move took.
fn move_job(cluster: &mut Cluster, before_kill: impl FnOnce(&mut Cluster)) -> Result<Duration, String> {
    cluster.submit(job(6000), None);
    until_job(cluster, "it runs", |job| job.state == JobState::Running)?;
    let worker = cluster.leaders_job(0).and_then(|job| job.worker).ok_or("nobody has it")?;
    before_kill(cluster);
    kill(cluster, worker);
    let died = cluster.simulation.now();
    until_job(cluster, "it runs elsewhere", |job| {
        job.state == JobState::Running && job.worker != Some(worker)
    })?;
    assert_eq!(cluster.leaders_job(0).map(|job| job.attempt), Some(2));
    Ok(cluster.simulation.now().since(died))
}

#[test]
fn job_runs_on_another_worker_within_two_seconds_after_its_worker_dies() {
    over_seeds(|mut cluster| {
        // The bound assumes healthy disks and links. Three commits follow the lease of 1.5 s, and `Faults::rough` can delay each by 300 ms.
        let took = move_job(&mut cluster, |cluster| cluster.simulation.stop_faults())?;
        assert!(took <= Duration::from_secs(2), "moving the job to another worker took {took:?}");
        settle(&mut cluster)
    });
}

#[test]
fn job_of_a_dead_worker_moves_despite_slow_disks_and_links() {
    over_seeds(|mut cluster| {
        move_job(&mut cluster, |_| {})?;
        settle(&mut cluster)
    });
}

#[test]
fn a_worker_stores_a_result_until_it_is_committed() {
    over_seeds(|mut cluster| {
        cluster.submit(job(500), None);
        until_job(&mut cluster, "it runs", |job| job.state == JobState::Running)?;
        let (leader, worker) =
            (cluster.leader().ok_or("no leader")?, cluster.leaders_job(0).and_then(|job| job.worker));
        // The job ends while there is no leader. The period without a leader is shorter than the worker's lease.
        cluster.run_for(Duration::from_millis(300))?;
        kill(&mut cluster, leader);
        until_job(&mut cluster, "it has finished", |job| job.state == JobState::Finished)?;
        let job = cluster.leaders_job(0).ok_or("gone")?;
        assert_eq!((job.attempt, job.worker), (1, worker), "{:#?}", job.history);
        settle(&mut cluster)
    });
}

#[test]
fn committed_result_survives_the_death_of_the_leader() {
    over_seeds(|mut cluster| {
        cluster.submit(job(100), None);
        until_job(&mut cluster, "it has finished", |job| job.state == JobState::Finished)?;
        let leader = cluster.leader().ok_or("no leader")?;
        kill(&mut cluster, leader);
        cluster.run_until("there is another leader", |cluster| cluster.leader().is_some())?;
        let result = cluster.leaders_job(0).and_then(|job| job.result.clone());
        assert!(result.is_some_and(|result| result.stdout.ends_with(" 1")));
        settle(&mut cluster)
    });
}

#[test]
fn partitioned_worker_stops_its_job_before_it_is_reassigned() {
    over_seeds(|mut cluster| {
        cluster.submit(job(5000), None);
        until_job(&mut cluster, "it runs", |job| job.state == JobState::Running)?;
        let worker = cluster.leaders_job(0).and_then(|job| job.worker).ok_or("nobody has it")?;
        for node in (0..NODES).filter(|node| *node != worker) {
            cluster.simulation.cut_link(NodeId(worker), NodeId(node), true);
        }
        until_job(&mut cluster, "it is with another", |job| {
            job.worker != Some(worker) && job.state == JobState::Running
        })?;
        assert_eq!(cluster.simulation.children_of(NodeId(worker)), 0, "two attempts run at once");
        settle(&mut cluster)?;
        assert_eq!(cluster.job(0, 0).map(|job| job.attempt), Some(2));
        Ok(())
    });
}

#[test]
fn a_node_whose_disk_failed_runs_nothing_and_others_take_its_jobs() {
    over_seeds(|mut cluster| {
        cluster.submit(job(3000), None);
        until_job(&mut cluster, "it runs", |job| job.state == JobState::Running)?;
        let worker = cluster.leaders_job(0).and_then(|job| job.worker).ok_or("nobody has it")?;
        cluster.simulation.fail_disk(NodeId(worker));
        until_job(&mut cluster, "it is with another", |job| {
            job.worker != Some(worker) && job.state == JobState::Running
        })?;
        assert_eq!(cluster.simulation.children_of(NodeId(worker)), 0, "two attempts run at once");
        until_job(&mut cluster, "it has finished", |job| job.state == JobState::Finished)?;
        kill(&mut cluster, worker);
        settle(&mut cluster)
    });
}

#[test]
fn node_with_full_disk_enforces_time_limits_and_new_jobs_run_elsewhere() {
    over_seeds(|mut cluster| {
        // The job would run for 60 s, but its time limit is 20 s.
        cluster.submit(job(60_000), None);
        until_job(&mut cluster, "it runs", |job| job.state == JobState::Running)?;
        let worker = cluster.leaders_job(0).and_then(|job| job.worker).ok_or("nobody has it")?;
        cluster.simulation.fill_disk(NodeId(worker));
        for number in 1..=8 {
            cluster.submit(Submission::new(&format!("job-{number}"), Duration::from_millis(100)), None);
        }
        cluster.run_until("the others have finished", |cluster| {
            let mut others = (1..=8).map(|number| cluster.leaders_job(number));
            others.all(|job| job.is_some_and(|job| job.state == JobState::Finished))
        })?;
        until_job(&mut cluster, "its time is over", |job| job.state == JobState::Failed)
    });
}

#[test]
fn cluster_survives_two_deaths_and_a_minority_rejects_requests() {
    over_seeds(|mut cluster| {
        let leader = cluster.leader().ok_or("no leader")?;
        let other = (0..SERVERS).find(|node| *node != leader).ok_or("alone")?;
        cluster.submit(job(3000), Some(other));
        cluster.run_until("it is acknowledged", |cluster| cluster.submissions[0].acknowledged)?;
        kill(&mut cluster, leader);
        kill(&mut cluster, other);
        until_job(&mut cluster, "three of five go on", |job| job.state == JobState::Finished)?;
        let third = cluster.leader().ok_or("no leader")?;
        kill(&mut cluster, third);
        let alone = cluster.alive()[0];
        let listener = machine::Address::Ip(([127, 0, 0, 1], 3002 + alone).into());
        cluster.run_for(Duration::from_secs(4))?;
        let client = cluster.simulation.connect(NodeId(alone), listener);
        cluster.simulation.send(
            client,
            b"POST /api/v1/jobs HTTP/1.1\r\nHost: localhost\r\nContent-Length: 14\r\n\r\n{\"program\":\"\"}",
        );
        cluster.simulation.run_for(Duration::from_secs(1));
        let response = String::from_utf8_lossy(cluster.simulation.received(client)).into_owned();
        assert!(response.starts_with("HTTP/1.1 503") && response.contains("of 5 nodes"), "{response}");
        settle(&mut cluster)
    });
}

#[test]
fn acknowledged_jobs_survive_a_power_cut_on_all_nodes() {
    over_seeds(|mut cluster| {
        for number in 0..4 {
            cluster
                .submit(Submission::new(&format!("job-{number}"), Duration::from_millis(700 * number)), None);
        }
        cluster.run_until("all are acknowledged", |cluster| {
            cluster.submissions.iter().all(|submission| submission.acknowledged)
        })?;
        for node in 0..NODES {
            cluster.simulation.power_cut(NodeId(node));
        }
        cluster.simulation.run_for(Duration::from_secs(1));
        settle(&mut cluster)
    });
}

#[test]
fn large_snapshot_is_written_in_steps_and_survives_a_power_cut() {
    over_seeds(|mut cluster| {
        for number in 0..24 {
            let mut submission = Submission::new(&format!("job-{number}"), Duration::from_millis(1));
            submission.stdin = "x".repeat(100_000);
            cluster.submit(submission, None);
        }
        // Each job takes three or four entries, and a snapshot is due after 60. By then there are about 15 jobs or more. Each step of a
        // snapshot writes three of these large jobs, so the snapshot takes at least five steps.
        cluster.run_until("every node has written its snapshot", |cluster| {
            let steps = |node| cluster.simulation.shard(NodeId(node), CoreId(0)).snapshot_steps;
            (0..NODES).all(|node| steps(node) >= 5)
        })?;
        cluster.run_for(Duration::from_secs(1))?;
        for node in 0..NODES {
            cluster.simulation.power_cut(NodeId(node));
        }
        settle(&mut cluster)
    });
}

#[test]
fn job_that_kills_every_worker_ends_as_dead_with_a_reason() {
    over_seeds(|mut cluster| {
        cluster.submit(job(60_000), None);
        loop {
            let is_over = |job: &Job| job.state.is_final() || job.state == JobState::Running;
            until_job(&mut cluster, "it runs or is dead", is_over)?;
            let job = cluster.leaders_job(0).ok_or("gone")?;
            let Some(worker) = job.worker.filter(|_| job.state == JobState::Running) else { break };
            kill(&mut cluster, worker);
            until_job(&mut cluster, "it is with nobody", |job| {
                job.worker != Some(worker) || job.state != JobState::Running
            })?;
            cluster.simulation.restart(NodeId(worker));
        }
        let job = cluster.leaders_job(0).ok_or("gone")?;
        assert_eq!((job.state, job.attempt), (JobState::Dead, scheduler::ATTEMPTS_MAX));
        assert!(job.history.last().is_some_and(|event| event.why.contains("lost their worker")));
        settle(&mut cluster)
    });
}
