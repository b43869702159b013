//! The settings for jobs that were imported from a crontab.

use core::time::Duration;

/// How a node treats imported jobs.
#[derive(Clone, Debug)]
pub struct CronConfig {
    /// Without these helpers, imported jobs run like other jobs.
    pub helpers: Option<Helpers>,
    /// How a shutdown treats imported jobs.
    pub at_shutdown: AtShutdown,
    /// Set for `scheduler cron`.
    pub foreground: Option<Foreground>,
}

impl Default for CronConfig {
    fn default() -> Self {
        Self { helpers: None, at_shutdown: AtShutdown::Leave(None), foreground: None }
    }
}

/// The helpers that the node's program offers for imported jobs.
#[derive(Clone, Debug)]
pub struct Helpers {
    /// `None` if jobs must stay in their sandbox.
    pub launcher: Option<Launcher>,
    /// Whether the machine had a `sendmail` when the node started.
    pub has_sendmail: bool,
}

/// The process that starts jobs outside the node's supervisor.
#[derive(serde::Serialize, serde::Deserialize, Clone, Debug)]
pub struct Launcher {
    /// The name of its abstract Unix socket.
    pub socket: String,
    /// The secret that a request must contain.
    pub token: String,
}

/// The name under which `scheduler cron` stores its crontab.
pub const FOREGROUND_FILE: &str = "crontab";

/// The settings of `scheduler cron`, whose jobs share the environment and the standard output of the node.
#[derive(Clone, Copy, Debug)]
pub struct Foreground {
    /// Returns whether the crontab has been applied. Until then, the stored schedules may be outdated, and must not start.
    pub is_loaded: fn() -> bool,
    /// Returns why the latest version of the crontab has been refused, if it has.
    pub problem: fn() -> Option<String>,
    /// How the output of the jobs is printed.
    pub style: LineStyle,
}

/// How a line of a job's output is printed.
#[derive(serde::Serialize, serde::Deserialize, Clone, Copy, Debug)]
pub enum LineStyle {
    /// After the job's name.
    Named,
    /// In a JSON object.
    Json,
    /// Unchanged.
    Raw,
}

/// How a shutdown treats the running jobs that are able to outlive the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtShutdown {
    /// They are left running when the shutdown's time is up. With a duration, they alone delay the shutdown only for that long.
    Leave(Option<Duration>),
    /// They are awaited and then stopped, like other jobs.
    Wait,
    /// They get SIGTERM at once, and are then awaited.
    Terminate,
}
