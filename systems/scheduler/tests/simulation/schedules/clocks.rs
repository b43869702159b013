//! Steps of the wall clocks of one node or of all nodes.

use super::harness::{HOUR, Harness, MINUTE, NODES, job};
use machine::BlobKey;
use scheduler::{JobId, JobState};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use sim::{Counts, for_seeds};

#[test]
fn clock_steps_lose_no_job_result_or_upload_and_stall_no_schedule() {
    let mut counts = Counts::new();
    for_seeds(12, |seed| {
        let mut cluster = Harness::with_nodes(seed, if seed % 2 == 0 { &NODES } else { &NODES[..1] });
        if seed % 3 == 0 {
            // The nodes start with wrong clocks, which the next step may correct.
            cluster.nodes.iter().for_each(|node| cluster.simulation.power_cut(*node));
            cluster.simulation.step_clocks(cluster.nodes);
            cluster.settle();
        }
        cluster.apply(&json!({"jobs": {"work": job(500)}, "schedules": {"s": {"cron": "* * * * *"}}}));
        let chunk = BlobKey(Sha256::digest("1").into());
        let upload = cluster.send("POST", &format!("uploads/1/data/0/{chunk}"), "", &json!(1));
        cluster.simulation.run_until(|simulation| simulation.received(upload).starts_with(b"HTTP/1.1 200"));
        let (status, body) = cluster.request("POST", "jobs", &job(5));
        assert_eq!(status, 201, "{body}");
        cluster.settle();
        let ended = body["id"].as_str().and_then(JobId::parse).expect("the job should have an ID");
        let (running, _) = cluster.start_job("work");
        let leader = [cluster.leader()];
        let stepped = if cluster.simulation.workload().below(3) == 0 { &leader } else { cluster.nodes };
        let by_ms = cluster.simulation.step_clocks(stepped) / 1000;
        // Old files are searched for once a minute. After a small step back, schedules wait until the clock has caught up.
        cluster.run(65_000);
        if cluster.started("s").is_empty() {
            cluster.run(3 * MINUTE);
        }
        let started = cluster.started("s");
        assert!(
            !started.is_empty(),
            "the schedule has stalled after a step of {by_ms} ms: {}",
            cluster.schedule("s")
        );
        assert!(started.is_sorted_by(|one, next| one < next), "an occurrence has run twice");
        for job in [ended, running].map(|id| cluster.job(id)) {
            assert_eq!((job.state, job.attempt), (JobState::Finished, 1));
        }
        assert!(cluster.simulation.stored_blobs(leader[0]).contains_key(&chunk), "the upload is lost");
        counts.add(cluster.simulation.counts());
    });
    counts.assert_all(&["clock set back", "clock set forward"]);
}

#[test]
fn imported_jobs_catch_up_after_a_jump_as_under_cron() {
    // Each row has the length of a jump over 04:00, and whether a fixed time, a wildcard and an ordinary job then run.
    for (jump, expected) in [(4 * MINUTE, [1, 1, 0]), (40 * MINUTE, [1, 0, 0]), (200 * MINUTE, [0, 0, 0])] {
        let mut cluster = imported_jobs_at(4 * HOUR - MINUTE);
        cluster.set_clocks(4 * HOUR - MINUTE + jump);
        cluster.run(5000);
        assert_eq!(["fixed", "wildcard", "ordinary"].map(|name| cluster.started(name).len()), expected);
    }
}

#[test]
fn imported_jobs_do_not_catch_up_after_an_outage() {
    let mut cluster = imported_jobs_at(4 * HOUR - MINUTE);
    cluster.outage_until(4 * HOUR + 3 * MINUTE);
    assert_eq!(cluster.start_count(), 0);
    assert_eq!(cluster.schedule("fixed")["counts"]["missed"], 1);
}

#[test]
fn leader_that_has_survived_an_outage_does_not_catch_up() {
    let mut cluster = imported_jobs_at(4 * HOUR - MINUTE);
    let leader = cluster.leader();
    for node in NODES.into_iter().filter(|node| *node != leader) {
        cluster.simulation.power_cut(node);
    }
    cluster.run(10_000);
    cluster.set_clocks(4 * HOUR + 3 * MINUTE);
    cluster.settle();
    cluster.run(2000);
    assert_eq!((cluster.leader(), cluster.start_count()), (leader, 0));
}

/// Starts a cluster at `time`, with three schedules that are due at 04:00.
fn imported_jobs_at(time: i64) -> Harness {
    let mut cluster = Harness::new(1);
    cluster.pass(time);
    let schedule = |cron, job| json!({"cron": cron, "jobs": [job], "missed": "skip", "overlap": "allow"});
    cluster.apply(&json!({
        "jobs": {"imported": {"program": "5", "like_cron": true}, "own": job(5)},
        "schedules": {
            "fixed": schedule("0 4 * * *", "imported"),
            "wildcard": schedule("*/30 4 * * *", "imported"),
            "ordinary": schedule("0 4 * * *", "own"),
        },
    }));
    cluster.run(1000);
    cluster
}
