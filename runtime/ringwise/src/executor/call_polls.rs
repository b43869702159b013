//! Isolates a call of a shard from the task that polls it. A call that needs no wait has no task of its own.

use super::calls::Place;
use super::cooperation;
use super::local_core::LocalCore;
use reactor::clock;
use std::time::Duration;

/// A stall is attributed to a call that has taken this long. It exceeds the usual tick of the coarse clock, which is at most 4 ms.
const SLOW_CALL_MIN: Duration = Duration::from_millis(5);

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
