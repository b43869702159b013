//! Prints jobs and nodes as tables that fit an 80-column terminal.

use super::Server;
use super::pipelines::array_progress;
use super::report::note;
use clap::Args;
use cli::process::logs::print;
use reactor::ExitError;
use serde_json::Value;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use web::client::percent_encode;

/// The width of a table, in columns.
const WIDTH: usize = 80;

/// The width of the column for a job's name, which is the space that remains after the other columns.
const NAME_WIDTH: usize = 15;

#[derive(Args)]
pub(crate) struct List {
    #[command(flatten)]
    server: Server,
    /// Show only jobs in this state: accepted, assigned, running, finished, failed, dead, cancelled, lost or skipped. A job is dead after
    /// five consecutive attempts have lost their worker
    #[arg(long)]
    state: Option<String>,
    /// Show only jobs whose name matches this pattern; * matches any text
    #[arg(long)]
    name: Option<String>,
    /// Show only jobs whose last attempt was on this node
    #[arg(long, value_name = "NODE")]
    worker: Option<String>,
    /// Show only jobs that were accepted within this time, such as 12h or 3d
    #[arg(long, value_parser = scheduler::parse_duration)]
    since: Option<Duration>,
    /// Show the jobs of this run, prerequisites first
    #[arg(long, value_name = "ID", conflicts_with = "array")]
    run: Option<String>,
    /// Show the jobs of this array, by index
    #[arg(long, value_name = "ID")]
    array: Option<String>,
    /// Continue where an earlier list ended
    #[arg(long)]
    cursor: Option<String>,
    /// Show all matching jobs
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Maximum number of jobs to show
    #[arg(long, default_value_t = 100)]
    limit: u32,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// A column's heading, JSON field and width. A negative width aligns the column to the right.
type Column = (&'static str, &'static str, isize);

const JOB_COLUMNS: &[Column] = &[
    ("ID", "id", 16),
    ("STATE", "state", 9),
    ("TRY", "attempt", -3),
    ("WORKER", "worker", 7),
    ("ACCEPTED UTC", "accepted", 12),
    ("RAN", "ran", -6),
    ("NAME", "label", 0),
];

const NODE_COLUMNS: &[Column] = &[
    ("ID", "id", 8),
    ("ROLE", "role", 6),
    ("STATE", "state", 8),
    ("PID", "pid", -8),
    ("CPU %", "cpu", -6),
    ("MEM %", "memory", -6),
    ("ADDRESS", "address", 0),
];

impl List {
    /// Returns the request target for one page. The server may return fewer jobs than `limit`.
    fn target(&self, now_ms: u64, limit: usize, cursor: &Option<String>) -> String {
        let since_ms =
            self.since.map(|since| u128::from(now_ms).saturating_sub(since.as_millis()).to_string());
        let parameters = [
            ("state", &self.state),
            ("name", &self.name),
            ("worker", &self.worker),
            ("since_ms", &since_ms),
            ("run", &self.run),
            ("array", &self.array),
            ("cursor", cursor),
        ];
        let given = parameters
            .iter()
            .filter_map(|(name, value)| Some(format!("&{name}={}", percent_encode(value.as_ref()?))));
        format!("/api/v1/jobs?limit={limit}{}", given.collect::<String>())
    }
}

pub(crate) fn list(args: &List) -> Result<(), ExitError> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let mut left = if args.all { u32::MAX } else { args.limit } as usize;
    let mut page = args.server.get(&args.target(now_ms, left, &args.cursor))?;
    if !args.json {
        print(&line(JOB_COLUMNS, |heading, _| heading.to_owned()));
    }
    let mut collected = Vec::new();
    while let Some(jobs) = page.get_mut("jobs").and_then(Value::as_array_mut) {
        left = left.saturating_sub(jobs.len());
        if args.json {
            collected.append(jobs);
        } else {
            print(&jobs.iter_mut().map(|job| job_lines(job, now_ms)).collect::<String>());
        }
        let next = page["next"].as_str().map(str::to_owned);
        if left == 0 || next.is_none() {
            page["jobs"] = collected.into();
            break;
        }
        page = args.server.get(&args.target(now_ms, left, &next))?;
    }
    if args.json {
        print(&format!("{page:#}\n"));
    } else if let Some(cursor) = page["next"].as_str() {
        note(&format!(
            "{} of {} jobs; for more, add --cursor {cursor}, or use --all",
            args.limit, page["count"]
        ));
    }
    Ok(())
}

pub(super) fn print_nodes(all: &Value, as_json: bool) {
    if as_json {
        return print(&format!("{all:#}\n"));
    }
    print(&line(NODE_COLUMNS, |heading, _| heading.to_owned()));
    for node in all["nodes"].as_array().into_iter().flatten() {
        print(&line(NODE_COLUMNS, |_, field| cell(&node[field])));
        print(&node["waits"].as_str().map(wrapped).unwrap_or_default());
    }
}

fn line(columns: &[Column], cell: impl Fn(&str, &str) -> String) -> String {
    let cells = columns.iter().map(|(heading, field, width)| {
        let (text, size) = (cell(heading, field), width.unsigned_abs());
        if *width < 0 { format!("{text:>size$}") } else { format!("{text:size$}") }
    });
    cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Formats a job's row and the remarks below it. The remarks show the progress if the job is an array (a program that runs once per index),
/// and the reason if the job is waiting or was skipped.
fn job_lines(job: &mut Value, now_ms: u64) -> String {
    if let Some(at) = job["accepted_at"].as_u64() {
        job["accepted"] = wire::http::timestamp(at)[5..16].replace('T', " ").into();
    }
    let is_running = job["state"] == "running";
    let since = job["started_at"].as_u64().filter(|_| is_running);
    let ran_ms = job["took_ms"].as_u64().or_else(|| Some(now_ms.saturating_sub(since?)));
    job["ran"] = ran_ms.map(duration).into();
    // A job without a name is labelled with its idempotency key, if the user chose one.
    let key = job["key"].as_str().filter(|key| !is_generated(key));
    let index = job["index"].as_u64().map(|index| format!("[{index}]")).unwrap_or_default();
    job["label"] = shortened(&format!("{}{index}", job["name"].as_str().or(key).unwrap_or("-"))).into();
    let progress = array_progress(job);
    // Omit the reason for the elements of an array, because they would all repeat the same text.
    let reason = job["waits"].as_str().or(job["why"].as_str()).filter(|_| index.is_empty());
    let remarks: String = progress.as_deref().into_iter().chain(reason).map(wrapped).collect();
    line(JOB_COLUMNS, |_, field| cell(&job[field])) + &remarks
}

/// Whether this idempotency key was generated. A node or the web front end generates a key when a job is submitted without one.
fn is_generated(key: &str) -> bool {
    let is_random = |end: &str| end.len() == 32 && end.bytes().all(|byte| byte.is_ascii_hexdigit());
    ["client-", "node-", "log-"].iter().any(|prefix| key.starts_with(prefix))
        && key.rsplit('-').next().is_some_and(is_random)
}

/// Shortens a long name in the middle, because related names usually differ at the end.
fn shortened(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    if letters.len() <= NAME_WIDTH {
        return name.to_owned();
    }
    let (start, end) =
        (&letters[..NAME_WIDTH / 3], &letters[letters.len() - (NAME_WIDTH - NAME_WIDTH / 3 - 1)..]);
    start.iter().chain(&['…']).chain(end).collect()
}

/// Indents and wraps text for printing below a row.
fn wrapped(text: &str) -> String {
    let mut lines = vec!["   ".to_owned()];
    for word in text.split_whitespace() {
        let last = lines.last_mut().expect("`lines` is never empty");
        if last.chars().count() + 1 + word.chars().count() > WIDTH {
            lines.push(format!("    {word}"));
        } else {
            *last += &format!(" {word}");
        }
    }
    lines.join("\n") + "\n"
}

/// Formats a duration in at most six columns: `0.3s`, `42s`, `12m`, `3h05m`.
pub(super) fn duration(ms: u64) -> String {
    match ms / 1000 {
        0..10 => format!("{}.{}s", ms / 1000, ms / 100 % 10),
        seconds @ 10..600 => format!("{seconds}s"),
        seconds @ 600..3600 => format!("{}m", seconds / 60),
        seconds => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn job_rows_fit_in_80_columns() {
        let mut job = json!({
            "id": "fc5c9ee6940d4988", "state": "cancelled", "attempt": 100, "worker": "node-12",
            "accepted_at": 1_797_573_055_097_u64, "took_ms": 86_399_999, "name": "orders-by-customer-and-country.py",
        });
        let row = "fc5c9ee6940d4988  cancelled  100  node-12  12-18 05:50   23h59m  order…ountry.py\n";
        assert_eq!((job_lines(&mut job, 0).as_str(), row.trim_end().chars().count()), (row, WIDTH));
        let mut waits =
            json!({"id": "fc5c9ee6940d4988", "state": "accepted", "waits": "no worker has room ".repeat(9)});
        let lines = job_lines(&mut waits, 0);
        assert!(
            lines.lines().count() > 2 && lines.lines().all(|line| line.chars().count() <= WIDTH),
            "{lines}"
        );
    }

    #[test]
    fn a_key_is_shown_only_if_the_user_chose_it() {
        let label =
            |key: &str| job_lines(&mut json!({"key": key}), 0).split_whitespace().last().map(str::to_owned);
        assert_eq!(label("node-1-d3c032947aa75273f53de87b4ed318be").as_deref(), Some("-"));
        assert_eq!(label("node-backup").as_deref(), Some("node-backup"));
    }

    #[test]
    fn durations_are_formatted_compactly() {
        let check = [(0, "0.0s"), (312, "0.3s"), (42_000, "42s"), (720_000, "12m"), (11_100_000, "3h05m")];
        for (ms, expected) in check {
            assert_eq!(duration(ms), expected);
        }
    }
}
