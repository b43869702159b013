//! Finds the periods in which the servers acknowledged no write on any connection.

use super::transaction::{Outcome, Recording};
use crate::plan::Step;
use serde::Serialize;
use std::time::Duration;

#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Outage {
    /// The Unix time, in seconds, of the last acknowledgement before the outage. If there was none, this is the start of the run.
    pub(crate) start_unix: f64,
    pub(crate) seconds: f64,
    /// This is false if the run ended during the outage.
    pub(crate) recovered: bool,
}

/// Returns the outages that are longer than `threshold`, in order.
pub(crate) fn outages(recording: &Recording, threshold: Duration) -> Vec<Outage> {
    let mut times: Vec<Duration> = recording
        .transactions
        .iter()
        .filter(|transaction| {
            transaction.outcome == Outcome::Ok && transaction.steps.iter().any(Step::is_append)
        })
        .map(|transaction| Duration::from_nanos(transaction.returned))
        .filter(|returned| *returned < recording.duration)
        .chain([Duration::ZERO, recording.duration])
        .collect();
    times.sort_unstable();
    let long_gaps = times.windows(2).filter(|gap| gap[1] - gap[0] > threshold);
    long_gaps
        .map(|gap| Outage {
            start_unix: (recording.started + gap[0]).as_secs_f64(),
            seconds: (gap[1] - gap[0]).as_secs_f64(),
            recovered: gap[1] < recording.duration,
        })
        .collect()
}
