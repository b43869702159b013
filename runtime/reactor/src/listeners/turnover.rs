//! Estimates how many connections of a core have ended very recently.
//!
//! Passing a new connection to a less busy core usually wakes that core, which costs a tenth of a short connection's CPU time. While
//! connections come and go quickly, a small difference between the cores disappears by itself, so it is not worth that cost.

use machine::Instant;
use std::time::Duration;

/// The count restarts at this interval. Hardly any connection ends within it unless a core accepts hundreds per second.
const PERIOD: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct Turnover {
    period_end: Instant,
    /// The number of connections that the core would have if none had ended in this period.
    expected: usize,
}

impl Turnover {
    pub(super) fn count_accept(&mut self) {
        self.expected += 1;
    }

    /// Returns the estimate for a core that now has this many `connections`.
    pub(super) fn ended(&mut self, now: Instant, connections: usize) -> usize {
        if now >= self.period_end {
            *self = Self { period_end: now + PERIOD, expected: connections };
        }
        self.expected.saturating_sub(connections)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connections_that_end_within_the_period_count() {
        let mut turnover = Turnover::default();
        let mut accept = |at_ms, connections| {
            let ended = turnover.ended(Instant::ZERO + Duration::from_millis(at_ms), connections);
            turnover.count_accept();
            ended
        };
        assert_eq!([accept(0, 50), accept(1, 51), accept(2, 52)], [0, 0, 0]);
        assert_eq!([accept(3, 52), accept(4, 52), accept(9, 51)], [1, 2, 4]);
        assert_eq!([accept(10, 0), accept(11, 1)], [0, 0]);
    }
}
