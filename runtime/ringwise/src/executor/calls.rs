//! Counts the calls of shards, and records the slow ones for stall warnings.

use super::task::Name;
use machine::Metrics;
use std::cell::Cell;
use std::panic::Location;
use std::time::Duration;

pub(crate) type Place = &'static Location<'static>;

#[derive(Default)]
pub(crate) struct CallCounts {
    pub(crate) local: Cell<u64>,
    pub(crate) remote: Cell<u64>,
    pub(crate) refused: Cell<u64>,
    pub(crate) waiting: Cell<i64>,
    pub(crate) abandoned: Cell<i64>,
}

/// The slowest call within the current poll.
#[derive(Default)]
pub(super) struct SlowCall(pub(super) Cell<Option<(Duration, Place)>>);

impl SlowCall {
    #[inline]
    pub(super) fn take(&self) -> Option<Name> {
        self.0.take().map(|(_, place)| Name::CallAt(place))
    }
}

impl CallCounts {
    pub(super) fn metrics(&self, into: &mut Metrics) {
        let help = "calls that were made to shards on the caller's core, or on another";
        into.counter("app_calls_total{to=\"own_core\"}", help, self.local.get());
        into.counter("app_calls_total{to=\"other_core\"}", help, self.remote.get());
        into.gauge("app_calls_waiting", "calls that have started and are waiting", self.waiting.get());
        into.gauge("app_calls_abandoned", "waiting calls whose callers have gone", self.abandoned.get());
        into.counter(
            "app_calls_refused_total",
            "calls that were refused because too many were abandoned",
            self.refused.get(),
        );
    }
}
