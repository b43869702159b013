//! The web pages. They are rendered from the API's JSON, so that the pages and the API always show the same data.
//!
//! All text is escaped, because programs and their output are untrusted.

mod log;
mod tables;

pub(crate) use log::LogPage;
pub(crate) use tables::result_text;

use serde_json::Value;
use web::Asset;

pub(crate) const HTML: &str = "text/html; charset=utf-8";

/// The page of one job. Its script takes the job's ID from the path.
pub(crate) const JOB_PAGE: &str = include_str!("page/job.html");

pub(crate) const ASSETS: &[Asset] = &[
    Asset::css("/scheduler.css", include_str!("page/scheduler.css")),
    Asset::js("/scheduler.js", include_str!("page/scheduler.js")),
    Asset::js("/client.js", include_str!("page/client.js")),
    Asset::js("/form.js", include_str!("page/form.js")),
    Asset::js("/graph.js", include_str!("page/graph.js")),
    Asset::js("/job.js", include_str!("page/job.js")),
    Asset::js("/output.js", include_str!("page/output.js")),
    Asset::js("/patch.js", include_str!("page/patch.js")),
    Asset::js("/jobs.js", include_str!("page/jobs.js")),
    Asset::js("/rows.js", include_str!("page/rows.js")),
    Asset::js("/runs.js", include_str!("page/runs.js")),
    Asset::js("/schedules.js", include_str!("page/schedules.js")),
    Asset::js("/status.js", include_str!("page/status.js")),
    Asset::js("/view.js", include_str!("page/view.js")),
];

/// The rows that have buttons.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Buttons {
    None,
    Jobs,
    JobsAndNodes,
}

pub(crate) fn node_page(name: &str, overview: &Value, summary: &str) -> String {
    let places = [
        ("name", &*escape(name)),
        ("jobs", &tables::job_rows(list(overview, "jobs"), false)),
        ("nodes", &tables::node_rows(list(overview, "nodes"), false)),
        ("summary", &escape(summary)),
        ("limits", &escape(&tables::memory_limit(list(overview, "nodes")))),
    ];
    fill(include_str!("page/node.html"), &places)
}

/// Renders the client page, on which users submit and manage jobs. `payload` is the id and the program of a job that was created and not
/// yet sent.
pub(crate) fn client_page(
    payload: Option<(&str, &str)>,
    jobs: &Value,
    nodes: &Value,
    summary: &str,
) -> String {
    let payload_html = payload.map(|(id, program)| {
        let program = escape(program);
        format!("<p>Payload <code>{id}</code> is ready to be sent:</p><pre class=\"payload\">{program}</pre>")
    });
    let places = [
        ("payload", &*payload_html.unwrap_or_default()),
        ("send", if payload.is_some() { "" } else { "disabled" }),
    ];
    front_page(Some(&fill(include_str!("page/demo.html"), &places)), jobs, nodes, summary)
}

/// Renders the page for a cluster's users. Only the front end has the demonstration, and can stop nodes.
pub(crate) fn front_page(demo: Option<&str>, jobs: &Value, nodes: &Value, summary: &str) -> String {
    let places = [
        ("demo", demo.unwrap_or_default()),
        ("jobs", &tables::job_rows(list(jobs, "jobs"), true)),
        ("nodes", &tables::node_rows(list(nodes, "nodes"), demo.is_some())),
        ("summary", &escape(summary)),
        ("limits", &escape(&tables::memory_limit(list(nodes, "nodes")))),
    ];
    fill(include_str!("page/client.html"), &places)
}

/// Renders a filtered list of jobs for the client page's script, in the format of an [`Update`].
pub(crate) fn filtered_jobs(jobs: &Value) -> Value {
    serde_json::json!({"jobs": tables::job_rows(list(jobs, "jobs"), true), "next": jobs["next"]})
}

/// The content that an open page's script inserts into the page.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Update {
    jobs: String,
    /// The cursor of the next page of jobs.
    next: Value,
    nodes: String,
    summary: String,
    limits: String,
}

impl Update {
    pub(crate) fn new(jobs: &Value, nodes: &Value, summary: &str, buttons: Buttons) -> Self {
        Self {
            jobs: tables::job_rows(list(jobs, "jobs"), buttons != Buttons::None),
            next: jobs["next"].clone(),
            nodes: tables::node_rows(list(nodes, "nodes"), buttons == Buttons::JobsAndNodes),
            summary: summary.to_owned(),
            limits: tables::memory_limit(list(nodes, "nodes")),
        }
    }

    pub(crate) fn has_same_jobs(&self, other: &Self) -> bool {
        self.jobs == other.jobs && self.next == other.next
    }

    /// Serializes the update for a page that currently shows `before`, if known. Updates are frequent, because the
    /// nodes' load changes constantly. The job rows are large, so they are omitted when they are unchanged.
    pub(crate) fn to_json(&self, before: Option<&Self>) -> String {
        let mut json =
            serde_json::json!({"nodes": self.nodes, "summary": self.summary, "limits": self.limits});
        if before.is_none_or(|before| !self.has_same_jobs(before)) {
            json["jobs"] = self.jobs.as_str().into();
            json["next"] = self.next.clone();
        }
        json.to_string()
    }
}

fn list<'v>(value: &'v Value, name: &str) -> &'v [Value] {
    value[name].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value[name].as_str().unwrap_or("")
}

fn escape(text: &str) -> String {
    html_escape::encode_quoted_attribute(text).into_owned()
}

/// Replaces the `<!--name-->` placeholders of a template with HTML.
fn fill(template: &str, places: &[(&str, &str)]) -> String {
    places
        .iter()
        .fold(template.to_owned(), |page, (name, html)| page.replace(&format!("<!--{name}-->"), html))
}
