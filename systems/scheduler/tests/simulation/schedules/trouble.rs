//! Runs that cannot start, workers that fall silent, and the history of jobs.

use super::harness::{DAY, HOUR, Harness, MINUTE, NODES, job};
use serde_json::json;

#[test]
fn missed_policy_applies_to_a_run_that_no_worker_can_start() {
    // Each tuple has the policy, the number of missed occurrences, and the number of runs that keep waiting.
    for (missed, reported, waiting) in [("skip", 3, 0), ("latest", 2, 1), ("all", 0, 3)] {
        let mut cluster = Harness::new(1);
        let work = json!({"program": "5", "labels": {"zone": "none"}});
        let schedule =
            json!({"cron": "0,5,10 0 1 * * *", "overlap": "allow", "missed": missed, "missed_after_s": 2});
        cluster.apply(&json!({"jobs": {"work": work}, "schedules": {"s": schedule}}));
        cluster.pass(HOUR);
        cluster.run(14_000);
        assert_eq!(
            cluster.schedule("s")["counts"],
            json!({"started": waiting, "skipped": 0, "missed": reported})
        );
        assert_eq!(cluster.call("GET", "runs?state=running")["runs"].as_array().map(Vec::len), Some(waiting));
    }
}

#[test]
fn job_of_a_silent_worker_moves_only_after_minutes() {
    let mut cluster = Harness::new(1);
    cluster.apply(&json!({"jobs": {"work": {"program": "3000000", "timeout_s": 4000}}}));
    let (id, worker) = cluster.start_job("work");
    for other in NODES.into_iter().filter(|node| *node != worker) {
        cluster.simulation.cut_link(other, worker, true);
    }
    cluster.run(5 * MINUTE + 10_000);
    assert_eq!(cluster.job(id).attempt, 1);
    cluster.run(20_000);
    assert_eq!(cluster.job(id).attempt, 2);
    assert_ne!(cluster.job(id).worker, Some(worker.0));
}

#[test]
fn job_that_can_run_nowhere_else_outlasts_any_partition() {
    let mut cluster = Harness::new(1);
    let labels = json!({"node": cluster.call("GET", "nodes")["nodes"][2]["id"]});
    cluster.apply(&json!({"jobs": {"work": {"program": "420000", "timeout_s": 4000, "labels": labels}}}));
    let (id, worker) = cluster.start_job("work");
    for other in NODES.into_iter().filter(|node| *node != worker) {
        cluster.simulation.cut_link(other, worker, true);
    }
    cluster.run(7 * MINUTE + 5000);
    cluster.settle();
    assert_eq!((cluster.job(id).state.name(), cluster.job(id).attempt), ("finished", 1));
}

#[test]
fn history_has_a_hundred_results_and_the_last_three_runs_outlive_the_ttl() {
    let mut cluster = Harness::with_nodes(1, &NODES[..1]);
    let file = json!({"jobs": {"work": job(5)}});
    cluster.apply(&file);
    for _ in 0..105 {
        cluster.call("POST", "run/work");
        cluster.settle();
    }
    cluster.outage_until(30 * DAY);
    cluster.run(11_000);
    let status = cluster.call("GET", "status?recent=200");
    assert_eq!(status["jobs"][0]["recent"].as_array().map(Vec::len), Some(100));
    assert_eq!(cluster.call("GET", "runs")["count"], 3);
    assert_eq!(cluster.call("GET", "find/work")["job"], status["jobs"][0]["recent"][0]["job"]);

    cluster.call("DELETE", "definitions/f");
    cluster.apply(&file);
    cluster.run(11_000);
    assert_eq!(cluster.call("GET", "status")["jobs"][0]["recent"], json!([]));
    assert_eq!(cluster.call("GET", "runs")["count"], 0);
}

#[test]
fn single_node_runs_jobs_on_a_full_disk_and_stores_them_when_there_is_space() {
    let mut cluster = Harness::with_nodes(1, &NODES[..1]);
    cluster.apply(&json!({"jobs": {"work": job(5)}, "schedules": {"s": {"cron": "0-9 0 1 * * *"}}}));
    cluster.run(2000);
    cluster.simulation.fill_disk(NODES[0]);
    assert_eq!(cluster.request("POST", "jobs", &json!({"program": "5", "at_most_once": true})).0, 503);
    cluster.pass(HOUR);
    cluster.run(10_000);
    assert_eq!(cluster.start_count(), 10);
    assert_eq!(cluster.request("POST", "run/work", &json!(null)).0, 503);
    assert!(cluster.call("GET", "status")["problems"].to_string().contains("is full"));

    cluster.settle();
    cluster.call("POST", "schedules/s/pause");
    cluster.outage_until(HOUR + MINUTE);
    assert_eq!(cluster.schedule("s")["counts"], json!({"started": 10, "skipped": 0, "missed": 0}));
    assert_eq!(cluster.started("s").len(), 10);
}

#[test]
fn occurrence_during_an_outage_is_a_problem_until_the_next_success() {
    let mut cluster = Harness::with_nodes(1, &NODES[..1]);
    cluster.apply(
        &json!({"jobs": {"work": job(5)}, "schedules": {"s": {"cron": "0 1 * * *", "missed": "skip"}}}),
    );
    cluster.outage_until(2 * HOUR);
    assert!(cluster.call("GET", "status")["problems"].to_string().contains("f:work missed its last run"));
    cluster.pass(DAY + HOUR);
    assert_eq!(cluster.call("GET", "status")["problems"], json!([]));
}

#[test]
fn series_of_overdue_runs_causes_few_notifications() {
    let mut cluster = Harness::with_nodes(1, &NODES[..1]);
    let work = json!({"program": "5", "labels": {"zone": "none"}, "env": {"MAILTO": "|invalid"}});
    let schedule = json!({"cron": "* 0 1 * * *", "overlap": "allow", "missed": "skip", "missed_after_s": 1});
    cluster.apply(&json!({"jobs": {"work": work}, "schedules": {"s": schedule}}));
    cluster.pass(HOUR);
    cluster.run(MINUTE + 5000);
    assert_eq!(cluster.schedule("s")["counts"]["missed"], 60);
    assert_eq!(cluster.call("GET", "webhook")["dropped"], 6);
}
