//! The sentences about jobs that operators read in the log and in the list of problems.

use crate::config::process::Severity;
use crate::job::reasons::Reason;
use crate::job::{Job, JobResult, JobState};
use crate::state_machine::{JobStore, Notice};
use core::time::Duration;

/// The search for interrupted jobs examines this many waiting jobs, and as many of the newest.
const EXAMINED_MAX: usize = 1000;

/// At most this many interrupted jobs are listed.
const INTERRUPTED_MAX: usize = 20;

/// A submitted job has no next run, so its interruption is listed until this long after its end.
const LISTED_MS: u64 = 3600 * 1000;

/// Returns the log line for a notice, if it has one. Starts, successes and cancellations have one only `with_progress`.
pub(super) fn describe(notice: &Notice, store: &JobStore, with_progress: bool) -> Option<(Severity, String)> {
    let job = match notice {
        Notice::Job(job) => job,
        Notice::NotStarted { schedule, is_missed, count, why } => {
            let verb = if *is_missed { "missed" } else { "skipped" };
            let runs = if *count == 1 { "run" } else { "runs" };
            return Some((Severity::Warning, format!("schedule {schedule} {verb} {count} {runs}: {why}")));
        }
    };
    let event = job.last_transition()?;
    let (severity, predicate) = match event.what.as_str() {
        "failed" | "dead" | "lost" => {
            let stderr = job.result.as_ref().and_then(JobResult::stderr_remark).unwrap_or_default();
            (Severity::Warning, format!("failed: {}{stderr}", event.why))
        }
        "expired" => (Severity::Warning, interrupted(&event.why)),
        _ if !with_progress => return None,
        "running" => (Severity::Info, "started".into()),
        "finished" => (Severity::Info, format!("succeeded in {} ms", job.result.as_ref()?.took_ms)),
        "cancelled" if job.element().is_none() => (Severity::Info, format!("was cancelled: {}", event.why)),
        _ => return None,
    };
    Some((severity, format!("{} {predicate}", subject(job, store)).replace(char::is_control, " ")))
}

/// Lists the jobs that have been requeued after they had started. A defined job is listed until its next run has ended.
pub(super) fn interruptions(store: &JobStore, now_ms: u64) -> Vec<String> {
    let last_runs = store
        .topics
        .records
        .all()
        .filter_map(|(_, records)| store.job(records.front().filter(|record| record.attempts > 1)?.job?));
    let is_recent = |job: &&Job| job.run().is_none() && now_ms.saturating_sub(job.ended_ms) < LISTED_MS;
    let submitted = store.newest().take(EXAMINED_MAX).filter(is_recent);
    let finished = last_runs.chain(submitted).filter(|job| job.state == JobState::Finished);
    let jobs = store.with_workers().chain(store.waiting().take(EXAMINED_MAX)).chain(finished);
    let found = jobs.filter_map(|job| Some((job, job.interruption()?))).take(INTERRUPTED_MAX);
    found.map(|(job, why)| format!("{} {}", subject(job, store), interrupted(why))).collect()
}

/// Lists the submitted jobs that have no time limit and have been running for long. The jobs of runs have alarms instead.
pub(super) fn long_jobs(store: &JobStore, now_ms: u64) -> impl Iterator<Item = String> {
    let submitted = store.with_workers().filter(|job| store.array_or_self(job).run().is_none());
    submitted.filter_map(move |job| {
        let ran = Duration::from_millis(now_ms.saturating_sub(job.started_ms()?));
        let minutes = ran.as_secs() / 60;
        let describe =
            || format!("{} has been running for {minutes} minutes, and has no timeout", subject(job, store));
        job.spec.is_long(ran).then(describe)
    })
}

fn interrupted(why: &str) -> String {
    let why = if Reason::of(why) == Reason::NodeStopped {
        "its node was stopped, and it did not end within --drain-timeout"
    } else {
        why
    };
    format!("was interrupted and requeued: {why}")
}

fn subject(job: &Job, store: &JobStore) -> String {
    let whole = store.array_or_self(job);
    match store.defined_name(whole).as_deref().or(whole.spec.option("name")) {
        Some(name) => format!("job {name} ({})", job.id),
        None => format!("job {}", job.id),
    }
}
