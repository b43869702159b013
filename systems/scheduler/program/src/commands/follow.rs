//! Streams the output of a running job by polling for the bytes after the last known offsets.

use super::output::{Position, Printer, report_missing};
use super::report::note;
use super::{POLL_INTERVAL, RequestError, Server, exit_status, job_path, unreachable_error};
use serde_json::Value;

/// Failed requests are retried, because some fail while the leader changes. The command gives up after this many retries in a row.
const FAILURES_MAX: u32 = 100;

/// The attempt (one execution of the job) that is being followed.
struct Followed {
    position: Position,
    printer: Printer,
    /// Whether the note about this attempt's missing output has already been printed.
    is_missing: bool,
}

impl Followed {
    fn start_of(attempt: u64) -> Self {
        Self { position: Position::start_of(attempt), printer: Printer::default(), is_missing: false }
    }
}

/// Prints new output and returns the job's state, or `None` if standard output was closed.
fn print_new(
    server: &Server,
    job_path: &str,
    followed: &mut Followed,
) -> Result<Option<String>, RequestError> {
    loop {
        let response = followed.printer.print_new(server, job_path, &mut followed.position)?;
        if followed.printer.is_closed {
            return Ok(None);
        }
        if !followed.is_missing {
            report_missing(&response);
        }
        let attempt = followed.position.attempt;
        if response["attempt"].as_u64() <= Some(attempt) {
            followed.is_missing |= response["missing"] == true;
            return Ok(Some(response["state"].as_str().unwrap_or_default().to_owned()));
        }
        *followed = Followed::start_of(attempt + 1);
        note(&format!("attempt {} begins: its output follows", attempt + 1));
    }
}

/// Prints a job's output until the job ends, and returns the job's exit status. If the job has to wait, this function prints
/// why.
pub(super) fn follow(server: &Server, id: &str) -> Result<(), RequestError> {
    let job_path = job_path(id)?;
    // Fail immediately if the job does not exist.
    let mut job = server.get(&job_path)?;
    if job["array"].is_object() {
        note(&format!(
            "the output follows when the array has ended; to follow one of its jobs, use {id}.INDEX"
        ));
        return Ok(super::print_result(server, &super::wait(server, id)?)?);
    }
    let mut followed = Followed::start_of(job["attempt"].as_u64().unwrap_or_default().max(1));
    let (mut failures, mut reported) = (0, None);
    loop {
        match print_new(server, &job_path, &mut followed) {
            Ok(None) => return Ok(followed.printer.finish()?),
            Ok(Some(state)) if matches!(state.as_str(), "assigned" | "running") => {
                (failures, reported) = (0, None)
            }
            Ok(Some(state)) => {
                failures = 0;
                job = server.get(&job_path).unwrap_or(job);
                if state != "accepted" && job["state"] == *state {
                    return Ok(exit_status(&job).and(followed.printer.finish())?);
                }
                new_reason(&job, &mut reported).into_iter().for_each(note);
            }
            // This client refused the TLS certificate of the job's worker, or the worker refused the client's
            // certificate. A retry would not help.
            Err(why) if why.is_misuse() => return Err(unreachable_error(server, id, why)),
            // A node that is shutting down stops responding while its jobs finish, so the request for output fails. Such a failure
            // does not count towards `FAILURES_MAX` if the other nodes still report the job as assigned or running.
            Err(why) => match server.get(&job_path) {
                Ok(job) if matches!(job["state"].as_str(), Some("assigned" | "running")) => failures = 0,
                Ok(_) | Err(_) if failures >= FAILURES_MAX => return Err(unreachable_error(server, id, why)),
                Ok(_) | Err(_) => failures += 1,
            },
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the reason why a job is waiting, if that reason is new. Digits are ignored in the comparison with the last reported
/// reason, so that a countdown is reported only once.
fn new_reason<'a>(job: &'a Value, reported: &mut Option<String>) -> Option<&'a str> {
    let why = job["waits"].as_str()?;
    let words = why.replace(|each: char| each.is_ascii_digit(), "");
    (reported.replace(words.clone()) != Some(words)).then_some(why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_countdown_is_reported_once() {
        let mut reported = None;
        let reasons = ["waits 10 s", "waits 9 s", "waits for room", "waits 4 s"];
        let is_reported = reasons.map(|why| new_reason(&json!({"waits": why}), &mut reported).is_some());
        assert_eq!(is_reported, [true, false, true, true]);
    }
}
