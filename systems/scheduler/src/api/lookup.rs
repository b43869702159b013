//! Finds the job and the run that a person means by a name, an ID, or the beginning of an ID.

use super::routes::{Answer, Call, TopicRoute};
use super::schedules::resolve;
use crate::job::{Job, JobId, JobState};
use crate::node::Node;
use crate::state_machine::{JobStore, Reply, Run};
use serde_json::json;

/// A name stands for the newest job or run. With `prefer=started` or `prefer=unfinished`, others count only if there is no such one.
pub(super) const ROUTES: &[TopicRoute] = &[TopicRoute::get("/api/v1/find/{text}", find).query(&["prefer"])];

/// A shorter prefix is more likely a mistyped name.
const PREFIX_DIGITS_MIN: usize = 4;

#[derive(Clone, Copy)]
enum Found<'a> {
    Job(&'a Job),
    Run(&'a Run),
}

fn find(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let (text, store) = (call.parameter("text"), node.store());
    let found = match by_name(text, store, &call.query().get("prefer").unwrap_or_default())? {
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

fn by_name<'a>(text: &str, store: &'a JobStore, prefer: &str) -> Result<Option<Found<'a>>, Reply> {
    let choose = |all: Vec<Found<'a>>| {
        let mut preferred = all.iter().filter(|found| match (prefer, found) {
            ("started", Found::Job(job)) => job.attempt > 0,
            ("started", Found::Run(run)) => store.has_started(run),
            ("unfinished", Found::Job(job)) => !job.state.is_final(),
            ("unfinished", Found::Run(run)) => store.is_run_active(run.id),
            _ => true,
        });
        let newest = preferred.next().or(all.first()).copied();
        match prefer == "unfinished" && preferred.next().is_some() {
            true => Err(Reply::error(
                409,
                format!("{text} has several unfinished runs: use an ID from `scheduler list`"),
            )),
            false => Ok(newest),
        }
    };
    if let Some((file, name)) = resolve(text, store, |file, name| file.jobs.contains_key(name))? {
        let full = Some(format!("{file}:{name}"));
        let jobs = store.named(name).filter(|job| store.defined_name(job) == full);
        let none = || {
            Reply::error(
                404,
                format!("{text} has not run yet, or its output has expired; see `scheduler status`"),
            )
        };
        return choose(jobs.map(Found::Job).collect())?.ok_or_else(none).map(Some);
    }
    let schedule = resolve(text, store, |file, name| file.schedules.contains_key(name))?;
    let name = schedule.map_or_else(|| text.to_owned(), |(file, name)| format!("{file}:{name}"));
    if let Some(run) =
        choose(store.newest_runs(None).filter(|run| run.name == name).map(Found::Run).collect())?
    {
        return Ok(Some(run));
    }
    let name = store.newest_named(text).and_then(|id| store.job(id)?.spec.option("name"));
    choose(name.into_iter().flat_map(|name| store.named(name)).map(Found::Job).collect())
}

fn by_prefix<'a>(text: &str, store: &'a JobStore) -> Result<Found<'a>, Reply> {
    let unknown = || {
        Reply::error(
            404,
            format!(
                "there is no job or run {text:?}; see `scheduler status`, `scheduler runs` or `scheduler list`"
            ),
        )
    };
    let bound =
        |digit: &str| JobId::parse(&[text, &digit.repeat(16_usize.checked_sub(text.len())?)].concat());
    let (first, last) =
        bound("0").zip(bound("f")).filter(|_| text.len() >= PREFIX_DIGITS_MIN).ok_or_else(unknown)?;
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
