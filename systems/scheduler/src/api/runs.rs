//! The routes that list, show, cancel and retry runs. A *run* is a group of jobs that were started together and may depend on each other.

use super::listing::{self, Page};
use super::routes::{Answer, Call, TopicRoute};
use super::views;
use crate::job::JobId;
use crate::node::Node;
use crate::state_machine::{JobStore, Operation, Reply, Run, RunState};
use machine::Instant;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) const ROUTES: &[TopicRoute] = &[
    TopicRoute::get("/api/v1/runs", list).query(&["name", "state", "limit", "cursor"]),
    TopicRoute::get("/api/v1/runs/{id}", show),
    TopicRoute::post("/api/v1/runs/{id}/cancel", cancel).local(),
    TopicRoute::post("/api/v1/runs/{id}/retry", retry).local(),
];

fn list(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let store = node.store();
    let page = Page::of(call)?;
    let state = listing::state(call, &RunState::ALL.map(RunState::name))?;
    let name = listing::name_pattern(call)?;
    let wanted = store.newest_runs(page.from).filter(|run| {
        // The name of a schedule's run is `FILE:SCHEDULE`, and the pattern may match either half or the whole name.
        let mut names = run.name.split(':').chain([run.name.as_str()]);
        state.is_none_or(|state| run.state.name() == state)
            && name.as_ref().is_none_or(|pattern| names.any(|name| listing::matches(pattern, name)))
    });
    let (runs, next) = page.take(wanted.map(|run| ((run.started_index, run.id), run)), |_| 0);
    let runs: Vec<Value> = runs.into_iter().map(|run| summary(run, store)).collect();
    Ok(Answer::ok(json!({"runs": runs, "count": store.run_count(), "next": next})))
}

fn show(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let run = node.store().run(run_id(call)?).ok_or_else(Reply::no_such_run)?;
    Ok(Answer::ok(details(run, node, call.now.at)))
}

fn cancel(call: &Call, _: &mut Node) -> Result<Answer, Reply> {
    Ok(Answer::Propose(vec![Operation::CancelRun(run_id(call)?)]))
}

fn retry(call: &Call, _: &mut Node) -> Result<Answer, Reply> {
    Ok(Answer::Propose(vec![Operation::RetryRun(run_id(call)?)]))
}

fn run_id(call: &Call) -> Result<JobId, Reply> {
    JobId::parse(call.parameter("id")).ok_or_else(Reply::no_such_run)
}

pub(super) fn summary(run: &Run, store: &JobStore) -> Value {
    let mut states = BTreeMap::<&str, usize>::new();
    for job in store.jobs_of(run) {
        *states.entry(job.state_name()).or_default() += 1;
    }
    json!({
        "id": run.id.to_string(),
        "name": run.name,
        "state": run.state.name(),
        "started_ms": run.started_ms,
        "ended_ms": run.ended_ms,
        "count": run.jobs.len(),
        "states": states,
    })
}

/// Returns a run's summary together with its jobs and their dependencies.
pub(super) fn details(run: &Run, node: &Node, now: Instant) -> Value {
    let reasons = node.waiting_reasons(now);
    let jobs = node.store().jobs_of(run).map(|job| views::job_with_prerequisites(job, node, &reasons));
    let mut details = summary(run, node.store());
    details["jobs"] = jobs.collect();
    details
}
