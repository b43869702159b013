//! Prints the output of jobs, and reports whatever is missing from it.
//!
//! A result has only the beginning and the end of a long stream. The rest comes from the job's worker, or from the files of `--keep-output`.

use super::report::note;
use super::{RequestError, Server, files, job_path};
use data_encoding::BASE64;
use reactor::ExitError;
use serde_json::Value;
use std::io::{ErrorKind, Write as _};

/// The field of each stream in the API, and the stream's name in messages.
const STREAMS: [(&str, &str); 2] = [("stdout", "standard output"), ("stderr", "standard error")];

const INCOMPLETE: &str =
    "the job's standard output is incomplete; to store all of it, submit the job with --keep-output";

/// How far an attempt's output has been printed.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) attempt: u64,
    offsets: [u64; 2],
}

impl Position {
    pub(super) fn start_of(attempt: u64) -> Self {
        Self { attempt, offsets: [0; 2] }
    }
}

#[derive(Default)]
pub(super) struct Printer {
    /// Whether standard output can no longer be written.
    pub(super) is_closed: bool,
    /// The first reason why standard output lacks a part of the job's output.
    problem: Option<String>,
}

impl Printer {
    /// Prints the output of a job that has ended.
    pub(super) fn print_job(&mut self, server: &Server, job: &Value) {
        let result = &job["result"];
        if result.is_object() && !is_truncated(result) {
            self.print(result);
        } else if job["attempt"] != 0
            && let Err(error) = self.fetch_and_print(server, job["id"].as_str().unwrap_or_default())
        {
            self.problem
                .get_or_insert(format!("cannot get the job's output: {}", ExitError::from(error).sentence));
        }
    }

    fn fetch_and_print(&mut self, server: &Server, id: &str) -> Result<(), RequestError> {
        let job_path = job_path(id)?;
        let job = server.get(&job_path)?;
        let mut position = Position::start_of(job["attempt"].as_u64().unwrap_or_default());
        if job["keep_output"] == true && job["files"].is_object() {
            position.offsets[0] = files::print_kept_stdout(server, &job_path)?;
        }
        let response = self.print_new(server, &job_path, &mut position)?;
        report_missing(&response);
        if matches!(response["state"].as_str(), Some("accepted" | "assigned")) {
            self.problem.get_or_insert("the node that responded does not have the job's output yet".into());
        }
        Ok(())
    }

    /// Prints the output after `position`, and advances the position. Returns the server's last response.
    pub(super) fn print_new(
        &mut self,
        server: &Server,
        job_path: &str,
        position: &mut Position,
    ) -> Result<Value, RequestError> {
        loop {
            let Position { attempt, offsets: [stdout, stderr] } = *position;
            let target = format!("{job_path}/output?attempt={attempt}&stdout={stdout}&stderr={stderr}");
            let mut response = server.get(&target)?;
            if is_truncated(&response) {
                // If the worker cannot be reached, the truncated output is still worth printing.
                response = server.get(&format!("{target}&whole=1")).unwrap_or(response);
            }
            self.print(&response);
            position.offsets = STREAMS.map(|(field, _)| number(&response, field, "next"));
            if response["more"] != true || self.is_closed {
                return Ok(response);
            }
        }
    }

    /// Prints both streams of a result or a response as raw bytes.
    fn print(&mut self, output: &Value) {
        let [stdout, stderr] = STREAMS.map(|(field, _)| {
            let encoded = output[format!("{field}_base64")].as_str();
            let decoded = encoded.and_then(|encoded| BASE64.decode(encoded.as_bytes()).ok());
            decoded.unwrap_or_else(|| output[field].as_str().unwrap_or_default().into())
        });
        let mut out = std::io::stdout();
        if let Err(error) = out.write_all(&stdout).and_then(|()| out.flush()) {
            self.is_closed = true;
            // A broken pipe only means that the reader, such as `head`, needs no more.
            if error.kind() != ErrorKind::BrokenPipe {
                self.problem.get_or_insert(format!("cannot write the job's output: {error}"));
            }
        } else if number(output, "stdout", "left_out") > 0 {
            self.problem.get_or_insert(INCOMPLETE.into());
        }
        let _ = std::io::stderr().write_all(&stderr);
        report_truncation(output);
    }

    /// Fails if a part of the job's standard output was not printed, so that a script does not use the rest.
    pub(super) fn finish(self) -> Result<(), ExitError> {
        self.problem.map_or(Ok(()), |sentence| Err(ExitError { status: 1, sentence }))
    }
}

fn number(output: &Value, stream: &str, name: &str) -> u64 {
    output[format!("{stream}_{name}")].as_u64().unwrap_or_default()
}

fn is_truncated(output: &Value) -> bool {
    STREAMS.iter().any(|(field, _)| number(output, field, "left_out") > 0)
}

/// Prints a note to standard error for each stream of a result or a response that is truncated.
pub(super) fn report_truncation(output: &Value) {
    for (field, name) in STREAMS {
        if let count @ 1.. = number(output, field, "left_out") {
            note(&format!(
                "the job's {name} is truncated: {count} bytes in the middle were not kept; with --keep-output, `scheduler fetch` gets all of it"
            ));
        }
    }
}

/// Prints a note to standard error if the response shows that an attempt to run the job has ended and none of its output is stored.
pub(super) fn report_missing(response: &Value) {
    if response["missing"] == true {
        note("the output of this attempt was not kept, so anything printed above may be incomplete");
    } else if response["state"] == "lost" {
        note("the job is lost, so it may have printed more");
    }
}
