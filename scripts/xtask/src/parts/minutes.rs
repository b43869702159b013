//! Reports when each part ran, and how much CPU time the whole run used.

use std::ops::Range;
use xtask::process::cpu_seconds;

/// The start and the end of a part, in minutes since the run began.
pub(super) type Minutes = Range<f64>;

/// Returns the CPU minutes of all child processes that have exited.
pub(super) fn children_cpu_minutes() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    cpu_seconds(&stat, 16).unwrap_or_default() / 60.0
}

/// Formats a table with a row for each part.
pub(super) fn table(rows: &[(&str, Minutes)]) -> String {
    let rows = rows
        .iter()
        .map(|(name, Range { start, end })| format!("{name:<20}{start:>6.1}{:>9.1}\n", end - start));
    format!("{:<20}{:>6}{:>9}\n{}", "part", "start", "minutes", rows.collect::<String>())
}

pub(super) fn totals(rows: &[(&str, Minutes)], cpu_minutes: f64) -> String {
    let total = rows.iter().map(|(_, minutes)| minutes.end).fold(0.0, f64::max);
    format!("The run took {total:.1} minutes, and {cpu_minutes:.1} minutes of CPU time.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_is_the_end_of_the_last_part() {
        let rows = [("all simulations", 0.5..10.0), ("format", 1.0..1.5)];
        let expected = "part                 start  minutes\n\
                        all simulations        0.5      9.5\n\
                        format                 1.0      0.5\n\
                        The run took 10.0 minutes, and 19.5 minutes of CPU time.";
        assert_eq!(table(&rows) + &totals(&rows, 19.5), expected);
    }

    #[test]
    fn cpu_time_of_a_child_is_counted_when_it_has_ended() {
        let before = children_cpu_minutes();
        let words = ["-c", "i=0; while [ $i -lt 200000 ]; do i=$((i + 1)); done"];
        std::process::Command::new("sh").args(words).status().expect("cannot run sh");
        assert!(children_cpu_minutes() > before);
    }
}
