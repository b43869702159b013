//! Sends [events](dht_data::keyspace::events) such as published messages to the cores that have receivers for them.
//!
//! Events leave a core in the order in which they were produced, and after the replies of their commands. With `sync` durability, if a
//! reply must wait for the log, the events of its command wait too.

use crate::execution::dataset::Dataset;
use crate::execution::deliveries::Deliveries;
use crate::execution::outbox::{Outbox, Shipment};
use crate::execution::transaction::Transaction;
use dht_data::keyspace::events::{Addressed, Event};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Publisher {
    /// The events of finished commands, each with the batch of the log that must be durable before the event is sent.
    queue: VecDeque<(u64, Outgoing)>,
    pub(crate) deliveries: Deliveries,
}

#[derive(Debug)]
enum Outgoing {
    Event(Addressed),
    Transaction(Deferred),
}

/// A transaction that continues once the earlier events of this core have been sent.
#[derive(Debug)]
pub(super) enum Deferred {
    /// The remaining scripts of a transaction, or the rest of a run. They wait in this queue because they will run on another core, where
    /// their events could otherwise overtake the events of the earlier requests.
    Retry(Box<Transaction>),
    /// A transaction that has its lock on this core, and is about to take the stores to other cores.
    Rearrangement(Box<Transaction>),
}

impl Publisher {
    /// Moves the events of the command or transaction that has just ended from the journal to the queue. `must_wait` is true if its
    /// reply must wait for the log.
    ///
    /// Returns whether the events must wait for the log or for other shards. If they must, the reply must wait too, so that the client's
    /// next message cannot overtake them.
    #[inline(never)]
    pub(super) fn collect(&mut self, data: &mut Dataset, must_wait: bool) -> bool {
        let must_wait = must_wait || self.holds_events(data);
        let batch = if must_wait { data.journal.last_batch() } else { 0 };
        let mut has_outbound = false;
        for addressed in data.journal.events.drain() {
            if matches!(*addressed.event, Event::Outbound(_)) {
                self.deliveries.add_event(addressed.event.bytes());
                has_outbound = true;
            }
            self.queue.push_back((batch, Outgoing::Event(addressed)));
        }
        must_wait || has_outbound
    }

    /// Queues a transaction behind the events that are waiting on this core. Returns the transaction if there are none.
    pub(super) fn defer(&mut self, transaction: Deferred) -> Option<Deferred> {
        let Some(&(batch, _)) = self.queue.back() else { return Some(transaction) };
        self.queue.push_back((batch, Outgoing::Transaction(transaction)));
        None
    }

    /// Lets all events leave without waiting for the log, which has failed.
    pub(super) fn stop_waiting(&mut self) {
        self.queue.iter_mut().for_each(|(batch, _)| *batch = 0);
    }

    /// Whether events are waiting for the log.
    pub(crate) fn holds_events(&self, data: &Dataset) -> bool {
        self.queue.back().is_some_and(|(batch, _)| !data.journal.is_durable(*batch))
    }

    /// Whether [`ship_ready`](Self::ship_ready) would send an event of a finished command.
    #[inline]
    pub(crate) fn has_ready_events(&self, data: &Dataset) -> bool {
        self.queue.front().is_some_and(|(batch, _)| data.journal.is_durable(*batch))
    }

    /// Ships the events that need not wait any longer, up to the next deferred transaction, which is returned.
    pub(super) fn ship_ready(&mut self, data: &Dataset, outbox: &mut Outbox) -> Option<Deferred> {
        while let Some((_, outgoing)) = self.queue.pop_front_if(|(batch, _)| data.journal.is_durable(*batch))
        {
            match outgoing {
                Outgoing::Event(Addressed { event, cores }) => {
                    for core in cores {
                        outbox.ship_after_replies(core, Shipment::Event(event.clone()));
                    }
                }
                Outgoing::Transaction(transaction) => return Some(transaction),
            }
        }
        None
    }
}
