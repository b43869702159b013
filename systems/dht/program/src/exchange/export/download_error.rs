//! The reasons why a server's RDB file cannot be downloaded.

use super::output::unwritable;
use reactor::ExitError;
use std::{fmt, io};

pub(super) enum DownloadError {
    /// The server has sent this reply to SYNC.
    Refused(String),
    WrongChecksum,
    SlotsMove,
    Shard {
        name: String,
        problem: String,
    },
    /// The local copy of the file has failed.
    Io(io::Error),
    Other(ExitError),
}

impl DownloadError {
    pub(super) fn other(sentence: impl Into<String>) -> Self {
        Self::Other(ExitError::unreadable(sentence.into()))
    }

    /// Returns the error of `dht export` without `--rdb`.
    pub(super) fn suggest_scan(self) -> ExitError {
        ExitError::unreadable(format!(
            "cannot take a snapshot: {self}; if the keys need not be from one instant, read them one by one with --scan"
        ))
    }
}

impl From<ExitError> for DownloadError {
    fn from(error: ExitError) -> Self {
        Self::Other(error)
    }
}

impl From<io::Error> for DownloadError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl fmt::Display for DownloadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(reply) => write!(f, "the server refuses SYNC: {reply}"),
            Self::WrongChecksum => f.write_str("the server's file has a wrong checksum"),
            Self::SlotsMove => f.write_str("slots are moving between shards"),
            Self::Shard { name, problem } => write!(f, "shard {name} cannot be read: {problem}"),
            Self::Io(error) => write!(f, "cannot use a temporary file (set TMPDIR): {error}"),
            Self::Other(error) => f.write_str(&error.sentence),
        }
    }
}

/// The error of `dht export --rdb`.
impl From<DownloadError> for ExitError {
    fn from(error: DownloadError) -> Self {
        Self::unreadable(match error {
            DownloadError::Refused(reply) => {
                format!(
                    "the server does not send an RDB file; export it with --scan instead of --rdb. Its reply to SYNC: {reply}"
                )
            }
            DownloadError::WrongChecksum => format!("{error}, so the export is incomplete"),
            DownloadError::SlotsMove => {
                format!(
                    "{error}, so the export is incomplete: repeat it afterwards, or export with --scan instead of --rdb"
                )
            }
            DownloadError::Shard { name, problem } => {
                format!("shard {name} cannot be read, so the export is incomplete: {problem}")
            }
            DownloadError::Io(error) => return unwritable(error),
            DownloadError::Other(error) => return error,
        })
    }
}
