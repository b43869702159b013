//! Writes the report of a run as a self-contained HTML file, and prints it as text.
//!
//! Both versions are generated only from `findings.json` and the profiler's stack files next to it, so they can be regenerated
//! on any machine. That data comes from other machines and is not trusted: it is escaped, and no file outside the run's
//! directory is opened.

mod chart;
mod curve;
mod fit;
mod growth;
mod page;
mod published;
mod recovery;
mod tables;
mod text;

use super::findings::Findings;
use curve::Over;
use std::path::{Component, Path, PathBuf};

/// The name of the HTML report in a run's directory.
const FILE: &str = "report.html";
/// The name of the picture with the report's main charts.
const PICTURE: &str = "charts.svg";
/// The extension of stack files.
const STACKS: &str = ".folded";

/// Prints the findings in `folder`, writes the HTML report and its picture there, and returns the report's path.
pub(crate) fn write(folder: &Path) -> Result<PathBuf, String> {
    let findings = Findings::read(folder)?;
    let curves = Over::main(&findings.steps);
    println!("{}", text::text(&findings, &curves));
    let save = |name: &str, text: String| {
        let file = folder.join(name);
        std::fs::write(&file, text).map_err(|error| format!("{}: {error}", file.display())).map(|()| file)
    };
    if !curves.is_empty() {
        save(PICTURE, page::picture(&findings, &curves)?)?;
    }
    save(FILE, page::page(&findings, &curves, &flames(folder, &findings)?)?)
}

/// Draws the flame graphs of the last step (one measurement of the run) that has stack files. The flame graphs of all steps would not fit
/// on one page. A recorded run lists its stack files, but the repository does not keep them, so missing files are skipped.
fn flames(folder: &Path, findings: &Findings) -> Result<Vec<page::Flame>, String> {
    let stacks = |files: &[String]| -> Vec<String> {
        files.iter().filter(|file| file.ends_with(STACKS)).cloned().collect()
    };
    let is_within =
        |file: &str| Path::new(file).components().all(|part| matches!(part, Component::Normal(_)));
    let all = findings.steps.iter().rev().map(|step| stacks(&step.files));
    all.into_iter()
        .find(|files| !files.is_empty())
        .unwrap_or_default()
        .into_iter()
        .filter(|file| !is_within(file) || folder.join(file).exists())
        .map(|file| {
            if !is_within(&file) {
                return Err(format!("{file}: the path is outside the run's directory"));
            }
            let path = folder.join(&file);
            let folded =
                std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            let name = file.trim_end_matches(STACKS).to_owned();
            let picture = chart::flame_graph(&name, &folded)?;
            Ok((name, picture))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::findings::{Event, Operation, Step, Time};
    use super::*;

    /// Returns findings with five steps, from 1 to 8 nodes. The last step also has events, a timeline and CPU usage.
    fn findings() -> Findings {
        let operation = |rate: f64| Operation {
            kind: "all".into(),
            count: 1000,
            seconds: 1.0,
            per_second: rate,
            p50_us: Some(100.0),
            p99_us: Some(900.0),
            ..Operation::default()
        };
        let step = |(nodes, rate): (usize, f64)| Step {
            nodes,
            cores: 1,
            clients: nodes,
            per_second: rate,
            operations: vec![operation(rate)],
            ..Step::default()
        };
        let mut steps: Vec<Step> =
            [(1, 1000.0), (2, 1900.0), (4, 3500.0), (6, 4700.0), (8, 5600.0)].map(step).into();
        steps[4].events = vec![Event { second: 2.0, what: "node <1> killed".into(), finished: None }];
        steps[4].timeline = vec![5600.0; 4];
        steps[4].time =
            vec![Time { machine: "node-0".into(), busy: 0.9, groups: vec![("kernel".into(), 0.6)] }];
        Findings { scenario: "grow".into(), question: "Does it?".into(), steps, ..Findings::default() }
    }

    fn page(findings: &Findings) -> String {
        page::page(findings, &Over::main(&findings.steps), &[]).expect("the charts should be drawn")
    }

    #[test]
    fn page_and_text_report_the_same_results() {
        let findings = findings();
        let curves = Over::main(&findings.steps);
        let (page, text) = (page(&findings), text::text(&findings, &curves));
        for words in ["5,600", "70 %", "Next doubling, 16 nodes", "Peak of 5,600 operations/s with 8 nodes"] {
            assert!(page.contains(words) && text.contains(words), "{words}: {text}");
        }
        assert!(page.contains("node &lt;1&gt; killed") && text.contains("node <1> killed"));
        for outside in ["http:", "https:", "<script", "url(", "@import", "src="] {
            assert!(!page.contains(outside), "{outside}");
        }
    }

    #[test]
    fn page_separates_invalid_steps_and_omits_what_was_not_measured() {
        let mut findings = findings();
        findings.steps[1..].iter_mut().for_each(|step| step.doubts.push("machine stalled".into()));
        findings.steps[4].time[0].groups.clear();
        let page = page(&findings);
        assert!(page.contains("Peak of 1,000 operations/s with 1 node, 1 core per node and 1 client."));
        assert_eq!(page.matches("<title>p99, invalid").count(), 4);
        assert_eq!(page.matches("<title>p99, 1:").count(), 1);
        assert!(!page.contains("other bars"));
    }

    #[test]
    fn whiskers_span_the_rounds_or_else_the_seconds() {
        let ranges = |findings: &Findings| {
            let [rates, _] = growth::rates_and_latencies(findings, &Over::main(&findings.steps));
            (rates.whiskers, rates.lines[0].ranges.clone())
        };
        let mut findings = findings();
        findings.steps[4].timeline = vec![5500.0, 5000.0, 6300.0];
        assert_eq!(ranges(&findings), ("slowest to fastest second", vec![(8.0, 5000.0, 6300.0)]));
        findings.steps.push(Step { per_second: 800.0, ..findings.steps[0].clone() });
        assert_eq!(ranges(&findings), ("lowest to highest round", vec![(1.0, 800.0, 1000.0)]));
    }

    #[test]
    fn stack_files_outside_the_run_are_refused() {
        let mut findings = findings();
        findings.steps[0].files = vec!["../other.folded".into()];
        assert!(
            flames(Path::new("."), &findings)
                .expect_err("a path outside the run's directory should have been refused")
                .contains("outside the run's directory")
        );
    }

    #[test]
    fn missing_stack_files_are_skipped() {
        let mut findings = findings();
        findings.steps[0].files = vec!["step-1/node-1.folded".into()];
        assert_eq!(flames(Path::new("."), &findings), Ok(Vec::new()));
    }

    #[test]
    fn run_without_steps_has_a_report() {
        let findings = Findings::default();
        assert!(page(&findings).contains("No step is valid"));
        assert!(text::text(&findings, &[]).contains("No step is valid"));
    }
}
