//! `scheduler status` shows every job's last result and next run, or the history of one job.

use super::Server;
use super::lists::duration;
use super::report::{items, print_reply, table, text};
use clap::Args;
use reactor::ExitError;
use serde_json::Value;
use web::client::ClientRequest;

#[derive(Args)]
pub(crate) struct Status {
    #[command(flatten)]
    server: Server,
    /// Name of a job. If it is given, the command lists the job's last 100 runs
    name: Option<String>,
    /// Number of jobs to skip. A page has 1000 jobs
    #[arg(long, default_value_t = 0)]
    offset: u64,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Print only the problems, and exit with status 1 if there are any
    #[arg(long, conflicts_with_all = ["name", "offset"])]
    check: bool,
}

pub(crate) fn status(args: &Status) -> Result<(), ExitError> {
    let request = ClientRequest::get("/api/v1/status");
    let request = match &args.name {
        Some(name) => request.query("name", name).query("recent", 100),
        None => request.query("limit", 1000).query("offset", args.offset).query("recent", 1),
    };
    let reply = args.server.json(request)?;
    print_reply(&reply, args.json, |reply| match args.name {
        Some(_) => history(&reply["jobs"][0]),
        None if args.check => problems(reply),
        None => overview(reply, args),
    });
    match items(&reply["problems"]).len() {
        count @ 1.. if args.check => {
            let noun = if count == 1 { "problem" } else { "problems" };
            Err(ExitError { status: 1, sentence: format!("the check found {count} {noun}") })
        }
        _ => Ok(()),
    }
}

fn problems(reply: &Value) -> String {
    let lines: Vec<String> =
        items(&reply["problems"]).iter().map(|each| format!("  - {}\n", text(each))).collect();
    if lines.is_empty() { "Nothing is wrong.\n".into() } else { format!("Problems:\n{}", lines.concat()) }
}

/// Formats Unix milliseconds in this machine's time zone.
fn local(at_ms: &Value) -> String {
    let time = at_ms.as_i64().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or("-".into(), |time| {
        jiff::tz::TimeZone::system().to_datetime(time).strftime("%F %T").to_string()
    })
}

fn took(record: &Value) -> String {
    text(&record["took_ms"].as_u64().map(duration).into())
}

fn next(job: &Value) -> String {
    match &job["next_ms"] {
        _ if job["paused"] == true => "paused".into(),
        Value::Null => text(&job["cron"]),
        at_ms => local(at_ms),
    }
}

fn overview(reply: &Value, args: &Status) -> String {
    let jobs = items(&reply["jobs"]);
    let mut lines = table(["JOB", "LAST RESULT", "STARTED", "TOOK", "NEXT", "NOW"], &reply["jobs"], |job| {
        let last = &job["recent"][0];
        let now = job["waits"].as_str().map_or_else(|| text(&job["now"]), str::to_owned);
        [text(&job["id"]), text(&last["state"]), local(&last["at_ms"]), took(last), next(job), now]
    });
    let end = args.offset + jobs.len() as u64;
    match reply["count"].as_u64().unwrap_or_default() {
        0 => lines = "No jobs are defined. Add some with: scheduler apply FILE\n".into(),
        count if count > end => lines += &format!("There are {count} jobs. For more, add --offset {end}.\n"),
        _ => {}
    }
    lines += &format!("\n{}", problems(reply));
    if reply["notifies"] == false && !jobs.is_empty() {
        let options = args.server.options();
        lines += &format!(
            "Nobody is notified of failures. Run: scheduler webhook set{options} URL (or mailto:ADDRESS)\n"
        );
    }
    lines
}

fn history(job: &Value) -> String {
    let now = job["now"].as_str().map(|now| format!("{now} now, ")).unwrap_or_default();
    let runs = table(["RUN", "STARTED", "RESULT", "TOOK", "ATTEMPTS", "REASON"], &job["recent"], |record| {
        let [run, state, attempts, why] =
            ["run", "state", "attempts", "why"].map(|field| text(&record[field]));
        [run, local(&record["at_ms"]), state, took(record), attempts, why]
    });
    format!("{}: {now}next run: {}\n{runs}", text(&job["id"]), next(job))
}
