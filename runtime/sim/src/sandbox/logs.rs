//! Collects what the nodes log and print, so that a report can show it with its node and its virtual time.

use super::{Output, VISIT, current, outside};
use crate::trace::NoteKind;
use log::{LevelFilter, Log, Metadata, Record};

struct Logger;

impl Log for Logger {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        if !capture_log(record) {
            eprintln!("{}", line_of(record));
        }
    }

    fn flush(&self) {}
}

/// Installs a logger with the level in `RUST_LOG`, unless the program has one. Only a run that is explained needs it.
#[allow(clippy::disallowed_methods, reason = "the user selects the level")]
pub(crate) fn install_logger() {
    if log::set_logger(&Logger).is_ok() {
        let level = std::env::var("RUST_LOG").ok().and_then(|level| level.parse().ok());
        log::set_max_level(level.unwrap_or(LevelFilter::Info));
    }
}

/// Takes a record of the log if the code of a simulated node has made it.
#[must_use]
pub fn capture_log(record: &Record<'_>) -> bool {
    let Some(sandbox) = VISIT.get().and_then(|_| current()) else { return false };
    if matches!(sandbox.output, Output::Shown | Output::Recorded) {
        let line = outside(|| line_of(record));
        sandbox.notes.borrow_mut().push((NoteKind::Log, line + "\n"));
    }
    true
}

fn line_of(record: &Record<'_>) -> String {
    format!("{}: {}", record.level().as_str().to_ascii_lowercase(), record.args())
}

/// Takes bytes that are written to standard output or standard error, if this run must print nothing.
pub(super) fn capture_output<'a>(parts: impl Iterator<Item = &'a [u8]>) -> bool {
    let Some(sandbox) = VISIT.get().and_then(|_| current()) else { return false };
    if sandbox.output == Output::Recorded {
        let text: String = parts.map(String::from_utf8_lossy).collect();
        // Standard error is unbuffered, so a line arrives in pieces.
        let mut notes = sandbox.notes.borrow_mut();
        match notes.last_mut() {
            Some((NoteKind::Log, line)) if !line.ends_with('\n') => *line += &text,
            _ => notes.push((NoteKind::Log, text)),
        }
    }
    matches!(sandbox.output, Output::Recorded | Output::Discarded)
}
