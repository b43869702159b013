//! Sends [events](dht_data::keyspace::events) such as published messages to the cores that have receivers for them. Also updates each core's
//! directory, which counts the subscribers of every channel and pattern.
//!
//! Events leave a core in the order in which they were produced, and after the replies of their commands. With `sync` durability, if a
//! reply must wait for the log, the events of its command wait too.

use super::Engine;
use crate::execution::outbox::Shipment;
use crate::execution::transaction::Transaction;
use dht_data::commands::request::Request;
use dht_data::keyspace::directory::{TopicChange, TopicKind};
use dht_data::keyspace::events::{Addressed, Event};
use machine::CoreId;
use std::collections::VecDeque;
use std::sync::Arc;

/// The events of finished commands, each with the batch of the log that must be durable before the event is sent.
pub(super) type OutgoingEvents = VecDeque<(u64, Outgoing)>;

#[derive(Debug)]
pub(super) enum Outgoing {
    Event(Addressed),
    /// The remaining scripts of a transaction. They wait in this queue because they will run on another core, where their events could
    /// otherwise overtake the events of the earlier scripts.
    Retry(Box<Transaction>),
    /// A transaction that has its lock on this core, and is about to take the stores to other cores.
    Rearrangement(Box<Transaction>),
}

impl Engine {
    /// Moves the events of the command or transaction that has just ended from the journal to `outgoing_events`. `must_wait` is true if its
    /// reply must wait for the log.
    ///
    /// Returns whether the events must wait for the log or for other shards. If they must, the reply must wait too, so that the client's
    /// next message cannot overtake them.
    #[inline(never)]
    pub(super) fn collect_events(&mut self, must_wait: bool) -> bool {
        let must_wait = must_wait || self.holds_events();
        let batch = if must_wait { self.journal.last_batch() } else { 0 };
        let mut has_outbound = false;
        for addressed in self.journal.events.drain() {
            if matches!(*addressed.event, Event::Outbound(_)) {
                self.deliveries.add_event(addressed.event.bytes());
                has_outbound = true;
            }
            self.outgoing_events.push_back((batch, Outgoing::Event(addressed)));
        }
        must_wait || has_outbound
    }

    /// Sends a message that was published on another shard to this node's subscribers. The message need not wait for this shard's log.
    pub(crate) fn publish_from_shard(&mut self, kind: TopicKind, channel: &[u8], message: &[u8]) {
        let (receivers, cores) = self.journal.events.receivers(kind, channel);
        if receivers > 0 {
            let event = Arc::new(Event::Message { kind, channel: channel.into(), message: message.into() });
            cores.into_iter().for_each(|core| self.outbox.ship(core, Shipment::Event(event.clone())));
        }
    }

    /// Retries a transaction after the events that are waiting on this core have been sent.
    pub(super) fn retry_after_events(&mut self, transaction: Box<Transaction>) {
        match self.outgoing_events.back() {
            Some(&(batch, _)) => self.outgoing_events.push_back((batch, Outgoing::Retry(transaction))),
            None => self.send_on(transaction),
        }
    }

    /// Lets a transaction use its lock on this core after the events that are waiting here have been sent.
    pub(super) fn continue_after_events(&mut self, transaction: Box<Transaction>) {
        match self.outgoing_events.back() {
            Some(&(batch, _)) => {
                self.outgoing_events.push_back((batch, Outgoing::Rearrangement(transaction)))
            }
            None => self.use_stop(transaction),
        }
    }

    /// Whether events are waiting for the log.
    pub(crate) fn holds_events(&self) -> bool {
        self.outgoing_events.back().is_some_and(|(batch, _)| !self.journal.is_durable(*batch))
    }

    /// Whether [`send_events`](Self::send_events) would send an event of a finished command.
    #[inline]
    pub(crate) fn has_ready_events(&self) -> bool {
        self.outgoing_events.front().is_some_and(|(batch, _)| self.journal.is_durable(*batch))
    }

    /// Ships the events that need not wait any longer, and returns whether there were any. It must not be called during an execution.
    #[inline]
    pub(crate) fn send_events(&mut self) -> bool {
        if self.journal.events.count() > 0 {
            // These events come from outside a data command, for example from the expiry of a key.
            self.journal.observe_all();
            self.end_execution_without_reply();
        }
        let has_ready = self.has_ready_events();
        if has_ready {
            self.ship_ready_events();
        }
        has_ready
    }

    #[inline(never)]
    fn ship_ready_events(&mut self) {
        while let Some((_, outgoing)) =
            self.outgoing_events.pop_front_if(|(batch, _)| self.journal.is_durable(*batch))
        {
            match outgoing {
                Outgoing::Event(Addressed { event, cores }) => {
                    for core in cores {
                        self.outbox.ship_after_replies(core, Shipment::Event(event.clone()));
                    }
                }
                Outgoing::Retry(transaction) => self.send_on(transaction),
                Outgoing::Rearrangement(transaction) => self.use_stop(transaction),
            }
        }
    }

    /// Records a change of this core's subscribers in the directories of all cores.
    pub(crate) fn announce_topic(&mut self, change: TopicChange) {
        self.shard.other_cores().for_each(|core| self.outbox.ship(core, Shipment::Topic(change.clone())));
        self.on_topic_change(self.shard.core, change);
    }

    pub(super) fn on_topic_change(&mut self, core: CoreId, change: TopicChange) {
        Arc::make_mut(&mut self.journal.events.directory).apply(core, change);
    }

    /// Makes PUBSUB report only the subscribers of one core, or with `None` those of all cores.
    pub(crate) fn report_subscribers_of(&mut self, core: Option<CoreId>) {
        self.journal.events.reported_core = core;
    }

    /// Whether a client of any core has sent MONITOR.
    #[inline]
    pub(crate) fn is_monitored(&self) -> bool {
        self.journal.events.is_monitored()
    }

    /// Sends a request to the clients that have run MONITOR. `source` is the address of the client that made the request.
    pub(crate) fn monitor(&mut self, request: &Request<'_>, source: &str) {
        if request.command.is_shown_to_monitors() {
            // Credentials are recognized by the original name of their command.
            let original = self
                .names
                .renamed
                .original(request.words[0])
                .map(|name| [&[name], &request.words[1..]].concat());
            self.journal.events.monitor(
                self.now,
                request.database,
                source,
                original.as_deref().unwrap_or(request.words),
            );
        }
    }
}
