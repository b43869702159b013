//! Reports the cause of the failures that visitors see to the [list of problems](crate::problems).
//!
//! An outage fails every request, so in each [`INTERVAL`] a core reports only the first failure with each effect for an application, and
//! counts the others. A script that prints notices all the time thus cannot hide a refused link.

use crate::message::{Context, Message};
use crate::problems::FileName;
use machine::{CoreId, Instant};
use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(10);
/// An effect is reported for this many different files in an interval.
const FILES_MAX: usize = 4;

/// Why a request has failed.
pub(super) struct Failure<'a> {
    /// One of a few fixed phrases, which everybody may see.
    pub(super) effect: Arguments<'a>,
    /// This is empty if the effect names the cause.
    pub(super) cause: &'a str,
    /// The file that could not be opened, if that is the cause.
    pub(super) file: Option<FileName>,
}

/// Limits the reports about one application.
#[derive(Debug, Default)]
pub(super) struct FailureLog {
    by_effect: BTreeMap<String, Reports>,
}

#[derive(Debug, Default)]
struct Reports {
    recent: Vec<(Instant, Option<FileName>)>,
    omitted: u64,
}

impl Reports {
    /// Counts a failure. If it is to be reported, returns the number of failures that were omitted before it.
    fn count(&mut self, file: Option<&FileName>, now: Instant) -> Option<u64> {
        self.recent.retain(|(at, _)| now.since(*at) < INTERVAL);
        if self.recent.len() >= FILES_MAX || self.recent.iter().any(|(_, known)| known.as_ref() == file) {
            self.omitted += 1;
            return None;
        }
        self.recent.push((now, file.cloned()));
        Some(core::mem::take(&mut self.omitted))
    }
}

impl FailureLog {
    /// Records a failure in the list of problems. `replica` is the name of the replica that was tried last.
    pub(super) fn report(
        &mut self,
        app: &str,
        replica: Option<&str>,
        failure: Failure<'_>,
        cx: &mut impl Context,
    ) {
        let Failure { effect, cause, file } = failure;
        let reports = self.by_effect.entry(effect.to_string()).or_default();
        let Some(omitted) = reports.count(file.as_ref(), cx.now()) else { return };
        let place = replica.map_or_else(String::new, |replica| format!(" at {replica}"));
        let others = match omitted {
            0 => String::new(),
            count => format!(" (failures since the last such warning: {count})"),
        };
        let separator = if cause.is_empty() { "" } else { ": " };
        let message = format!("{effect}{place}{separator}{cause}{others}");
        cx.send_to_core(
            CoreId(0),
            Message::RequestFailed { app: app.into(), effect: effect.to_string(), message, file },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_within_the_interval_are_only_counted() {
        let mut reports = Reports::default();
        let counts =
            [0, 1, 9, 10, 30].map(|second| reports.count(None, Instant::from_nanos(second * 1_000_000_000)));
        assert_eq!(counts, [Some(0), None, None, Some(2), Some(0)]);
    }
}
