//! SLOWLOG, which records the events that took at least `slowlog-log-slower-than`. An event may contain many requests. Such an event is
//! logged once, with its total time and [the request](crate::stats::slow_request) that was probably the slowest.
//!
//! A command that spans several cores is timed separately on each core. A slow part is logged by the core that executed it. Instead of the
//! client's address, that entry shows the core that sent the request.

use core::cmp::Reverse;
use machine::ShardInfo;
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::VecDeque;
use wire::resp::Writer;

/// A slow event.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SlowEvent {
    /// Unique on this node.
    pub id: u64,
    /// The time at which the event ended, in microseconds since the Unix epoch.
    pub(crate) at_us: u64,
    pub(crate) took_us: u64,
    /// The arguments of one of the event's requests.
    pub words: Vec<Vec<u8>>,
    /// The address of the client, or the core that sent the request.
    pub from: String,
    /// The name of the client.
    pub name: Vec<u8>,
}

/// The slow events of this core.
#[derive(Debug)]
pub(crate) struct Slowlog {
    shard: ShardInfo,
    /// Newest last.
    pub(crate) events: VecDeque<SlowEvent>,
    created: u64,
    /// A negative threshold disables the log.
    threshold_us: i64,
    len_max: usize,
}

impl Slowlog {
    pub(super) fn new(shard: ShardInfo) -> Self {
        Self { shard, events: VecDeque::new(), created: 0, threshold_us: -1, len_max: 0 }
    }

    pub(super) fn configure(&mut self, threshold_us: i64, len_max: u32) {
        (self.threshold_us, self.len_max) = (threshold_us, len_max as usize);
        self.truncate();
    }

    #[inline]
    pub(super) fn is_slow(&self, took_us: u64) -> bool {
        u64::try_from(self.threshold_us).is_ok_and(|threshold| took_us >= threshold)
    }

    /// Assigns an ID to an event and adds it.
    pub(super) fn add(&mut self, event: SlowEvent) {
        let id = self.created * u64::from(self.shard.cores) + u64::from(self.shard.core.0);
        self.created += 1;
        self.events.push_back(SlowEvent { id, ..event });
        self.truncate();
    }

    /// Returns the `count` newest events, newest first.
    pub(crate) fn newest(&self, count: usize) -> Vec<SlowEvent> {
        self.events.iter().rev().take(count).cloned().collect()
    }

    fn truncate(&mut self) {
        let more = self.events.len().saturating_sub(self.len_max);
        self.events.drain(..more);
    }
}

/// Writes the reply to SLOWLOG GET: the newest of all cores' events.
pub(crate) fn write(mut all: Vec<SlowEvent>, count: usize, into: &mut Writer<'_>) {
    all.sort_unstable_by_key(|event| Reverse((event.at_us, event.id)));
    all.truncate(count);
    into.array(all.len());
    for event in &all {
        into.array(6);
        for number in [event.id, event.at_us / 1_000_000, event.took_us] {
            into.integer(i64::try_from(number).unwrap_or(i64::MAX));
        }
        into.array(event.words.len());
        event.words.iter().for_each(|word| into.bulk(word));
        into.bulk(event.from.as_bytes());
        into.bulk(&event.name);
    }
}
