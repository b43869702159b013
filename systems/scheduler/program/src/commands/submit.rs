//! `scheduler submit` sends a program with its options and an optional idempotency key.

use super::job_options::{RunOptions, seconds};
use super::pipelines::PipelineOptions;
use super::text_file::read_exact;
use super::{Server, print_result, wait};
use clap::Args;
use cli::process::logs::{self, Level, print};
use reactor::ExitError;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use web::client::ClientRequest;

/// The longest job name that nodes accept, in bytes.
const NAME_MAX: usize = 100;

/// Maps file extensions to interpreters. Python is not listed, because it is the default. The cluster's web page has the same table.
const INTERPRETERS: [(&str, &str); 8] = [
    ("awk", "awk -f"),
    ("bash", "bash"),
    ("cjs", "node"),
    ("js", "node"),
    ("mjs", "node"),
    ("pl", "perl"),
    ("rb", "ruby"),
    ("sh", "bash"),
];

#[derive(Args)]
pub(crate) struct Submit {
    #[command(flatten)]
    server: Server,
    /// File with the program's source; - for standard input
    file: PathBuf,
    /// Arguments for the submitted program. Everything from the first of these arguments onward is passed to the program, so put the
    /// options of `scheduler submit` before FILE
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
    /// Name of the job in lists [default: the file name]
    #[arg(long)]
    name: Option<String>,
    /// Command that runs the program [default: from its #! line or file extension, otherwise python3]
    #[arg(long, value_name = "COMMAND")]
    interpreter: Option<String>,
    /// File to use as the job's standard input
    #[arg(long, value_name = "FILE")]
    stdin: Option<PathBuf>,
    /// Environment variable for the job. Repeatable
    #[arg(long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Time limit, such as 90s, 36h or 2w. A number without a unit means seconds [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    timeout: Option<f64>,
    /// Number of CPUs that the job reserves and may use [default: it reserves one, and may use all]
    #[arg(long)]
    cpu: Option<f64>,
    /// Memory that the job reserves and may use, in MiB [default: no limit]
    #[arg(long, value_name = "MIB", value_parser = cli::options::sizes::mebibytes)]
    memory_mb: Option<u64>,
    /// Number of retries if the job fails
    #[arg(long, default_value_t = 0, value_name = "TIMES")]
    retries: u32,
    /// Delay before the first retry, in seconds or with a unit; it doubles with each retry [default: 1]
    #[arg(long, value_name = "TIME", value_parser = seconds, requires = "retries")]
    retry_delay: Option<f64>,
    #[command(flatten)]
    pipeline: PipelineOptions,
    #[command(flatten)]
    running: RunOptions,
    #[command(flatten)]
    files: super::files::FileOptions,
    /// Never start the job more than once
    #[arg(long)]
    at_most_once: bool,
    /// Idempotency key: submitting the same key again refers to the same job
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Wait for the result and print it
    #[arg(long)]
    wait: bool,
}

/// Refuses control characters, because the key is sent in an HTTP header.
pub(super) fn check_key(key: &str) -> Result<(), ExitError> {
    if key.chars().any(char::is_control) {
        return Err(ExitError::misuse(format!(
            "--key {key:?} has control characters, which are not allowed"
        )));
    }
    Ok(())
}

/// Returns the interpreter for the file's extension, unless the program has a `#!` line.
pub(super) fn interpreter(file: &Path, program: &str) -> Option<&'static str> {
    let extension = file.extension().filter(|_| !program.starts_with("#!"))?;
    INTERPRETERS.iter().find(|(known, _)| extension.eq_ignore_ascii_case(known)).map(|(_, command)| *command)
}

/// Returns `--name`, or else the file name. With `--key`, the file name is not used, so that a renamed file that is submitted
/// again under the same key is still the same job.
fn name(options: &Submit) -> Option<String> {
    let file = if options.file.as_os_str() == "-" { Path::new("stdin") } else { &options.file };
    let of_file = || file.file_name().filter(|_| options.key.is_none())?.to_str().map(str::to_owned);
    let is_name = |name: &String| name.len() <= NAME_MAX && !name.contains(char::is_control);
    options.name.clone().or_else(|| of_file().filter(is_name))
}

/// Returns the first of the program's arguments that looks like an option of `submit`. Once the program's arguments have begun,
/// all further words go to the program, including options that the user may have meant for `submit`.
fn late_option(args: &[String]) -> Option<&str> {
    let known = Submit::augment_args(clap::Command::new("submit"));
    let is_ours = |word: &&str| {
        let name = word.strip_prefix("--").and_then(|word| word.split('=').next());
        name.is_some_and(|name| known.get_arguments().any(|option| option.get_long() == Some(name)))
    };
    args.iter().map(String::as_str).find(is_ours)
}

pub(crate) fn submit(options: &Submit) -> Result<(), ExitError> {
    if let Some(key) = &options.key {
        check_key(key)?;
    }
    if let Some(option) = late_option(&options.args) {
        let sentence =
            format!("{option} goes to the program; to give it to the scheduler, put it before the file");
        logs::say(Level::Warn, &sentence);
    }
    if options.file.as_os_str() == "-" && options.stdin.as_ref() == Some(&options.file) {
        return Err(ExitError::misuse("the program and --stdin cannot both be read from standard input"));
    }
    let mut env = serde_json::Map::new();
    for pair in &options.env {
        let (name, value) = pair
            .split_once('=')
            .ok_or_else(|| ExitError::misuse(format!("--env {pair:?} is not of the form NAME=VALUE")))?;
        env.insert(name.to_owned(), value.into());
    }
    let program = read_exact(&options.file)?;
    let interpreter = options.interpreter.as_deref().or_else(|| interpreter(&options.file, &program));
    let mut body = json!({
        "program": program,
        "args": options.args,
        "stdin": options.stdin.as_deref().map(read_exact).transpose()?.unwrap_or_default(),
        "env": env,
        "at_most_once": options.at_most_once,
    });
    options.pipeline.add_to(&mut body, &options.server);
    // Omit fields that are not set, so that the node applies its defaults.
    for (field, value) in [
        ("interpreter", interpreter.map(Value::from)),
        ("name", name(options).map(Value::from)),
        ("timeout_s", options.timeout.map(Value::from)),
        ("cpu", options.cpu.map(Value::from)),
        ("memory_mb", options.memory_mb.map(Value::from)),
        ("retries", (options.retries > 0).then(|| options.retries.into())),
        ("retry_delay_s", options.retry_delay.map(Value::from)),
    ] {
        if let Some(value) = value {
            body[field] = value;
        }
    }
    options.running.add_to(&mut body);
    options.files.add_to(&mut body, &options.server)?;
    let mut request = ClientRequest::post("/api/v1/jobs").json(&body);
    if let Some(key) = &options.key {
        request = request.header("Idempotency-Key", key);
    }
    let answer = options.server.json(request)?;
    let id = answer["id"].as_str().unwrap_or_default();
    if options.wait {
        return print_result(&options.server, &wait(&options.server, id)?);
    }
    print(&format!("{id}\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_after_the_file_is_detected() {
        let args = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        assert_eq!(late_option(&args(&["2026", "--memory-mb=512"])), Some("--memory-mb=512"));
        assert_eq!(late_option(&args(&["--wait"])), Some("--wait"));
        assert_eq!(late_option(&args(&["--verbose", "wait", "-", "--"])), None);
    }

    #[test]
    fn the_extension_selects_the_interpreter_without_a_shebang() {
        let check = |file: &str, program: &str, expected| {
            assert_eq!(interpreter(Path::new(file), program), expected, "{file}");
        };
        check("night/copy.sh", "cp a b", Some("bash"));
        check("sum.js", "console.log(1)", Some("node"));
        check("sum.js", "#!/usr/bin/env deno", None);
        check("COPY.SH", "cp a b", Some("bash"));
        check("report.py", "print(1)", None);
        check("-", "print(1)", None);
    }

    #[test]
    fn a_key_cannot_inject_a_header() {
        assert_eq!(check_key("order 7, ü"), Ok(()));
        assert_eq!(check_key("a\r\nX-Y: z").expect_err("the key contains a line break").status, 2);
    }
}
