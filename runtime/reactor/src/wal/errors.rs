//! The reasons why a log cannot be read. They stay typed until they become the message for the operator.

use crate::lifecycle::fatal::ExitError;
use std::fmt::{self, Display};
use std::io;
use std::path::{Path, PathBuf};

/// The reason why a log cannot be read.
#[derive(Clone, Debug)]
pub enum LogError {
    /// Data are lost or corrupt.
    Damaged(LogDamage),
    /// A file belongs to a service with another name.
    Foreign {
        /// The file.
        path: PathBuf,
        /// The name in the file.
        writer: String,
        /// The name of the service that reads the file.
        reader: String,
    },
    /// Any other reason, such as a missing permission.
    Other(ExitError),
}

/// Lost or corrupt data. It is displayed without advice.
#[derive(Clone, Debug)]
pub struct LogDamage {
    /// The damaged file, or the directory from which a file is missing.
    pub path: PathBuf,
    problem: String,
}

impl Display for LogDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        unusable(&self.path, &self.problem).fmt(f)
    }
}

impl From<ExitError> for LogError {
    fn from(error: ExitError) -> Self {
        Self::Other(error)
    }
}

impl From<LogError> for ExitError {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Damaged(damage) => Self::unreadable(format!(
                "{damage}: restore a backup, or move the data directory away to start empty"
            )),
            LogError::Foreign { path, writer, reader } => {
                unusable(&path, format!("it was written by {writer}, not by {reader}"))
            }
            LogError::Other(error) => error,
        }
    }
}

pub(super) fn damaged(path: &Path, problem: impl Display) -> LogError {
    LogError::Damaged(LogDamage { path: path.to_owned(), problem: problem.to_string() })
}

/// Reports a failed read. A bad sector is damage, whereas a missing permission, for example, is not.
pub(super) fn unreadable(path: &Path, error: &io::Error) -> LogError {
    if error.raw_os_error() == Some(libc::EIO) { damaged(path, error) } else { unusable(path, error).into() }
}

pub(super) fn unusable(path: &Path, problem: impl Display) -> ExitError {
    ExitError::unreadable(format!("cannot use {}: {problem}", path.display()))
}
