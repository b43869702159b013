//! The runtime's own timers on each core. The service's timers are kept in a separate [`Timers`], because the service
//! chooses its timer IDs freely and they could collide with the runtime's. The [turn](crate::turn) fires both sets.

pub mod clock;
pub mod fast_clock;
pub(crate) mod tsc_clock;

use machine::id::Key;
use machine::{ConnId, Instant, TimerId, Timers};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RuntimeTimer {
    /// Retry accepting after descriptors ran out.
    Accept,
    /// Retry writing to a full disk, and do the log's other periodic work.
    Disk,
    Redial,
    /// Time out the oldest request to collect the metrics of all cores.
    Metrics,
    /// Check that the peers of cluster links are alive.
    Links,
    /// Check whether a shutdown can proceed, for example because all output has been delivered.
    Delivery,
    /// Retry starting threads for blocking work.
    WorkThreads,
    /// Check the buffers of all connections against their budget.
    Buffers,
    /// Depending on the connection's state: time out its dial, time out its TLS handshake, or check whether its close
    /// is making progress.
    Connection(ConnId),
}

impl RuntimeTimer {
    /// Returns the timer's ID. A connection's timer uses the connection's key, whose upper 32 bits are never 0, so it
    /// cannot collide with the fixed IDs 1 to 8.
    fn id(self) -> TimerId {
        TimerId(match self {
            Self::Accept => 1,
            Self::Disk => 2,
            Self::Redial => 3,
            Self::Metrics => 4,
            Self::Links => 5,
            Self::Delivery => 6,
            Self::WorkThreads => 7,
            Self::Buffers => 8,
            Self::Connection(id) => id.0.to_bits(),
        })
    }

    fn from_id(id: TimerId) -> Self {
        match id.0 {
            1 => Self::Accept,
            2 => Self::Disk,
            3 => Self::Redial,
            4 => Self::Metrics,
            5 => Self::Links,
            6 => Self::Delivery,
            7 => Self::WorkThreads,
            8 => Self::Buffers,
            key => Self::Connection(ConnId(Key::from_bits(key))),
        }
    }
}

#[derive(Default)]
pub(crate) struct RuntimeTimers(Timers);

impl RuntimeTimers {
    /// Sets or replaces a timer's deadline. `None` cancels the timer.
    pub(crate) fn set(&mut self, timer: RuntimeTimer, at: impl Into<Option<Instant>>) {
        self.0.set(timer.id(), at.into());
    }

    /// Removes and returns the next timer that is due.
    pub(crate) fn due(&mut self, now: Instant) -> Option<RuntimeTimer> {
        self.0.due(now).map(RuntimeTimer::from_id)
    }

    pub(crate) fn earliest(&mut self) -> Option<Instant> {
        self.0.earliest()
    }
}
