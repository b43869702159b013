//! Runs external benchmark programs and parses their JSON output. `scripts/hop_bench` and `scripts/driver_bench` print
//! one line per measurement. The Python scripts print one line with all results.

use super::process::{allowed_cores, run_and_read, with_parent_death_signal};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// Runs a benchmark program on the first and last cores and prints each result as it arrives. `option` is the name of
/// the program's option for the length of a measurement, and `duration` is its value. Returns the results and the
/// numbers of the two cores.
///
/// # Errors
/// Fails if only one core is available, or if the program fails or prints something unexpected.
pub(super) fn run(
    program: &Path,
    rounds: u64,
    (option, duration): (&str, u64),
    show: fn(&Value) -> String,
) -> Result<(Vec<Value>, [usize; 2]), String> {
    let [first, .., last] = allowed_cores()[..] else {
        return Err("This benchmark needs two cores, but only one is available.".to_owned());
    };
    let name = program.display();
    let mut command = with_parent_death_signal("KILL");
    command
        .arg(program)
        .args(format!("--cores {first},{last} --rounds {rounds} {option} {duration}").split(' '));
    let mut lines = Vec::new();
    run_and_read(&name, &mut command, |text| {
        let line = read(text).ok_or_else(|| format!("unexpected output from {name}: {text}"))?;
        println!("{}", show(&line));
        lines.push(line);
        Ok(())
    })?;
    if lines.is_empty() { Err(format!("{name} measured nothing")) } else { Ok((lines, [first, last])) }
}

/// Parses one result line.
pub(super) fn read(text: &str) -> Option<Value> {
    serde_json::from_str(text)
        .ok()
        .filter(|line: &Value| line["way"].is_string() && line["p99_ns"].is_number())
}

/// Runs a Python script and returns the result from the output line that starts with `JSON `. Other lines are printed
/// as progress.
pub(super) fn run_script(command: &mut Command) -> Result<Value, String> {
    let mut result = None;
    run_and_read("Python", command.env("PYTHONDONTWRITEBYTECODE", "1"), |line| {
        match line.strip_prefix("JSON ") {
            Some(text) => result = serde_json::from_str(text).ok(),
            None => println!("{line}"),
        }
        Ok(())
    })?;
    result.ok_or_else(|| "the script printed no result".to_owned())
}

/// Returns a numeric field, or NaN if it is missing.
pub(super) fn number(result: &Value, name: &str) -> f64 {
    result[name].as_f64().unwrap_or(f64::NAN)
}

/// Returns a string field, or an empty string if it is missing.
pub(super) fn text(result: &Value, name: &str) -> String {
    result[name].as_str().unwrap_or_default().to_owned()
}
