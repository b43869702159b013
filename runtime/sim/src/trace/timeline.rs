//! Writes the steps of a failed run as a page with a lane for each node. The page has no script and needs no other file.

use super::{Line, NoteKind};
use core::fmt::Write as _;
use std::path::PathBuf;
use std::{env, fs, io};

/// The page has all faults, but only this many of the last other lines, so that a browser can still show it.
const LINES_MAX: usize = 10_000;
/// The top of the page links to this many of the last faults and losses.
const LINKS_MAX: usize = 12;

const STYLE: &str = "
:root { color-scheme: light dark; font: 14px system-ui, sans-serif }
body { margin: 1rem }
h1 { font-size: 1.3rem }
pre { white-space: pre-wrap; border-left: 4px solid #d33; padding: .5rem 1rem }
table { border-collapse: collapse; table-layout: fixed; width: 100%; margin-top: 1rem }
thead th { position: sticky; top: 0; background: Canvas; border-bottom: 2px solid #888; padding: .4rem }
tr { scroll-margin-top: 50vh }
thead th:first-child { width: 7.5rem }
td { border-left: 1px solid #8886; padding: .1rem .5rem; vertical-align: top; overflow-wrap: anywhere }
td:first-child { border: 0; text-align: right; font-variant-numeric: tabular-nums }
.step { color: color-mix(in srgb, CanvasText 70%, Canvas) }
.fault .event { background: #d334; font-weight: 600 }
.change .event { background: #3a53; font-weight: 600 }
.loss .event { background: #e904 }
.log .event { background: #38d3 }
.down { background: repeating-linear-gradient(45deg, #8883 0 4px, transparent 4px 8px) }
#all:not(:checked) ~ table .routine { display: none }
";

/// Writes the page beside the test's program, which is within Cargo's directory `target`. Returns its path.
pub(crate) fn write(
    test: &str,
    seed: u64,
    failure: &str,
    lines: &[Line],
    names: &[&str],
) -> io::Result<PathBuf> {
    let directory = env::current_exe()?.with_file_name("timelines");
    fs::create_dir_all(&directory)?;
    let name = test.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
    let path = directory.join(format!("{name}-{seed}.html"));
    fs::write(&path, page(&format!("{test}, seed {seed}"), failure, lines, names))?;
    Ok(path)
}

fn page(title: &str, failure: &str, lines: &[Line], names: &[&str]) -> String {
    let (title, failure) = (escape(title), escape(failure));
    let lanes: String = names.iter().map(|name| format!("<th>{}</th>", escape(name))).collect();
    let mut rows = String::new();
    let mut links = Vec::new();
    let mut is_down = vec![false; names.len()];
    for (index, line) in lines.iter().enumerate() {
        let Some(node) = line.node.map(|node| usize::from(node.0)).filter(|node| *node < names.len()) else {
            continue;
        };
        is_down[node] = line.is_down.unwrap_or(is_down[node]);
        if !line.is_in_story && line.kind != NoteKind::Fault && index + LINES_MAX < lines.len() {
            continue;
        }
        let class = match line.kind {
            NoteKind::Step if line.is_in_story => "step",
            NoteKind::Step => "step routine",
            NoteKind::Action if line.is_in_story => "action",
            NoteKind::Action => "action routine",
            NoteKind::Fault => "fault",
            NoteKind::Change => "change",
            NoteKind::Loss => "loss",
            NoteKind::Log => "log",
        };
        let time = format!("{:.6} s", line.at.nanos() as f64 / 1e9);
        let _ = write!(rows, "<tr id=\"{index}\" class=\"{class}\"><td>{time}");
        if line.is_in_story && matches!(line.kind, NoteKind::Fault | NoteKind::Loss) {
            let (name, text) = (escape(names[node]), escape(&line.text));
            links.push(format!("<li><a href=\"#{index}\">{time}</a> {name}: {text}"));
        }
        for (lane, is_down) in is_down.iter().enumerate() {
            match (lane == node, is_down) {
                (true, _) => _ = write!(rows, "<td class=\"event\">{}", escape(&line.text)),
                (false, true) => rows += "<td class=\"down\">",
                (false, false) => rows += "<td>",
            }
        }
        rows.push('\n');
    }
    let links = links[links.len().saturating_sub(LINKS_MAX)..].concat();
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\n\
         <title>{title}</title><style>{STYLE}</style>\n<h1>{title}</h1><pre>{failure}</pre><ul>{links}</ul>\n\
         <p>Faults are red, recoveries are green, lost data is orange, and the log is blue. A hatched node is down.</p>\n\
         <input type=\"checkbox\" id=\"all\"> <label for=\"all\">Show all steps, up to the last {LINES_MAX}</label>\n\
         <table><thead><tr><th>time</th>{lanes}</tr></thead>\n{rows}</table></html>\n"
    )
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
