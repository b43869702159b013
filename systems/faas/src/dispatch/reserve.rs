//! The size of a worker's *reserve*: the tasks that it holds beyond those that it is running.
//!
//! With a reserve, the worker need not wait for its next task. However, a reserved task is stuck behind the running one
//! even if another worker is free. So only tasks of short functions are held in reserve, and their total run time is
//! limited. With a shared store, it takes longer to fetch the next task. The threshold for a short function and the limit on the total run
//! time therefore both grow with the round-trip time (RTT) to the store, which includes the store's fsync.

use super::protocol::RESERVED_RUN_MAX_US;

/// The minimum values of `short_us` and `load_max_us`, in microseconds. They apply with the embedded store or a fast
/// shared store.
const SHORT_US: u64 = 1000;
const LOAD_US: u64 = 4000;

/// Each measured RTT is capped at this many microseconds. The cap bounds the size of a reserve, and thus how long a task waits in it.
const RTT_MAX_US: u64 = 20_000;

/// A function is short if it runs for at most this many RTTs.
const SHORT_RTTS: u64 = 4;

/// The number of RTTs needed to replace a finished task. The core waits one RTT for its current request to the store,
/// and a second RTT for the request that claims a new task. The third allows for jitter.
const REFILL_RTTS: u64 = 3;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reserve {
    /// The moving average of the RTT, or 0 with the embedded store.
    rtt_us: u64,
}

impl Reserve {
    pub(crate) fn record_rtt(&mut self, rtt_us: u64) {
        self.rtt_us = (7 * self.rtt_us + rtt_us.min(RTT_MAX_US)) / 8;
    }

    /// Returns the maximum run time of a function whose tasks may be held in reserve.
    pub(crate) fn short_us(self) -> u64 {
        (SHORT_RTTS * self.rtt_us).clamp(SHORT_US, RESERVED_RUN_MAX_US)
    }

    /// Returns the limit on the total run time of a worker's tasks, per slot, if each new task runs for `run_us`. The
    /// limit covers the running task, the next task, and the time to replace them.
    pub(super) fn load_max_us(self, run_us: u64) -> u64 {
        LOAD_US.max(2 * run_us + REFILL_RTTS * self.rtt_us)
    }
}
