//! The options that read credentials from files and environment variables, which keeps them out of process lists and shell histories.

use super::text_file::read_text;
use clap::Args;
use std::path::{Path, PathBuf};

/// The variable from which redis-cli takes its password.
pub(crate) const REDIS_PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub(crate) struct PasswordArgs {
    /// A file with the password. Write the user name, if any, in the target: redis://USER@HOST or http://USER@HOST/. A Redis target
    /// without any other password uses the variable REDISCLI_AUTH.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,

    /// The name of an environment variable with the password.
    #[arg(long, value_name = "NAME", conflicts_with = "password_file")]
    password_env: Option<String>,

    /// Whether the run was ordered by another machine. Such a run must not send this machine's `REDISCLI_AUTH` to its target.
    #[arg(skip)]
    pub(crate) is_remote: bool,
}

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub(crate) struct CredentialArgs {
    #[command(flatten)]
    pub(crate) password: PasswordArgs,

    /// HTTP: a file with one header per line, such as `Cookie: session=1234`; can be given several times.
    #[arg(long, value_name = "FILE")]
    header_file: Vec<PathBuf>,

    /// HTTP: the name of an environment variable with a header, such as `Authorization: Bearer 1234`; can be given several times.
    #[arg(long, value_name = "NAME")]
    header_env: Vec<String>,
}

impl PasswordArgs {
    /// Returns the password of `--password-file` or `--password-env`.
    pub(crate) fn read(&self) -> Result<Option<String>, String> {
        match (&self.password_file, &self.password_env) {
            (Some(file), _) => read_password("--password-file", file).map(Some),
            (None, Some(name)) => variable("--password-env", name).map(Some),
            (None, None) => Ok(None),
        }
    }

    /// Returns the password that redis-cli would take from the environment.
    pub(crate) fn of_redis_cli(&self) -> Option<String> {
        std::env::var(REDIS_PASSWORD_VARIABLE).ok().filter(|password| !password.is_empty() && !self.is_remote)
    }
}

impl CredentialArgs {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the headers of `--header`, which are passed as `typed`, followed by those from files and variables.
    pub(crate) fn headers(&self, typed: &[String]) -> Result<Vec<String>, String> {
        let mut headers = Vec::new();
        for header in typed {
            match header.strip_prefix('@') {
                Some(file) => headers.extend(lines(&read("--header", Path::new(file))?)),
                None => headers.push(header.clone()),
            }
        }
        for file in &self.header_file {
            headers.extend(lines(&read("--header-file", file)?));
        }
        for name in &self.header_env {
            headers.extend(lines(&variable("--header-env", name)?));
        }
        Ok(headers)
    }
}

/// Returns the first line of the file. `option` is used in error messages.
pub(crate) fn read_password(option: &str, file: &Path) -> Result<String, String> {
    let text = read(option, file)?;
    let password = text.lines().next().filter(|line| !line.is_empty());
    password.map(str::to_owned).ok_or_else(|| format!("{option} {}: the first line is empty", file.display()))
}

fn lines(text: &str) -> impl Iterator<Item = String> {
    text.lines().filter(|line| !line.trim().is_empty()).map(str::to_owned)
}

fn read(option: &str, file: &Path) -> Result<String, String> {
    read_text(file).map_err(|why| format!("{option} {}: {why}", file.display()))
}

fn variable(option: &str, name: &str) -> Result<String, String> {
    // The message omits the name, because a user may have written `$NAME`, which the shell has replaced by the credential.
    let value = std::env::var(name).ok().filter(|value| !value.is_empty());
    value.ok_or_else(|| {
        format!("{option} must be the name of an environment variable that is set and not empty")
    })
}
