//! Times the polls of a real core.
//!
//! Reading the clock takes as long as a short poll. While all polls are short, several therefore share one reading. The coarse clock is
//! cheap enough for each poll, and its ticks show that one of them was slow after all, so a stall warning still names the right task.

use machine::Instant;
use reactor::{clock, fast_clock};

/// Polls that together take less time than this have not computed much.
const QUICK_NANOS_MAX: u64 = 5_000;
/// At most this many polls share a reading.
const POLLS_PER_READING_MAX: u32 = 8;
/// Polls share a reading only after this many quick ones in a row.
const QUICK_POLLS_MIN: u32 = 32;

#[derive(Default)]
pub(super) struct PollClock {
    /// The last reading, or the start of the event if that is later.
    pub(super) now: Instant,
    /// The time at which the stall detector has last learned the name of a task.
    pub(super) named_at: Instant,
    /// The coarse clock after the last poll that has read it.
    tick: Instant,
    /// The number of quick polls in a row.
    quick_polls: u32,
}

impl PollClock {
    /// Counts a poll that has just ended, and returns whether it was quick. `was_quick` is the result for the task's previous poll.
    #[inline(always)]
    pub(super) fn count_poll(&mut self, was_quick: Option<bool>) -> bool {
        self.quick_polls = self.quick_polls.wrapping_add(1);
        let may_share =
            self.quick_polls > QUICK_POLLS_MIN && !self.quick_polls.is_multiple_of(POLLS_PER_READING_MAX);
        if may_share && was_quick != Some(false) {
            let tick = clock::coarse();
            if std::mem::replace(&mut self.tick, tick) == tick {
                return true;
            }
        }
        let began = std::mem::replace(&mut self.now, fast_clock::estimate());
        let is_quick = self.now.nanos_since(began) < QUICK_NANOS_MAX;
        if !is_quick {
            self.quick_polls = 0;
        }
        is_quick
    }
}
