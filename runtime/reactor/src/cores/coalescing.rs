//! Coalesces wake-ups, as a network card coalesces interrupts.
//!
//! A core that is woken for each request spends more time on sleeping and waking than on the request. When many clients
//! send at a high rate, the core therefore sleeps for a short delay, and then handles all requests that have arrived.
//! Neither input nor other cores wake it during the delay.
//!
//! The delay is a third of the time that clients take between a reply and their next request, but at most `DELAY_MAX`. There is no delay if
//! the request rate is low. There is also no delay if there are only a few clients and each waits for its reply.

use machine::Instant;
use std::time::Duration;

/// The longest delay, in nanoseconds.
const DELAY_MAX: u64 = 150_000;
/// The delay is the clients' average time between a reply and their next request, divided by this number.
const DELAY_SHARE: u64 = 3;
/// The core delays only if at least this many inputs are expected to arrive during the delay. With the longest delay, that is
/// about 107,000 inputs per second. A core can wake up for each input at lower rates, where a delay would multiply the median latency.
const INPUTS_MIN: u64 = 16;
/// The approximate number of inputs that the moving averages cover.
const SAMPLES: u64 = 32;

/// Moving averages over the recent inputs of one core, in nanoseconds.
#[derive(Debug, Default)]
pub(crate) struct Coalescing {
    last_input_at: Instant,
    /// The time between consecutive inputs, across all connections.
    interval: u64,
    /// The time from a send to the next input of the same connection.
    client_time: u64,
}

impl Coalescing {
    /// Records an input. `sent_at` is the time of the last send on the same connection.
    #[inline]
    pub(crate) fn on_input(&mut self, now: Instant, sent_at: Option<Instant>) {
        let add = |average: &mut u64, since: Instant| {
            let sample = now.nanos_since(since).min(DELAY_MAX * DELAY_SHARE);
            *average = (*average * (SAMPLES - 1) + sample) / SAMPLES;
        };
        add(&mut self.interval, self.last_input_at);
        add(&mut self.client_time, sent_at.unwrap_or(now));
        self.last_input_at = now;
    }

    /// Returns the time for which an idle core should sleep without being woken, or `None` if too few inputs are
    /// expected in that time.
    #[inline]
    pub(crate) fn delay(&self, now: Instant) -> Option<Duration> {
        let delay = self.client_time / DELAY_SHARE;
        let is_worth_it = delay >= INPUTS_MIN * self.interval && now.nanos_since(self.last_input_at) < delay;
        is_worth_it.then(|| Duration::from_nanos(delay))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the delay after `clients` clients have each sent one request every `period_us`, and the core has then
    /// been idle for `idle_us`.
    fn delay_us(clients: u64, period_us: u64, idle_us: u64) -> Option<u64> {
        let mut coalescing = Coalescing::default();
        let mut now = Instant::ZERO + Duration::from_secs(1);
        for _ in 0..1000 {
            now += Duration::from_nanos(period_us * 1000 / clients);
            coalescing
                .on_input(now, Some(Instant::from_nanos(now.nanos_since(Instant::ZERO) - period_us * 1000)));
        }
        coalescing
            .delay(now + Duration::from_micros(idle_us))
            .map(|delay| (delay.as_nanos() as u64).div_ceil(1000))
    }

    #[test]
    fn delay_for_many_busy_clients_is_a_fraction_of_their_request_period() {
        assert_eq!(delay_us(50, 150, 0), Some(50));
        assert_eq!(delay_us(1000, 5000, 0), Some(150));
    }

    #[test]
    fn few_clients_a_low_rate_and_an_idle_core_cause_no_delay() {
        assert_eq!(delay_us(1, 20, 0), None);
        assert_eq!(delay_us(5, 200, 0), None);
        assert_eq!(delay_us(40, 200, 0), None);
        assert_eq!(delay_us(50, 833, 0), None);
        assert_eq!(delay_us(1000, 50_000, 0), None);
        assert_eq!(delay_us(50, 150, 60), None);
    }
}
