//! The routes that show, pause and resume schedules, and that start stored jobs on demand. The jobs that start together form a *run*.

use super::routes::{Answer, Call, TopicRoute};
use crate::node::Node;
use crate::schedule::{Occurrence, OverlapPolicy, Timetable};
use crate::state_machine::{
    DefinitionChange, DefinitionFile, JobStore, Operation, Reply, Run, RunState, Schedule,
};
use serde_json::{Value, json};

/// By default, a list has up to `LIST` schedules, and a schedule's details have `UPCOMING` future start times. A request can raise either
/// number up to `LIST_MAX`.
const LIST: usize = 100;
const UPCOMING: usize = 5;
const LIST_MAX: usize = 1000;

/// The error for an ambiguous name lists at most this many candidates.
const CANDIDATES_MAX: usize = 10;

pub(super) const ROUTES: &[TopicRoute] = &[
    TopicRoute::get("/api/v1/schedules", list)
        .query(&["limit", "offset", "file", "search", "state", "order"]),
    TopicRoute::get("/api/v1/schedules/{name}", show).query(&["next"]),
    TopicRoute::post("/api/v1/schedules/{name}/pause", |call, node| set_paused(call, node, true)),
    TopicRoute::post("/api/v1/schedules/{name}/resume", |call, node| set_paused(call, node, false)),
    TopicRoute::post("/api/v1/schedules/{name}/run", run_schedule).query(&["queue"]),
    TopicRoute::post("/api/v1/run/{name}", run).query(&["queue"]),
];

fn list(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let store = node.store();
    let schedules = &store.definitions().schedules;
    let query = call.query();
    let mut found: Vec<_> = match query.get("order").as_deref() {
        None | Some("name") => schedules.by_name().collect(),
        Some("next") => schedules.soonest_first().collect(),
        Some(other) => return Err(Reply::error(400, format!("order={other} is not one of name, next"))),
    };
    match query.get("state").as_deref() {
        None => {}
        Some("active") => found.retain(|schedule| !schedule.is_paused),
        Some("paused") => found.retain(|schedule| schedule.is_paused),
        Some("failed") => found.retain(|schedule| last_state(schedule, store) == Some("failed")),
        Some(other) => {
            return Err(Reply::error(400, format!("state={other} is not one of active, paused, failed")));
        }
    }
    if let Some(file) = query.get("file") {
        found.retain(|schedule| schedule.names().0 == file);
    }
    if let Some(text) = query.get("search") {
        found.retain(|schedule| schedule.id.contains(&*text));
    }
    let limit = call.number("limit")?.unwrap_or(LIST).min(LIST_MAX);
    let page = found.iter().skip(call.number("offset")?.unwrap_or(0)).take(limit);
    let page = page.map(|schedule| summary(schedule, store)).collect::<Result<Value, _>>()?;
    Ok(Answer::ok(json!({"schedules": page, "count": found.len()})))
}

fn show(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let store = node.store();
    let schedule = named_schedule(call, store)?;
    let timetable = timetable(schedule, store)?;
    let count = call.number("next")?.unwrap_or(UPCOMING).min(LIST_MAX);
    let history = schedule.history.events.iter().rev().map(|event| {
        json!({
            "what": event.what,
            "time": timetable.format(event.times.first_ms),
            "first_ms": event.times.first_ms,
            "last_ms": event.times.last_ms,
            "count": event.times.count,
            "run": event.run.map(|run| run.to_string()),
            "why": event.why,
        })
    });
    let mut details = summary(schedule, store)?;
    details["upcoming"] =
        upcoming(schedule, &timetable).take(count).map(|at_ms| timetable.format(at_ms)).collect();
    details["history"] = history.collect();
    Ok(Answer::ok(details))
}

fn summary(schedule: &Schedule, store: &JobStore) -> Result<Value, Reply> {
    let (file, name) = schedule.names();
    let spec = store.definitions().spec_of(schedule);
    let timetable = timetable(schedule, store)?;
    let next_ms = upcoming(schedule, &timetable).next();
    Ok(json!({
        "id": schedule.id,
        "file": file,
        "name": name,
        "cron": spec.cron,
        "timezone": spec.timezone,
        "jobs": spec.jobs,
        "dependents": spec.dependents,
        "overlap": spec.overlap,
        "missed": spec.missed,
        "missed_after_s": spec.missed_after_s,
        "warn_after_s": spec.warn_after_s,
        "paused": schedule.is_paused,
        "next_ms": next_ms,
        "next": next_ms.map(|at_ms| timetable.format(at_ms)),
        "queued": schedule.queue.len(),
        "last_run": schedule.history.last_run().map(|run| run.to_string()),
        "last_state": last_state(schedule, store),
        "counts": schedule.history.counts,
    }))
}

fn upcoming(schedule: &Schedule, timetable: &Timetable) -> impl Iterator<Item = u64> {
    schedule.position.upcoming(timetable, schedule.position.at_ms).take_while(|_| !schedule.is_paused)
}

fn last_state<'a>(schedule: &'a Schedule, store: &JobStore) -> Option<&'a str> {
    let stored = store.run(schedule.history.last_run()?);
    match (stored.map(|run| run.state), schedule.last_outcome.as_deref()) {
        (Some(RunState::Cancelled), Some("missed")) => Some("missed"),
        (Some(RunState::Running), _) if stored.is_some_and(|run| store.is_overdue(run)) => Some("waiting"),
        (state, outcome) => state.map(RunState::name).or(outcome),
    }
}

fn timetable(schedule: &Schedule, store: &JobStore) -> Result<Timetable, Reply> {
    let timetable = store.definitions().spec_of(schedule).timetable();
    timetable.map_err(|why| {
        Reply::error(503, format!("this node cannot read the schedule {}: {why}", schedule.id))
    })
}

fn set_paused(call: &Call, node: &Node, is_paused: bool) -> Result<Answer, Reply> {
    let id = named_schedule(call, node.store())?.id.to_string();
    Ok(propose(DefinitionChange::SetPaused { id, is_paused }))
}

fn run_schedule(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let key = call.key.clone().unwrap_or_else(|| node.new_key());
    let schedule = named_schedule(call, node.store())?;
    let at_ms = node.cluster_time_ms(call.now);
    let now = Occurrence { at_ms, time: timetable(schedule, node.store())?.format(at_ms) };
    let store = node.store();
    refuse_overlap(call, store, &key, [schedule])?;
    let replaces = store.definitions().spec_of(schedule).overlap == OverlapPolicy::Replace
        && store.run(Run::id_of(&key)).is_none();
    let cancellations = store.active_runs(schedule).filter(|_| replaces).map(Operation::CancelRun);
    let start =
        Operation::Definitions(DefinitionChange::RunSchedule { key, id: schedule.id.to_string(), now });
    Ok(Answer::Propose(cancellations.chain([start]).collect()))
}

/// Refuses a new manual run while one of these schedules would skip an occurrence. With `queue=true`, with the other policies, or if two
/// requests race, the leader makes the run wait.
fn refuse_overlap<'a>(
    call: &Call,
    store: &JobStore,
    key: &str,
    schedules: impl IntoIterator<Item = &'a Schedule>,
) -> Result<(), Reply> {
    if call.query().get("queue").is_some_and(|value| value == "true") {
        return Ok(());
    }
    let mut skipping =
        schedules.into_iter().filter(|each| store.definitions().spec_of(each).overlap == OverlapPolicy::Skip);
    match skipping.find_map(|each| Some((&each.id, store.active_runs(each).next()?))) {
        Some((name, run)) if store.run(Run::id_of(key)).is_none() => Err(Reply::error(
            409,
            format!(
                "the run {run} of {name} has not ended, and the schedule has overlap = \"skip\"; cancel that run, or pass --wait to start after it"
            ),
        )),
        _ => Ok(()),
    }
}

/// Starts a run. The name is looked up first as a schedule, then as a job, and then as a file of definitions.
fn run(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let name = call.parameter("name");
    let store = node.store();
    if find_schedule(name, store)?.is_some() {
        return run_schedule(call, node);
    }
    let (file, job) = match resolve(name, store, |file, name| file.jobs.contains_key(name))? {
        Some((file, job)) => (file.to_owned(), Some(job.to_owned())),
        None if store.definitions().files.contains_key(name) => (name.to_owned(), None),
        None => {
            return Err(Reply::error(
                404,
                format!(
                    "no schedule, job or file named {name:?} has been applied; see `scheduler definitions`"
                ),
            ));
        }
    };
    let key = call.key.clone().unwrap_or_else(|| node.new_key());
    refuse_overlap(call, node.store(), &key, node.store().definitions().schedules_of(&file, job.as_deref()))?;
    Ok(propose(DefinitionChange::RunJobs { key, file, job }))
}

fn propose(change: DefinitionChange) -> Answer {
    Answer::Propose(vec![Operation::Definitions(change)])
}

fn named_schedule<'a>(call: &Call, store: &'a JobStore) -> Result<&'a Schedule, Reply> {
    let name = call.parameter("name");
    find_schedule(name, store)?
        .ok_or_else(|| Reply::error(404, format!("there is no schedule {name:?}; see `scheduler schedules`")))
}

fn find_schedule<'a>(name: &str, store: &'a JobStore) -> Result<Option<&'a Schedule>, Reply> {
    let found = resolve(name, store, |file, name| file.schedules.contains_key(name))?;
    let schedule =
        found.and_then(|(file, name)| store.definitions().schedules.get(&format!("{file}:{name}")));
    Ok(schedule.map(AsRef::as_ref))
}

/// Looks up `FILE:NAME`, and returns the file's name and the definition's name. A bare `NAME` is accepted if only one file defines it.
pub(super) fn resolve<'a>(
    name: &'a str,
    store: &'a JobStore,
    defines: fn(&DefinitionFile, &str) -> bool,
) -> Result<Option<(&'a str, &'a str)>, Reply> {
    if let Some((file, name)) = name.split_once(':') {
        return Ok(defines(&store.definitions().contents(file), name).then_some((file, name)));
    }
    let files = store.definitions().files.iter().filter(|(_, file)| defines(&file.contents, name));
    let files: Vec<&str> = files.map(|(file, _)| file.as_str()).take(CANDIDATES_MAX).collect();
    if files.len() > 1 {
        let names: Vec<String> = files.iter().map(|file| format!("{file}:{name}")).collect();
        return Err(Reply::error(
            409,
            format!("several files define {name:?}: use one of {}", names.join(", ")),
        ));
    }
    Ok(files.first().map(|file| (*file, name)))
}
