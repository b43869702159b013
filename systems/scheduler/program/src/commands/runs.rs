//! `scheduler run` starts a run, which is one execution of a group of jobs that were stored with `scheduler apply`. `scheduler runs`
//! lists, shows, cancels and retries runs.

use super::lists::duration;
use super::lookup::{Wanted, with_id};
use super::report::{items, note, print_reply, table, text, utc};
use super::submit::check_key;
use super::{POLL_INTERVAL, RequestError, Server, item_path, list_request};
use clap::{Args, ValueEnum};
use reactor::ExitError;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use web::client::{ClientRequest, percent_encode};

/// The interval between polls grows to this limit, because a run may take days and have thousands of jobs.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Failed polls are retried, because some fail while the leader changes. The command gives up after this many retries in a row.
const FAILURES_MAX: u32 = 30;

/// Options that select what a command prints.
#[derive(Args)]
pub(super) struct Outcome {
    /// Wait until the run has ended, and print its jobs. The exit status is 1 if the run did not succeed
    #[arg(long)]
    pub(super) wait: bool,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Args)]
pub(crate) struct Run {
    #[command(flatten)]
    server: Server,
    /// Name of a schedule, a job or an applied file. Write FILE:NAME if several files use the name
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Idempotency key: using the same key again refers to the same run
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    outcome: Outcome,
}

#[derive(Args)]
pub(crate) struct Runs {
    #[command(flatten)]
    server: Server,
    /// Action to perform
    #[arg(default_value = "list")]
    action: Action,
    /// ID of the run, the beginning of an ID, or a name, which stands for the newest run
    id: Option<String>,
    /// With list: only the runs with this name
    #[arg(long, conflicts_with = "id")]
    name: Option<String>,
    /// With list: only the runs in this state
    #[arg(long, conflicts_with = "id", value_parser = ["running", "finished", "failed", "cancelled"])]
    state: Option<String>,
    /// With list: maximum number of runs, up to 1000
    #[arg(long, default_value_t = 100)]
    limit: u32,
    /// With list: continue where the previous page ended
    #[arg(long)]
    cursor: Option<String>,
    #[command(flatten)]
    outcome: Outcome,
}

#[derive(Clone, Copy, ValueEnum)]
enum Action {
    /// List the runs, newest first
    List,
    /// Show the jobs of a run
    Show,
    /// Cancel the jobs that have not ended
    Cancel,
    /// Resume a run from the jobs that failed or were cancelled
    Retry,
}

pub(crate) fn run(args: &Run) -> Result<(), ExitError> {
    let mut request = ClientRequest::post(format!("/api/v1/run/{}", percent_encode(&args.name)));
    if let Some(key) = &args.key {
        check_key(key)?;
        request = request.header("Idempotency-Key", key);
    }
    start(&args.server, request, &args.outcome)
}

/// Sends a request that starts a run. Prints the run's ID, or waits for the run.
pub(super) fn start(server: &Server, request: ClientRequest, outcome: &Outcome) -> Result<(), ExitError> {
    let reply = match server.json(request.clone()) {
        Err(refusal) if outcome.wait && refusal.http_status == Some(409) => {
            server.json(request.query("queue", true))?
        }
        reply => reply?,
    };
    let id = text(&reply["run"]);
    if outcome.wait {
        note(&format!("run {id} has started"));
        return print_ended(server, &wait(server, &id)?, "finished", outcome);
    }
    print_reply(&reply, outcome.json, |_| format!("{id}\n"));
    Ok(())
}

pub(crate) fn runs(args: &Runs) -> Result<(), ExitError> {
    let Runs { server, outcome, .. } = args;
    let given = args.id.as_deref().unwrap_or_default();
    let action = match args.action {
        Action::List => return list(args),
        Action::Show => {
            return with_id(server, given, Wanted::NewestRun, |found| show(server, &found.id, outcome));
        }
        Action::Cancel => "cancel",
        Action::Retry => "retry",
    };
    let wanted = if action == "cancel" { Wanted::UnfinishedRun } else { Wanted::NewestRun };
    with_id(server, given, wanted, |found| change(server, &found.id, action, outcome))
}

fn show(server: &Server, id: &str, outcome: &Outcome) -> Result<(), RequestError> {
    let run = server.get(&item_path("runs", Some(id))?)?;
    if outcome.wait {
        return Ok(print_ended(server, &wait(server, id)?, "finished", outcome)?);
    }
    print_reply(&run, outcome.json, details);
    Ok(())
}

/// Cancels or retries a run.
pub(super) fn change(server: &Server, id: &str, action: &str, outcome: &Outcome) -> Result<(), RequestError> {
    let run = server.json(ClientRequest::post(format!("{}/{action}", item_path("runs", Some(id))?)))?;
    if outcome.wait {
        let expected = if action == "cancel" { "cancelled" } else { "finished" };
        return Ok(print_ended(server, &wait(server, id)?, expected, outcome)?);
    }
    print_reply(&run, outcome.json, |run| format!("{} {}\n", text(&run["id"]), text(&run["state"])));
    Ok(())
}

fn list(args: &Runs) -> Result<(), ExitError> {
    if args.id.is_some() {
        return Err(ExitError::misuse("`runs list` takes no ID; use `runs show ID`, or --name NAME"));
    }
    let filters = [("name", &args.name), ("state", &args.state), ("cursor", &args.cursor)];
    let reply = args.server.json(list_request("runs", args.limit, &filters))?;
    print_reply(&reply, args.outcome.json, |reply| {
        table(["ID", "STATE", "STARTED UTC", "TOOK", "NAME", "JOBS"], &reply["runs"], |run| {
            let [id, state, name, jobs] = ["id", "state", "name", "states"].map(|field| text(&run[field]));
            let times = run["ended_ms"].as_u64().zip(run["started_ms"].as_u64());
            let took = times.map(|(ended, started)| duration(ended.saturating_sub(started)));
            [id, state, utc(&run["started_ms"]), text(&took.into()), name, jobs]
        })
    });
    if !reply["next"].is_null() && !args.outcome.json {
        note(&format!("for older runs, add --cursor {}", text(&reply["next"])));
    }
    Ok(())
}

/// Polls a run until it has ended, and returns it. If no job of the run can start, the reason is printed once.
fn wait(server: &Server, id: &str) -> Result<Value, RequestError> {
    let path = item_path("runs", Some(id))?;
    let mut interval = POLL_INTERVAL;
    let mut failures = 0;
    let mut reported = Value::Null;
    loop {
        match server.get(&path) {
            Ok(run) if run["state"] != "running" => return Ok(run),
            Ok(run) => {
                failures = 0;
                let blocked = blocked_job(&run).filter(|_| interval == POLL_INTERVAL_MAX);
                if let Some(job) = blocked.filter(|job| job["id"] != reported) {
                    note(&format!("{}: {}", text(&job["name"]), text(&job["waits"])));
                    reported = job["id"].clone();
                }
            }
            Err(why) if why.http_status == Some(404) => return Err(why),
            Err(why) if failures >= FAILURES_MAX || why.is_misuse() => {
                let advice =
                    format!("When a node answers again: scheduler runs show --wait {id}{}", server.options());
                return Err(why.with_advice(&format!("\nThe run is kept. {advice}")));
            }
            Err(_) => failures += 1,
        }
        std::thread::sleep(interval);
        interval = (interval + POLL_INTERVAL).min(POLL_INTERVAL_MAX);
    }
}

/// If no job of the run is assigned or running, returns the first job that is waiting.
fn blocked_job(run: &Value) -> Option<&Value> {
    let jobs = items(&run["jobs"]);
    let is_idle = !jobs.iter().any(|job| job["state"] == "running" || job["state"] == "assigned");
    jobs.iter().find(|job| is_idle && job["waits"].is_string())
}

/// Prints a run that has ended. Fails unless the run is in the `expected` state.
fn print_ended(server: &Server, run: &Value, expected: &str, outcome: &Outcome) -> Result<(), ExitError> {
    print_reply(run, outcome.json, details);
    if run["state"] == expected {
        return Ok(());
    }
    let sentence = match items(&run["jobs"]).iter().find(|job| job["state"] == "failed") {
        Some(job) => {
            let [name, job, run] = [&job["name"], &job["id"], &run["id"]].map(text);
            let options = server.options();
            format!(
                "{name} failed; see `scheduler result {job}{options}`, and resume with `scheduler runs retry {run}{options}`"
            )
        }
        None => format!("the run ended as {}", text(&run["state"])),
    };
    Err(ExitError { status: 1, sentence })
}

fn details(run: &Value) -> String {
    let jobs = items(&run["jobs"]);
    let names: BTreeMap<_, _> = jobs.iter().map(|job| (job["id"].as_str(), &job["name"])).collect();
    let [id, name, state] = ["id", "name", "state"].map(|field| text(&run[field]));
    let mut lines = format!("run {id} of {name}: {state}\n");
    lines += &table(["ID", "STATE", "WORKER", "RAN", "NAME", "AFTER"], &run["jobs"], |job| {
        let [id, state, worker, name] = ["id", "state", "worker", "name"].map(|field| text(&job[field]));
        let after = items(&job["after"]).iter().chain(items(&job["after_any"]));
        let after: Value = after.map(|id| names.get(&id.as_str()).copied().unwrap_or(id).clone()).collect();
        [id, state, worker, text(&job["took_ms"].as_u64().map(duration).into()), name, text(&after)]
    });
    if let Some(job) = blocked_job(run) {
        lines += &format!("{}: {}\n", text(&job["name"]), text(&job["waits"]));
    }
    lines
}
