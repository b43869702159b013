//! Logging to standard error. Each line has a timestamp, a level and a message, as text or as JSON.
//!
//! The log is for rare events such as startup, shutdown and errors. Nothing on the request path writes to it.

use crate::process::service_manager;
use clap::ValueEnum;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};
use wire::http::timestamp;

/// The verbosity of the log, from least to most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Level {
    /// Failures that keep the program from working.
    #[value(alias = "nothing")]
    Error,
    /// Also problems that need attention.
    #[value(alias = "warning")]
    Warn,
    /// Also starts, stops and other rare events.
    #[default]
    #[value(aliases = ["notice", "verbose"])]
    Info,
    /// Also details for debugging.
    Debug,
}

impl Level {
    const fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
        }
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Plain text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

static SETTINGS: OnceLock<(Level, Format)> = OnceLock::new();

/// Sets the log level and format. Only the first call has an effect; until then the defaults apply.
pub fn want(level: Level, format: Format) {
    SETTINGS.get_or_init(|| (level, format));
}

/// Logs a message if its level is enabled. Write errors are ignored.
pub fn say(level: Level, message: &str) {
    let (max_level, format) = settings();
    if level <= max_level {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let text = line(level, format, since_1970.as_millis() as u64, message);
        let _ = io::stderr().write_all(text.as_bytes());
    }
}

/// Writes to standard output. Errors are ignored, because the parent process may have closed the pipe.
pub fn print(text: &str) {
    let mut out = io::stdout();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Announces that the program is ready, by printing a line to standard output and notifying systemd.
pub fn announce(message: &str) {
    print(&format!("{message}\n"));
    if let Err(error) = service_manager::notify_ready() {
        say(Level::Warn, &format!("cannot notify systemd that the program is ready: {error}"));
    }
}

/// Like [`announce`], but also writes the message to the log. If the log is in text format, and standard output and standard error are
/// the same file (such as a terminal), the message is not logged, because it would appear twice.
pub fn ready(message: &str) {
    announce(message);
    log_printed(message);
}

/// Logs a message that has been printed to standard output, unless it would appear twice.
pub fn log_printed(message: &str) {
    if settings().1 == Format::Json || !is_same_file(io::stdout().as_fd(), io::stderr().as_fd()) {
        say(Level::Info, message);
    }
}

fn settings() -> (Level, Format) {
    SETTINGS.get().copied().unwrap_or_default()
}

fn is_same_file(one: BorrowedFd<'_>, other: BorrowedFd<'_>) -> bool {
    let identity = |stream: BorrowedFd<'_>| -> io::Result<(u64, u64)> {
        let found = File::from(stream.try_clone_to_owned()?).metadata()?;
        Ok((found.dev(), found.ino()))
    };
    matches!((identity(one), identity(other)), (Ok(one), Ok(other)) if one == other)
}

fn line(level: Level, format: Format, unix_millis: u64, message: &str) -> String {
    let (level, timestamp) = (level.name(), timestamp(unix_millis));
    match format {
        Format::Text => format!("{timestamp} {level:5} {message}\n"),
        Format::Json => {
            let message = serde_json::Value::from(message);
            // Some log collectors expect a `time` field with the seconds since 1970.
            let (seconds, millis) = (unix_millis / 1000, unix_millis % 1000);
            format!(
                "{{\"timestamp\":\"{timestamp}\",\"time\":{seconds}.{millis:03},\"level\":\"{level}\",\
                 \"message\":{message}}}\n"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_text_and_json_lines() {
        let text = line(Level::Warn, Format::Text, 1_797_573_055_097, "so");
        assert_eq!(text, "2026-12-18T05:50:55.097Z warn  so\n");
        let json = line(Level::Info, Format::Json, 5, "a \"b\"\n");
        assert_eq!(
            json,
            "{\"timestamp\":\"1970-01-01T00:00:00.005Z\",\"time\":0.005,\"level\":\"info\",\
             \"message\":\"a \\\"b\\\"\\n\"}\n"
        );
        assert!(Level::Error < Level::Debug);
    }
}
