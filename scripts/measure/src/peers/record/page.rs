//! Generates the tables in docs/benchmarks.md from the runs in bench-results.
//!
//! bench-results/shown.toml selects the figures. For each figure, it names a table row and a column in a run's README.md. If that row is
//! marked as invalid or doubtful, the figure is omitted. If the row does not exist, generation fails.

use serde::Deserialize;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

const PAGE: &str = "docs/benchmarks.md";
const BEGIN: &str = "<!-- written by the scripts out of bench-results: begin -->\n";
const END: &str = "<!-- written by the scripts out of bench-results: end -->";

/// The contents of shown.toml.
#[derive(Deserialize)]
struct Shown {
    run: Vec<Run>,
}

/// The figures to show from one run.
#[derive(Deserialize)]
struct Run {
    /// The heading of the section.
    about: String,
    /// The run's directory in bench-results.
    folder: String,
    /// The command that repeats the run.
    command: String,
    figures: Vec<Figure>,
}

/// One figure to show. The four fields are the figure's description, the name of its column, the selector for the row of our program, and
/// the selectors for the rows of the programs with which ours is compared (`peers`). A selector lists cells that the row must contain,
/// separated by vertical bars, as in `50 | redis-server`. The last cell of a peer's selector is also shown as the peer's name.
type Figure = (String, String, String, Vec<String>);

/// Regenerates the tables.
pub(crate) fn renew(root: &Path) -> Result<(), String> {
    let page = read(root, PAGE)?;
    let renewed = renewed(root, &page)?;
    fs::write(root.join(PAGE), renewed).map_err(|error| format!("{PAGE}: {error}"))
}

fn read(root: &Path, file: &str) -> Result<String, String> {
    fs::read_to_string(root.join(file)).map_err(|error| format!("{file}: {error}"))
}

/// Returns `page` with regenerated tables.
fn renewed(root: &Path, page: &str) -> Result<String, String> {
    let parts = page.split_once(BEGIN).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) =
        parts.ok_or_else(|| format!("{PAGE} lacks the markers for the tables: {BEGIN}{END}"))?;
    let shown: Shown =
        toml::from_str(&read(root, "bench-results/shown.toml")?).map_err(|why| why.to_string())?;
    let mut tables = String::new();
    let mut about = "";
    for run in &shown.run {
        if run.about != about {
            about = &run.about;
            let _ = write!(
                tables,
                "\n## {about}\n\n| question | result | date | machine | command |\n|---|--:|---|---|---|\n"
            );
        }
        let file = format!("bench-results/{}/README.md", run.folder);
        tables +=
            &rows(run, &read(root, &file)?).map_err(|why| format!("{PAGE} was not updated: {file} {why}"))?;
    }
    Ok(format!("{before}{BEGIN}{tables}\n{END}{after}"))
}

/// Formats the valid figures of a run as table rows.
fn rows(run: &Run, readme: &str) -> Result<String, String> {
    let machine = readme.split_once(" processors, Linux").and_then(|(before, _)| before.rsplit_once(". "));
    let machine = machine.map_or("any".to_owned(), |(_, machine)| format!("{machine} processors"));
    let date = readme.split_once(". Commit ").and_then(|(_, rest)| rest.split_once(", ")?.1.split_once('T'));
    let (date, _) = date.ok_or("has no date after its commit")?;
    let mut rows = String::new();
    for (question, column, ours, peers) in &run.figures {
        let own = figure(readme, column, ours)?;
        let peers = peers.iter().filter_map(|peer| {
            let name = peer.rsplit(" | ").next()?;
            Some(figure(readme, column, peer).transpose()?.map(|figure| format!("; {name} {figure}")))
        });
        let peers = peers.collect::<Result<Vec<_>, _>>()?.concat();
        let Some(own) = own else { continue };
        let command = format!("[`{}`](../bench-results/{}/README.md)", run.command, run.folder);
        let _ = writeln!(rows, "| {question} | {own}{peers} | {date} | {machine} | {command} |");
    }
    Ok(rows)
}

/// Returns the value in `column` of the first row that contains all `cells`. Returns `None` if that row is marked
/// `INVALID`, or lists a problem in a column whose name contains `doubt`. A label line above a table, such as
/// `redis-server:`, is treated as an extra cell in every row of that table.
fn figure(readme: &str, column: &str, cells: &str) -> Result<Option<String>, String> {
    let missing = || {
        format!("has no column `{column}` in a row with `{cells}`, which bench-results/shown.toml requires")
    };
    let mut columns = Vec::new();
    let mut above = "";
    for line in readme.lines() {
        if !line.starts_with('|') {
            above = line.strip_suffix(':').unwrap_or(above);
            columns.clear();
            continue;
        }
        let row: Vec<&str> = line.split('|').map(str::trim).collect();
        if columns.is_empty() {
            columns = row;
        } else if cells.split(" | ").all(|cell| row.contains(&cell) || cell == above) {
            let doubted = columns.iter().zip(&row).any(|(column, cell)| {
                cell.starts_with("INVALID") || column.contains("doubt") && !["", "none"].contains(cell)
            });
            let at = columns.iter().position(|name| *name == column).ok_or_else(missing)?;
            return Ok((!doubted).then(|| only_first(row[at])));
        }
    }
    Err(missing())
}

/// Extracts the first value, such as `182` from `182 (1.0)` or `182, 355`, and adds thousands separators.
fn only_first(cell: &str) -> String {
    let first = cell.split(" (").next().and_then(|cell| cell.split(", ").next()).unwrap_or_default();
    if first.len() < 4 || !first.bytes().all(|byte| byte.is_ascii_digit()) {
        return first.to_owned();
    }
    let thousands: Vec<_> = first.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
    thousands.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    const README: &str = "# Title\n\ndht:\n\nWhy?\n\n| run | p50, p99 | verdict |\n|---|--:|---|\n\
        | 50 | 9, 20 | VALID |\n| 60 | 8, 30 | INVALID: machine stalled |\n\nredis-server:\n\n\
        | run | p50, p99 | in doubt |\n|---|--:|---|\n| 50 | 70123 (1.2) |  |\n| 60 | 6 | 1 of 3 |\n";

    #[test]
    fn figure_is_looked_up_by_its_cells_and_omitted_if_its_row_is_invalid() {
        let found = |cells| figure(README, "p50, p99", cells);
        assert_eq!(found("50"), Ok(Some("9".to_owned())));
        assert_eq!(found("50 | redis-server"), Ok(Some("70,123".to_owned())));
        assert_eq!((found("60"), found("60 | redis-server")), (Ok(None), Ok(None)));
        assert!(found("70").is_err_and(|why| why.contains("`70`")), "a missing row should be an error");
    }

    #[test]
    fn page_matches_the_recorded_runs() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let page = read(&root, PAGE).expect("failed to read the page");
        let renewed = renewed(&root, &page).expect("failed to regenerate the tables from the recorded runs");
        assert!(page == renewed, "{PAGE} does not match bench-results: run `cargo measure bench --renew`");
    }
}
