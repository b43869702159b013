//! `scheduler schedules` lists, shows, pauses, resumes and runs schedules.

use super::report::{items, note, print_reply, table, text};
use super::runs::{self, Outcome};
use super::{RequestError, Server, item_path, list_request};
use clap::{Args, ValueEnum};
use reactor::ExitError;
use serde_json::Value;
use web::client::ClientRequest;

#[derive(Args)]
pub(crate) struct Schedules {
    #[command(flatten)]
    server: Server,
    /// Action to perform
    #[arg(default_value = "list")]
    action: Action,
    /// Name of the schedule, or FILE:NAME if several files use the name. With list: any part of the name
    name: Option<String>,
    /// With list: only the schedules of this applied file
    #[arg(long, value_name = "NAME")]
    file: Option<String>,
    /// With list: only the schedules that are paused, or whose last run failed
    #[arg(long, value_parser = ["paused", "failed"])]
    state: Option<String>,
    /// With list: sort by name, or by the next time
    #[arg(long, value_parser = ["name", "next"])]
    order: Option<String>,
    /// With list: maximum number of schedules, up to 1000
    #[arg(long, default_value_t = 100)]
    limit: u32,
    /// With list: number of schedules to skip
    #[arg(long, default_value_t = 0)]
    offset: u32,
    /// With show: number of upcoming times
    #[arg(long, default_value_t = 5, value_name = "COUNT")]
    next: u32,
    #[command(flatten)]
    outcome: Outcome,
}

#[derive(Clone, Copy, ValueEnum)]
enum Action {
    /// List the schedules with their next times
    List,
    /// Show a schedule with its upcoming times and its history
    #[value(alias = "history")]
    Show,
    /// Start no more runs until the schedule is resumed
    Pause,
    /// Resume a paused schedule, beginning with its next scheduled time
    Resume,
    /// Start a run now
    Run,
}

pub(crate) fn schedules(args: &Schedules) -> Result<(), ExitError> {
    let Schedules { server, outcome, .. } = args;
    let path = || item_path("schedules", args.name.as_deref());
    let post = |action: &str| path().map(|path| ClientRequest::post(format!("{path}/{action}")));
    let change = |action: &str, done: &str| {
        let reply = server.json(post(action)?)?;
        print_reply(&reply, outcome.json, |reply| format!("{} {done}\n", text(&reply["id"])));
        Ok(())
    };
    match args.action {
        Action::List => list(args),
        Action::Show => {
            let schedule = server.json(ClientRequest::get(path()?).query("next", args.next))?;
            print_reply(&schedule, outcome.json, details);
            Ok(())
        }
        Action::Pause => change("pause", "paused"),
        Action::Resume => change("resume", "resumed"),
        Action::Run => runs::start(server, post("run")?, outcome),
    }
}

/// Pauses or resumes the schedules of a file, of which there may be up to 1,000.
pub(crate) fn set_file_paused(server: &Server, file: &str, is_paused: bool) -> Result<(), RequestError> {
    let reply = server.json(list_request("schedules", 1000, &[("file", &Some(file.to_owned()))]))?;
    items(&reply["schedules"]).iter().try_for_each(|schedule| {
        let path = item_path("schedules", schedule["id"].as_str())?;
        server.json(ClientRequest::post(path + if is_paused { "/pause" } else { "/resume" })).map(drop)
    })
}

fn list(args: &Schedules) -> Result<(), ExitError> {
    let filters =
        [("search", &args.name), ("file", &args.file), ("state", &args.state), ("order", &args.order)];
    let reply =
        args.server.json(list_request("schedules", args.limit, &filters).query("offset", args.offset))?;
    print_reply(&reply, args.outcome.json, |reply| {
        table(["SCHEDULE", "CRON", "ZONE", "NEXT", "LAST RUN"], &reply["schedules"], |schedule| {
            let [id, cron, zone, last] =
                ["id", "cron", "timezone", "last_state"].map(|name| text(&schedule[name]));
            [id, cron, zone, unless_paused(schedule, text(&schedule["next"])), last]
        })
    });
    let end = u64::from(args.offset) + items(&reply["schedules"]).len() as u64;
    if let Some(count) = reply["count"].as_u64().filter(|count| *count > end && !args.outcome.json) {
        note(&format!("there are {count} schedules; for the next page, add --offset {end}"));
    }
    Ok(())
}

fn unless_paused(schedule: &Value, next: String) -> String {
    if schedule["paused"] == true { "paused".to_owned() } else { next }
}

fn details(schedule: &Value) -> String {
    let field = |name: &str| text(&schedule[name]);
    let jobs = match &schedule["jobs"] {
        Value::Null => "all jobs of the file".to_owned(),
        jobs if schedule["dependents"] == true => {
            format!("{}, with prerequisites and dependents", text(jobs))
        }
        jobs => format!("{}, with prerequisites", text(jobs)),
    };
    let facts = [
        ("schedule", field("id")),
        ("cron", field("cron")),
        ("timezone", field("timezone")),
        ("jobs", jobs),
        ("overlap", field("overlap")),
        ("missed", field("missed")),
        ("so far", format!("{}, {} queued", field("counts"), field("queued"))),
        ("last run", field("last_state")),
        ("next", unless_paused(schedule, field("upcoming").replace(", ", "\n          "))),
    ];
    let mut lines = facts.map(|(name, value)| format!("{name:10}{value}\n")).concat();
    if !items(&schedule["history"]).is_empty() {
        lines.push('\n');
        lines += &table(["TIME", "EVENT", "COUNT", "RUN", "REASON"], &schedule["history"], |event| {
            ["time", "what", "count", "run", "why"].map(|name| text(&event[name]))
        });
    }
    lines
}
