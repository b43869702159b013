//! Overlapping runs, pauses, manual runs, and wrong clocks.

use super::harness::{DAY, EPOCH_MS, HOUR, Harness, MINUTE, NODES, job};
use serde_json::{Value, json};

fn cluster_with(schedule: &Value, takes_ms: u64) -> Harness {
    let mut cluster = Harness::new(1);
    cluster.apply(&json!({"jobs": {"work": job(takes_ms)}, "schedules": {"s": schedule}}));
    cluster
}

#[test]
fn overlap_policy_decides_about_occurrences_during_a_run() {
    // Each tuple has the policy and three expected counts: the runs that start without waiting, all runs that eventually start,
    // and the runs that are cancelled.
    for (overlap, at_once, started, cancelled) in
        [("skip", 1, 1, 0), ("allow", 3, 3, 0), ("queue", 1, 3, 0), ("replace", 3, 3, 2)]
    {
        let mut cluster = cluster_with(&json!({"cron": "0-2 0 1 * * *", "overlap": overlap}), 4000);
        cluster.pass(HOUR);
        cluster.run(2500);
        assert_eq!(cluster.start_count(), at_once, "{overlap}");
        cluster.run(11_000);
        assert_eq!(cluster.started("s"), [HOUR, HOUR + 1000, HOUR + 2000][..started], "{overlap}");
        let counts = json!({"started": started, "skipped": 3 - started, "missed": 0});
        assert_eq!(cluster.schedule("s")["counts"], counts, "{overlap}");
        let jobs = cluster.call("GET", "jobs?state=cancelled");
        assert_eq!(jobs["jobs"].as_array().map(Vec::len), Some(cancelled), "{overlap}");
    }
}

#[test]
fn catch_up_and_queue_are_bounded_and_the_rest_is_reported() {
    let mut cluster = cluster_with(&json!({"cron": "@hourly", "missed": "all", "overlap": "queue"}), 50_000);
    for hour in 150..154 {
        cluster.pass(hour * HOUR + MINUTE);
    }
    let shown = cluster.schedule("s");
    assert_eq!(shown["counts"], json!({"started": 1, "skipped": 2, "missed": 50}));
    assert_eq!(json!([shown["queued"], shown["history"][0]["count"]]), json!([100, 2]));
    assert_eq!(cluster.started("s"), [51 * HOUR]);
}

#[test]
fn paused_schedule_runs_only_on_request_and_does_not_catch_up() {
    let mut cluster = cluster_with(&json!({"cron": "@hourly", "missed": "all"}), 5);
    cluster.call("POST", "schedules/s/pause");
    cluster.outage_until(2 * HOUR + 5 * MINUTE);
    assert_eq!(cluster.schedule("s")["next"], Value::Null);
    let replies = [(); 2].map(|()| {
        let client = cluster.send("POST", "schedules/f:s/run", "Idempotency-Key: once\r\n", &Value::Null);
        cluster.response(client)
    });
    assert!(replies[0].0 == 201 && replies[0] == replies[1], "{replies:?}");
    cluster.settle();
    cluster.call("POST", "schedules/s/resume");
    assert_eq!(cluster.schedule("s")["next"], "2026-01-01T03:00:00+00:00");
    cluster.pass(3 * HOUR);
    assert_eq!(cluster.started("s")[1..], [3 * HOUR]);
    assert_eq!(cluster.schedule("s")["counts"], json!({"started": 2, "skipped": 0, "missed": 0}));
}

#[test]
fn schedules_and_timestamps_recover_after_all_clocks_were_a_year_ahead() {
    let mut cluster = cluster_with(&json!({"cron": "@daily"}), 5);
    for time in [DAY, 366 * DAY + HOUR, DAY + MINUTE, 2 * DAY] {
        cluster.pass(time);
    }
    let newest = cluster.node(cluster.leader()).store().newest().next().map(|job| job.accepted_ms as i64);
    assert_eq!(newest.map(|at_ms| (at_ms - EPOCH_MS) / DAY), Some(2));
    for day in 365..=367 {
        cluster.pass(day * DAY);
    }
    // The run of day 364 catches up on the days that the test skipped. The run of day 366 started while the clocks were ahead,
    // and does not start again.
    assert_eq!(cluster.started("s"), [1, 2, 364, 365, 366, 367].map(|day| day * DAY));
}

#[test]
fn retry_of_an_older_run_counts_as_an_overlap() {
    let mut cluster = cluster_with(&json!({"cron": "@hourly"}), 50_000);
    let [older, _] = [(); 2].map(|()| {
        let run = format!("runs/{}", cluster.call("POST", "run/s")["run"].as_str().unwrap_or_default());
        cluster.call("POST", &format!("{run}/cancel"));
        run
    });
    cluster.call("POST", &format!("{older}/retry"));
    cluster.pass(HOUR);
    assert_eq!(cluster.schedule("s")["counts"], json!({"started": 2, "skipped": 1, "missed": 0}));
}

#[test]
fn slow_clock_has_no_effect_after_another_node_has_failed() {
    let mut cluster = cluster_with(&json!({"cron": "@hourly"}), 5);
    cluster.set_clocks(HOUR - 10_000);
    let [slow, failed] = [1, 2].map(|offset| NODES[usize::from(cluster.leader().0 + offset) % 3]);
    cluster.simulation.move_wall(slow, -DAY * 1000);
    cluster.run(2000);
    cluster.simulation.kill(failed);
    cluster.run(12_000);
    assert_eq!(cluster.started("s"), [HOUR]);
}
