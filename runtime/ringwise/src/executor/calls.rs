//! Counts the calls of shards, and isolates them from the tasks that poll them. A call that needs no wait has no task of its own.

use super::cooperation;
use super::local_core::LocalCore;
use super::task::Name;
use machine::Metrics;
use reactor::clock;
use std::cell::Cell;
use std::panic::Location;
use std::time::Duration;

/// A stall is attributed to a call that has taken this long. It exceeds the usual tick of the coarse clock, which is at most 4 ms.
const SLOW_CALL_MIN: Duration = Duration::from_millis(5);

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
pub(super) struct SlowCall(Cell<Option<(Duration, Place)>>);

impl LocalCore {
    /// Polls the call that was made at `place`, as if it were a task of its own. `poll` must not panic.
    #[inline]
    pub(crate) fn poll_call<R>(&self, place: Place, poll: impl FnOnce() -> R) -> R {
        let task = self.shutdown_watchers.current.take();
        let began = (!self.is_simulated).then(clock::coarse);
        // If the calls shared one limit, a free mutex would make a call yield to later ones.
        let result = cooperation::separately(poll);
        if let Some(took) = began.map(|began| clock::coarse().since(began))
            && took >= SLOW_CALL_MIN
        {
            self.slow_call.0.update(|slowest| slowest.max(Some((took, place))));
        }
        self.shutdown_watchers.current.set(task);
        result
    }

    /// Returns true for some calls of a simulation that varies the order. Such a call does not start within its caller's poll.
    #[inline]
    pub(crate) fn draws_delay(&self) -> bool {
        self.is_simulated && self.run_queue.draws_busy_turn()
    }
}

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
