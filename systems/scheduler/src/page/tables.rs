//! Renders the tables of jobs and nodes.

use super::{escape, list, text};
use core::fmt::Write as _;
use serde_json::Value;
use std::collections::BTreeSet;
use web::client::percent_encode;

/// A table row shows at most this many bytes of a program or a result. The job's own page has the full text.
const TEXT_MAX: usize = 600;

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
            // A program usually reports its error at the end. Each stream gets its own space, so that neither can hide the other.
            let ends =
                ["stdout", "stderr"].map(|stream| end_of(text(result, stream).trim_end(), TEXT_MAX / 3));
            ends.iter()
                .filter(|end| !end.is_empty())
                .fold(format!("failed: {why}"), |text, end| text + "\n" + end)
        }
        state @ ("dead" | "cancelled" | "lost") => format!("{state}: {}", last()),
        // The demonstration's payloads are shown as executing until they have a result.
        "accepted" if !text(job, "key").starts_with("payload-") => "waiting".to_owned(),
        _ => "executing".to_owned(),
    }
}

fn end_of(text: &str, bytes: usize) -> String {
    let start = text.ceil_char_boundary(text.len().saturating_sub(bytes));
    format!("{}{}", if start > 0 { "… " } else { "" }, &text[start..])
}

/// Renders one row per job. The first column has the name and times, the second the state and a button, the third the
/// program, and the fourth the result.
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
            "running" if has_buttons => &format!("<pre class=\"live\" data-id=\"{}\"></pre>", job["attempt"]),
            _ => "",
        };
        let _ = write!(
            html,
            "<tr data-id=\"{id}\"><td class=\"job\">{}<a class=\"hash\" href=\"/jobs/{id}\">{id}</a>{}</td>\
             <td class=\"standing\"><span class=\"state {state}\">{label}</span>{}{}</td>\
             <td class=\"program\"><pre>{}</pre></td><td class=\"result\"><pre>{}</pre>{progress}{}\
             <small><a href=\"/jobs/{id}\">output and history</a></small></td></tr>",
            title(job),
            times(job),
            placement(job),
            if has_buttons { run_link(job) + &button(job, &id) } else { String::new() },
            shortened(text(job, "program")),
            shortened(&result_text(job)),
            file_links(job, &id),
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

pub(super) fn node_rows(all: &[Value], has_buttons: bool) -> String {
    let mut html = String::new();
    for node in all {
        let (id, address) = (escape(text(node, "id")), escape(text(node, "address")));
        let (role, state) = (escape(text(node, "role")), escape(text(node, "state")));
        let number = |name: &str| match &node[name] {
            Value::Null => "–".to_owned(),
            value => value.to_string(),
        };
        // The request is a switch, and a node that is only slow also counts as dead, so both buttons ask first.
        let (label, question) = match state.as_str() {
            "dead" | "unknown" => {
                ("Resume", "If it is only slow, it stops instead, and its running jobs will be killed.")
            }
            _ => ("Stop", "Its running jobs will be killed."),
        };
        let stop = match has_buttons {
            true => format!(
                "<form method=\"post\" action=\"/nodes/{id}/stop\" data-confirm=\"{label} {id}? {question}\">\
                 <button>{label}</button></form>"
            ),
            false => String::new(),
        };
        let _ = write!(
            html,
            "<tr data-id=\"{id}\"><td><a href=\"//{address}/\">{id}</a> <span class=\"role {role}\">{role}</span>\
             <small>{address}</small></td><td><span class=\"state {state}\">{state}</span><small>PID {}</small></td>\
             <td class=\"number\">{} %</td><td class=\"number\">{} %</td>\
             <td class=\"number\">{}</td><td><a href=\"//{address}/logging\">log</a> {stop}</td></tr>",
            number("pid"),
            number("cpu"),
            number("memory"),
            number("holds"),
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
