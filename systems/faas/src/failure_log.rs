//! The lines in the operator's log about tasks that have failed, were interrupted or are slow.

use crate::uuid::Uuid;
use core::time::Duration;

/// A function's name and a cause are each truncated to this many characters.
const TEXT_CHARS_MAX: usize = 500;

#[derive(Clone, Copy, Debug)]
pub(crate) struct FailureLog(pub fn(&str));

impl FailureLog {
    /// Logs that a task has ended with an error.
    pub(crate) fn failed(self, id: Uuid, function: &str, error: &str) {
        (self.0)(&format!("task {id} ({}) failed: {}", one_line(function), one_line(error)));
    }

    /// Logs that an attempt has ended without a result.
    pub(crate) fn interrupted(self, id: Uuid, function: &str, reason: &str) {
        (self.0)(&format!("task {id} ({}) was interrupted: {}", one_line(function), one_line(reason)));
    }

    /// Logs that an attempt is still running on the worker with this ID.
    pub(crate) fn slow(self, id: Uuid, function: &str, worker: Uuid, elapsed: Duration) {
        let (function, seconds) = (one_line(function), elapsed.as_secs());
        (self.0)(&format!(
            "task {id} ({function}) is slow: it has been running for {seconds} s on worker {worker}"
        ));
    }
}

/// Escapes control characters, so that text from a client or a task cannot forge log lines.
pub(crate) fn one_line(text: &str) -> String {
    let mut line = String::new();
    for character in text.chars().take(TEXT_CHARS_MAX) {
        if character.is_control() {
            line.extend(character.escape_default());
        } else {
            line.push(character);
        }
    }
    line
}
