//! The options for read-only tokens and failed logins, which all programs with an HTTP port share.

use crate::security::auth;
use clap::Args;
use reactor::ExitError;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use web::Tokens;

/// The options for logins on HTTP ports, apart from `--auth-file`.
#[derive(Args, Clone, Debug)]
#[non_exhaustive]
pub struct LoginOptions {
    /// File of read-only tokens, one per line. Pages, status and metrics then require one of these tokens, or one from
    /// --auth-file. Health checks stay open
    #[arg(long, env = "RINGWISE_READ_TOKEN_FILE", value_name = "FILE")]
    pub read_token_file: Option<PathBuf>,
    /// Maximum distinct wrong tokens that one address may send per minute. At the limit, that address gets HTTP status 429 for
    /// the rest of the minute; 0 for no limit
    #[arg(long, env = "RINGWISE_MAX_FAILED_LOGINS", default_value_t = 200, value_name = "COUNT")]
    pub max_failed_logins: u32,
}

impl LoginOptions {
    /// Combines these options with `full`, the tokens of `--auth-file`.
    ///
    /// # Errors
    /// Fails with exit status 2 if the file is unusable, or if the holder of a read-only token could make changes.
    pub fn tokens(&self, full: &[Box<str>]) -> Result<Tokens, ExitError> {
        if self.read_token_file.is_some() && full.is_empty() {
            return Err(ExitError::misuse(
                "--read-token-file needs --auth-file, because changes would otherwise need no token",
            ));
        }
        page_tokens(full, self.read_token_file.as_deref(), self.max_failed_logins)
    }

    /// Returns the arguments that give a child process the same options.
    #[must_use]
    pub fn arguments(&self) -> Vec<Box<str>> {
        let file = self.read_token_file.iter().map(|file| format!("--read-token-file={}", file.display()));
        file.chain([format!("--max-failed-logins={}", self.max_failed_logins)]).map(Into::into).collect()
    }
}

/// Like [`LoginOptions::tokens`], but for a port that serves only read-only pages. Such a port needs no tokens with full access, so
/// `full` may be empty.
pub fn page_tokens(
    full: &[Box<str>],
    read_token_file: Option<&Path>,
    failed_logins_max: u32,
) -> Result<Tokens, ExitError> {
    let readers = auth::read_only_tokens(read_token_file)?;
    let writers = BTreeSet::from_iter(full);
    if readers.iter().any(|token| writers.contains(token)) {
        return Err(ExitError::misuse(
            "--read-token-file has a token that is also in --auth-file: remove it from one of them",
        ));
    }
    Ok(Tokens::new(full.to_vec()).with_readers(readers).with_failed_logins_max(failed_logins_max))
}
