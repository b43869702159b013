//! Limits the work of tasks in one turn of the event loop, so that tasks that are always ready cannot starve sockets and timers.

use std::time::Duration;

/// The maximum number of polls and operations in a turn.
const STEPS_MAX: u32 = 4096;
/// The maximum number of polls in a turn with input, apart from one for each event. tokio looks at its sockets equally often.
const POLLS_MAX: u32 = 61;
/// Those polls also end once the steps of one event have taken this long, because its replies wait for the end of the turn.
pub(super) const POLLS_TIME_MAX: Duration = Duration::from_micros(200);
/// A turn without input polls for this long instead. With io_uring, new input ends it earlier. An empty turn takes up to 1 µs, so a
/// shorter time would waste more of the core.
pub(super) const QUIET_TURN_TIME: Duration = Duration::from_micros(10);
/// Not even further events get a poll once the steps of one event have taken this long.
const EVENT_TIME_MAX: Duration = Duration::from_millis(1);

pub(super) struct Budget {
    steps: u32,
    polls: u32,
    has_time: bool,
    is_quiet: bool,
}

impl Budget {
    pub(super) const FULL: Self =
        Self { steps: STEPS_MAX, polls: POLLS_MAX, has_time: true, is_quiet: false };
    /// Allows only the poll that each event grants.
    pub(super) const BUSY: Self = Self { polls: 0, ..Self::FULL };
    /// Limits polls only by their time.
    pub(super) const QUIET: Self = Self { polls: STEPS_MAX, is_quiet: true, ..Self::FULL };

    /// Grants the poll of the task that an event wakes, so that one turn can serve many connections.
    #[inline]
    pub(super) fn begin_event(&mut self) {
        self.polls = POLLS_MAX.min(self.polls + 1);
    }

    #[inline]
    pub(super) fn count_poll(&mut self) {
        self.polls -= 1;
    }

    #[inline]
    pub(super) fn count_step(&mut self) {
        self.steps -= 1;
    }

    /// The arguments are the time that the event has taken, and the time for which it may poll.
    #[inline]
    pub(super) fn count_time(&mut self, nanos: u64, nanos_max: u64) {
        if nanos >= nanos_max {
            self.polls = 0;
            self.has_time &= Duration::from_nanos(nanos) < EVENT_TIME_MAX;
        }
    }

    /// Returns whether the turn has had no input.
    #[inline]
    pub(super) fn is_quiet(&self) -> bool {
        self.is_quiet
    }

    #[inline]
    pub(super) fn has_steps(&self) -> bool {
        self.steps > 0
    }

    #[inline]
    pub(super) fn has_polls(&self) -> bool {
        self.has_steps() && self.has_time && self.polls > 0
    }
}
