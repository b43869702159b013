//! Limits how much of a client's input is read per turn, and detects clients that do not read their replies.
//!
//! A client may send a million requests at once. They are read in steps, between which the core serves other clients. Such a client may
//! also read nothing until it has sent all requests. If the server stops reading from that client because too many replies are waiting, the
//! two sides are deadlocked. The only sign of the deadlock is that the client accepts no bytes for a long time.

use core::time::Duration;
use dht_data::config::output_limits::OutputLimit;
use machine::Instant;

/// The maximum bytes of requests that are read from one client per turn of the event loop. Executing them takes up to a millisecond,
/// during which other clients wait.
const READ_PER_TURN: usize = 128 * 1024;

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The time of the turn in which requests were last read, and the bytes that may still be read in that turn.
    turn: Instant,
    budget: usize,
    /// The current event stops reading when at most this many bytes of its input remain.
    stop_at: usize,
    /// The client is resumed in the next turn.
    pub(super) waits_for_turn: bool,
    /// The total bytes that the client has accepted, and the time at which that total last changed. This is set only while the client
    /// cannot make progress without reading its replies.
    stuck: Option<(u64, Instant)>,
    /// The time since which the client's waiting replies have exceeded the soft limit of `client-output-buffer-limit`.
    over_since: Option<Instant>,
}

impl Pace {
    /// Starts an event that has `input` bytes of requests.
    #[inline]
    pub(super) fn begin_event(&mut self, input: usize, now: Instant) {
        if self.turn != now {
            (self.turn, self.budget) = (now, READ_PER_TURN);
        }
        self.stop_at = input.saturating_sub(self.budget);
    }

    /// Whether this turn's budget is used up, given that `unread` bytes of the event's input remain.
    #[inline]
    pub(super) fn has_read_enough(&self, unread: usize) -> bool {
        unread <= self.stop_at
    }

    #[inline]
    pub(super) fn end_event(&mut self, read: usize) {
        self.budget = self.budget.saturating_sub(read);
    }

    /// Whether requests were read in this turn.
    pub(super) fn had_turn(&self, now: Instant) -> bool {
        self.turn == now
    }

    /// Resets the stall timer, because the client can make progress without reading.
    pub(super) fn clear_stuck(&mut self) {
        self.stuck = None;
    }

    /// Whether the client has accepted no bytes for `timeout`, although it has replies to read. `taken` is the number of bytes that it has
    /// accepted since it connected.
    pub(super) fn is_stuck(&mut self, now: Instant, taken: u64, timeout: Duration) -> bool {
        let (_, since) = *self.stuck.insert(match self.stuck {
            Some(before) if before.0 == taken => before,
            _ => (taken, now),
        });
        now.since(since) >= timeout
    }

    /// Whether the waiting bytes have stayed above `limit.soft` for longer than `limit.soft_seconds`.
    pub(super) fn is_over(&mut self, now: Instant, waiting: usize, limit: OutputLimit) -> bool {
        if limit.soft == 0 || waiting as u64 <= limit.soft {
            self.over_since = None;
            return false;
        }
        now.since(*self.over_since.get_or_insert(now)) > Duration::from_secs(limit.soft_seconds.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn events_of_one_turn_share_the_read_budget() {
        let mut pace = Pace::default();
        pace.begin_event(READ_PER_TURN - 1, at(1));
        assert!(!pace.has_read_enough(1), "the whole input should fit the budget");
        pace.end_event(READ_PER_TURN - 1);
        pace.begin_event(100, at(1));
        assert!(!pace.has_read_enough(100) && pace.has_read_enough(99));
        pace.end_event(50);
        pace.begin_event(100, at(1));
        assert!(pace.has_read_enough(100) && pace.had_turn(at(1)));
        pace.begin_event(100, at(2));
        assert!(!pace.has_read_enough(1));
    }

    #[test]
    fn a_client_that_accepts_a_byte_is_not_stuck() {
        let mut pace = Pace::default();
        let mut check = |second, taken| pace.is_stuck(at(second), taken, Duration::from_secs(10));
        assert!(!check(0, 5) && !check(9, 5) && !check(10, 6) && !check(19, 6) && check(20, 6));
        pace.clear_stuck();
        assert!(!pace.is_stuck(at(30), 6, Duration::from_secs(10)));
    }

    #[test]
    fn the_soft_limit_may_be_exceeded_briefly() {
        let limit = OutputLimit { hard: 0, soft: 100, soft_seconds: 5 };
        let mut pace = Pace::default();
        let mut check = |second, waiting| pace.is_over(at(second), waiting, limit);
        assert!(!check(0, 101) && !check(5, 101) && check(6, 101));
        assert!(!check(7, 100) && !check(8, 101) && !check(13, 101) && check(14, 101));
        assert!(!pace.is_over(at(99), 101, OutputLimit::default()), "the default has no soft limit");
    }
}
