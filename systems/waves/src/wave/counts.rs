//! Each core's counters for a wave. The [monitors](super::monitor) use them to check that the algorithm ran correctly.

#![allow(missing_docs, reason = "rkyv derives archived types without documentation")]

use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaveCounts {
    /// Units that took part.
    pub joined: u32,
    /// Messages that were sent, not counting heartbeats.
    pub sent: u64,
    /// Messages that arrived, not counting heartbeats.
    pub received: u64,
    /// Received messages that no unit was waiting for: duplicates, or messages that arrived after a timeout.
    pub unexpected: u64,
    pub heartbeats: u64,
    /// The number of times that a unit gave up waiting for another unit.
    pub gave_up: u32,
    /// The highest number of messages sent on any one channel, which is one direction of a link.
    pub channel_max: u32,
    pub decided: u32,
    /// A unit *decides* when it has learned the wave's result. This field is the smallest number of units whose information went into any
    /// one decision. The monitor uses it to check that every unit took part before each decision. Timestamps cannot show the order of these
    /// events, because a core's clock does not advance within one turn of its event loop.
    pub basis_min: Option<u32>,
    /// Units that take part and have not finished.
    pub unfinished: u32,
}

impl WaveCounts {
    /// Adds the counts of another core.
    pub fn add(&mut self, other: &Self) {
        self.joined += other.joined;
        self.sent += other.sent;
        self.received += other.received;
        self.unexpected += other.unexpected;
        self.heartbeats += other.heartbeats;
        self.gave_up += other.gave_up;
        self.channel_max = self.channel_max.max(other.channel_max);
        self.decided += other.decided;
        self.basis_min = match (self.basis_min, other.basis_min) {
            (Some(one), Some(two)) => Some(one.min(two)),
            (one, two) => one.or(two),
        };
        self.unfinished += other.unfinished;
    }
}
