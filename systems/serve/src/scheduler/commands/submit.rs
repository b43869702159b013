//! Submits a job: a file, its options, and a key if it is to be the same job however often it is sent.

use super::{Server, print_result, wait};
use crate::logs::{self, Level, print};
use clap::Args;
use reactor::ExitError;
use serde_json::{Value, json};
use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// Bytes of a name that nodes take.
const NAME_MAX: usize = 100;

/// Endings of files that are no Python, and what runs them; the client page has the same.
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
pub(in crate::scheduler) struct Submit {
    #[command(flatten)]
    server: Server,
    /// The program's text; - for standard input
    file: PathBuf,
    /// The program's arguments: everything from the first word that is not an option of this command, or after --
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
    /// Its name in lists [default: the file's]
    #[arg(long)]
    name: Option<String>,
    /// What runs it [default: what its #! line or the file's ending says, or python3]
    #[arg(long, value_name = "COMMAND")]
    interpreter: Option<String>,
    /// A file that it reads as its standard input
    #[arg(long, value_name = "FILE")]
    stdin: Option<PathBuf>,
    /// A variable of its environment; may be given several times
    #[arg(long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// How long it may run, in seconds
    #[arg(long, default_value_t = 60.0, value_name = "SECONDS")]
    timeout: f64,
    /// Processors that it needs
    #[arg(long, default_value_t = 1.0)]
    cpu: f64,
    /// Memory that it needs, in MiB
    #[arg(long, default_value_t = 128)]
    memory_mb: u64,
    /// Try it again so often if it fails
    #[arg(long, default_value_t = 0, value_name = "TIMES")]
    retries: u32,
    /// How long to wait before that, in seconds; each time twice as long [default: 1]
    #[arg(long, value_name = "SECONDS", requires = "retries")]
    retry_delay: Option<f64>,
    /// Never start it twice
    #[arg(long)]
    at_most_once: bool,
    /// A key of your own: the same key is the same job
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Wait for the result and print it
    #[arg(long)]
    wait: bool,
}

/// A key goes out in a field of its own, which a line's end would end.
fn check_key(key: &str) -> Result<(), ExitError> {
    if key.chars().any(char::is_control) {
        return Err(ExitError::misuse(format!(
            "--key {key:?} has control characters, which no key may have"
        )));
    }
    Ok(())
}

fn read(path: &Path) -> Result<String, ExitError> {
    let mut bytes = Vec::new();
    let read = match path.as_os_str() == "-" {
        true => std::io::stdin().read_to_end(&mut bytes),
        false => File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)),
    };
    let refused = |why: &dyn Display| ExitError::misuse(format!("{}: {why}", path.display()));
    read.map_err(|error| refused(&error))?;
    decode(bytes).ok_or_else(|| {
        refused(
            &"is not text in UTF-8 or UTF-16: save it as UTF-8, or have the job read it from a shared folder",
        )
    })
}

/// Text in UTF-8, or in UTF-16 with its byte-order mark, as PowerShell writes it.
fn decode(bytes: Vec<u8>) -> Option<String> {
    let unit = match bytes[..] {
        [0xFF, 0xFE, ..] => u16::from_le_bytes,
        [0xFE, 0xFF, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes).ok(),
    };
    let (pairs, []) = bytes[2..].as_chunks() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).map(Result::ok).collect()
}

/// What runs a program that does not say so itself, if its file's name does.
fn interpreter(file: &Path, program: &str) -> Option<&'static str> {
    let ending = file.extension().filter(|_| !program.trim_start_matches('\u{feff}').starts_with("#!"))?;
    INTERPRETERS.iter().find(|(known, _)| ending.eq_ignore_ascii_case(known)).map(|(_, command)| *command)
}

/// The name that was given, or the file's. A job with a key of its own stays the same whatever its file is called.
fn name(asked: &Submit) -> Option<String> {
    let file = if asked.file.as_os_str() == "-" { Path::new("stdin") } else { &asked.file };
    let of_file = || file.file_name().filter(|_| asked.key.is_none())?.to_str().map(str::to_owned);
    let is_name = |name: &String| name.len() <= NAME_MAX && !name.contains(char::is_control);
    asked.name.clone().or_else(|| of_file().filter(is_name))
}

/// An option of ours among the program's arguments: whatever stands behind the first of them is the program's, which not everybody expects.
fn late_option(args: &[String]) -> Option<&str> {
    let known = Submit::augment_args(clap::Command::new("submit"));
    let is_ours = |word: &&str| {
        let name = word.strip_prefix("--").and_then(|word| word.split('=').next());
        name.is_some_and(|name| known.get_arguments().any(|option| option.get_long() == Some(name)))
    };
    args.iter().map(String::as_str).find(is_ours)
}

pub(in crate::scheduler) fn submit(asked: &Submit) -> Result<(), ExitError> {
    if let Some(key) = &asked.key {
        check_key(key)?;
    }
    if let Some(option) = late_option(&asked.args) {
        let sentence =
            format!("{option} goes to the program; to give it to the scheduler, put it before the file");
        logs::say(Level::Warn, &sentence);
    }
    if asked.file.as_os_str() == "-" && asked.stdin.as_ref() == Some(&asked.file) {
        return Err(ExitError::misuse("the program and --stdin cannot both be read from standard input"));
    }
    let mut env = serde_json::Map::new();
    for pair in &asked.env {
        let (name, value) = pair
            .split_once('=')
            .ok_or_else(|| ExitError::misuse(format!("--env {pair:?} is no NAME=VALUE")))?;
        env.insert(name.to_owned(), value.into());
    }
    let program = read(&asked.file)?;
    let interpreter = asked.interpreter.as_deref().or_else(|| interpreter(&asked.file, &program));
    let mut body = json!({
        "program": program,
        "args": asked.args,
        "stdin": asked.stdin.as_deref().map(read).transpose()?.unwrap_or_default(),
        "env": env,
        "timeout_s": asked.timeout,
        "cpu": asked.cpu,
        "memory_mb": asked.memory_mb,
        "at_most_once": asked.at_most_once,
    });
    // What is not said is not sent: earlier nodes do not know all of it.
    for (field, value) in [
        ("interpreter", interpreter.map(Value::from)),
        ("name", name(asked).map(Value::from)),
        ("retries", (asked.retries > 0).then(|| asked.retries.into())),
        ("retry_delay_s", asked.retry_delay.map(Value::from)),
    ] {
        if let Some(value) = value {
            body[field] = value;
        }
    }
    let key = asked.key.as_ref().map(|key| format!("Idempotency-Key: {key}\r\n")).unwrap_or_default();
    let fields = format!("Content-Type: application/json\r\n{key}");
    let answer = asked.server.json("POST /api/v1/jobs", &fields, &body.to_string())?;
    let id = answer["id"].as_str().unwrap_or_default();
    if asked.wait {
        return wait(&asked.server, id).and_then(|job| print_result(&asked.server, &job));
    }
    print(&format!("{id}\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_behind_the_file_is_noticed() {
        let args = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        assert_eq!(late_option(&args(&["2026", "--memory-mb=512"])), Some("--memory-mb=512"));
        assert_eq!(late_option(&args(&["--wait"])), Some("--wait"));
        assert_eq!(late_option(&args(&["--verbose", "wait", "-", "--"])), None);
    }

    #[test]
    fn a_file_without_a_first_line_is_run_by_what_its_ending_says() {
        let check = |file: &str, program: &str, expected| {
            assert_eq!(interpreter(Path::new(file), program), expected, "{file}");
        };
        check("night/copy.sh", "cp a b", Some("bash"));
        check("sum.js", "console.log(1)", Some("node"));
        check("sum.js", "#!/usr/bin/env deno", None);
        check("COPY.SH", "cp a b", Some("bash"));
        check("sum.sh", "\u{feff}#!/bin/zsh", None);
        check("report.py", "print(1)", None);
        check("-", "print(1)", None);
    }

    #[test]
    fn a_file_in_utf_16_is_read_and_one_in_latin_1_is_not() {
        for bytes in [&b"\xff\xfea\0\xe9\0"[..], b"\xfe\xff\0a\0\xe9", "aé".as_bytes()] {
            assert_eq!(decode(bytes.to_vec()).as_deref(), Some("aé"));
        }
        assert_eq!([&b"a\xe9"[..], b"\xff\xfea"].map(|bytes| decode(bytes.to_vec())), [None, None]);
    }

    #[test]
    fn a_key_cannot_begin_another_field() {
        assert_eq!(check_key("order 7, ü"), Ok(()));
        assert_eq!(check_key("a\r\nX-Y: z").expect_err("it has line ends").status, 2);
    }
}
