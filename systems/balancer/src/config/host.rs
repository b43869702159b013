//! The [`Host`] trait, through which the balancer stores the versions of applications and the output of their replicas.

use super::{History, ReplicaConfig};
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::fs::File;
use std::io;

/// The file operations that applications need. The methods may block, because they run on the thread pool.
pub trait Host: Debug + Send + Sync {
    /// Replaces the saved versions of an application atomically and durably.
    ///
    /// # Errors
    /// Returns a message for the operator.
    fn save(&self, app: &str, history: &History) -> Result<(), String>;

    /// Prepares the files of a process. Returns the path of the FIFO to which the process must write its output, or
    /// `None` if the output is not captured.
    fn open_run(&self, run: &Run) -> Option<Box<str>>;

    /// Returns those of the [`hidden_paths`](ReplicaConfig::hidden_paths) that a process with these settings does not need.
    fn hidden_paths(&self, process: &ReplicaConfig) -> Vec<Box<str>> {
        process.hidden_paths.clone()
    }

    /// Stores the remaining output of a process that has ended, and removes its files.
    fn close_run(&self, id: u32);

    /// Returns the most recent lines of an application's output that match the query.
    fn output(&self, app: &str, query: &OutputQuery) -> Output;

    /// Creates a file without a name, for the body of a request or a response.
    fn temporary_file(&self) -> io::Result<File> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Fails with `StorageFull` if the file system of a temporary file cannot spare more space for requests or for responses, which already
    /// take `_used` bytes.
    fn check_spare_space(&self, _file: &File, _used: u64) -> io::Result<()> {
        Ok(())
    }
}

/// One run of a replica's process or container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The run's number, which is unique across all applications.
    pub id: u32,
    /// The application's name. It is empty if the balancer has no applications.
    pub app: Box<str>,
    /// The version's number.
    pub version: u32,
    /// The replica's name.
    pub replica: Box<str>,
    /// Whether the process was taken over in a hot upgrade. If so, its files exist already.
    pub is_adopted: bool,
    /// The user of a process that listens on a Unix socket, if it is not the balancer's.
    pub socket_user: Option<Box<str>>,
}

impl Run {
    /// Returns a name that no other container of the Docker Engine has.
    pub(crate) fn container_name(&self, network: &str) -> String {
        format!("{network}-{}.v{}.{}.{}", self.app, self.version, self.id, self.replica)
    }

    /// Parses the name of an application's container. Returns `None` if the name does not have the format that the balancer
    /// uses in this `network`.
    #[must_use]
    pub fn of_container(name: &str, network: &str) -> Option<Self> {
        let mut parts = name.strip_prefix(network)?.strip_prefix('-')?.splitn(4, '.');
        Some(Self {
            app: parts.next()?.into(),
            version: parts.next()?.strip_prefix('v')?.parse().ok()?,
            id: parts.next()?.parse().ok()?,
            replica: parts.next()?.into(),
            is_adopted: false,
            socket_user: None,
        })
    }
}

/// Selects lines of output.
#[derive(Clone, Debug, Default)]
pub struct OutputQuery {
    /// The maximum number of lines.
    pub lines: usize,
    /// The [`Output::next`] of an earlier result. If it is set, only lines that were added after that result are
    /// selected.
    pub after: Option<String>,
    /// Selects only the lines of this version.
    pub version: Option<u32>,
    /// Selects only the lines from this time on, in Unix milliseconds.
    pub since_ms: u64,
}

/// The result of an [`OutputQuery`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Output {
    /// The lines, oldest first.
    pub lines: Vec<OutputLine>,
    /// An opaque position for [`OutputQuery::after`].
    #[serde(default)]
    pub next: String,
}

/// A line that a replica has printed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OutputLine {
    /// When the line was read, in Unix milliseconds.
    pub time_ms: u64,
    /// The replica's version.
    pub version: u32,
    /// The replica's name.
    pub replica: Box<str>,
    /// The line without its line end.
    pub text: String,
}

impl OutputLine {
    /// Creates a line that `run` has printed.
    #[must_use]
    pub fn new(run: &Run, time_ms: u64, text: String) -> Self {
        Self { time_ms, version: run.version, replica: run.replica.clone(), text }
    }
}
