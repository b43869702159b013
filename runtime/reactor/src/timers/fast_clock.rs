//! An estimate of the monotonic clock, which is several times as fast where the CPU has a suitable counter.

use super::tsc_clock::TscClock;
use machine::Instant;
use std::cell::RefCell;
use std::time::Duration;

/// An [`estimate`] is early by at most this much.
pub const ESTIMATE_ERROR_MAX: Duration = Duration::from_micros(1);

thread_local! {
    static ESTIMATOR: RefCell<TscClock> = const { RefCell::new(TscClock::STOPPED) };
}

/// Estimates [`instant`](super::clock::instant). The result may be a few microseconds late, so it is not monotonic.
#[must_use]
#[inline]
pub fn estimate() -> Instant {
    ESTIMATOR.with(|clock| clock.borrow().recent()).unwrap_or_else(synchronise)
}

#[cold]
fn synchronise() -> Instant {
    ESTIMATOR.with_borrow_mut(TscClock::synchronise)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timers::clock;

    #[test]
    fn estimate_is_never_early_by_more_than_its_error() {
        // This is three times the first period of calibration.
        let end = clock::instant() + Duration::from_millis(30);
        while let Some(before) = Some(clock::instant()).filter(|now| *now < end) {
            assert!(estimate() + ESTIMATE_ERROR_MAX >= before);
        }
    }
}
