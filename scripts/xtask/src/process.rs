//! Finds programs, captures their output and reads their CPU time.

use crate::command::{check_status, command_line};
use crate::failure::explain;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The CPU times in /proc are counted in ticks, of which there are this many per second (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

/// Runs `command` to completion and returns its standard output.
///
/// # Errors
/// Fails if the program cannot be started, times out or exits with an error. The message includes the program's standard error.
pub fn output(command: &mut Command) -> Result<String, String> {
    let line = command_line(command);
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("`{line}`: {error}"))?;
    check_status(&line, Ok(output.status))
        .map_err(|why| explain(&why, &String::from_utf8_lossy(&output.stderr)))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Looks up `program` in `PATH`.
pub fn in_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|folder| folder.join(program)).find(|file| file.is_file())
}

/// Returns user plus system time, in seconds, from the contents of /proc/PID/stat.
///
/// `field` is the position of the user time in that file, as numbered in proc(5). Pass 14 for the process itself, or 16
/// for its terminated children. The system time is read from the next field.
pub fn cpu_seconds(stat: &str, field: usize) -> Option<f64> {
    // The process name may contain spaces and parentheses.
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_whitespace().skip(field - 3).map(str::parse::<u64>);
    Some((fields.next()?.ok()? + fields.next()?.ok()?) as f64 / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_the_program_and_explains_a_timeout() {
        let timed_out = output(crate::command::program("sh").args(["-c", "exit 124"]));
        assert_eq!(timed_out.unwrap_err(), "`sh -c exit 124` timed out and was killed");
        let unlimited = output(Command::new("sh").args(["-c", "echo no >&2; exit 3"]));
        assert_eq!(unlimited.unwrap_err(), "`sh -c echo no >&2; exit 3` ended with exit status: 3\n    no");
    }

    #[test]
    fn cpu_time_is_parsed_after_any_process_name() {
        let stat = "9 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 250 50 100 0 20";
        assert_eq!([cpu_seconds(stat, 14), cpu_seconds(stat, 16)], [Some(3.0), Some(1.0)]);
        assert_eq!(cpu_seconds("9 (a) S 1", 14), None);
    }
}
