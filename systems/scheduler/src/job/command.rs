//! How a job becomes a process: the interpreter's command line, its environment and its limits.
//!
//! The program text must not appear on the command line, which every user of the machine can read in the process list.
//! The text is therefore written to a file in the job's directory. Every interpreter accepts a file, and some, such as
//! `node` and Python's `multiprocessing`, need one. The supervisor that starts the process writes the file. Starting
//! the program through a shell that writes the file would not work, because a shell drops environment variables whose
//! names it considers invalid, such as `db.url`.

use super::{JobSpec, Restriction};
use machine::{Command, Limit, PipeKind, Sandbox};
use std::time::Duration;

/// The minimum memory limit of a program, in MiB. An interpreter cannot start with less.
const MEMORY_MB_MIN: u64 = 16;

/// The program's file name. It is a dotfile, so that it does not show up when the program lists its directory.
const FILE: &str = ".program";

/// The extensions from which `node`, `deno` and `java` infer a language. If the job's name ends in one of these
/// extensions, the program's file gets the same extension.
const ENDINGS: [&str; 5] = [".cjs", ".java", ".mjs", ".mts", ".ts"];

impl JobSpec {
    /// Returns the command that runs this job in its own directory under `dir`.
    #[must_use]
    pub fn command(&self, id: &str, attempt: u32, dir: &str) -> Command {
        let file = self.file_name();
        let path = format!("./{file}");
        let words = self.interpreter.iter().chain([&path]).chain(&self.args);
        let mut words = words.map(|word| Box::<str>::from(word.as_str()));
        let program = words.next().unwrap_or_default();
        // Python buffers output to a pipe, which would prevent live output. The buffered output would also be lost on a timeout.
        let mut env: Vec<(Box<str>, Box<str>)> = vec![("PYTHONUNBUFFERED".into(), "1".into())];
        // A name that begins with `=` is a job option, not a variable.
        let variables = self.env.iter().filter(|(name, _)| !name.starts_with('='));
        env.extend(variables.map(|(name, value)| (name.as_str().into(), value.as_str().into())));
        env.push(("JOB_ID".into(), id.into()));
        env.push(("ATTEMPT".into(), attempt.to_string().into()));
        let options = self.options();
        let sandbox = Sandbox {
            files: vec![(file.into(), plain_text(&self.program).into())],
            working_directory: options.directory.as_deref().map(Into::into),
            ..Sandbox::default()
        };
        let mut limits = vec![Limit::Isolated];
        let is_enforced = |restriction| self.has(restriction) && !options.soft_limits;
        if is_enforced(Restriction::Memory) {
            limits.push(Limit::ResidentMemory(self.memory_mb.max(MEMORY_MB_MIN) << 20));
        }
        if is_enforced(Restriction::Cpu) && self.has(Restriction::Timeout) {
            // The CPU time limit is (time limit + grace period) * (declared CPUs, rounded up) + 1 second. A job can therefore reach this
            // limit only by using more CPUs than it declared.
            let time_ms = self.timeout_ms.saturating_add(options.grace().as_millis() as u64);
            let cpu = Duration::from_millis(time_ms.saturating_mul(self.cpu_milli.div_ceil(1000)));
            limits.push(Limit::Cpu(cpu + Duration::from_secs(1)));
        }
        let pipes = vec![PipeKind::Input, PipeKind::Output, PipeKind::Error];
        Command {
            program,
            args: words.collect(),
            env,
            dir: Some(dir.into()),
            pipes,
            limits,
            sandbox,
            ..Command::default()
        }
    }

    fn file_name(&self) -> String {
        let name = self.option("name").unwrap_or_default();
        [FILE, ENDINGS.into_iter().find(|ending| name.ends_with(ending)).unwrap_or_default()].concat()
    }
}

/// Strips the byte-order mark and Windows line endings, which a shell would treat as parts of words. Mixed line endings
/// are assumed to be deliberate and are kept.
fn plain_text(program: &str) -> String {
    let text = program.trim_start_matches('\u{feff}');
    let is_windows = text.matches("\r\n").count() == text.matches('\n').count();
    if is_windows { text.replace("\r\n", "\n") } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_interpreter_gets_the_program_as_a_file() {
        #[track_caller]
        fn check(interpreter: &str, expected: &str) {
            let json = serde_json::json!({"program": "TEXT", "interpreter": interpreter, "args": ["a", "b"]});
            let mut spec = JobSpec::parse(json.to_string().as_bytes()).expect("the job should be valid");
            spec.env.push(("=name".into(), "nightly".into()));
            spec.env.push(("db.url".into(), "here".into()));
            let command = spec.command("id", 1, "/");
            assert_eq!(format!("{} {}", command.program, command.args.join(" ")), expected);
            let names: Vec<&str> = command.env.iter().map(|(name, _)| &**name).collect();
            assert_eq!(names, ["PYTHONUNBUFFERED", "db.url", "JOB_ID", "ATTEMPT"]);
            assert_eq!(command.sandbox.files, [(".program".into(), "TEXT".into())]);
        }
        check("python3", "python3 ./.program a b");
        check("bash -e", "bash -e ./.program a b");
        check("python3 -m x", "python3 -m x ./.program a b");
    }

    #[test]
    fn program_file_inherits_only_known_language_extensions() {
        let mut spec = JobSpec::parse(br#"{"program":""}"#).expect("the job should be valid");
        for (name, expected) in [
            ("sum.mjs", ".program.mjs"),
            ("export.json", ".program"),
            ("a./../b", ".program"),
            ("a.", ".program"),
        ] {
            spec.env = vec![("=name".into(), name.into())];
            assert_eq!(spec.file_name(), expected, "{name}");
        }
    }

    #[test]
    fn byte_order_mark_and_windows_line_endings_are_stripped() {
        assert_eq!(plain_text("\u{feff}cd a\r\nls\r\n"), "cd a\nls\n");
        assert_eq!(plain_text("cat <<END\nHost: a\r\nEND\n"), "cat <<END\nHost: a\r\nEND\n");
    }
}
