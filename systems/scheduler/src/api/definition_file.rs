//! Parses and validates the JSON of a definitions file, which defines named jobs and schedules. A refusal identifies the job or
//! schedule that is invalid, both in its message and in the field `cause`, from which `scheduler apply` finds the line.

use super::submission;
use crate::job::dependency_order;
use crate::job::secrets::seal_webhook;
use crate::schedule::ScheduleSpec;
use crate::state_machine::secrets::Secrets;
use crate::state_machine::{DefinitionFile, JobDefinition, RUN_JOBS_MAX, Reply};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use wire::cluster_auth::Key;

/// The maximum length of the name of a file, job or schedule, in bytes.
const NAME_MAX: usize = 100;

/// A file may have at most this many jobs and this many schedules. The limit exists because each node replaces a whole file in one turn of
/// its event loop, and can do nothing else in that time.
const DEFINITIONS_MAX: usize = 25_000;

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct FileJson {
    jobs: BTreeMap<String, Value>,
    schedules: BTreeMap<String, Value>,
}

pub(super) fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    // Reject a name that consists only of dots, because `.` and `..` cannot be used as segments of a URL path.
    if name.len() > NAME_MAX || name.trim_matches('.').is_empty() || !name.bytes().all(is_allowed) {
        return Err(format!("a name must have 1 to {NAME_MAX} ASCII letters, digits, '_', '.' or '-'"));
    }
    Ok(())
}

pub(super) fn parse(json: &[u8], secrets: &Secrets, key: Option<&Key>) -> Result<DefinitionFile, Reply> {
    if !json.trim_ascii_start().starts_with(b"{") {
        return Err(Reply::error(400, "definitions must be a JSON object with \"jobs\" and \"schedules\""));
    }
    let FileJson { jobs, schedules } = serde_json::from_slice(json)
        .map_err(|error| Reply::error(400, format!("invalid definitions: {error}")))?;
    if jobs.len().max(schedules.len()) > DEFINITIONS_MAX {
        return Err(Reply::error(
            400,
            format!("a file may have at most {DEFINITIONS_MAX} jobs, and as many schedules: split it"),
        ));
    }
    let mut file = DefinitionFile::default();
    for (name, source) in jobs {
        let job = sealed(source, key)
            .and_then(|source| parse_job(&name, source, secrets))
            .map_err(|why| invalid_definition("job", &name, &why))?;
        file.jobs.insert(name, Arc::new(job));
    }
    let specs: Vec<_> = file.jobs.iter().map(|(name, job)| (name.as_str(), &job.spec)).collect();
    dependency_order(&specs).map_err(|error| {
        let cause = json!({"kind": "dependencies", "name": error.job, "reason": error.message});
        Reply::error(400, error.message).with_cause(cause)
    })?;
    for (name, source) in schedules {
        let spec = sealed(source, key)
            .and_then(|source| parse_schedule(&name, source, &file, secrets))
            .map_err(|why| invalid_definition("schedule", &name, &why))?;
        file.schedules.insert(name, Arc::new(spec));
    }
    Ok(file)
}

fn invalid_definition(kind: &str, name: &str, why: &str) -> Reply {
    Reply::error(400, format!("{kind} {name:?}: {why}"))
        .with_cause(json!({"kind": kind, "name": name, "reason": why}))
}

/// Encrypts the URLs of webhooks in the JSON of a job or a schedule.
fn sealed(mut source: Value, key: Option<&Key>) -> Result<Value, String> {
    for field in ["notify", "ping"] {
        if let Some(Value::String(webhook)) = source.get_mut(field) {
            seal_webhook(key, webhook).map_err(|why| why.replace("notify", field))?;
        }
    }
    Ok(source)
}

fn parse_job(name: &str, source: Value, secrets: &Secrets) -> Result<JobDefinition, String> {
    check_name(name)?;
    let spec = submission::parse_value(&source)?;
    secrets.check(&spec.options())?;
    Ok(JobDefinition::new(spec, source))
}

fn parse_schedule(
    name: &str,
    source: Value,
    file: &DefinitionFile,
    secrets: &Secrets,
) -> Result<ScheduleSpec, String> {
    check_name(name)?;
    let spec: ScheduleSpec = serde_json::from_value(source).map_err(|error| error.to_string())?;
    spec.check()?;
    secrets.check_webhook(spec.notify.as_deref())?;
    secrets.check_webhook(spec.ping.as_deref())?;
    if let Some(unknown) = spec.jobs.iter().flatten().find(|job| !file.jobs.contains_key(*job)) {
        return Err(format!("there is no job {unknown:?} in this file"));
    }
    match spec.jobs.as_ref().map_or(file.jobs.len(), Vec::len) {
        0 => Err("it has no jobs to run".into()),
        1..=RUN_JOBS_MAX => Ok(spec),
        count => Err(format!("it has {count} jobs, but a run may have at most {RUN_JOBS_MAX}")),
    }
}
