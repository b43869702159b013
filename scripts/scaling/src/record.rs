//! Prints and saves the results of a run, as Markdown and as JSON.

use serde_json::{Value, json};
use std::fmt;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The results of a benchmark.
#[derive(Debug)]
pub(crate) struct Results {
    /// The name of its directory in bench-results.
    pub(crate) name: String,
    pub(crate) title: String,
    /// A description of the method, shown above the table.
    pub(crate) method: String,
    pub(crate) table: Table,
    /// Conclusions and notes, shown below the table.
    pub(crate) remarks: Vec<String>,
    /// All numbers, unrounded.
    pub(crate) json: Value,
}

/// Rows with a cell for each column.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) columns: Vec<&'static str>,
    pub(crate) rows: Vec<Vec<String>>,
}

/// Each column's name and the function that formats its cell.
pub(crate) type Columns<'a, T> = &'a [(&'static str, &'a dyn Fn(&T) -> String)];

impl Table {
    /// Builds a table with one row per item.
    pub(crate) fn of<T>(all: &[T], columns: Columns<'_, T>) -> Self {
        let row = |one: &T| columns.iter().map(|(_, cell)| cell(one)).collect();
        Self { columns: columns.iter().map(|(name, _)| *name).collect(), rows: all.iter().map(row).collect() }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "| {} |\n|{}", self.columns.join(" | "), "---|".repeat(self.columns.len()))?;
        self.rows.iter().try_for_each(|row| writeln!(out, "| {} |", row.join(" | ")))
    }
}

/// The environment of a run (date, commit, command and machine), as it is saved in JSON.
#[derive(Debug)]
pub(crate) struct Environment(Value);

impl Environment {
    /// Collects the environment. The recorded command is `script` followed by this process's arguments.
    pub(crate) fn gather(root: &Path, load_before: &str, script: &str) -> Self {
        let arguments: Vec<String> = std::env::args().skip(1).map(|word| without_folder(&word)).collect();
        // Changes to results and Markdown files do not affect the programs, so they do not count as uncommitted
        // changes.
        let git_status =
            ["status", "--porcelain", "--untracked-files=no", "--", ".", ":!bench-results", ":!*.md"];
        let changed = !output_of("git", &git_status, root).is_empty();
        let commit = output_of("git", &["rev-parse", "--short=12", "HEAD"], root);
        let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let mut pairs = cpuinfo.lines().filter_map(|line| line.split_once(':'));
        let processor = pairs.find(|(key, _)| key.trim() == "model name").map(|(_, value)| value.trim());
        // Count the machine's CPUs, because this process may be pinned to fewer.
        let online = cpuinfo.lines().filter(|line| line.starts_with("processor")).count();
        Self(json!({
            "date": output_of("date", &["-u", "+%Y-%m-%dT%H:%MZ"], root),
            "commit": if changed { format!("{commit} with changes") } else { commit },
            "command": format!("{script} {}", arguments.join(" ")),
            "processor": processor.unwrap_or("unknown processor"),
            "processors": std::thread::available_parallelism().map_or(0, usize::from).max(online),
            "kernel": fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim(),
            "redis": output_of("redis-server", &["--version"], root),
            "load_before": load_before,
            "load_after": load(),
        }))
    }

    /// Puts the absolute paths back into the command, where `gather` has replaced them with `PATH`. Use this for a report that is not
    /// recorded in the repository.
    pub(crate) fn with_paths(mut self, script: &str) -> Self {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        self.0["command"] = format!("{script} {}", arguments.join(" ")).into();
        self
    }

    fn text(&self, name: &str) -> &str {
        self.0[name].as_str().unwrap_or_default()
    }

    /// Formats the environment as one line.
    pub(crate) fn line(&self) -> String {
        let redis = self.text("redis");
        format!(
            "Command: `{}`. Commit {}, {}. {}, {} processors, Linux {}. {}. Load averages {} before, {} after.",
            self.text("command"),
            self.text("commit"),
            self.text("date"),
            self.text("processor"),
            self.0["processors"],
            self.text("kernel"),
            if redis.is_empty() { "No redis-server" } else { redis },
            self.text("load_before"),
            self.text("load_after")
        )
    }
}

/// Replaces an absolute path in an argument with `PATH`, because the path means nothing on other machines.
fn without_folder(word: &str) -> String {
    let (option, path) = match word.split_once('=') {
        Some((option, path)) => (format!("{option}="), path),
        None => (String::new(), word),
    };
    if path.starts_with('/') { format!("{option}PATH") } else { word.to_owned() }
}

/// How long the machine's load is sampled.
const BUSY_SAMPLE_TIME: Duration = Duration::from_secs(1);
/// The machine counts as busy if more than this fraction of all CPUs is in use.
const BUSY_SHARE: f64 = 0.1;

/// Returns a warning if other processes are loading the machine.
pub(crate) fn busy() -> Option<String> {
    let read_ticks = || busy_and_all(&fs::read_to_string("/proc/stat").unwrap_or_default());
    let before = read_ticks()?;
    std::thread::sleep(BUSY_SAMPLE_TIME);
    let after = read_ticks()?;
    let share = (after.0 - before.0) as f64 / (after.1 - before.1).max(1) as f64;
    let percent = share * 100.0;
    (share > BUSY_SHARE)
        .then(|| format!("Busy machine: other processes used {percent:.0} % of the CPUs before the run."))
}

/// Returns the busy and total ticks from /proc/stat (proc(5): user nice system idle iowait irq softirq steal).
fn busy_and_all(stat: &str) -> Option<(u64, u64)> {
    let line = stat.lines().next()?.strip_prefix("cpu ")?;
    let ticks: Vec<u64> = line.split_whitespace().take(8).filter_map(|word| word.parse().ok()).collect();
    let all = ticks.iter().sum();
    Some((all - ticks.get(3)? - ticks.get(4)?, all))
}

/// The three load averages.
pub(crate) fn load() -> String {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().take(3).collect::<Vec<_>>().join(" ")
}

/// Formats the results and their environment as Markdown.
fn markdown(results: &Results, environment: &Environment) -> String {
    let remarks: String = results.remarks.iter().map(|remark| format!("\n{}\n", remark.trim_end())).collect();
    format!(
        "# {}\n\n{}\n\n{}{remarks}\n{}\n",
        results.title,
        results.method,
        results.table,
        environment.line()
    )
}

/// Prints the results, and saves them in `folder` as README.md and result.json.
pub(crate) fn publish(folder: &Path, results: &Results, environment: &Environment) -> Result<(), String> {
    let page = markdown(results, environment);
    println!("\n{page}");
    let whole = json!({"measurement": results.name, "environment": environment.0, "result": results.json});
    fs::create_dir_all(folder)
        .and_then(|()| fs::write(folder.join("README.md"), page))
        .and_then(|()| fs::write(folder.join("result.json"), format!("{whole:#}\n")))
        .map_err(|error| format!("{}: {error}", folder.display()))?;
    println!("Saved in {}", folder.display());
    Ok(())
}

/// Returns a program's trimmed output, or an empty string if it fails.
fn output_of(program: &str, words: &[&str], folder: &Path) -> String {
    let output = Command::new(program).args(words).current_dir(folder).output();
    let text = output.ok().filter(|output| output.status.success()).map(|output| output.stdout);
    text.map_or_else(String::new, |text| String::from_utf8_lossy(&text).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absolute_paths_are_removed_from_the_command() {
        assert_eq!(without_folder("/tmp/x/release"), "PATH");
        assert_eq!(without_folder("--bare=/tmp/x"), "--bare=PATH");
        assert_eq!(without_folder("--only"), "--only");
    }

    #[test]
    fn idle_and_iowait_ticks_are_not_busy() {
        assert_eq!(busy_and_all("cpu  10 0 5 80 3 0 1 1 9 9\ncpu0 1"), Some((17, 100)));
        assert_eq!(busy_and_all(""), None);
    }

    #[test]
    fn the_table_has_as_many_cells_as_columns() {
        let results = Results {
            name: "classic".into(),
            title: "Title".into(),
            method: "How.".into(),
            table: Table::of(&[9], &[("server", &|_| "dht".into()), ("bytes", &i32::to_string)]),
            remarks: vec!["So.".into()],
            json: json!({}),
        };
        let text = markdown(&results, &Environment::gather(Path::new("/"), &load(), "scripts/scale"));
        assert!(text.contains("| server | bytes |\n|---|---|\n| dht | 9 |\n\nSo.\n"), "{text}");
        assert!(text.contains("Command: `scripts/scale"), "{text}");
    }
}
