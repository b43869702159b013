//! The timers of the service.

use crate::message::Context;
use machine::{ConnId, TimerId};
use std::time::Duration;

/// A timer of which each core has one. In addition, each connection has its own timer; see [`timer_of`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    /// The controller's next deadline.
    Controller,
    /// Closes idle connections to replicas, sweeps the file cache, and rotates the latency histograms.
    Cleanup,
    /// Increases the share of new replicas.
    SlowStart,
    /// Checks whether a shutdown must still wait for clients.
    Drain,
    /// Looks for replicas for the requests that have none.
    Unplaced,
    /// Flushes the access log.
    AccessLog,
    /// Looks for stalled transfers, long-lived requests and delays.
    RequestCheck,
    /// Runs the queued compression steps.
    Compression,
    /// Closes idle connections. The runtime sets this timer while file descriptors are short.
    Shortage,
    /// Retries the requests that have lacked a descriptor, a port or memory.
    Starved,
}

impl Timer {
    const ALL: [Self; 10] = [
        Self::Controller,
        Self::Cleanup,
        Self::SlowStart,
        Self::Drain,
        Self::Unplaced,
        Self::AccessLog,
        Self::RequestCheck,
        Self::Compression,
        Self::Shortage,
        Self::Starved,
    ];

    pub(crate) const fn id(self) -> TimerId {
        TimerId(self as u64 + 1)
    }
}

/// Returns a connection's timer id. The id is at least 2^32, so it cannot collide with that of a [`Timer`].
pub(crate) fn timer_of(conn: ConnId) -> TimerId {
    TimerId(conn.to_bits())
}

/// Tracks the scheduled timers, so that frequent events do not postpone them.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    is_pending: [bool; Timer::ALL.len()],
}

impl Timers {
    /// Sets a timer, unless it is already scheduled.
    #[inline]
    pub(crate) fn schedule(&mut self, timer: Timer, after: Duration, cx: &mut impl Context) {
        if !core::mem::replace(&mut self.is_pending[timer as usize], true) {
            cx.set_timer(timer.id(), after);
        }
    }

    /// Records that a timer has expired. Returns `None` if the id is not that of a [`Timer`].
    pub(crate) fn expire(&mut self, id: TimerId) -> Option<Timer> {
        let timer = Timer::ALL.into_iter().find(|timer| timer.id() == id)?;
        self.is_pending[timer as usize] = false;
        Some(timer)
    }
}
