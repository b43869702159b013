//! The overview for people: each defined job with its latest results and its next run, and everything that is wrong.

use super::routes::{Answer, Call, TopicRoute};
use super::schedules::resolve;
use crate::job::Job;
use crate::node::Node;
use crate::state_machine::records::{RECORDS_MAX, Record};
use crate::state_machine::secrets::DEFAULT_WEBHOOK;
use crate::state_machine::{JobStore, Reply, Schedule};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The route works without a majority, because that is when people need it most.
pub(super) const ROUTES: &[TopicRoute] = &[TopicRoute::get("/api/v1/status", status)
    .query(&["name", "search", "limit", "offset", "recent"])
    .local()];

/// The default and maximum number of jobs in a response.
const LIMIT: usize = 100;
const LIMIT_MAX: usize = 1000;

/// The default number of results of each job.
const RECENT: usize = 20;

/// At most this many jobs are listed as problems.
const PROBLEMS_MAX: usize = 20;

/// At most this many waiting jobs are examined.
const WAITING_MAX: usize = 10_000;

fn status(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let (node, store) = (&*node, node.store());
    let files = store.definitions().files.iter();
    let mut names: Vec<String> = files
        .flat_map(|(file, stored)| stored.contents.jobs.keys().map(move |job| format!("{file}:{job}")))
        .collect();
    let unfinished = store.waiting().take(WAITING_MAX).chain(store.with_workers());
    let unfinished: BTreeMap<String, &Job> =
        unfinished.filter_map(|job| Some((store.defined_name(store.array_or_self(job))?, job))).collect();
    let mut problems = node.problems(call.now);
    problems.extend(names.iter().filter_map(|name| problem(name, store)).take(PROBLEMS_MAX));
    if let Some(name) = call.query().get("name") {
        let missing =
            || Reply::error(404, format!("no job named {name:?} has been applied; see `scheduler status`"));
        let (file, job) =
            resolve(&name, store, |file, name| file.jobs.contains_key(name))?.ok_or_else(missing)?;
        names = vec![format!("{file}:{job}")];
    }
    if let Some(text) = call.query().get("search") {
        names.retain(|name| name.contains(&*text));
    }
    let recent = call.number("recent")?.unwrap_or(RECENT).min(RECORDS_MAX);
    let limit = call.number("limit")?.unwrap_or(LIMIT).min(LIMIT_MAX);
    let (soonest, reasons) = (soonest_schedules(store), node.waiting_reasons(call.now.at));
    let jobs = names.iter().skip(call.number("offset")?.unwrap_or(0)).take(limit).map(|name| {
        let schedule = soonest.get(name);
        let spec = schedule.map(|schedule| store.definitions().spec_of(schedule));
        let next =
            schedule.zip(spec).filter(|(schedule, _)| !schedule.is_paused).and_then(|(schedule, spec)| {
                let timetable = spec.timetable().ok()?;
                let at_ms = schedule.position.upcoming(&timetable, schedule.position.at_ms).next()?;
                Some((at_ms, timetable.format(at_ms)))
            });
        let (next_ms, next) = next.unzip();
        let current = unfinished.get(name);
        json!({
            "id": name,
            "cron": spec.map(|spec| &spec.cron),
            "paused": schedule.is_some_and(|schedule| schedule.is_paused),
            "next_ms": next_ms,
            "next": next,
            "now": current.map(|job| if job.state.is_with_worker() { "running" } else { "waiting" }),
            "waits": current.and_then(|job| reasons.of(job)),
            "recent": store.topics.records.of(name).take(recent).map(record).collect::<Value>(),
        })
    });
    let jobs: Value = jobs.collect();
    Ok(Answer::ok(
        json!({"jobs": jobs, "count": names.len(), "problems": problems, "notifies": notifies(store)}),
    ))
}

fn record(record: &Record) -> Value {
    let mut fields = json!(record);
    fields["job"] = record.job.to_string().into();
    fields["run"] = record.run.to_string().into();
    fields
}

fn problem(name: &str, store: &JobStore) -> Option<String> {
    let (file, job) = name.split_once(':')?;
    let options = store.definitions().contents(file).jobs[job].spec.options();
    if let Err(why) = store.topics.secrets.check(&options) {
        return Some(format!("{name} cannot run, because {why}"));
    }
    if !options.labels.is_empty() && !store.topics.workers.has_any_with(&options.labels) {
        return Some(format!(
            "{name} cannot run, because no node has {}",
            crate::job::labels::describe(&options.labels)
        ));
    }
    let failure = store.topics.records.failure(name)?;
    let verb = if failure.state == "missed" { "missed its last run" } else { "failed" };
    Some(format!("{name} {verb}: {}", failure.why.as_deref().unwrap_or_default()))
}

/// Returns, for each job, the schedule that runs it next.
fn soonest_schedules(store: &JobStore) -> BTreeMap<String, &Schedule> {
    let mut soonest = BTreeMap::new();
    for schedule in store.definitions().schedules.soonest_first() {
        for (job, _) in store.definitions().jobs_of(schedule) {
            soonest.entry(format!("{}:{job}", schedule.names().0)).or_insert(&**schedule);
        }
    }
    soonest
}

/// Whether any failure would be reported to anyone.
fn notifies(store: &JobStore) -> bool {
    store.topics.secrets.contains(DEFAULT_WEBHOOK)
        || store.definitions().files.values().any(|file| {
            let mut jobs = file.contents.jobs.values().map(|job| &job.spec);
            file.contents.schedules.values().any(|schedule| schedule.notify.is_some())
                || jobs.any(|job| {
                    job.variable("MAILTO").is_some_and(|to| !to.is_empty()) || job.options().notify.is_some()
                })
        })
}
