//! Keeps newer options of `submit` from taking words that belong to the job.
//!
//! The job's arguments begin at the first word after the file that is not an option of `submit`. A new option would
//! therefore change the meaning of existing commands, such as `submit report.py --output x`. To prevent that, only a
//! fixed list of options is recognized after the file.

use clap::{Arg, Command};
use std::ffi::OsString;

/// The options that may follow the file. Do not add to this list.
const AFTER_FILE: [&str; 19] = [
    "at-most-once",
    "auth-file",
    "cpu",
    "env",
    "help",
    "interpreter",
    "key",
    "memory-mb",
    "name",
    "retries",
    "retry-delay",
    "server",
    "stdin",
    "timeout",
    "tls-ca",
    "tls-client-cert",
    "tls-client-key",
    "tls-server-name",
    "wait",
];

/// Inserts `--` before the first option of `submit` that follows the file and is not in `AFTER_FILE`, so that the
/// option goes to the job. The command lines of other subcommands are left unchanged.
pub(in crate::scheduler) fn protect_job_arguments(program: &Command, words: &mut Vec<OsString>) {
    let is_submit = words.get(1).is_some_and(|word| word == "submit");
    let Some(submit) = program.find_subcommand("submit").filter(|_| is_submit) else { return };
    let mut has_file = false;
    let mut position = 2;
    while let Some(word) = words.get(position).map(|word| word.to_string_lossy()) {
        match find_option(submit, &word) {
            Some(option) if has_file && option.get_long().is_none_or(|name| !AFTER_FILE.contains(&name)) => {
                return words.insert(position, "--".into());
            }
            Some(option) => {
                position += usize::from(option.get_action().takes_values() && !word.contains('='))
            }
            None if has_file || word == "--" => return,
            None => has_file = true,
        }
        position += 1;
    }
}

fn find_option<'a>(submit: &'a Command, word: &str) -> Option<&'a Arg> {
    let name = word.strip_prefix("--")?.split('=').next()?;
    submit.get_arguments().find(|option| {
        option.get_long() == Some(name) || option.get_all_aliases().is_some_and(|all| all.contains(&name))
    })
}
