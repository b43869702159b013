//! The overview for people: each defined job with its latest results and its next run, and everything that is wrong.

use super::routes::{Answer, Call, TopicRoute};
use super::schedules::resolve;
use super::views;
use crate::job::{Job, JobSpec, labels};
use crate::node::Node;
use crate::state_machine::records::{RECORDS_MAX, Record, Records};
use crate::state_machine::secrets::{DEFAULT_WEBHOOK, Secrets};
use crate::state_machine::workers::Workers;
use crate::state_machine::{Definitions, Reply, Schedule};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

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
const WAITING_MAX: usize = 1000;

/// At most this many running jobs are listed.
const RUNNING_MAX: usize = 10;

/// A copy of the state. The overview visits every definition, so it is computed on the thread pool.
struct Overview {
    definitions: Definitions,
    records: Records,
    secrets: Secrets,
    workers: Workers,
    members: Vec<u16>,
    /// The state of each unfinished job, and the reason why it is waiting.
    unfinished: BTreeMap<String, (&'static str, Option<String>)>,
}

fn status(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let only = call.query().get("name").map(|name| {
        let missing =
            || Reply::error(404, format!("no job named {name:?} has been applied; see `scheduler status`"));
        let found = resolve(&name, node.store(), |file, name| file.jobs.contains_key(name))?;
        found.map(|(file, job)| format!("{file}:{job}")).ok_or_else(missing)
    });
    let only = only.transpose()?;
    let search = call.query().get("search").unwrap_or_default().into_owned();
    let recent = call.number("recent")?.unwrap_or(RECENT).min(RECORDS_MAX);
    let limit = call.number("limit")?.unwrap_or(LIMIT).min(LIMIT_MAX);
    let offset = call.number("offset")?.unwrap_or(0);
    let mut problems = node.problems(call.now);
    let has_sendmail = node.config.cron.helpers.as_ref().is_some_and(|helpers| helpers.has_sendmail);
    let running = longest_running(node, call);
    let overview = Overview::of(node, call);
    Ok(Answer::compute(move || {
        problems.extend(overview.problems());
        let names = overview.jobs().map(|(name, _)| name);
        let names: Vec<_> =
            names.filter(|name| only.as_ref().map_or(name.contains(&search), |only| only == name)).collect();
        let page: Vec<&str> = names.iter().skip(offset).take(limit).map(String::as_str).collect();
        let soonest = overview.soonest_schedules(&page);
        let jobs = page.iter().map(|name| {
            overview.job(name, name.split_once(':').and_then(|key| soonest.get(&key).copied()), recent)
        });
        let jobs: Value = jobs.collect();
        Ok(Answer::ok(
            json!({"jobs": jobs, "count": names.len(), "problems": problems, "running": running, "notifies": overview.notifies(has_sendmail)}),
        ))
    }))
}

/// Returns the number of running jobs, and those that have run longest. In the list of all jobs, newer jobs would hide them.
fn longest_running(node: &Node, call: &Call) -> Value {
    let mut jobs: Vec<(u64, &Job)> =
        node.store().with_workers().filter_map(|job| Some((job.started_ms()?, job))).collect();
    jobs.sort_unstable_by_key(|(started_ms, job)| (*started_ms, job.id));
    let reasons = node.waiting_reasons(call.now.at);
    let longest = jobs.iter().take(RUNNING_MAX).map(|(_, job)| views::job_summary(job, node, &reasons));
    json!({"count": jobs.len(), "longest": longest.collect::<Value>()})
}

impl Overview {
    fn of(node: &Node, call: &Call) -> Self {
        let (store, reasons) = (node.store(), node.waiting_reasons(call.now.at));
        let unfinished = store.waiting().take(WAITING_MAX).chain(store.with_workers()).filter_map(|job| {
            let state = if job.state.is_with_worker() { "running" } else { "waiting" };
            Some((store.defined_name(store.array_or_self(job))?, (state, reasons.of(job))))
        });
        Self {
            definitions: store.definitions().clone(),
            records: store.topics.records.clone(),
            secrets: store.topics.secrets.clone(),
            workers: store.topics.workers.clone(),
            members: node.members.iter().map(|member| member.node.0).collect(),
            unfinished: unfinished.collect(),
        }
    }

    /// Returns all jobs with their full names.
    fn jobs(&self) -> impl Iterator<Item = (String, &JobSpec)> {
        self.definitions.files.iter().flat_map(|(file, stored)| {
            stored.contents.jobs.iter().map(move |(name, job)| (format!("{file}:{name}"), &job.spec))
        })
    }

    fn job(&self, name: &str, schedule: Option<&Schedule>, recent: usize) -> Value {
        let spec = schedule.map(|schedule| self.definitions.spec_of(schedule));
        let next =
            schedule.zip(spec).filter(|(schedule, _)| !schedule.is_paused).and_then(|(schedule, spec)| {
                let timetable = spec.timetable().ok()?;
                let at_ms = schedule.position.upcoming(&timetable, schedule.position.at_ms).next()?;
                Some((at_ms, timetable.format(at_ms)))
            });
        let (next_ms, next) = next.unzip();
        let (now, waits) = self.unfinished.get(name).cloned().unzip();
        json!({
            "id": name,
            "cron": spec.map(|spec| &spec.cron),
            "paused": schedule.is_some_and(|schedule| schedule.is_paused),
            "next_ms": next_ms,
            "next": next,
            "now": now,
            "waits": waits,
            "recent": self.records.of(name).take(recent).map(record).collect::<Value>(),
        })
    }

    /// Returns the problems of the jobs, except those whose schedules are all paused.
    fn problems(&self) -> Vec<String> {
        let all: Vec<_> =
            self.jobs().filter_map(|(name, spec)| Some((self.problem(&name, spec)?, name))).collect();
        let soonest = self.soonest_schedules(&all.iter().map(|(_, name)| name.as_str()).collect::<Vec<_>>());
        let active = all.iter().filter(|(_, name)| {
            name.split_once(':').and_then(|key| soonest.get(&key)).is_none_or(|schedule| !schedule.is_paused)
        });
        active.take(PROBLEMS_MAX).map(|(problem, _)| problem.clone()).collect()
    }

    fn problem(&self, name: &str, spec: &JobSpec) -> Option<String> {
        let options = spec.options();
        if let Err(why) = self.secrets.check(&options) {
            return Some(format!("{name} cannot run, because {why}"));
        }
        if !self.members.iter().any(|node| self.workers.has_labels(*node, &options.labels)) {
            return Some(format!(
                "{name} cannot run, because no node has {}; change the job, or start a node with that --label",
                labels::describe(&options.labels)
            ));
        }
        let failure = self.records.failure(name)?;
        let verb = if failure.state == "missed" { "missed its last run" } else { "failed" };
        Some(format!("{name} {verb}: {}", failure.why.as_deref().unwrap_or_default()))
    }

    /// Returns the schedule that runs each job next, by file and job. It covers the files of the jobs in `names`.
    fn soonest_schedules(&self, names: &[&str]) -> BTreeMap<(&str, &str), &Schedule> {
        let files: BTreeSet<_> = names.iter().filter_map(|name| name.split(':').next()).collect();
        let mut soonest = BTreeMap::new();
        for schedule in
            self.definitions.schedules.soonest_first().filter(|each| files.contains(each.names().0))
        {
            for (job, _) in self.definitions.jobs_of(schedule) {
                soonest.entry((schedule.names().0, job.as_str())).or_insert(&**schedule);
            }
        }
        soonest
    }

    /// Whether any failure would be reported to anyone.
    fn notifies(&self, has_sendmail: bool) -> bool {
        let mut schedules = self.definitions.files.values().flat_map(|file| file.contents.schedules.values());
        let has_receiver = |job: &JobSpec| {
            let is_mailed = job.recipients().is_some() && (has_sendmail || job.variable("MAILTO").is_some());
            is_mailed || job.options().notify.is_some()
        };
        self.secrets.contains(DEFAULT_WEBHOOK)
            || schedules.any(|schedule| schedule.notify.is_some())
            || self.jobs().any(|(_, job)| has_receiver(job))
    }
}

fn record(record: &Record) -> Value {
    let mut fields = json!(record);
    fields["job"] = record.job.map(|id| id.to_string()).into();
    fields["run"] = record.run.map(|id| id.to_string()).into();
    fields
}
