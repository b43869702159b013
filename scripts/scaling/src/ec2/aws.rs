//! Calls the `aws` command line and explains its errors.
//!
//! `aws` handles credentials, endpoints and retries. It retries throttled calls with exponential backoff.

use crate::process::shell_words;
use serde_json::Value;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How long to wait for a new resource to become visible, because the EC2 API is eventually consistent. The API guide
/// advises retrying for five minutes, with a backoff that starts at a few seconds.
pub(super) const CONSISTENCY_TIMEOUT: Duration = Duration::from_secs(300);
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(16);

/// `aws` tries each call up to this many times, unless the user has set `AWS_MAX_ATTEMPTS`. The attempts span about a minute.
const ATTEMPTS: &str = "8";

/// Returns an `aws` command that is terminated when this process exits, so that `aws` sends no requests afterwards.
fn command(words: &[String]) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "TERM", "aws"]).args(words).stdin(Stdio::null());
    command.env("AWS_RETRY_MODE", "standard").env("AWS_PAGER", "");
    if std::env::var_os("AWS_MAX_ATTEMPTS").is_none() {
        command.env("AWS_MAX_ATTEMPTS", ATTEMPTS);
    }
    command
}

/// Runs `aws` and returns its output.
pub(super) fn text(words: &[String]) -> Result<String, String> {
    let done = command(words).output();
    let done = done.map_err(|error| format!("setpriv (util-linux), which starts `aws`: {error}"))?;
    match (done.status.success(), done.status.code()) {
        (true, _) => Ok(String::from_utf8_lossy(&done.stdout).trim().to_owned()),
        (false, Some(127)) => {
            Err("the `aws` command line is not installed; run pip install awscli".to_owned())
        }
        (false, _) => Err(explain(&String::from_utf8_lossy(&done.stderr))),
    }
}

/// Like [`text`], but repeats the call while it fails with the error `code`, for up to [`CONSISTENCY_TIMEOUT`].
pub(super) fn retry_on(code: &str, words: &[String]) -> Result<String, String> {
    let until = Instant::now() + CONSISTENCY_TIMEOUT;
    let mut pause = BACKOFF_MIN;
    loop {
        match text(words) {
            Err(why) if why.contains(code) && Instant::now() < until => std::thread::sleep(pause),
            result => return result,
        }
        pause = BACKOFF_MAX.min(pause * 2);
    }
}

/// Returns whether an error shows that the call had no effect. A call that timed out or got a server error may still have
/// taken effect.
pub(super) fn is_refusal(error: &str) -> bool {
    let uncertain = ["Internal", "ServerInternal", "ServiceUnavailable", "Unavailable", "5"];
    let code = error.split_once("An error occurred (").map(|(_, code)| code);
    code.is_some_and(|code| !uncertain.iter().any(|prefix| code.starts_with(prefix)))
}

/// Runs `aws` and parses its output as JSON.
pub(super) fn json(words: &[String]) -> Result<Value, String> {
    let words = [words, &["--output".to_owned(), "json".to_owned()]].concat();
    serde_json::from_str(&text(&words)?).map_err(|error| format!("aws {}: {error}", words[..2].join(" ")))
}

/// Formats a call as a shell command line.
pub(super) fn shell_line(words: &[String]) -> String {
    format!("aws {}", shell_words(words))
}

/// Returns the last line of an `aws` error, preceded by advice if the error code is known.
fn explain(stderr: &str) -> String {
    let message = stderr
        .lines()
        .map(str::trim)
        .rfind(|line| !line.is_empty())
        .unwrap_or("aws printed no error message");
    let code =
        message.split_once('(').and_then(|(_, rest)| rest.split_once(')')).map_or("", |(code, _)| code);
    let advice = match code {
        "InsufficientInstanceCapacity" | "InsufficientHostCapacity" => {
            "too few machines of this type are free: try later, another --machine-type or another --region"
        }
        "RequestLimitExceeded" | "Throttling" | "ThrottlingException" => {
            "requests were still throttled after several retries: try later"
        }
        "VcpuLimitExceeded" | "InstanceLimitExceeded" => {
            "the account's instance quota is too low: use fewer machines, or request a higher quota"
        }
        "VPCIdNotSpecified" => "the region has no default VPC: run `aws ec2 create-default-vpc`",
        "AuthFailure" | "UnauthorizedOperation" | "InvalidClientTokenId" => {
            "the account's credentials do not permit this call: see `aws configure`"
        }
        _ => return message.to_owned(),
    };
    format!("{advice} ({message})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_quoted() {
        assert_eq!(shell_line(&["ec2".to_owned(), "Tags=[{Key=a}]".to_owned()]), "aws ec2 'Tags=[{Key=a}]'");
    }

    #[test]
    fn only_client_errors_rule_out_an_effect() {
        assert!(is_refusal(&explain("An error occurred (VcpuLimitExceeded) when calling")));
        assert!(!is_refusal("An error occurred (InternalError) when calling") && !is_refusal("Read timeout"));
    }

    #[test]
    fn known_errors_get_advice() {
        let message = "\nAn error occurred (InsufficientInstanceCapacity) when calling the RunInstances operation: None.\n";
        assert!(
            explain(message).starts_with("too few machines of this type are free"),
            "{}",
            explain(message)
        );
        assert_eq!(explain("\nUnable to locate credentials\n"), "Unable to locate credentials");
        assert_eq!(explain(""), "aws printed no error message");
    }
}
