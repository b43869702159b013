//! The entries of the list of problems (`controller::problem_list`), which feeds the log, `balancer status` and the admin page.
//!
//! A *condition*, such as a missing directory, is derived again and again from the current state, so it cannot outlive its cause. A *failure*
//! is reported by the core whose request has failed. It ends when its file can be opened, when a condition that can explain it ends, or
//! when it has not recurred for a while.

use std::fmt::Display;

/// A longer text is cut. This leaves room for the error output of a script.
const TEXT_CHARS_MAX: usize = 1500;

/// The path of a served directory, and a request's path within it.
pub(crate) type FileName = (Vec<u8>, Vec<u8>);

/// The subject of a problem. The list has this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A certificate is missing, has expired or cannot be renewed.
    Certificate,
    /// An operation, such as a deploy or a reload, has failed, or a stop has ended unfinished work.
    Operation,
    /// A replica or a worker is down.
    Replica,
    /// A directory or a file is unusable.
    File,
    /// A request has failed, or has reached a limit.
    Request,
    /// A log is losing lines.
    Log,
    /// A setting is not in effect, or is probably a mistake.
    Configuration,
}

/// Something that an operator should repair.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The application's name, which is empty if the problem concerns the whole balancer.
    pub(crate) app: Box<str>,
    pub(crate) kind: Kind,
    pub(crate) summary: String,
    pub(crate) text: String,
    pub(crate) is_logged: bool,
    /// The number of interrupted requests, or 0 for other problems.
    pub(crate) count: usize,
}

impl Problem {
    /// Everybody who can read the admin port sees `summary`, so it must have no path, command, output or text from a visitor. Operators
    /// see `text` instead.
    pub fn new(app: &str, kind: Kind, summary: &str, text: impl Display) -> Self {
        Self {
            app: app.into(),
            kind,
            summary: printable(summary),
            text: printable(&text.to_string()),
            is_logged: false,
            count: 0,
        }
    }

    /// Marks a problem that results from a logged event, such as the exit of a process, so that the list does not log it again.
    #[must_use]
    pub fn already_logged(self) -> Self {
        Self { is_logged: true, ..self }
    }

    /// Returns the text with the number of requests in this one report. Other cores may report further requests.
    pub(crate) fn report(&self) -> String {
        if self.count > 1 {
            format!("{} (and {} more)", self.text, self.count - 1)
        } else {
            self.text.clone()
        }
    }

    /// Returns the report, preceded by the application's name.
    pub(crate) fn line(&self) -> String {
        if self.app.is_empty() { self.report() } else { format!("{}: {}", self.app, self.report()) }
    }
}

/// Returns a text of bounded length that cannot begin a new line, control a terminal or change the direction of writing.
#[must_use]
pub fn printable(text: &str) -> String {
    let is_special =
        |each: char| each.is_control() || matches!(each, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut chars = text.chars().map(|each| if is_special(each) { ' ' } else { each });
    let mut line: String = chars.by_ref().take(TEXT_CHARS_MAX).collect();
    line.extend(chars.next().map(|_| '…'));
    line
}
