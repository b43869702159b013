//! Decides when to take the next step in ordering a host's certificate from an ACME authority. All times are wall-clock times, because they
//! must survive a restart.

use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::SystemTime;

/// A duration, or a time since 1970, in milliseconds.
pub(super) type Millis = i64;

pub(super) const SECOND: Millis = 1000;
/// The first delay after a temporary failure, such as an unreachable authority.
const TEMPORARY_DELAY: Millis = 2 * SECOND;
/// The first delay after a refusal. It is longer, because authorities limit the number of failed validations.
const REFUSAL_DELAY: Millis = 30 * SECOND;
/// The delay doubles with each failure, at most this many times. It thus reaches about 17 minutes for temporary
/// failures, and about 4 hours for refusals.
const DOUBLINGS_MAX: u32 = 9;
/// Renewal begins in the last third of a certificate's lifetime. While the certificate is valid, the delay after a failure is
/// capped so that at least this many attempts fit into that third.
const RENEWAL_ATTEMPTS_MIN: i64 = 10;
/// A longer `Retry-After` is cut to this, so that one wrong header cannot let a certificate expire.
const RETRY_AFTER_MAX: Millis = 24 * 3600 * SECOND;
/// The bounds of the interval at which an order is polled. The interval grows with the order's age.
const POLL_INTERVAL: Range<Millis> = 200..10 * SECOND;

pub(super) fn now() -> Millis {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as Millis
}

/// Returns the time at which renewal is due, which is when a third of the certificate's lifetime is left. `validity` is in Unix
/// seconds.
pub(super) fn renewal_time(validity: &Range<i64>) -> Millis {
    validity.end * SECOND - renewal_window(validity)
}

fn renewal_window(validity: &Range<i64>) -> Millis {
    (validity.end - validity.start) * SECOND / 3
}

/// Why a step has failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The same order may succeed later.
    Temporary(String),
    /// The order cannot be completed, but a new one may succeed.
    OrderLost(String),
    /// A new order will probably fail too, until the operator fixes the cause.
    Refused(String),
}

/// The progress towards a host's next certificate. It is stored, so that another process can continue from it.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) failures: u32,
    pub(super) error: Option<String>,
    pub(super) order: Option<PendingOrder>,
    /// No step is taken during this period. The pause also ends if the clock is set back to a time before the pause began.
    pause: Range<Millis>,
    /// The time until which the authority's `Retry-After` header forbids requests. `skip_back_off` never ends the pause before
    /// this time.
    retry_after: Millis,
}

/// An order that the authority has accepted.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingOrder {
    pub(super) url: String,
    pub(super) created_at: Millis,
    /// The private key of the future certificate, in PEM format.
    pub(super) key: String,
    /// The response to the challenge, which is the token, a dot, and the thumbprint of the account's key.
    pub(super) key_authorization: Option<String>,
    /// Whether the authority has been asked to validate the challenge.
    pub(super) is_submitted: bool,
}

impl PendingOrder {
    pub(super) fn age(&self, now: Millis) -> Millis {
        now.saturating_sub(self.created_at).saturating_abs()
    }
}

impl Progress {
    /// Returns the time of the next step, which is `now` at the earliest.
    pub(super) fn due_at(&self, validity: Option<&Range<i64>>, now: Millis) -> Millis {
        let earliest = if self.pause.contains(&now) { self.pause.end } else { now };
        validity.map_or(earliest, |validity| renewal_time(validity).max(earliest))
    }

    /// Ends the back-off early. A wait that the authority has demanded with `Retry-After` stays in effect.
    pub(super) fn skip_back_off(&mut self) {
        self.pause.end = self.retry_after;
    }

    /// Schedules the next poll of the order.
    pub(super) fn poll_later(&mut self, now: Millis) {
        let age = self.order.as_ref().map_or(0, |order| order.age(now));
        self.pause = now..now + (age / 2).clamp(POLL_INTERVAL.start, POLL_INTERVAL.end);
    }

    /// Records a failure and schedules the retry. `jitter` is a random number that takes up to a quarter off the delay.
    pub(super) fn fail(&mut self, failure: Failure, validity: Option<&Range<i64>>, jitter: u8, now: Millis) {
        let (first_delay, order, error) = match failure {
            Failure::Temporary(error) => (TEMPORARY_DELAY, self.order.take(), error),
            Failure::OrderLost(error) => (TEMPORARY_DELAY, None, error),
            Failure::Refused(error) => (REFUSAL_DELAY, None, error),
        };
        let mut delay = first_delay << self.failures.min(DOUBLINGS_MAX);
        if let Some(validity) = validity.filter(|validity| now < validity.end * SECOND) {
            delay = delay.min((renewal_window(validity) / RENEWAL_ATTEMPTS_MIN).max(SECOND));
        }
        self.pause = now..now + delay - delay * i64::from(jitter) / 1024;
        self.failures = self.failures.saturating_add(1);
        self.error = Some(error);
        self.order = order;
    }

    /// Extends the pause that has just been scheduled to at least `delay`, which comes from a `Retry-After` header.
    pub(super) fn wait_at_least(&mut self, delay: Millis) {
        self.retry_after = self.pause.start + delay.min(RETRY_AFTER_MAX);
        self.pause.end = self.pause.end.max(self.retry_after);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = 1_000_000 * SECOND;

    fn delay_after(failures: u32, validity: Option<Range<i64>>, jitter: u8) -> Millis {
        let mut progress = Progress { failures, ..Progress::default() };
        progress.fail(Failure::Refused(String::new()), validity.as_ref(), jitter, NOW);
        progress.due_at(validity.as_ref(), NOW) - NOW
    }

    #[test]
    fn back_off_doubles_up_to_a_limit_with_jitter() {
        let seconds = [0, 1, 2, 9, u32::MAX].map(|failures| delay_after(failures, None, 0) / SECOND);
        assert_eq!(seconds, [30, 60, 120, 15_360, 15_360]);
        assert_eq!(delay_after(0, None, 128), 26_250);
    }

    #[test]
    fn short_lifetime_limits_the_back_off_until_expiry() {
        assert_eq!(delay_after(3, Some(999_950..1_000_010), 0), 2 * SECOND);
        assert_eq!(delay_after(3, Some(999_930..999_990), 0), 240 * SECOND);
    }

    #[test]
    fn renewal_is_due_with_a_third_of_the_lifetime_left() {
        let due_at = |now| Progress::default().due_at(Some(&(1_000_000..1_000_060)), now);
        assert_eq!([NOW / 2, NOW, NOW * 2].map(due_at), [NOW + 40 * SECOND, NOW + 40 * SECOND, NOW * 2]);
    }

    #[test]
    fn retry_after_is_bounded_and_survives_a_reload_but_not_a_clock_step() {
        let mut progress = Progress::default();
        progress.fail(Failure::Temporary(String::new()), None, 0, NOW);
        progress.wait_at_least(Millis::MAX);
        progress.skip_back_off();
        assert_eq!(progress.due_at(None, NOW), NOW + RETRY_AFTER_MAX);
        assert_eq!(progress.due_at(None, NOW / 2), NOW / 2);
    }
}
