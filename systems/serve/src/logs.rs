//! Lines on standard error: a moment, a level, a sentence; as text for people or as JSON for what collects them.
//!
//! For what happens seldom (start, stop, what is refused); nothing on the way of a request writes a line.

use crate::service_manager;
use clap::ValueEnum;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};
use wire::http::timestamp;

/// What is worth a line, from little to all.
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

/// How a line looks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Plain text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

static WANTED: OnceLock<(Level, Format)> = OnceLock::new();

/// Says once what is wanted; before it, and after the first time, nothing changes.
pub fn want(level: Level, format: Format) {
    WANTED.get_or_init(|| (level, format));
}

/// Writes a line, if it is wanted. A standard error that is gone is no reason to stop.
pub fn say(level: Level, sentence: &str) {
    let (wanted, format) = wanted();
    if level <= wanted {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let text = line(level, format, since_1970.as_millis() as u64, sentence);
        let _ = io::stderr().write_all(text.as_bytes());
    }
}

/// Writes on standard output. Whoever started us may not care to read it.
pub fn print(text: &str) {
    let mut out = io::stdout();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Tells who started the program that it serves: by a line on standard output, and as systemd wants to hear it.
pub fn announce(sentence: &str) {
    print(&format!("{sentence}\n"));
    if let Err(error) = service_manager::notify_ready() {
        say(Level::Warn, &format!("cannot tell systemd that the program serves: {error}"));
    }
}

/// The same, with a line in the log. Where both are read in one place, such as a terminal, people see it once; JSON
/// lines stay complete.
pub fn ready(sentence: &str) {
    announce(sentence);
    if wanted().1 == Format::Json || !lead_to_one_place(io::stdout().as_fd(), io::stderr().as_fd()) {
        say(Level::Info, sentence);
    }
}

fn wanted() -> (Level, Format) {
    WANTED.get().copied().unwrap_or_default()
}

fn lead_to_one_place(one: BorrowedFd<'_>, other: BorrowedFd<'_>) -> bool {
    let place = |stream: BorrowedFd<'_>| -> io::Result<(u64, u64)> {
        let found = File::from(stream.try_clone_to_owned()?).metadata()?;
        Ok((found.dev(), found.ino()))
    };
    matches!((place(one), place(other)), (Ok(one), Ok(other)) if one == other)
}

fn line(level: Level, format: Format, unix_millis: u64, sentence: &str) -> String {
    let (level, timestamp) = (level.name(), timestamp(unix_millis));
    match format {
        Format::Text => format!("{timestamp} {level:5} {sentence}\n"),
        Format::Json => {
            let message = serde_json::Value::from(sentence);
            // Some collectors read `time`, the seconds since 1970.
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
    fn lines_are_for_people_or_for_machines() {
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
