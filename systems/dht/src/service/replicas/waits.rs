//! Reports the acknowledgements of the replicas to the cores that have clients in WAIT.
//!
//! A core numbers its waits, and sends each number after the client's writes. Once the stream has those writes, core 0 reports the number
//! together with the stream's offset, which the replicas must then reach.

use crate::message::{DhtContext, Message, ReplicaProgress};
use dht_data::commands::server_command::Acknowledged;
use machine::CoreId;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(super) struct Waits {
    /// The waits whose writes have yet to be committed. An entry has the number of the feed's events that precede a wait, its core, and its
    /// number. Of the waits of one core that follow the same events, only the last one has an entry.
    pending: VecDeque<(u64, CoreId, u64)>,
    /// The cores that get reports, each with the number of its last wait whose writes are in the stream.
    cores: BTreeMap<CoreId, u64>,
    /// Whether the cores need a new report.
    pub(super) has_news: bool,
}

impl Waits {
    pub(super) fn add(&mut self, core: CoreId, number: u64, events: u64) {
        let mut last = self.pending.iter_mut().rev().take_while(|(earlier, ..)| *earlier == events);
        match last.find(|(_, other, _)| *other == core) {
            Some((.., earlier)) => *earlier = number,
            None => self.pending.push_back((events, core, number)),
        }
    }

    pub(super) fn end(&mut self, core: CoreId) {
        self.cores.remove(&core);
    }

    /// Notes that the stream has this many of the feed's events. Returns whether it has thereby reached the writes of a wait.
    pub(super) fn advance(&mut self, events: u64) -> bool {
        let before = self.pending.len();
        while let Some((_, core, number)) = self.pending.pop_front_if(|(needed, ..)| *needed <= events) {
            self.cores.insert(core, number);
            self.has_news = true;
        }
        self.pending.len() < before
    }

    pub(super) fn report(
        &mut self,
        offset: u64,
        replicas: impl Iterator<Item = Acknowledged> + Clone,
        cx: &mut impl DhtContext,
    ) {
        if core::mem::take(&mut self.has_news) {
            for (core, last_wait) in &self.cores {
                let progress =
                    ReplicaProgress { last_wait: *last_wait, offset, replicas: replicas.clone().collect() };
                cx.send_to_core(*core, Message::ReplicaProgress(progress));
            }
        }
    }
}
