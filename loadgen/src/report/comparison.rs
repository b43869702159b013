//! Compares two results, called sides A and B. Each side consists of one or more runs. The comparison prints a table
//! and returns an exit status for CI. Results from different environments are refused unless `--allow-env-diff` is
//! given, because a difference between kernels would look like a difference between programs.

mod bootstrap;

use super::command_table::compare_commands;
use super::histogram_files::read_hlog;
use super::verdict::STATUS_INVALID;
use crate::options::{CompareArgs, format_micros, format_rate};
use bootstrap::{Difference, RESAMPLES, SECONDS_MIN, differences};
use hdrhistogram::Histogram;
use machine::Seed;
use reactor::ExitError;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

const STATUS_SLOWER: u8 = 8;
/// If the fraction of failed requests in B exceeds the fraction in A by more than this, B counts as slower regardless
/// of its latencies. The latencies are then not comparable, because the two sides did different work.
const FAILED_MORE: f64 = 0.01;
const EQUAL_FIELDS: [&str; 6] = ["cpu", "cpus", "kernel", "mitigations", "limits", "governor"];

/// The runs of one side. For each run, it holds the contents of `run.json` and one histogram of response times per second.
struct Side {
    runs: Vec<serde_json::Value>,
    seconds: Vec<Vec<Histogram<u64>>>,
}

/// Prints how the second result differs from the first. Returns the exit status, which is 0 unless the second result is
/// slower or a run is invalid.
pub(crate) fn compare(args: &CompareArgs) -> Result<u8, ExitError> {
    let (a, b) = (open(&args.a)?, open(&args.b)?);
    let (first, others) = (&a.runs[0], || a.runs.iter().chain(&b.runs).skip(1));
    let differs =
        |run: &serde_json::Value| environment_difference(&first["environment"], &run["environment"]);
    if let (Some(why), false) = (others().find_map(differs), args.allow_env_diff) {
        return Err(ExitError::misuse(format!("{why}; pass --allow-env-diff to compare anyway")));
    }
    for (side, folder) in [(&a, &args.a), (&b, &args.b)] {
        let (count, folder) = (side.seconds.iter().map(Vec::len).sum::<usize>(), folder.display());
        if count < SECONDS_MIN {
            return Err(ExitError::misuse(format!(
                "{folder} has {count} whole seconds, and a comparison needs {SECONDS_MIN} on each side"
            )));
        }
        for run in side.runs.iter().filter(|run| run["verdict"] != "VALID") {
            println!("{folder} is {}: {}", run["verdict"], run["why"]);
        }
    }
    if others().any(|run| run["operations_hash"] != first["operations_hash"]) {
        println!("the runs did not send the same operations");
    }
    let mut rng = Seed::new(args.seed).stream("redraws");
    let found = differences(&a.seconds, &b.seconds, RESAMPLES, &mut rng);
    print!("{}", table(&found, rate(&a), rate(&b)));
    let (failed_a, failed_b) = (failed(&a), failed(&b));
    let fails_more = failed_b > failed_a + FAILED_MORE;
    let result = if fails_more { ", which counts as slower" } else { "" };
    println!("failed requests: {:.2} % and {:.2} %{result}", failed_a * 100.0, failed_b * 100.0);
    print!("{}", compare_commands(&a.runs, &b.runs));
    let invalid = a.runs.iter().chain(&b.runs).filter(|run| run["verdict"] != "VALID").count();
    if invalid > 0 {
        let all = a.runs.len() + b.runs.len();
        println!("\nWARNING: this verdict is unreliable, because {invalid} of the {all} runs were INVALID");
    }
    let allowed = 1.0 + args.at_least / 100.0;
    if fails_more || found.iter().any(|found| found.from > allowed) {
        return Ok(STATUS_SLOWER);
    }
    Ok(if invalid > 0 { STATUS_INVALID } else { 0 })
}

/// Returns the fraction of requests that failed.
fn failed(side: &Side) -> f64 {
    let errors = |run: &serde_json::Value| {
        let kinds = run["errors"].as_object().into_iter().flat_map(serde_json::Map::values);
        kinds.filter_map(serde_json::Value::as_u64).sum::<u64>()
    };
    let errors = side.runs.iter().map(errors).sum::<u64>() as f64;
    let answered = side.runs.iter().filter_map(|run| run["requests"].as_u64()).sum::<u64>() as f64;
    errors / (errors + answered).max(1.0)
}

/// Returns the replies of all runs of the side, divided by their total time.
fn rate(side: &Side) -> f64 {
    let number = |run: &serde_json::Value, name: &str| run[name].as_f64().unwrap_or(0.0);
    let replies: f64 = side.runs.iter().map(|run| number(run, "rate") * number(run, "seconds")).sum();
    let seconds: f64 = side.runs.iter().map(|run| number(run, "seconds")).sum();
    if seconds > 0.0 { replies / seconds } else { 0.0 }
}

fn open(side: &Path) -> Result<Side, ExitError> {
    let runs = run_folders(side).iter().map(|folder| open_run(folder)).collect::<Result<Vec<_>, _>>()?;
    let (runs, seconds) = runs.into_iter().unzip();
    Ok(Side { runs, seconds })
}

/// Returns the run directories of a side. The result is never empty. `side` is a path or a comma-separated list of
/// paths, and each path is either a run directory or a parent of run directories.
fn run_folders(side: &Path) -> Vec<PathBuf> {
    let has_run = |folder: &PathBuf| folder.join("run.json").exists();
    let named = match (side.exists(), side.to_str()) {
        (false, Some(list)) => list.split(',').map(PathBuf::from).collect(),
        _ => vec![side.to_owned()],
    };
    let runs = |folder: PathBuf| {
        let inside = std::fs::read_dir(&folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut inside: Vec<PathBuf> = inside.filter(has_run).collect();
        inside.sort();
        if has_run(&folder) || inside.is_empty() { vec![folder] } else { inside }
    };
    named.into_iter().flat_map(runs).collect()
}

fn open_run(folder: &Path) -> Result<(serde_json::Value, Vec<Histogram<u64>>), ExitError> {
    let wrong =
        |name: &str, why: String| ExitError::misuse(format!("{}: {why}", folder.join(name).display()));
    let read = |name: &str| std::fs::read(folder.join(name)).map_err(|error| wrong(name, error.to_string()));
    let run =
        serde_json::from_slice(&read("run.json")?).map_err(|error| wrong("run.json", error.to_string()))?;
    let seconds = read_hlog(&read("response.hlog")?).map_err(|why| wrong("response.hlog", why))?;
    Ok((run, seconds))
}

fn environment_difference(a: &serde_json::Value, b: &serde_json::Value) -> Option<String> {
    let name = EQUAL_FIELDS.iter().find(|name| a[**name] != b[**name])?;
    Some(format!("the environments differ in {name}: {} and {}", a[*name], b[*name]))
}

fn table(found: &[Difference], rate_a: f64, rate_b: f64) -> String {
    let mut text =
        "| response | A | B | B / A | joint 95 % interval | |\n|---|--:|--:|--:|--:|---|\n".to_owned();
    for difference in found {
        let Difference { quantile, a, b, ratio, from, to } = *difference;
        let result = match (from > 1.0, to < 1.0) {
            (true, _) => "slower",
            (_, true) => "faster",
            (false, false) => "no significant difference",
        };
        let (a, b) = (format_micros(a as u64), format_micros(b as u64));
        let name = quantile * 100.0;
        let _ = writeln!(text, "| p{name} | {a} | {b} | {ratio:.3} | {from:.3} to {to:.3} | {result} |");
    }
    let _ = writeln!(text, "\nrate: {}/s and {}/s", format_rate(rate_a), format_rate(rate_b));
    text
}

#[cfg(test)]
mod tests {
    use super::super::histogram_files::hlog;
    use super::*;
    use crate::measurement::histogram;
    use machine::Rng;

    const SECONDS: usize = 30;
    const REQUESTS: usize = 400;
    const PAIRS: u64 = 1_000;

    /// Returns an approximately normal sample, computed from the sum of twelve uniform samples.
    fn gauss(rng: &mut Rng) -> f64 {
        (0..12).map(|_| rng.unit()).sum::<f64>() - 6.0
    }

    /// Generates a run in which the typical latency varies by a few percent from second to second, and is correlated
    /// between consecutive seconds. In each second, a random few requests are much slower than the rest.
    fn random_run(rng: &mut Rng, factor: f64) -> Vec<Histogram<u64>> {
        let mut slowness = gauss(rng);
        let second = |_| {
            slowness = 0.5 * slowness + 0.866 * gauss(rng);
            let middle = 10_000.0 * factor * (0.02 * slowness).exp();
            let mut second = histogram();
            for _ in 0..REQUESTS {
                let slow = if rng.below(50) == 0 { 2.0 + rng.unit() } else { 1.0 };
                let micros = middle * slow * (0.1 * gauss(rng)).exp();
                second.record(micros as u64).unwrap();
            }
            second
        };
        (0..SECONDS).map(second).collect()
    }

    /// Generates `pairs` pairs of runs, in which B's latencies are `factor` times those of A. Returns the number of
    /// pairs in which the comparison detects a difference.
    fn alarms(pairs: u64, factor: f64) -> u64 {
        let seed = Seed::new(11);
        let alarm = |pair: &u64| {
            let mut rng = seed.derive("pair", *pair).stream("made");
            let (a, b) = (random_run(&mut rng, 1.0), random_run(&mut rng, factor));
            // Round the latencies. Precision does not matter here, and having fewer distinct values makes the test much faster.
            let [a, b] = [a, b].map(|side| side.iter().map(rounded).collect::<Vec<_>>());
            let found = differences(&[a], &[b], 200, &mut rng);
            found.iter().any(|found| found.from > 1.0 || found.to < 1.0)
        };
        (0..pairs).filter(alarm).count() as u64
    }

    fn rounded(second: &Histogram<u64>) -> Histogram<u64> {
        let mut coarse = histogram();
        for at in second.iter_recorded() {
            let step = ((at.value_iterated_to() as f64).ln() * 400.0).round() / 400.0;
            coarse.record_n(step.exp() as u64, at.count_since_last_iteration()).unwrap();
        }
        coarse
    }

    #[test]
    fn false_alarm_rate_matches_the_confidence_level() {
        let false_alarms = alarms(PAIRS, 1.0);
        assert!((30..=70).contains(&false_alarms), "{false_alarms} of {PAIRS}");
    }

    #[test]
    fn change_of_five_percent_is_detected() {
        let found = alarms(PAIRS, 1.05);
        assert!(found >= 900, "{found} of {PAIRS}");
    }

    /// Each run is randomly a few percent faster or slower, on both sides alike.
    #[test]
    fn variation_between_runs_is_not_reported_as_a_difference() {
        let seed = Seed::new(12);
        let alarm = |pair: &u64| {
            let mut rng = seed.derive("pair", *pair).stream("made");
            let mut side = || -> Vec<_> {
                let run = |_| {
                    let factor = (0.05 * gauss(&mut rng)).exp();
                    random_run(&mut rng, factor)
                };
                (0..3).map(run).collect()
            };
            let (a, b) = (side(), side());
            differences(&a, &b, 50, &mut rng).iter().any(|found| found.from > 1.0 || found.to < 1.0)
        };
        let alarms = (0..100).filter(alarm).count();
        assert!(alarms <= 10, "{alarms} of 100");
    }

    #[test]
    fn a_side_with_more_failures_counts_as_slower() {
        let root = std::env::temp_dir().join(format!("loadgen-failed-{}", std::process::id()));
        let side = |name: &str, factor: f64, failed: u64| {
            let folder = root.join(name);
            std::fs::create_dir_all(&folder).unwrap();
            let seconds: Vec<_> = (0..).zip(random_run(&mut Seed::new(13).stream("made"), factor)).collect();
            std::fs::write(folder.join("response.hlog"), hlog(&seconds).unwrap()).unwrap();
            let (requests, errors) = (1_000 - failed, serde_json::json!({"refused": failed}));
            let run = serde_json::json!({"verdict": "VALID", "requests": requests, "errors": errors});
            std::fs::write(folder.join("run.json"), run.to_string()).unwrap();
            folder
        };
        for (failed, expected) in [(5, 0), (50, STATUS_SLOWER)] {
            let (a, b) = (side("old", 1.0, 0), side("new", 0.5, failed));
            let args = CompareArgs { a, b, allow_env_diff: false, at_least: 0.0, seed: 1 };
            assert_eq!(compare(&args).unwrap(), expected, "{failed} of 1000 failed");
        }
        std::fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn side_can_name_one_or_several_run_directories() {
        let root = std::env::temp_dir().join(format!("loadgen-sides-{}", std::process::id()));
        for name in ["one", "all/02", "all/01", "all/other"] {
            std::fs::create_dir_all(root.join(name)).unwrap();
        }
        for name in ["one", "all/02", "all/01"] {
            std::fs::write(root.join(name).join("run.json"), "{}").unwrap();
        }
        let check = |side: PathBuf, expected: &[&str]| {
            let expected: Vec<_> = expected.iter().map(|name| root.join(name)).collect();
            assert_eq!(run_folders(&side), expected);
        };
        check(root.join("one"), &["one"]);
        check(root.join("all"), &["all/01", "all/02"]);
        check(PathBuf::from(format!("{0}/one,{0}/all", root.display())), &["one", "all/01", "all/02"]);
        check(root.join("none"), &["none"]);
        std::fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn different_environments_are_detected() {
        let one = serde_json::json!({"cpu": "x", "kernel": "6.1"});
        let two = serde_json::json!({"cpu": "x", "kernel": "6.2"});
        assert_eq!(environment_difference(&one, &one), None);
        assert!(
            environment_difference(&one, &two)
                .is_some_and(|why| why.contains("kernel") && why.contains("6.2"))
        );
    }
}
