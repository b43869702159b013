//! Injects every kind of fault at random while jobs are submitted and run. The faults then stop, and all jobs are
//! checked.

use crate::cluster::{Cluster, Submission};
use crate::faulty_node::Defect;
use machine::Seed;
use scheduler::JobState;
use sim::{BrokenGuarantees, Faults, for_seeds};
use std::time::Duration;

const SEEDS: u64 = 10;

/// Each deliberately injected defect must be detected within this many seeds.
const DEFECT_SEEDS: u64 = 60;

const JOBS: usize = 8;

/// Submits jobs during several seconds of faults, and then stops the faults. Returns the trace hash or an error.
fn run(seed: u64, faults: Faults, broken: BrokenGuarantees, defect: Defect) -> Result<u64, String> {
    let mut cluster = Cluster::new(seed, faults, broken, defect);
    let mut rng = Seed::new(seed).stream("wishes");
    for number in 0..JOBS {
        let takes = Duration::from_millis(rng.between(1, 4000));
        let mut submission = Submission::new(&format!("submission-{seed}-{number}"), takes);
        submission.status = if rng.below(5) == 0 { 3 } else { 0 };
        submission.at_most_once = rng.below(4) == 0;
        cluster.submit(submission, None);
        cluster.run_for(Duration::from_millis(rng.between(1, 2500)))?;
    }
    cluster.settle()?;
    Ok(cluster.simulation.trace_hash())
}

pub(crate) fn all_faults() -> Faults {
    Faults { disk_fails: 0, pauses: true, flaps: true, ..Faults::disastrous() }
}

#[test]
fn without_faults_every_job_succeeds_at_its_first_attempt() {
    for_seeds(SEEDS / 3, |seed| {
        let mut cluster = Cluster::new(seed, Faults::none(), BrokenGuarantees::none(), Defect::None);
        for number in 0..JOBS {
            let submission = Submission::new(&format!("submission-{number}"), Duration::from_millis(300));
            cluster.submit(submission, None);
        }
        cluster.settle().unwrap_or_else(|why| panic!("{why}"));
        for number in 0..JOBS {
            let job = cluster.job(0, number).expect("an acknowledged job should exist");
            assert_eq!((job.state, job.attempt), (JobState::Finished, 1), "{:#?}", job.history);
        }
    });
}

#[test]
fn under_all_faults_a_job_ends_once_with_the_result_of_its_last_attempt() {
    for_seeds(SEEDS, |seed| {
        let first = run(seed, all_faults(), BrokenGuarantees::none(), Defect::None)
            .unwrap_or_else(|why| panic!("{why}"));
        if seed % 10 == 0 {
            let again = run(seed, all_faults(), BrokenGuarantees::none(), Defect::None);
            assert_eq!(again, Ok(first), "the same seed produced a different trace");
        }
    });
}

#[track_caller]
fn is_noticed(name: &str, broken: BrokenGuarantees, defect: Defect) {
    let found = (0..DEFECT_SEEDS).find(|seed| run(*seed, all_faults(), broken, defect).is_err());
    assert!(found.is_some(), "{name} was not noticed for {DEFECT_SEEDS} seeds");
}

#[test]
fn a_node_that_acknowledges_before_the_commit_is_noticed() {
    is_noticed("an early acknowledgement", BrokenGuarantees::none(), Defect::AcknowledgesEarly);
}

#[test]
fn a_leader_that_accepts_results_of_old_attempts_is_noticed() {
    is_noticed("an old attempt", BrokenGuarantees::none(), Defect::AcceptsOldAttempts);
}

#[test]
fn a_disk_that_loses_synced_data_is_noticed() {
    // Every disk reports unsynced data as durable. Either a power cut on a majority of nodes loses acknowledged jobs,
    // or the Raft group itself finds a contradiction and stops.
    let broken = BrokenGuarantees { unsynced: 700, ..BrokenGuarantees::none() };
    let is_unnoticed = (0..DEFECT_SEEDS).all(|seed| {
        let outcome = std::panic::catch_unwind(|| run(seed, all_faults(), broken, Defect::None));
        matches!(outcome, Ok(Ok(_)))
    });
    assert!(!is_unnoticed, "lost data was not noticed for {DEFECT_SEEDS} seeds");
}
