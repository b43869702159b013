//! The times of each request, and their distributions.

use super::percentiles::histogram;
use hdrhistogram::Histogram;
use machine::Instant;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The times of a request, in µs. For a failed request, the time at which the failure was detected takes the place of the time at which the
/// reply was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestTimes {
    /// From sending the request to reading the reply.
    pub(crate) service: u64,
    /// From the request's due time to reading the reply.
    pub(crate) response: u64,
    /// From the request's due time to sending it.
    pub(crate) send_delay: u64,
    /// The part of the send delay that the generator caused. It begins when the request is due and a connection is
    /// free, and ends when the request is sent.
    pub(crate) generator_delay: u64,
    /// From when the kernel received the reply until loadgen read it.
    pub(crate) read_delay: u64,
}

impl RequestTimes {
    /// Returns the response time without the generator's own delays.
    #[inline]
    fn undelayed(self) -> u64 {
        self.response.saturating_sub(self.generator_delay + self.read_delay)
    }

    pub(crate) fn new(due: Instant, ready: Instant, sent: Instant, received: Instant, read: Instant) -> Self {
        let micros = |from: Instant, to: Instant| (to.nanos_since(from) + 500) / 1000;
        Self {
            service: micros(sent, read),
            response: micros(due, read),
            send_delay: micros(due, sent),
            generator_delay: micros(ready, sent),
            read_delay: micros(received, read),
        }
    }
}

/// Distributions of times in µs.
#[derive(Clone, Debug)]
pub(crate) struct Latencies {
    // See `RequestTimes`.
    pub(crate) service: Histogram<u64>,
    pub(crate) response: Histogram<u64>,
    pub(crate) send_delay: Histogram<u64>,
    pub(crate) read_delay: Histogram<u64>,
    /// From the start of a dial until the connection is open.
    pub(crate) connect: Histogram<u64>,
    /// From when a request was sent until its redirect was read.
    pub(crate) redirect: Histogram<u64>,
    /// How late each tick of the core's 1 ms timer was.
    pub(crate) hiccup: Histogram<u64>,
    /// The response times without the generator's own delays.
    pub(crate) undelayed: Histogram<u64>,
}

impl Default for Latencies {
    fn default() -> Self {
        let [service, response, send_delay, read_delay, connect, redirect, hiccup, undelayed] =
            core::array::from_fn(|_| histogram());
        Self { service, response, send_delay, read_delay, connect, redirect, hiccup, undelayed }
    }
}

impl Latencies {
    #[inline]
    pub(crate) fn record(&mut self, times: RequestTimes) {
        self.service.saturating_record(times.service);
        self.response.saturating_record(times.response);
        self.send_delay.saturating_record(times.send_delay);
        self.read_delay.saturating_record(times.read_delay);
        self.undelayed.saturating_record(times.undelayed());
    }

    pub(super) fn all(&self) -> [&Histogram<u64>; 8] {
        let Self { service, response, send_delay, read_delay, connect, redirect, hiccup, undelayed } = self;
        [service, response, send_delay, read_delay, connect, redirect, hiccup, undelayed]
    }

    fn all_mut(&mut self) -> [&mut Histogram<u64>; 8] {
        let Self { service, response, send_delay, read_delay, connect, redirect, hiccup, undelayed } = self;
        [service, response, send_delay, read_delay, connect, redirect, hiccup, undelayed]
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (sum, more) in self.all_mut().into_iter().zip(other.all()) {
            sum.add(more).expect("all histograms have the same bounds");
        }
    }
}

/// A histogram as pairs of value and count. No precision is lost, so histograms from other machines (`loadgen agent`) can be merged exactly
/// like local ones.
type Counts = Vec<(u64, u64)>;

/// The agent protocol has an unused histogram at this index of its list. Serialization inserts an empty one, and deserialization discards it.
const UNUSED_HISTOGRAM: usize = 3;

impl Serialize for Latencies {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let counts = |histogram: &Histogram<u64>| -> Counts {
            let values = histogram.iter_recorded();
            values.map(|at| (at.value_iterated_to(), at.count_since_last_iteration())).collect()
        };
        let mut all = self.all().map(counts).to_vec();
        all.insert(UNUSED_HISTOGRAM, Counts::new());
        all.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Latencies {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (mut latencies, mut all) = (Self::default(), Vec::<Counts>::deserialize(deserializer)?);
        if all.len() <= latencies.all().len() {
            return Err(serde::de::Error::invalid_length(all.len(), &"one histogram per kind of latency"));
        }
        all.remove(UNUSED_HISTOGRAM);
        for (histogram, counts) in latencies.all_mut().into_iter().zip(all) {
            counts.into_iter().for_each(|(value, count)| histogram.saturating_record_n(value, count));
        }
        Ok(latencies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_times_are_computed_from_the_timestamps() {
        let at = |micros: u64| Instant::from_nanos(micros * 1000);
        let times = RequestTimes::new(at(100), at(130), at(150), at(400), at(450));
        let expected =
            RequestTimes { service: 300, response: 350, send_delay: 50, generator_delay: 20, read_delay: 50 };
        assert_eq!(times, expected);
    }
}
