//! Formats tables, and describes the conditions of a run.

use std::fmt;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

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

/// Formats a count with its noun: `1 node`, `2 nodes`.
pub(crate) fn counted(count: usize, name: &str) -> String {
    format!("{count} {name}{}", if count == 1 { "" } else { "s" })
}

/// Describes the command, commit, date and machine of this run in one line. The default for `commit` is that of the working tree.
pub(crate) fn environment(root: &Path, commit: Option<&str>, load_before: &str) -> String {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // Changes to results and Markdown files do not affect the programs, so they do not count as uncommitted changes.
    let git_status =
        ["status", "--porcelain", "--untracked-files=no", "--", ".", ":!bench-results", ":!*.md"];
    let changes = if output_of("git", &git_status, root).is_empty() { "" } else { " with changes" };
    let head = || output_of("git", &["rev-parse", "--short=12", "HEAD"], root) + changes;
    let commit = commit.map_or_else(head, str::to_owned);
    let date = output_of("date", &["-u", "+%Y-%m-%dT%H:%MZ"], root);
    let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let mut pairs = cpuinfo.lines().filter_map(|line| line.split_once(':'));
    let model = pairs.find(|(key, _)| key.trim() == "model name");
    let processor = model.map_or("unknown processor", |(_, value)| value.trim());
    // Count the machine's CPUs, because this process may be pinned to fewer.
    let processors = cpuinfo.lines().filter(|line| line.starts_with("processor")).count();
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!(
        "Command: `scripts/scale {}`. Commit {commit}, {date}. {processor}, {processors} processors, Linux {}. \
         Load averages {load_before} before, {} after.",
        arguments.join(" "),
        kernel.trim(),
        load()
    )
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
    fn idle_and_iowait_ticks_are_not_busy() {
        assert_eq!(busy_and_all("cpu  10 0 5 80 3 0 1 1 9 9\ncpu0 1"), Some((17, 100)));
        assert_eq!(busy_and_all(""), None);
    }

    #[test]
    fn the_table_has_as_many_cells_as_columns() {
        let table = Table::of(&[9], &[("server", &|_| "dht".into()), ("bytes", &i32::to_string)]);
        assert_eq!(table.to_string(), "| server | bytes |\n|---|---|\n| dht | 9 |\n");
    }
}
