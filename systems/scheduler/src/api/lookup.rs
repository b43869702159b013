//! Finds the job and the run that a person means by a name, an ID, or the beginning of an ID.

use super::routes::{Answer, Call, TopicRoute};
use super::schedules::resolve;
use crate::job::{Job, JobId, JobState};
use crate::node::Node;
use crate::state_machine::{JobStore, Reply, Run};
use serde_json::json;

/// With `started`, a name stands for the newest job that has started, instead of the newest job.
pub(super) const ROUTES: &[TopicRoute] = &[TopicRoute::get("/api/v1/find/{text}", find).query(&["started"])];

enum Found<'a> {
    Job(&'a Job),
    Run(&'a Run),
}

fn find(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let (text, store) = (call.parameter("text"), node.store());
    let found = match by_name(text, store, call.query().get("started").is_some())? {
        Some(found) => found,
        None => by_prefix(text, store)?,
    };
    let (job, run) = match found {
        Found::Job(job) => (Some(job), store.array_or_self(job).run()),
        Found::Run(run) => {
            (store.jobs_of(run).max_by_key(|job| (relevance(job), job.attempt > 0)), Some(run.id))
        }
    };
    Ok(Answer::ok(json!({
        "job": job.map(|job| job.id.to_string()),
        "run": run.map(|run| run.to_string()),
        "is_run": matches!(found, Found::Run(_)),
    })))
}

/// A run stands for its failed job, or else for its running job, or else for its last job.
fn relevance(job: &Job) -> u8 {
    match job.state {
        JobState::Failed | JobState::Dead | JobState::Lost => 2,
        JobState::Assigned | JobState::Running => 1,
        JobState::Accepted | JobState::Finished | JobState::Cancelled => 0,
    }
}

fn by_name<'a>(text: &str, store: &'a JobStore, must_have_started: bool) -> Result<Option<Found<'a>>, Reply> {
    if let Some((file, name)) = resolve(text, store, |file, name| file.jobs.contains_key(name))? {
        let full = Some(format!("{file}:{name}"));
        let mut jobs = store.named(name).filter(|job| store.defined_name(job) == full).peekable();
        let newest = jobs.peek().copied();
        let job = jobs.find(|job| must_have_started && job.attempt > 0).or(newest);
        let job = job.ok_or_else(|| {
            Reply::error(404, format!("no run of {text} is stored; see `scheduler status`"))
        })?;
        return Ok(Some(Found::Job(job)));
    }
    let schedule = resolve(text, store, |file, name| file.schedules.contains_key(name))?;
    let name = schedule.map_or_else(|| text.to_owned(), |(file, name)| format!("{file}:{name}"));
    let mut runs = store.newest_runs(None).filter(|run| run.name == name);
    let run = runs.find(|run| !must_have_started || store.has_started(run));
    Ok(run.map(Found::Run).or_else(|| store.job(store.newest_named(text)?).map(Found::Job)))
}

fn by_prefix<'a>(text: &str, store: &'a JobStore) -> Result<Found<'a>, Reply> {
    let unknown = || {
        Reply::error(
            404,
            format!("there is no job or run {text:?}; see `scheduler status` or `scheduler list`"),
        )
    };
    let bound =
        |digit: &str| JobId::parse(&[text, &digit.repeat(16_usize.checked_sub(text.len())?)].concat());
    let (first, last) = bound("0").zip(bound("f")).ok_or_else(unknown)?;
    let jobs = store.jobs_between(first..=last).map(Found::Job);
    let mut found = jobs.chain(store.runs_between(first..=last).map(Found::Run));
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (Some(_), Some(_)) => {
            Err(Reply::error(409, format!("several IDs begin with {text}: give more digits")))
        }
        (None, _) => Err(unknown()),
    }
}
