//! Turns the occurrences of schedules, and the requests of users, into runs. An *occurrence* is a time at which a schedule is due, and a
//! *run* is a set of jobs that are started together.
//!
//! A *step* marks a schedule's occurrences up to the present as processed, and starts their runs in the same log entry. The step includes
//! the version of the schedule that the leader saw, and has no effect if the version has changed since. An occurrence therefore starts
//! exactly one run, even if two leaders propose it.

use super::history::{Event, EventKind};
use super::schedules::Schedule;
use crate::job::reasons::{BY_USER, Reason};
use crate::job::{Job, JobId, JobSpec};
use crate::schedule::{CATCH_UP_MAX, MissedPolicy, Occurrence, OverlapPolicy, Step};
use crate::state_machine::records::Record;
use crate::state_machine::transitions::AppliedEntry;
use crate::state_machine::{JobStore, Notice, Reply};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

/// A schedule may have at most this many queued occurrences, and at most this many unfinished runs. Further occurrences are skipped.
const BACKLOG_MAX: usize = CATCH_UP_MAX;

/// The limit on unfinished runs for a schedule of imported jobs. These have no time limit, so a low limit would end the schedule for good
/// after an outage. This one is above the number of runs that any worker starts for one job.
const IMPORTED_RUNS_MAX: usize = 10_000;

/// The leader stops adding steps to a log entry once their cost reaches this limit. The cost is the number of calendar
/// searches plus the number of jobs. The limit keeps nodes responsive when thousands of schedules are due at once.
const ENTRY_COST_MAX: usize = 200;

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct ScheduleStep {
    pub(crate) id: Arc<str>,
    pub(crate) version: u64,
    step: Step,
    /// Whether the missed occurrences may have run while the log could not be written.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    may_have_run: bool,
}

/// The reason why a job was accepted.
pub(crate) enum Cause {
    /// An occurrence at this time, in Unix milliseconds.
    Time(u64),
    Boot,
    User,
}

impl JobStore {
    /// Computes the steps for the leader's next entry. With `with_queues`, it also looks for queued occurrences that
    /// can now start. That search is optional, because it visits every schedule that has a queue.
    ///
    /// `gap_ms` is the time since this leader last found no schedule due. It is long after a stall, a suspension or a step of the clock.
    ///
    /// `is_unlogged` returns whether a job, given by its full name, may have run for an occurrence that the log does not show.
    pub(crate) fn plan_steps(
        &self,
        now_ms: u64,
        gap_ms: Option<u64>,
        with_queues: bool,
        is_unlogged: impl Fn(&str, u64) -> bool,
    ) -> Vec<ScheduleStep> {
        let definitions = self.definitions();
        let queued = with_queues.then(|| definitions.schedules.with_queue()).into_iter().flatten();
        let released = queued.filter(|schedule| self.active_runs(schedule).next().is_none());
        let mut steps = Vec::new();
        let mut cost = 0;
        for schedule in definitions.schedules.needing_step(now_ms).chain(released) {
            let spec = definitions.spec_of(schedule);
            let is_imported = || definitions.jobs_of(schedule).iter().all(|(_, job)| job.is_imported());
            let like_cron = gap_ms
                .filter(|gap_ms| *gap_ms >= spec.missed_after_s * 1000 && is_imported())
                .and_then(|gap_ms| spec.catching_up_like_cron(gap_ms));
            let step = schedule.position.step(like_cron.as_ref().unwrap_or(spec), now_ms);
            cost += step.cost();
            if let events @ 1.. = step.due.len() + step.missed.len() + schedule.queue.len().min(1) {
                cost += events * definitions.jobs_of(schedule).len();
            }
            let may_have_run = step.missed.first().is_some_and(|times| {
                let mut jobs = definitions.jobs_of(schedule).into_iter();
                jobs.any(|(job, _)| is_unlogged(&format!("{}:{job}", schedule.names().0), times.first_ms))
            });
            steps.push(ScheduleStep {
                id: schedule.id.clone(),
                version: schedule.version,
                step,
                may_have_run,
            });
            if cost >= ENTRY_COST_MAX {
                break;
            }
        }
        steps
    }

    pub(super) fn take_step(
        &mut self,
        at: AppliedEntry,
        ScheduleStep { id, version, step, may_have_run }: ScheduleStep,
    ) {
        if self.definitions().schedules.get(&id).is_none_or(|schedule| schedule.version != version) {
            return;
        }
        self.change_schedule(at, &id, |store, schedule| {
            if step.position.due_ms < schedule.position.due_ms {
                store.record(schedule, Event::new(EventKind::Rewound, at.at_ms, "the clock was set back"));
            }
            schedule.position = step.position;
            for times in step.missed {
                let why = if may_have_run {
                    "the disk was full, so these runs may have started without leaving a result"
                } else {
                    "the scheduler was unavailable at that time, or its clock jumped forward"
                };
                store.record(schedule, Event { what: EventKind::Missed, times, run: None, why: why.into() });
            }
            if !step.due.is_empty() && store.definitions().spec_of(schedule).missed == MissedPolicy::Latest {
                store.drop_overdue_runs(at, schedule);
            }
            if store.active_runs(schedule).next().is_none()
                && let Some(occurrence) = schedule.queue.pop_front()
            {
                store.start_occurrence(at, schedule, &occurrence, "the previous run has ended");
            }
            for occurrence in step.due {
                store.apply_overlap_policy(at, schedule, occurrence, step.is_late);
            }
        });
    }

    fn apply_overlap_policy(
        &mut self,
        at: AppliedEntry,
        schedule: &mut Schedule,
        occurrence: Occurrence,
        is_late: bool,
    ) {
        let spec = self.definitions().spec_of(schedule);
        // When a schedule catches up on all missed occurrences, they are due at once. Queue them, because they would
        // otherwise skip or replace each other.
        let must_queue = is_late && spec.missed == MissedPolicy::All && spec.overlap != OverlapPolicy::Allow;
        let policy = if must_queue { OverlapPolicy::Queue } else { spec.overlap };
        let active: Vec<JobId> = self.active_runs(schedule).collect();
        let is_busy = !active.is_empty() || !schedule.queue.is_empty();
        let skipped_because = match policy {
            OverlapPolicy::Skip => is_busy.then_some("the previous run had not ended"),
            OverlapPolicy::Allow => {
                (active.len() >= self.runs_max(schedule)).then_some("too many runs had not ended")
            }
            OverlapPolicy::Queue if schedule.queue.len() >= BACKLOG_MAX => {
                Some("the schedule's queue was full")
            }
            OverlapPolicy::Queue if is_busy => return schedule.queue.push_back(occurrence),
            OverlapPolicy::Queue => None,
            OverlapPolicy::Replace => {
                for run in active {
                    self.cancel_run(at, run);
                }
                None
            }
        };
        match skipped_because {
            Some(why) => self.record(schedule, Event::new(EventKind::Skipped, occurrence.at_ms, why)),
            None => self.start_occurrence(
                at,
                schedule,
                &occurrence,
                if is_late { "it was overdue" } else { "it was due" },
            ),
        }
    }

    fn runs_max(&self, schedule: &Schedule) -> usize {
        let mut jobs = self.definitions().jobs_of(schedule).into_iter();
        let is_imported = self.has_level(2) && jobs.all(|(_, job)| job.is_imported());
        if is_imported { IMPORTED_RUNS_MAX } else { BACKLOG_MAX }
    }

    /// Starts the run of an occurrence, or reports the occurrence as missed if the store has no room for its jobs.
    fn start_occurrence(
        &mut self,
        at: AppliedEntry,
        schedule: &mut Schedule,
        occurrence: &Occurrence,
        why: &'static str,
    ) {
        let key = format!("{} {} {}", schedule.id, occurrence.at_ms, at.index);
        if let Err(refusal) = self.start_scheduled_run(at, &key, schedule, occurrence, why) {
            self.record(
                schedule,
                Event::new(EventKind::Missed, occurrence.at_ms, refusal.sentence().to_owned()),
            );
        }
    }

    fn start_scheduled_run(
        &mut self,
        at: AppliedEntry,
        key: &str,
        schedule: &mut Schedule,
        occurrence: &Occurrence,
        why: &'static str,
    ) -> Result<JobId, Reply> {
        let notify = self.definitions().spec_of(schedule).notify.as_ref();
        let variables = [("SCHEDULE", &*schedule.id), ("SCHEDULED_TIME", &occurrence.time)];
        let jobs = self.definitions().jobs_of(schedule).into_iter();
        let jobs = jobs.map(|(name, spec)| (name.clone(), with_defaults(spec, variables, notify))).collect();
        let count_before = self.count();
        let run = self.start_run(at, key, &schedule.id, jobs)?;
        // If the request repeats an earlier idempotency key, the run already exists and no jobs were added. Do not record the run twice.
        if self.count() != count_before {
            self.set_deadlines(run, (Reason::of(why) != Reason::ByUser).then_some(occurrence.at_ms));
            schedule.last_outcome.take_if(|outcome| outcome == "missed");
            schedule.runs = self.active_runs(schedule).take(self.runs_max(schedule)).chain([run]).collect();
            self.record(
                schedule,
                Event { run: Some(run), ..Event::new(EventKind::Started, occurrence.at_ms, why) },
            );
        }
        Ok(run)
    }

    /// Starts a run even if the schedule is paused. The API and the leader apply the overlap policy to it.
    pub(super) fn run_schedule(&mut self, at: AppliedEntry, key: &str, id: &str, now: &Occurrence) -> Reply {
        let run = self.change_schedule(at, id, |store, schedule| {
            store.start_scheduled_run(at, key, schedule, now, BY_USER)
        });
        run.map_or_else(|| deleted(id), run_reply)
    }

    pub(super) fn run_jobs(&mut self, at: AppliedEntry, key: &str, file: &str, job: Option<String>) -> Reply {
        let name = job.as_ref().map_or_else(|| file.to_owned(), |job| format!("{file}:{job}"));
        let contents = self.definitions().contents(file);
        let jobs = contents.select(job.as_ref().map(core::slice::from_ref), false);
        if jobs.is_empty() {
            return deleted(&name);
        }
        let jobs = jobs.into_iter().map(|(name, spec)| (name.clone(), spec.clone())).collect();
        let count_before = self.count();
        let run = self.start_run(at, key, &name, jobs);
        if let Some(run) = run.as_ref().ok().filter(|_| self.count() != count_before) {
            self.set_deadlines(*run, None);
        }
        run_reply(run)
    }

    /// Starts the `@reboot` schedules whose jobs can run on `worker`, unless they can also run on one of `earlier`.
    pub(in crate::state_machine) fn start_reboot_schedules(
        &mut self,
        at: AppliedEntry,
        worker: u16,
        earlier: &[u16],
    ) {
        let definitions = self.definitions();
        let due = definitions.schedules.by_name().filter(|schedule| {
            let suits = |worker: &u16| {
                let mut jobs = definitions.jobs_of(schedule).into_iter();
                jobs.all(|(_, job)| self.topics.workers.has_labels(*worker, &job.options().labels))
            };
            !schedule.is_paused
                && definitions.spec_of(schedule).is_reboot()
                && suits(&worker)
                && !earlier.iter().any(suits)
        });
        for id in due.map(|schedule| schedule.id.clone()).collect::<Vec<_>>() {
            let occurrence = Occurrence { at_ms: at.at_ms, time: wire::http::timestamp(at.at_ms) };
            self.change_schedule(at, &id, |store, schedule| {
                store.apply_overlap_policy(at, schedule, occurrence, false)
            });
        }
    }

    pub(crate) fn cause_of(&self, job: &Job) -> Cause {
        let Some(run) = job.run().and_then(|id| self.run(id)) else { return Cause::User };
        if let Some(at_ms) = run.deadlines.occurrence_ms {
            return Cause::Time(at_ms);
        }
        let schedule = self.definitions().schedules.get(&run.name);
        let mut events = schedule.into_iter().flat_map(|schedule| &schedule.history.events);
        if events.any(|event| event.run == Some(run.id) && Reason::of(&event.why) != Reason::ByUser) {
            Cause::Boot
        } else {
            Cause::User
        }
    }

    pub(super) fn set_paused(&mut self, at: AppliedEntry, id: &str, is_paused: bool) -> Reply {
        let reply = self.change_schedule(at, id, |store, schedule| {
            if schedule.is_paused != is_paused {
                schedule.is_paused = is_paused;
                schedule.position.start_at(at.at_ms);
                let what = if is_paused { EventKind::Paused } else { EventKind::Resumed };
                store.record(schedule, Event::new(what, at.at_ms, BY_USER));
            }
            Reply::ok(json!({"id": id, "paused": is_paused}))
        });
        reply.unwrap_or_else(|| deleted(id))
    }

    /// Modifies a schedule, if it exists, and updates its version and the indexes.
    pub(super) fn change_schedule<T>(
        &mut self,
        at: AppliedEntry,
        id: &str,
        change: impl FnOnce(&mut Self, &mut Schedule) -> T,
    ) -> Option<T> {
        let mut schedule = self.topics.definitions.schedules.remove(id)?;
        let result = change(self, &mut schedule);
        schedule.version = at.index;
        self.topics.definitions.schedules.insert(Arc::new(schedule));
        Some(result)
    }

    pub(crate) fn active_runs(&self, schedule: &Schedule) -> impl Iterator<Item = JobId> {
        schedule.runs.iter().copied().filter(|run| self.is_run_active(*run))
    }

    pub(super) fn record(&mut self, schedule: &mut Schedule, event: Event) {
        let was_skipping = schedule.history.events.last().is_some_and(|last| last.what == EventKind::Skipped);
        let is_news = event.what == EventKind::Missed || (event.what == EventKind::Skipped && !was_skipping);
        let is_overdue = Reason::of(&event.why) == Reason::Overdue;
        if event.what == EventKind::Missed && !is_overdue && self.is_upgraded() {
            let jobs = self.definitions().jobs_of(schedule).into_iter();
            for name in jobs.map(|(job, _)| format!("{}:{job}", schedule.names().0)).collect::<Vec<_>>() {
                self.topics.records.add(name, Record::missed(event.times.last_ms, &event.why));
            }
        }
        let is_repeated = is_overdue || schedule.trouble.count > 0;
        if is_news && (!is_repeated || schedule.trouble.add(self.now_ms())) {
            let definitions = self.definitions();
            let jobs = definitions.jobs_of(schedule).into_iter().map(|(_, spec)| spec);
            let receivers = self.receivers(Some(definitions.spec_of(schedule)), jobs);
            self.notify_missed(receivers, &schedule.id, &event.times, &event.why);
        }
        if matches!(event.what, EventKind::Missed | EventKind::Skipped) {
            self.notice_not_started(&schedule.id, &event);
        }
        self.topics.definitions.totals.add(&event);
        schedule.history.add(event);
    }

    /// Many occurrences are due at once after an outage, so those with the same reason share a notice.
    fn notice_not_started(&mut self, id: &Arc<str>, event: &Event) {
        match self.notices.last_mut() {
            Some(Notice::NotStarted { schedule, count, why, .. }) if schedule == id && *why == event.why => {
                *count += event.times.count;
            }
            _ => self.notices.push(Notice::NotStarted {
                schedule: id.clone(),
                is_missed: event.what == EventKind::Missed,
                count: event.times.count,
                why: String::from(&*event.why),
            }),
        }
    }
}

/// Gives a job the variables and the webhook of its schedule, unless the job sets them itself.
fn with_defaults(spec: &JobSpec, variables: [(&str, &str); 2], notify: Option<&String>) -> JobSpec {
    let mut spec = spec.clone();
    for (name, value) in variables {
        if spec.env.iter().all(|(known, _)| known != name) {
            spec.env.push((name.into(), value.into()));
        }
    }
    if let Some(notify) = notify {
        let mut options = spec.options();
        options.notify.get_or_insert_with(|| notify.clone());
        spec.set_options(&options);
    }
    spec
}

fn run_reply(run: Result<JobId, Reply>) -> Reply {
    run.map_or_else(|refusal| refusal, |run| Reply::new(201, json!({"run": run.to_string()})))
}

fn deleted(name: &str) -> Reply {
    Reply::error(404, format!("{name:?} has been deleted"))
}
