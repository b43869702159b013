//! Renders the tables of jobs, nodes and crash test results.

use super::{escape, list, text};
use core::fmt::Write as _;
use serde_json::Value;
use std::collections::BTreeSet;
use web::client::percent_encode;

/// A table row shows at most this many bytes of a program or a result. The job's own page has the full text.
const TEXT_MAX: usize = 600;

/// The results of the last crash test with real processes, written by `tests/scheduler/test_kills.py`.
const CRASHES: &str = include_str!("crashes.json");

/// Returns the text of the result column, which is `executing` until the job has ended.
pub(crate) fn result_text(job: &Value) -> String {
    let last = || list(job, "history").last().map_or("", |event| text(event, "why"));
    let result = &job["result"];
    match text(job, "state") {
        "skipped" => format!("skipped: {}", job["why"].as_str().unwrap_or_else(last)),
        _ if job["array"].is_object() => format!("array {}", text(&job["array"], "indexes")),
        "finished" => text(result, "stdout").trim_end().to_owned(),
        "failed" => {
            let why = result["why"]
                .as_str()
                .map_or_else(|| format!("exit status {}", result["exit"]), str::to_owned);
            // Show the end of the output, where a program usually reports its error.
            let printed = [text(result, "stdout"), text(result, "stderr")].concat();
            let start = printed.ceil_char_boundary(printed.len().saturating_sub(TEXT_MAX / 2));
            format!("failed: {why}\n{}{}", if start > 0 { "… " } else { "" }, &printed[start..])
        }
        state @ ("dead" | "cancelled" | "lost") => format!("{state}: {}", last()),
        // The demonstration's payloads are shown as executing until they have a result.
        "accepted" if !text(job, "key").starts_with("payload-") => "waiting".to_owned(),
        _ => "executing".to_owned(),
    }
}

/// Renders one row per job. The first column has the name and times, the second the state and a button, the third the
/// program, and the fourth the result and history.
pub(super) fn job_rows(all: &[Value], has_buttons: bool) -> String {
    let mut html = String::new();
    for job in all {
        let id = escape(text(job, "id"));
        let state = escape(text(job, "state"));
        let label = if state == "accepted" { "waiting" } else { &state };
        let progress = match state.as_str() {
            _ if job["array"].is_object() => &element_counts(job, &id, has_buttons),
            "sending" | "accepted" | "assigned" => "<small>once a worker starts it</small>",
            // `has_buttons` is set for the client page, on which users submit jobs. Only that page can show live output, because only its
            // server forwards requests to the node that has the output.
            "running" if has_buttons => "<pre class=\"live\"></pre>",
            _ => "",
        };
        let _ = write!(
            html,
            "<tr data-id=\"{id}\"><td class=\"job\">{}<a class=\"hash\" href=\"/api/v1/jobs/{id}\">{id}</a>{}</td>\
             <td class=\"standing\"><span class=\"state {state}\">{label}</span>{}{}</td>\
             <td class=\"program\"><pre>{}</pre></td><td class=\"result\"><pre>{}</pre>{progress}{}{}</td></tr>",
            title(job),
            times(job),
            placement(job),
            if has_buttons { run_link(job) + &button(job, &id) } else { String::new() },
            shortened(text(job, "program")),
            shortened(&result_text(job)),
            file_links(job, &id),
            history(job, &id),
        );
    }
    html
}

/// Renders a job's name, and its index if it is an element of an array.
fn title(job: &Value) -> String {
    let index = job["index"].as_u64().map(|index| format!("[{index}]")).unwrap_or_default();
    format!("<b>{}{index}</b>", escape(text(job, "name")))
}

fn run_link(job: &Value) -> String {
    let link = |run| format!("<small><a href=\"?run={}\">show its run</a></small>", escape(run));
    job["run"].as_str().map(link).unwrap_or_default()
}

/// Renders the number of an array's elements in each state. With `has_links`, each number links to those elements.
fn element_counts(job: &Value, id: &str, has_links: bool) -> String {
    let mut html = String::new();
    for (state, count) in job["array"]["states"].as_object().into_iter().flatten() {
        let state = escape(state);
        let href = if has_links { format!(" href=\"?array={id}&amp;state={state}\"") } else { String::new() };
        let _ = write!(html, "<a class=\"state {state}\"{href}>{count} {state}</a><br>");
    }
    html
}

fn file_links(job: &Value, id: &str) -> String {
    let link = |path: &str| {
        let target = path.split('/').map(percent_encode).collect::<Vec<_>>().join("/");
        format!("<a download href=\"/api/v1/jobs/{id}/files/{target}\">{}</a>", escape(path))
    };
    let links: Vec<String> =
        list(&job["files"], "paths").iter().filter_map(Value::as_str).map(link).collect();
    if links.is_empty() {
        String::new()
    } else {
        format!("<p class=\"files\">Files: {}</p>", links.join(", "))
    }
}

/// Renders when a job was accepted, and how long its program ran or has been running.
fn times(job: &Value) -> String {
    let mut html = String::new();
    if let Some(at) = job["accepted_at"].as_u64() {
        let at = wire::http::timestamp(at);
        let _ = write!(html, "<small><time datetime=\"{at}\">{at}</time></small>");
    }
    match (job["took_ms"].as_u64(), job["started_at"].as_u64()) {
        (Some(took_ms), _) => {
            let _ = write!(html, "<small>ran {:.1} s</small>", took_ms as f64 / 1000.0);
        }
        (None, Some(since)) if text(job, "state") == "running" => {
            let _ = write!(html, "<small data-since=\"{since}\"></small>");
        }
        (None, _) => {}
    }
    html
}

/// Renders a job's worker, its attempt number, and the reason why it is waiting.
fn placement(job: &Value) -> String {
    let mut html = String::new();
    if let Some(worker) = job["worker"].as_str() {
        let _ = write!(html, "<small>on {}</small>", escape(worker));
    }
    if let Some(attempt @ 2..) = job["attempt"].as_u64() {
        let _ = write!(html, "<small>attempt {attempt}</small>");
    }
    if let Some(why) = job["waits"].as_str() {
        let _ = write!(html, "<small class=\"warn\">{}</small>", escape(why));
    }
    html
}

/// Describes how the workers among these nodes enforce memory limits.
pub(super) fn memory_limit(nodes: &[Value]) -> String {
    let runs_jobs = |node: &&Value| text(node, "role") != "log";
    let limits: BTreeSet<&str> =
        nodes.iter().filter(runs_jobs).filter_map(|node| node["memory_limit"].as_str()).collect();
    match limits.into_iter().collect::<Vec<_>>()[..] {
        [] => String::new(),
        ["watched"] => {
            "Memory limits: enforced by polling, because cgroup v2 is not delegated. A job that exceeds its limit is killed."
                .to_owned()
        }
        [one] => format!("Memory limits: {one}."),
        [..] => "Memory limits: cgroup v2 on some nodes, polling on others.".to_owned(),
    }
}

fn button(job: &Value, id: &str) -> String {
    let may_start = job["at_most_once"] != true || job["attempt"] == 0;
    let action = match text(job, "state") {
        "accepted" | "assigned" | "running" => "cancel",
        "failed" | "dead" | "cancelled" if may_start => "retry",
        _ => return String::new(),
    };
    format!("<form method=\"post\" action=\"/jobs/{id}/{action}\"><button>{action}</button></form>")
}

fn history(job: &Value, id: &str) -> String {
    let events = list(job, "history");
    let began = events.first().and_then(|event| event["at"].as_u64()).unwrap_or_default();
    let mut html = format!("<details id=\"t-{id}\"><summary>history ({})</summary><ol>", events.len());
    for event in events {
        let after = event["at"].as_u64().unwrap_or_default().saturating_sub(began);
        let worker = event["worker"].as_str().map(|name| format!(" on {}", escape(name))).unwrap_or_default();
        let _ = write!(
            html,
            "<li><b>{}</b> <small>log entry {}, +{after} ms, attempt {}{worker}</small><br>{}</li>",
            escape(text(event, "what")),
            event["index"],
            event["attempt"],
            escape(text(event, "why")),
        );
    }
    for late in list(job, "late") {
        let shown = shortened(text(&late["result"], "stdout"));
        let _ = write!(html, "<li><b>late</b> attempt {}: <code>{shown}</code></li>", late["attempt"]);
    }
    html + "</ol></details>"
}

pub(super) fn node_rows(all: &[Value], has_buttons: bool) -> String {
    let mut html = String::new();
    for node in all {
        let (id, address) = (escape(text(node, "id")), escape(text(node, "address")));
        let (role, state) = (escape(text(node, "role")), escape(text(node, "state")));
        let number = |name: &str| match &node[name] {
            Value::Null => "–".to_owned(),
            value => value.to_string(),
        };
        let question = match state.as_str() {
            "dead" | "unknown" => String::new(),
            _ => format!(" data-confirm=\"Stop {id}? Its running jobs will be killed.\""),
        };
        let stop = match has_buttons {
            true => format!(
                "<form method=\"post\" action=\"/nodes/{id}/stop\"{question}><button>stop / resume</button></form>"
            ),
            false => String::new(),
        };
        let _ = write!(
            html,
            "<tr><td>{id}</td><td><a href=\"//{address}/\">{address}</a></td>\
             <td><span class=\"role {role}\">{role}</span></td><td><span class=\"state {state}\">{state}</span></td>\
             <td class=\"number\">{}</td><td class=\"number\">{} %</td><td class=\"number\">{} %</td>\
             <td class=\"number\">{}</td><td class=\"number\">{}</td>\
             <td><a href=\"//{address}/logging\">log</a> {stop}</td></tr>",
            number("pid"),
            number("cpu"),
            number("memory"),
            number("holds"),
            number("applied"),
        );
    }
    html
}

pub(super) fn crash_rows() -> String {
    let all: Vec<Value> =
        serde_json::from_str(CRASHES).expect("a unit test checks that crashes.json is valid");
    let mut html = String::new();
    for row in &all {
        let has_held = row["held"] == row["rounds"];
        let _ = write!(
            html,
            "<tr><td>{}</td><td>{}</td><td class=\"number\"><span class=\"state {}\">{} of {}</span></td>\
             <td>{} <small>{}</small></td></tr>",
            escape(text(row, "who")),
            escape(text(row, "what")),
            if has_held { "finished" } else { "failed" },
            row["held"],
            row["rounds"],
            escape(text(row, "date")),
            escape(text(row, "commit")),
        );
    }
    html
}

fn shortened(text: &str) -> String {
    let end = text.floor_char_boundary(TEXT_MAX);
    let more = if end < text.len() { " …" } else { "" };
    escape(&text[..end]) + more
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crash_point::CrashPoint;
    use serde_json::json;

    #[test]
    fn html_in_a_job_is_shown_as_text() {
        let job =
            json!({"id": "<b>", "state": "finished", "program": "<script>", "result": {"stdout": "\"&<i>"}});
        let html = job_rows(&[job], true);
        assert!(!html.contains("<script>") && !html.contains("<i>") && !html.contains("<b>\""), "{html}");
        assert!(html.contains("&lt;script&gt;") && html.contains("&quot;&amp;&lt;i&gt;"), "{html}");
    }

    #[test]
    fn row_shows_the_job_name_times_and_waiting_reason() {
        let waits =
            json!({"id": "1", "state": "accepted", "name": "a&b", "accepted_at": 0, "waits": "no room"});
        let html = job_rows(&[waits], true);
        for part in ["<b>a&amp;b</b>", "1970-01-01T00:00:00.000Z", "no room", "/jobs/1/cancel"] {
            assert!(html.contains(part), "{part}: {html}");
        }
        let runs = json!({"id": "1", "state": "running", "started_at": 5, "worker": "node-1", "attempt": 2});
        let html = job_rows(std::slice::from_ref(&runs), true);
        for part in ["data-since=\"5\"", "on node-1", "attempt 2", "class=\"live\""] {
            assert!(html.contains(part), "{part}: {html}");
        }
        assert!(
            !job_rows(&[runs], false).contains("class=\"live\""),
            "a node's page should not show live output"
        );
    }

    #[test]
    fn the_memory_limit_is_named() {
        let node = |role: &str, limit: &str| json!({"role": role, "memory_limit": limit});
        let nodes = [node("leader", "cgroup v2"), node("log", "watched"), node("worker", "cgroup v2")];
        assert_eq!(memory_limit(&nodes), "Memory limits: cgroup v2.");
        assert!(memory_limit(&[node("worker", "watched")]).contains("is killed"));
        assert!(
            memory_limit(&[node("worker", "watched"), node("leader", "cgroup v2")]).contains("some nodes")
        );
        assert_eq!(memory_limit(&[]), "");
    }

    #[test]
    fn crash_table_covers_every_point_and_every_round_passed() {
        let all: Vec<Value> = serde_json::from_str(CRASHES).expect("crashes.json should be a list");
        for point in CrashPoint::ALL {
            let is_known = all.iter().any(|row| row["name"] == point.name());
            assert!(is_known, "the crash table has no row for {}", point.name());
        }
        for row in &all {
            assert!(row["rounds"].as_u64() > Some(0) && row["held"] == row["rounds"], "{row}");
        }
        assert_eq!(crash_rows().matches("<tr>").count(), all.len());
    }

    #[test]
    fn payload_is_shown_as_executing_until_it_ends() {
        #[track_caller]
        fn check(job: Value, expected: &str) {
            assert_eq!(result_text(&job), expected);
        }
        for state in ["accepted", "assigned", "running"] {
            check(json!({"state": state, "key": "payload-1"}), "executing");
            let row = job_rows(&[json!({"state": state})], true);
            assert_eq!(row.contains("once a worker starts it"), state != "running", "{row}");
        }
        check(json!({"state": "accepted"}), "waiting");
        check(json!({"state": "finished", "result": {"stdout": "42\n"}}), "42");
        check(json!({"state": "failed", "result": {"exit": 3, "stderr": "no"}}), "failed: exit status 3\nno");
        check(json!({"state": "dead", "history": [{"why": "x"}, {"why": "five"}]}), "dead: five");
        let long = json!({"state": "failed", "result": {"exit": 1, "stdout": "ü\n".repeat(999), "stderr": "no disk"}});
        assert!(job_rows(&[long], true).contains("ü\nno disk</pre>"));
    }
}
