//! A job specification: a program text for an interpreter, with its input, environment and limits.
//!
//! A specification arrives as untrusted JSON and is then replicated, stored and sent to a worker. It is validated once, here, and every
//! field has a size limit.

use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The CPUs that a submitted job or the element of an array reserves by default.
pub(super) const CPU: f64 = 1.0;

/// The memory limit that releases up to 0.1.6 gave to a job without its own.
pub(super) const EARLIER_MEMORY_MB: f64 = 128.0;

/// The maximum combined size of the program, its arguments and its environment, in bytes.
/// Linux guarantees 128 KiB for them together, and the remaining 16 KiB are left for secrets.
pub const COMMAND_BYTES_MAX: usize = 112 * 1024;

/// The maximum size of standard input, in bytes. Every node stores a job's input, so standard input is not meant for bulk data.
const STDIN_MAX: usize = 256 * 1024;

/// The default interpreter.
const INTERPRETER: &str = "python3";

/// The longest time limit: a year. An imported job with this limit is never stopped.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

/// The maximum number of CPUs that a job may declare, which is more than any machine has.
const CPU_MAX: f64 = 1024.0;
/// The maximum memory that a job may declare, in MiB (16 TiB).
const MEMORY_MB_MAX: u64 = 16 << 20;

#[derive(
    Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize,
)]
pub struct JobSpec {
    pub program: String,
    /// The interpreter's command line, as words.
    pub interpreter: Vec<String>,
    pub args: Vec<String>,
    /// The program's standard input.
    pub stdin: String,
    /// Environment variables in addition to PATH, HOME, LANG, JOB_ID and ATTEMPT. This list also stores the values that
    /// [`option`](Self::option) reads.
    pub env: Vec<(String, String)>,
    /// The job's time limit, in milliseconds. This field and the next two apply only if the job has set them; see `job/defaults.rs`.
    pub timeout_ms: u64,
    /// The declared CPU requirement, in thousandths of a CPU.
    pub cpu_milli: u64,
    /// The declared memory requirement, in MiB.
    pub memory_mb: u64,
    /// Whether the job must never be started twice.
    pub at_most_once: bool,
}

/// The resources that a job declares or a worker offers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Size {
    pub(crate) cpu_milli: u64,
    pub(crate) memory_mb: u64,
}

impl Size {
    /// The size that the import of a crontab gives to each job.
    pub(super) const IMPORTED: Self = Self { cpu_milli: 100, memory_mb: 64 };

    pub(crate) fn is_zero(self) -> bool {
        self == Self::default()
    }

    pub(crate) fn fits_in(self, room: Self) -> bool {
        self.cpu_milli <= room.cpu_milli && self.memory_mb <= room.memory_mb
    }
}

#[derive(serde::Deserialize, Clone, Debug)]
#[serde(default)]
struct JobJson {
    program: Option<String>,
    interpreter: Option<String>,
    args: Vec<String>,
    stdin: String,
    env: BTreeMap<String, String>,
    timeout_s: f64,
    cpu: f64,
    memory_mb: f64,
    at_most_once: bool,
}

impl Default for JobJson {
    fn default() -> Self {
        Self {
            program: None,
            interpreter: None,
            args: Vec::new(),
            stdin: String::new(),
            env: BTreeMap::new(),
            timeout_s: TIMEOUT_MAX.as_secs_f64(),
            cpu: CPU,
            memory_mb: EARLIER_MEMORY_MB,
            at_most_once: false,
        }
    }
}

impl JobSpec {
    /// Reads and validates a job.
    ///
    /// # Errors
    /// Returns a message for the submitter if the job is invalid.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        if !json.trim_ascii_start().starts_with(b"{") {
            return Err("invalid job: a job must be a JSON object".into());
        }
        let job: JobJson = serde_json::from_slice(json).map_err(|error| format!("invalid job: {error}"))?;
        Self::validate(job)
    }

    /// Returns the value of an option that has no field of its own, such as `name` or `retries`. Options are stored in `env`, with a name
    /// prefix (`=`) that no variable can have.
    #[must_use]
    pub fn option(&self, name: &str) -> Option<&str> {
        let found = self.env.iter().find(|(known, _)| known.strip_prefix('=') == Some(name));
        found.map(|(_, value)| value.as_str())
    }

    /// Returns the value of an environment variable that the job sets.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.env.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Whether `again` is a resubmission of this job. The first release ignored `#!` lines, so a job that it stored has the default
    /// interpreter even if the program has such a line. That job still matches a resubmission whose interpreter comes from the `#!` line.
    pub(crate) fn is_same(&self, again: &Self) -> bool {
        let is_line_unread = self.interpreter == [INTERPRETER]
            && first_line(&self.program).as_ref() == Some(&again.interpreter);
        let interpreter = if is_line_unread { &self.interpreter } else { &again.interpreter };
        self == again || self.is_earlier_form_of(&Self { interpreter: interpreter.clone(), ..again.clone() })
    }

    fn validate(job: JobJson) -> Result<Self, String> {
        let program = job.program.ok_or("a job needs a \"program\": the text to run")?;
        let interpreter = match &job.interpreter {
            Some(typed) => split_words(typed)?,
            None => first_line(&program).unwrap_or_else(|| vec![INTERPRETER.into()]),
        };
        let texts = job.args.iter().chain(job.env.values()).chain(interpreter.iter());
        if texts.chain([&program]).any(|text| text.contains('\0')) {
            return Err("a program, its arguments and its environment cannot contain a NUL byte".into());
        }
        if let Some(name) = job.env.keys().find(|name| name.is_empty() || name.contains(['=', '\0'])) {
            return Err(format!("{name:?} is not a valid name for an environment variable"));
        }
        let env: Vec<(String, String)> = job.env.into_iter().collect();
        let bytes = program.len()
            + job.args.iter().chain(&interpreter).map(|text| text.len() + 1).sum::<usize>()
            + env.iter().map(|(name, value)| name.len() + value.len() + 2).sum::<usize>();
        if bytes > COMMAND_BYTES_MAX {
            return Err(format!(
                "program, arguments and environment take {bytes} bytes; at most {COMMAND_BYTES_MAX} are allowed"
            ));
        }
        if job.stdin.len() > STDIN_MAX {
            return Err(format!(
                "standard input has {} bytes; at most {STDIN_MAX} are allowed",
                job.stdin.len()
            ));
        }
        let at_most = |name: &str, value: f64, most: f64| {
            let is_valid = value > 0.0 && value <= most;
            is_valid.then_some(value).ok_or_else(|| format!("{name} must be over 0 and at most {most}"))
        };
        Ok(Self {
            timeout_ms: (at_most("timeout_s", job.timeout_s, TIMEOUT_MAX.as_secs_f64())? * 1000.0).ceil()
                as u64,
            cpu_milli: (at_most("cpu", job.cpu, CPU_MAX)? * 1000.0).ceil() as u64,
            memory_mb: at_most("memory_mb", job.memory_mb, MEMORY_MB_MAX as f64)?.ceil() as u64,
            program,
            interpreter,
            args: job.args,
            stdin: job.stdin,
            env,
            at_most_once: job.at_most_once,
        })
    }
}

/// Parses a `#!` line as the kernel does: an interpreter, and the rest of the line as a single argument.
fn first_line(program: &str) -> Option<Vec<String>> {
    let line = program.trim_start_matches('\u{feff}').strip_prefix("#!")?.lines().next()?.trim();
    let (interpreter, argument) = line.split_once([' ', '\t']).unwrap_or((line, ""));
    let words = [interpreter, argument.trim_start()].into_iter().filter(|word| !word.is_empty());
    let words: Vec<String> = words.map(str::to_owned).collect();
    (!words.is_empty()).then_some(words)
}

/// Splits the interpreter at spaces outside of quotes.
fn split_words(text: &str) -> Result<Vec<String>, String> {
    let words =
        wire::split_words(text).ok_or_else(|| format!("the interpreter {text:?} has an unclosed quote"))?;
    if words.is_empty() { Err("the interpreter is empty".into()) } else { Ok(words) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(json: &str) -> JobSpec {
        JobSpec::parse(json.as_bytes()).expect("the job should be valid")
    }

    #[test]
    fn missing_fields_have_defaults() {
        let spec = spec(r#"{"program":"print(1)"}"#);
        assert_eq!(spec.interpreter, ["python3"]);
        assert!(!spec.at_most_once && spec.args.is_empty() && spec.stdin.is_empty() && spec.env.is_empty());
    }

    #[test]
    fn shebang_line_selects_the_interpreter() {
        #[track_caller]
        fn check(program: &str, interpreter: Option<&str>, expected: &[&str]) {
            let json = serde_json::json!({"program": program, "interpreter": interpreter});
            assert_eq!(spec(&json.to_string()).interpreter, expected);
        }
        check("#!/bin/bash\necho", None, &["/bin/bash"]);
        check(
            "#! /usr/bin/env -S node --no-warnings \r\n1",
            None,
            &["/usr/bin/env", "-S node --no-warnings"],
        );
        check("#!/bin/bash\necho", Some("sh -e"), &["sh", "-e"]);
        check("#!\n", None, &["python3"]);
        check("\u{feff}#!/bin/bash\r\n", None, &["/bin/bash"]);
        check("#! /usr/bin/python3", None, &["/usr/bin/python3"]);
        check("#!/usr/bin/python3 -u", None, &["/usr/bin/python3", "-u"]);
        check("# !/bin/bash", None, &["python3"]);
    }

    #[test]
    fn interpreter_keeps_backslashes_and_hashes() {
        let json =
            serde_json::json!({"program": "", "interpreter": r#"'/my tools/awk' -F \t # -v "a=$b c" '' -f"#});
        assert_eq!(
            spec(&json.to_string()).interpreter,
            ["/my tools/awk", "-F", r"\t", "#", "-v", "a=$b c", "", "-f"]
        );
    }

    #[test]
    fn resubmission_matches_a_job_stored_before_shebang_support() {
        let again = spec(r##"{"program":"#!/usr/bin/python3"}"##);
        let stored = JobSpec { interpreter: vec!["python3".into()], ..again.clone() };
        assert!(stored.is_same(&again));
        assert!(!stored.is_same(&JobSpec { timeout_ms: 1, ..again.clone() }));
        assert!(!stored.is_same(&JobSpec { interpreter: vec!["sh".into()], ..again }));
    }

    #[test]
    fn invalid_job_is_rejected_with_an_error_message() {
        #[track_caller]
        fn check(json: &str, words: &str) {
            let error = JobSpec::parse(json.as_bytes()).expect_err(json);
            assert!(error.contains(words), "{json}: {error:?}");
        }
        check("", "invalid job");
        check("[]", "invalid job");
        check("{}", "needs a \"program\"");
        check(r#"{"program":7}"#, "line 1");
        check(r#"{"program":"","interpreter":" "}"#, "empty");
        check(r#"{"program":"","interpreter":"'a"}"#, "quote");
        check(r#"{"program":"","timeout_s":0}"#, "timeout_s");
        check(r#"{"program":"","cpu":-1}"#, "cpu");
        check(r#"{"program":"","memory_mb":1e99}"#, "memory_mb");
        check(r#"{"program":"a\u0000b"}"#, "NUL");
        check(r#"{"program":"","env":{"A=B":"c"}}"#, "variable");
        check(&format!(r#"{{"program":"{}"}}"#, "x".repeat(COMMAND_BYTES_MAX)), "at most");
        check(&format!(r#"{{"program":"","stdin":"{}"}}"#, "x".repeat(STDIN_MAX + 1)), "standard input");
    }
}
