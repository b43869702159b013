//! Logs the cause of the failures that visitors see.
//!
//! An outage fails every request, so each core logs one warning for an application in each [`INTERVAL`], and counts the other failures.
//! Core 0 keeps the latest warning for `balancer status`.

use super::applications::Pools;
use super::client::{ATTEMPTS_MAX, Client};
use crate::message::{Context, Message};
use machine::{CoreId, Instant};
use std::fmt::Arguments;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(10);

/// Limits the warnings about one application.
#[derive(Debug, Default)]
pub(super) struct FailureLog {
    warned_at: Option<Instant>,
    omitted: u64,
}

impl FailureLog {
    /// Counts a failure. If it is to be logged, returns the number of failures that were omitted before it.
    fn count(&mut self, now: Instant) -> Option<u64> {
        if self.warned_at.is_some_and(|at| now.since(at) < INTERVAL) {
            self.omitted += 1;
            return None;
        }
        self.warned_at = Some(now);
        Some(core::mem::take(&mut self.omitted))
    }

    /// Records why a client's request has failed.
    pub(super) fn report(
        &mut self,
        app: &str,
        client: &mut Client,
        pools: &Pools,
        effect: Arguments<'_>,
        cause: &str,
        cx: &mut impl Context,
    ) {
        if let Some(entry) = &mut client.log {
            entry.error = Some(cause.into());
        }
        let Some(omitted) = self.count(cx.now()) else { return };
        let last_tried = client.tried[..client.attempts.min(ATTEMPTS_MAX)].last();
        let replica = last_tried.and_then(|index| pools[client.pool].view.replica(*index));
        let place = replica.map_or_else(String::new, |replica| format!(" at {}", replica.name));
        let others = match omitted {
            0 => String::new(),
            count => format!(" (failures since the last such warning: {count})"),
        };
        let message = format!("{effect}{place}: {cause}{others}");
        cx.send_to_core(CoreId(0), Message::RequestFailed { app: app.into(), message });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_within_the_interval_are_only_counted() {
        let mut log = FailureLog::default();
        let counts = [0, 1, 9, 10, 30].map(|second| log.count(Instant::from_nanos(second * 1_000_000_000)));
        assert_eq!(counts, [Some(0), None, None, Some(2), Some(0)]);
    }
}
