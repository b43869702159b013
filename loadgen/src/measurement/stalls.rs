//! Detects stalls by measuring how late each tick of a periodic timer is. A stall is a period in which the machine keeps a loadgen thread
//! off its CPU.

use machine::Instant;
use std::time::Duration;

/// The interval at which each core checks for timeouts and stalls.
pub(crate) const TICK: Duration = Duration::from_millis(1);
/// A timer tick that is late by at most this much is not counted as a stall. Imprecise timers and the runtime's own work can cause a delay
/// of this length.
const LATE_MAX: Duration = Duration::from_millis(1);
/// A tick is also late when the core is busy, which is not a stall. To estimate how long the core was busy, the detector assumes that each
/// request and each reply took this long, including system calls. The value is twice the actual cost.
const WORK_MAX: Duration = Duration::from_micros(10);
/// The additional processing time that is assumed for each KiB received.
const WORK_MAX_KIB: Duration = Duration::from_micros(1);

#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    last_tick: Instant,
    replies: u64,
    written_before: u64,
    received_before: u64,
}

/// The delay of a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TickDelay {
    pub(crate) late: Duration,
    /// The part of `late` that the core's own work does not explain.
    pub(crate) stalled: Duration,
}

impl StallDetector {
    pub(crate) fn new(now: Instant) -> Self {
        Self { last_tick: now, ..Self::default() }
    }

    #[inline]
    pub(crate) fn record_reply(&mut self) {
        self.replies += 1;
    }

    /// Records a tick and returns its delay. `written` and `received` are this core's running totals of requests sent
    /// and bytes received.
    pub(crate) fn tick(&mut self, now: Instant, written: u64, received: u64) -> TickDelay {
        let late = now.since(self.last_tick + TICK);
        let worked = WORK_MAX * (self.replies + written.saturating_sub(self.written_before)) as u32
            + WORK_MAX_KIB * ((received - self.received_before) >> 10) as u32;
        *self = Self { last_tick: now, replies: 0, written_before: written, received_before: received };
        let stalled = if late > LATE_MAX + worked { late - worked } else { Duration::ZERO };
        TickDelay { late, stalled }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_not_explained_by_work_is_a_stall() {
        let at = |micros: u64| Instant::from_nanos(micros * 1000);
        let mut detector = StallDetector::new(at(0));
        let mut tick = |micros: u64, replies: u64, written: u64, received: u64| {
            (0..replies).for_each(|_| detector.record_reply());
            let TickDelay { late, stalled } = detector.tick(at(micros), written, received);
            (late.as_micros(), stalled.as_micros())
        };
        assert_eq!(tick(1_900, 0, 0, 0), (900, 0));
        assert_eq!(tick(6_900, 0, 0, 0), (4_000, 4_000));
        assert_eq!(tick(11_900, 1, 99, 0), (4_000, 3_000));
        assert_eq!(tick(16_900, 0, 499, 0), (4_000, 0));
        assert_eq!(tick(21_900, 0, 499, 4 << 20), (4_000, 0));
        assert_eq!(tick(26_900, 0, 499, 4 << 20), (4_000, 4_000));
    }
}
