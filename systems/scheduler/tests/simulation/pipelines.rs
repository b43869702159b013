//! Runs a chain of dependent jobs, one of which is a job array, while every kind of fault is injected.

use crate::cluster::{Cluster, Submission};
use crate::faulty_node::Defect;
use crate::random_faults::all_faults;
use scheduler::{JobId, JobState};
use serde_json::json;
use sim::{BrokenGuarantees, for_seeds};
use std::collections::BTreeSet;
use std::time::Duration;

const ELEMENTS: usize = 20;

fn run(seed: u64) -> Result<(), String> {
    let mut cluster = Cluster::new(seed, all_faults(), BrokenGuarantees::none(), Defect::None);
    let pipeline = [
        ("first", 0, json!({})),
        ("array", 0, json!({"after_any": ["first"], "array": format!("1-{ELEMENTS}%5")})),
        ("failing", 3, json!({"after_any": ["array"]})),
        ("skipped", 0, json!({"after": ["failing"]})),
        ("last", 0, json!({"after_any": ["skipped"]})),
    ];
    for (name, status, fields) in pipeline {
        let mut submission = Submission::new(name, Duration::from_millis(700));
        submission.status = status;
        submission.fields = fields;
        submission.fields["name"] = name.into();
        cluster.submit(submission, None);
        cluster.run_until("the job is acknowledged", |cluster| {
            cluster.submissions.iter().all(|each| each.acknowledged)
        })?;
    }
    cluster.run_for(Duration::from_secs(8))?;
    // The final checks expect each job to have run a program, so leave out the array and the skipped job.
    cluster.submissions.retain(|each| !["array", "skipped"].contains(&each.key.as_str()));
    cluster.settle()?;

    let store = cluster.store(0);
    let job = |id| store.job(id).expect("the job should be stored");
    let [first, array, failing, skipped, last] =
        ["first", "array", "failing", "skipped", "last"].map(|key| job(JobId::from_key(key)));
    assert_eq!((skipped.state, skipped.attempt, store.count()), (JobState::Cancelled, 0, 5 + ELEMENTS));
    let starts = cluster.starts.borrow();
    assert_eq!(starts.iter().collect::<BTreeSet<_>>().len(), starts.len(), "an attempt was started twice");
    let elements =
        starts.iter().map(|(id, _)| job(*id)).filter(|each| each.spec.option("name") == Some("array"));
    let edges = elements.flat_map(|each| [(first, each), (each, failing)]);
    for (before, after) in edges.chain([(array, failing), (failing, last)]) {
        let ended = before.history.iter().rfind(|event| event.what == before.state.name());
        let assigned = after.history.iter().find(|event| event.what == "assigned");
        let is_ordered = ended.zip(assigned).is_some_and(|(ended, assigned)| ended.index < assigned.index);
        assert!(before.state.is_final() && is_ordered, "{before:#?} {after:#?}");
    }
    Ok(())
}

#[test]
fn under_all_faults_no_job_is_assigned_before_its_prerequisites_have_ended() {
    for_seeds(5, |seed| run(seed).unwrap_or_else(|why| panic!("{why}")));
}
