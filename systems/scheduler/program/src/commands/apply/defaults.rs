//! Warns of the defaults that surprise a user of cron. Setting the key explicitly removes its warning.

use super::super::report::{entries, items, text};
use cli::process::logs::{self, Level};
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use std::collections::BTreeSet;

/// Commands that write no file unless their output is redirected. Any other command may write one.
const WITHOUT_FILES: [&str; 7] = ["date", "echo", "exit", "false", "printf", "sleep", "true"];

pub(super) fn warn(body: &Value) {
    let scheduled = scheduled_jobs(body);
    let jobs = || entries(&body["jobs"]).filter(|(name, _)| scheduled.contains(*name));
    let timed = jobs().filter(|(_, job)| job["timeout_s"].is_null());
    warn_of("scheduled job", timed, "is killed after the default of 60 s; set timeout");
    let small = jobs().filter(|(_, job)| job["memory_mb"].is_null() && job["soft_limits"] != true);
    warn_of("scheduled job", small, "is killed above the default of 128 MiB; set memory-mb or soft-limits");
    let temporary = entries(&body["jobs"]).filter(|(_, job)| may_lose_files(job));
    warn_of(
        "job",
        temporary,
        "runs in a temporary directory, whose files are discarded; set directory or outputs",
    );
    let zone = TimeZone::system();
    if differs_from_utc(&zone) {
        let in_utc = entries(&body["schedules"])
            .filter(|(_, schedule)| schedule["timezone"].is_null() && schedule["cron"] != "@reboot");
        let value = zone.iana_name().map(|name| format!(" = {name:?}")).unwrap_or_default();
        warn_of(
            "schedule",
            in_utc,
            &format!("runs in UTC, not in this machine's time zone; set timezone{value}"),
        );
    }
}

fn may_lose_files(job: &Value) -> bool {
    let program = job["program"].as_str().unwrap_or_default().trim();
    let is_one_command = !program.contains(['>', '|', ';', '&', '(', '`', '\n']);
    let only_prints =
        is_one_command && program.split(' ').next().is_some_and(|name| WITHOUT_FILES.contains(&name));
    job["directory"].is_null() && job["outputs"].is_null() && !only_prints
}

/// Two times are compared, because a zone such as Europe/London equals UTC for half of the year.
fn differs_from_utc(zone: &TimeZone) -> bool {
    let now = Timestamp::now();
    [now, now + SignedDuration::from_hours(183 * 24)].into_iter().any(|at| zone.to_offset(at) != Offset::UTC)
}

fn scheduled_jobs(body: &Value) -> BTreeSet<String> {
    let names = |list: &Value| items(list).iter().map(text).collect::<Vec<_>>();
    if entries(&body["schedules"]).any(|(_, schedule)| schedule["jobs"].is_null()) {
        return entries(&body["jobs"]).map(|(name, _)| name.clone()).collect();
    }
    let mut scheduled: BTreeSet<String> =
        entries(&body["schedules"]).flat_map(|(_, schedule)| names(&schedule["jobs"])).collect();
    if !scheduled.is_empty() {
        // Count every job of a pipeline, instead of working out which schedules reach it.
        for (name, job) in entries(&body["jobs"]) {
            let before = [names(&job["after"]), names(&job["after_any"])].concat();
            scheduled.extend(before.first().map(|_| name.clone()).into_iter().chain(before));
        }
    }
    scheduled
}

/// Logs one warning for all `affected` definitions, if there are any.
fn warn_of<'a>(kind: &str, mut affected: impl Iterator<Item = (&'a String, &'a Value)>, predicate: &str) {
    let Some((first, _)) = affected.next() else { return };
    let others = match affected.count() {
        0 => String::new(),
        count => format!(", like {count} more,"),
    };
    logs::say(Level::Warn, &format!("the {kind} {first}{others} {predicate}"));
}
