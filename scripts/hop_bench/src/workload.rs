//! The closed loop that drives every channel. It keeps a fixed number of messages in flight.

use crate::message::{ArchivedMessage, Message};
use hdrhistogram::Histogram;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Longer round trips are recorded as this value.
const ROUND_TRIP_MAX_NS: u64 = 60_000_000_000;

/// The capacity of a channel in envelopes, each of which carries `Workload::batch` messages. The capacity exceeds the number of envelopes
/// in flight under any load.
pub(crate) const CHANNEL_MAX: usize = 4096;

/// The parameters of one measurement.
#[derive(Clone, Copy)]
pub(crate) struct Workload {
    pub(crate) asker: usize,
    pub(crate) answerer: usize,
    /// Messages in flight.
    pub(crate) window: usize,
    /// The number of messages per envelope. `window` must be a multiple of this number.
    pub(crate) batch: usize,
    pub(crate) duration: Duration,
}

/// The side that sends requests and records their round trips.
pub(crate) struct Asker {
    workload: Workload,
    began: Instant,
    asked: u64,
    answered: u64,
    round_trips: Histogram<u64>,
}

/// The results as a JSON object. The caller adds the channel's name and the round number to that object.
pub(crate) type Outcome = Value;

impl Asker {
    pub(crate) fn new(workload: Workload) -> Self {
        // Allocate the full range now. Otherwise the histogram would grow during the measurement or lose large values.
        let round_trips = Histogram::new_with_bounds(1, ROUND_TRIP_MAX_NS, 3)
            .expect("the histogram bounds should be valid");
        Self { workload, began: Instant::now(), asked: 0, answered: 0, round_trips }
    }

    /// Sends requests until `Workload::window` of them are in flight.
    pub(crate) fn fill(&mut self, mut send: impl FnMut(Message)) {
        while self.asked - self.answered < self.workload.window as u64 {
            let now = self.began.elapsed().as_nanos() as u64;
            send(Message::asking(self.asked, self.workload.batch, now));
            self.asked += self.workload.batch as u64;
        }
    }

    /// Records a reply. Returns false when the measurement is over.
    pub(crate) fn take(&mut self, reply: &ArchivedMessage) -> bool {
        let Some((count, number, sent)) = reply.answered() else { return false };
        assert!(
            number == self.answered && count == self.workload.batch,
            "a reply is incomplete or out of order"
        );
        self.answered += count as u64;
        let elapsed = self.began.elapsed();
        self.round_trips.saturating_record((elapsed.as_nanos() as u64).saturating_sub(sent));
        elapsed < self.workload.duration
    }

    pub(crate) fn end(self) -> Outcome {
        json!({
            "in_flight": self.workload.window,
            "batch": self.workload.batch,
            "messages_per_second": self.answered as f64 / self.began.elapsed().as_secs_f64(),
            "p50_ns": self.round_trips.value_at_quantile(0.5),
            "p99_ns": self.round_trips.value_at_quantile(0.99),
        })
    }
}
