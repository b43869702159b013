//! Prevents new options of `submit` from capturing the arguments of the job's program.
//!
//! In `submit FILE WORDS...`, the program's arguments begin at the first word that is not an option of `submit`. Adding an option to
//! `submit` could therefore change the meaning of existing commands. For example, `submit report.py --output x` would stop passing
//! `--output x` to report.py. To prevent that, only a fixed list of options is recognized after the file.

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

/// Looks at the words after the file for an option of `submit` that is not in `AFTER_FILE`. Inserts `--` before the first such option,
/// so that this option and all later words are passed to the job's program. The command lines of other subcommands are left unchanged.
pub(crate) fn protect_job_arguments(program: &Command, words: &mut Vec<OsString>) {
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
