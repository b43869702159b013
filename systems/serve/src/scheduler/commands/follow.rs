//! What a job prints, while it runs: asked for again and again, from where it was known.

use super::{LOOK, Server, exit_status, out_of_reach, place, print_output, report_missing};
use reactor::ExitError;
use serde_json::Value;
use std::io::Write as _;

/// Requests in a row that may fail before it is given up: a cluster that changes its leader refuses some.
const MISSES_MAX: u32 = 100;

/// How much of the output of which attempt was printed.
struct Position {
    attempt: u64,
    stdout: u64,
    stderr: u64,
    /// Whether it was reported that the rest of this attempt's output is not stored.
    is_missing: bool,
}

impl Position {
    fn start_of(attempt: u64) -> Self {
        Self { attempt, stdout: 0, stderr: 0, is_missing: false }
    }
}

/// Something to know that the job has not printed. Whoever reads may have had enough.
pub(super) fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "[{text}]");
}

/// Prints what is new, and returns the state of the job; `None` when nobody reads any more.
fn print_new(server: &Server, place: &str, known: &mut Position) -> Result<Option<String>, ExitError> {
    loop {
        let Position { attempt, stdout, stderr, is_missing } = *known;
        let news =
            server.get(&format!("{place}/output?attempt={attempt}&stdout={stdout}&stderr={stderr}"))?;
        if print_output(&news).is_err() {
            return Ok(None);
        }
        if !is_missing {
            report_missing(&news);
        }
        let number = |name: &str| news[name].as_u64().unwrap_or_default();
        if number("attempt") <= attempt {
            let is_missing = is_missing || news["missing"] == true;
            *known = Position {
                attempt,
                stdout: number("stdout_next"),
                stderr: number("stderr_next"),
                is_missing,
            };
            return Ok(Some(news["state"].as_str().unwrap_or_default().to_owned()));
        }
        *known = Position::start_of(attempt + 1);
        note(&format!("attempt {} begins: what follows was printed by it", known.attempt));
    }
}

/// Prints what a job prints until it has ended; its exit status is ours. While it waits, says why.
pub(super) fn follow(server: &Server, id: &str) -> Result<(), ExitError> {
    let place = place(id)?;
    // A job that does not exist is refused at once.
    let mut job = server.get(&place)?;
    let mut known = Position::start_of(job["attempt"].as_u64().unwrap_or_default().max(1));
    let (mut misses, mut told) = (0, None);
    loop {
        match print_new(server, &place, &mut known) {
            Ok(None) => return Ok(()),
            Ok(Some(state)) if matches!(state.as_str(), "assigned" | "running") => (misses, told) = (0, None),
            Ok(Some(state)) => {
                misses = 0;
                job = server.get(&place).unwrap_or(job);
                if state != "accepted" && job["state"] == *state {
                    return exit_status(&job);
                }
                new_reason(&job, &mut told).into_iter().for_each(note);
            }
            // A node that was told to stop answers no more while it lets the program end: others know that it still runs.
            Err(why) => match server.get(&place) {
                Ok(job) if matches!(job["state"].as_str(), Some("assigned" | "running")) => misses = 0,
                Ok(_) | Err(_) if misses >= MISSES_MAX => return Err(out_of_reach(id, why)),
                Ok(_) | Err(_) => misses += 1,
            },
        }
        std::thread::sleep(LOOK);
    }
}

/// Why a job waits, unless that was told already with other numbers.
fn new_reason<'a>(job: &'a Value, told: &mut Option<String>) -> Option<&'a str> {
    let why = job["waits"].as_str()?;
    let words = why.replace(|each: char| each.is_ascii_digit(), "");
    (told.replace(words.clone()) != Some(words)).then_some(why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_countdown_is_told_once() {
        let mut told = None;
        let reasons = ["waits 10 s", "waits 9 s", "waits for room", "waits 4 s"];
        let is_told = reasons.map(|why| new_reason(&json!({"waits": why}), &mut told).is_some());
        assert_eq!(is_told, [true, false, true, true]);
    }
}
