//! Helpers for commands that perform a series of runs. Such a command removes its own options and passes the remaining arguments to the
//! parser of `loadgen run`. The command therefore supports every option of `run`.

use super::cli::{Cli, Command, RunArgs};
use super::help::HELP;
use super::redaction::{Secrets, hidden, in_arguments, redacted};
use clap::{CommandFactory as _, Parser as _};
use reactor::ExitError;
use std::borrow::Cow;
use std::ffi::OsString;

/// Parses the arguments of this process. Prints the help or a usage error and exits, if the arguments call for that.
pub(crate) fn parse_or_exit() -> Cli {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    // After the target of a series, clap would take a request for help as an argument for `run`.
    if words.get(1).is_some_and(|word| word == "saturate" || word == "sweep")
        && let Some(at) = words.iter().position(|word| word == "-h" || word == "--help")
    {
        words.drain(2..at.max(2));
    }
    Cli::try_parse_from(&words).unwrap_or_else(|error| HELP.improve(error, &Cli::command(), &words).exit())
}

/// Removes an option and returns its last value. The option may have any of `names`, and may be written as
/// `--name value`, `--name=value`, `-n value`, `-n=value` or `-nvalue`.
pub(crate) fn take_option(arguments: &mut Vec<String>, names: &[&str]) -> Result<Option<String>, ExitError> {
    let mut found = None;
    while let Some(at) = arguments.iter().position(|argument| names.contains(&split_option(argument).0)) {
        let argument = arguments.remove(at);
        found = match split_option(&argument).1 {
            Some(value) => Some(value.to_owned()),
            None if at < arguments.len() => Some(arguments.remove(at)),
            None => return Err(ExitError::misuse(format!("{argument} requires a value"))),
        };
    }
    Ok(found)
}

/// Splits an argument into the name of an option and the value that is attached to the name, if any.
fn split_option(argument: &str) -> (&str, Option<&str>) {
    let parts = match argument.starts_with("--") {
        true => argument.split_once('='),
        false => argument
            .split_at_checked("-n".len())
            .filter(|(_, rest)| !rest.is_empty())
            .map(|(name, rest)| (name, rest.strip_prefix('=').unwrap_or(rest))),
    };
    parts.map_or((argument, None), |(name, value)| (name, Some(value)))
}

/// Parses the arguments of `loadgen run`.
pub(crate) fn parse_run(arguments: &[String]) -> Result<RunArgs, ExitError> {
    let line = ["loadgen", "run"].into_iter().chain(arguments.iter().map(String::as_str));
    let cli = Cli::try_parse_from(line).map_err(|error| ExitError::misuse(error.to_string()))?;
    let Command::Run(mut run) = cli.command else { unreachable!("the line begins with `loadgen run`") };
    run.arguments = arguments.to_vec();
    Ok(*run)
}

impl RunArgs {
    /// Returns the command line of the run with secrets redacted, for reports.
    pub(crate) fn command(&self) -> String {
        let secrets = in_arguments(&self.arguments);
        let arguments: Vec<String> =
            self.arguments.iter().zip(&secrets).map(|(text, secrets)| hidden(text, secrets)).collect();
        format!("loadgen run {}", shell_quoted(&arguments))
    }

    /// Returns whether a credential is part of the command line.
    pub(crate) fn has_typed_credentials(&self) -> bool {
        in_arguments(&self.arguments).iter().any(|secrets| !secrets.is_empty())
    }

    /// Returns the target with its password redacted, for reports.
    pub(crate) fn shown_target(&self) -> String {
        redacted(&self.target)
    }
}

/// Joins the arguments into a line that a shell splits into the same arguments.
fn shell_quoted(arguments: &[String]) -> String {
    arguments.iter().map(|argument| quoted(argument)).collect::<Vec<_>>().join(" ")
}

fn quoted(text: &str) -> Cow<'_, str> {
    // A value in a scenario file can contain a NUL.
    shlex::Quoter::new().allow_nul(true).quote(text).expect("quoting fails only for a forbidden NUL")
}

/// Joins the arguments into a line for a shell script. The script takes the credentials from the variables `LOADGEN_SECRET_1`,
/// `LOADGEN_SECRET_2` and so on, and fails if one of them is not set.
pub(crate) fn script_arguments(arguments: &[String]) -> String {
    let mut number = 0;
    let word = |(argument, secrets): (&String, Secrets)| {
        let (mut word, mut from) = (String::new(), 0);
        for secret in secrets {
            number += 1;
            word += &quoted(&argument[from..secret.start]);
            word +=
                &format!("\"${{LOADGEN_SECRET_{number}:?set it to the credential that was left out here}}\"");
            from = secret.end;
        }
        if from == 0 || from < argument.len() {
            word += &quoted(&argument[from..]);
        }
        word
    };
    arguments.iter().zip(in_arguments(arguments)).map(word).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn option_is_removed_in_every_spelling() {
        let check = |line: &str, expected: Option<&str>, left: &str| {
            let mut arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let found = take_option(&mut arguments, &["--connections", "-c"]).unwrap();
            assert_eq!(found.as_deref(), expected, "{line}");
            assert_eq!(arguments.join(" "), left);
        };
        check("t --connections 1,2 -d 3s", Some("1,2"), "t -d 3s");
        check("t -d 3s -c=5", Some("5"), "t -d 3s");
        check("t -d3s -c5", Some("5"), "t -d3s");
        check("t --connections=5 --cores=1", Some("5"), "t --cores=1");
        check("t -c 1 -c 2", Some("2"), "t");
        check("t -d 3s", None, "t -d 3s");
        let mut arguments = vec!["t".to_owned(), "-c".to_owned()];
        assert!(take_option(&mut arguments, &["-c"]).is_err());
    }

    #[test]
    fn arguments_are_quoted_for_the_shell() {
        let arguments = ["run", "a b", "it's", ""].map(String::from);
        assert_eq!(shell_quoted(&arguments), r#"run 'a b' "it's" ''"#);
    }
}
