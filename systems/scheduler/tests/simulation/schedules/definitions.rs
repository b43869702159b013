//! Applying, comparing and deleting definition files, which declare named jobs and their schedules.

use super::harness::{HOUR, Harness, NODES, job};
use serde_json::{Value, json};

fn after(names: &[&str]) -> Value {
    json!({"program": "5", "after": names})
}

#[test]
fn apply_lists_its_changes_and_keeps_the_state_of_schedules() {
    let mut cluster = Harness::new(1);
    let mut file = json!({
        "jobs": {"a": job(5)},
        "schedules": {"s": {"cron": "@hourly"}, "paused": {"cron": "@hourly"}, "old": {"cron": "@daily"}},
    });
    cluster.apply(&file);
    cluster.call("POST", "schedules/paused/pause");
    cluster.pass(HOUR);
    let before = cluster.call("GET", "schedules");
    let stored = cluster.call("GET", "definitions/f");
    for same in [&file, &stored] {
        assert_eq!(
            cluster.apply(same),
            json!({"name": "f", "dry_run": false, "changes": [], "unchanged": 4})
        );
    }
    file["jobs"]["a"]["cpu"] = 2.into();
    file["schedules"] = json!({"s": {"cron": "0,30 * * * *"}, "paused": {"cron": "@hourly"}});
    let changes = json!([
        {"kind": "job", "name": "a", "action": "change", "fields": ["cpu"]},
        {"kind": "schedule", "name": "s", "action": "change", "fields": ["cron"]},
        {"kind": "schedule", "name": "old", "action": "remove", "fields": []},
    ]);
    assert_eq!(cluster.request("PUT", "definitions/f?dry_run=1", &file).1["changes"], changes);
    assert_eq!(cluster.request("DELETE", "definitions/f?dryrun=1", &Value::Null).0, 400);
    cluster.call("DELETE", "definitions/f?dry_run=1");
    assert_eq!(cluster.call("GET", "schedules"), before);
    assert_eq!(cluster.apply(&file)["changes"], changes);
    cluster.pass(HOUR + HOUR / 2);
    cluster.call("DELETE", "definitions/f");
    cluster.pass(2 * HOUR);
    assert_eq!((cluster.started("s"), cluster.start_count()), (vec![HOUR, HOUR + HOUR / 2], 2));
    assert_eq!(cluster.call("GET", "definitions"), json!({"definitions": []}));
}

#[test]
fn invalid_file_is_refused_with_the_names_involved() {
    let mut cluster = Harness::new(1);
    let with = |schedule: Value| json!({"jobs": {"a": job(5)}, "schedules": {"s": schedule}});
    for (file, expected) in [
        (json!({"jobs": {"a": after(&["b"]), "b": after(&["c"]), "c": after(&["b"])}}), "b after c after b"),
        (json!({"jobs": {"a": after(&["x"])}}), "\"x\""),
        (json!({"jobs": {"a b": job(5)}}), "\"a b\""),
        (json!({"jobs": {"a": {"progam": ""}}}), "job \"a\": "),
        (json!({"job": {}}), "unknown field `job`"),
        (json!([]), "JSON object"),
        (with(json!({"cron": "@daily", "jobs": ["x"]})), "schedule \"s\": there is no job \"x\""),
        (with(json!({"cron": "@daily", "jobs": []})), "no jobs"),
        (with(json!({"cron": "@daily", "overlap": "wait"})), "`queue`"),
        (with(json!({"cron": "0 0 31 2 *"})), "never matches"),
    ] {
        let (status, body) = cluster.request("PUT", "definitions/f", &file);
        assert!(status == 400 && body["error"].as_str().is_some_and(|why| why.contains(expected)), "{body}");
    }
}

#[test]
fn run_includes_prerequisites_and_optionally_dependents() {
    let mut cluster = Harness::new(1);
    let file = json!({
        "jobs": {"a": job(5), "b": job(5), "c": after(&["a", "b"]), "d": after(&["b"])},
        "schedules": {"s": {"cron": "@daily", "jobs": ["a"], "dependents": true}},
    });
    cluster.apply(&file);
    for (name, jobs) in [("s", 3), ("d", 2), ("f:a", 1), ("f", 4)] {
        let before = cluster.start_count();
        cluster.call("POST", &format!("run/{name}"));
        cluster.settle();
        assert_eq!(cluster.start_count() - before, jobs, "{name}");
    }
    assert_eq!(cluster.request("POST", "run/x", &Value::Null).0, 404);
    cluster.request("PUT", "definitions/g", &file);
    let (status, body) = cluster.request("POST", "run/s", &Value::Null);
    assert!(status == 409 && body.to_string().contains("f:s, g:s"), "{body}");
}

#[test]
fn file_of_several_entries_is_replaced_atomically() {
    let mut cluster = Harness::new(1);
    let mut large = json!({});
    for number in 0..8 {
        large["jobs"][format!("j{number}")] = json!({"program": "5", "stdin": "x".repeat(140_000)});
    }
    cluster.apply(&json!({"jobs": {"a": job(5)}}));
    let begin = |cluster: &mut Harness| {
        let applied = |cluster: &Harness| cluster.node(NODES[0]).store().applied();
        let before = applied(cluster);
        let client = cluster.send("PUT", "definitions/f", "", &large);
        while applied(cluster) < before + 2 && !cluster.simulation.is_closed(client) {
            cluster.simulation.step();
        }
        client
    };
    begin(&mut cluster);
    cluster.outage_until(HOUR);
    assert_eq!(cluster.call("GET", "definitions")["definitions"][0]["jobs"], 1);
    let client = begin(&mut cluster);
    cluster.simulation.kill(cluster.leader());
    assert_eq!(cluster.response(client).0, 200);
    cluster.settle();
    assert_eq!(cluster.call("GET", "definitions/f")["jobs"], large["jobs"]);
}
