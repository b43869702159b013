//! Measures the wall-clock time and CPU time of each part.
//!
//! CPU time explains a long duration: a part that used all CPUs was building or computing, and a part that used none
//! was waiting for sockets, processes or the network.

use std::time::Instant;
use xtask::process::cpu_seconds;

/// Wall-clock minutes and CPU minutes.
pub(super) type Minutes = [f64; 2];

/// Returns a function that reports the minutes used since this call.
pub(super) fn clock() -> impl Fn() -> Minutes {
    let (began, cpu) = (Instant::now(), cpu_minutes());
    move || [began.elapsed().as_secs_f64() / 60.0, cpu_minutes() - cpu]
}

/// Returns the CPU minutes of all child processes that have exited.
fn cpu_minutes() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    cpu_seconds(&stat, 16).unwrap_or_default() / 60.0
}

/// Formats a table with a row for each part and a row for the total.
pub(super) fn table(rows: &[(&str, Minutes)]) -> String {
    let sum = rows.iter().fold([0.0; 2], |[wall, cpu], (_, row)| [wall + row[0], cpu + row[1]]);
    let rows = rows.iter().copied().chain([("sum", sum)]);
    let rows = rows.map(|(name, [wall, cpu])| format!("{name:<18}{wall:>9.1}{cpu:>13.1}\n"));
    format!("{:<18}{:>9}{:>13}\n{}", "part", "minutes", "cpu minutes", rows.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_and_their_sum_have_a_row() {
        let rows = [("format", [0.25, 0.5]), ("long simulations", [10.0, 19.75])];
        let expected = "part                minutes  cpu minutes\n\
                        format                  0.2          0.5\n\
                        long simulations       10.0         19.8\n\
                        sum                    10.2         20.2\n";
        assert_eq!(table(&rows), expected);
    }

    #[test]
    fn cpu_time_of_a_child_is_counted_when_it_has_ended() {
        let clock = clock();
        let words = ["-c", "i=0; while [ $i -lt 200000 ]; do i=$((i + 1)); done"];
        std::process::Command::new("sh").args(words).status().expect("cannot run sh");
        assert!(clock()[1] > 0.0);
    }
}
