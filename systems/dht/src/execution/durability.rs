//! This core's side of the log. The core sends the effects of each turn to the sequencer as one batch. With `sync` or `write` durability,
//! it also holds back each reply until the changes that the reply depends on are durable.

use crate::execution::dataset::Dataset;
use crate::execution::outbox::{Outbox, Shipment};
use crate::execution::replies::{self, Kind};
use crate::log::SEQUENCER;
use crate::log::sequencer::LogInput;
use crate::message::LogState;
use crate::stats::core_stats::CoreStats;
use dht_data::keyspace::journal::Journal;
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::StorageError;
use machine::CoreId;
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct CoreLog {
    pub(super) state: LogState,
    /// The value of the journal's change counter when the last batch of effects was sent to the log.
    changes_sent: u64,
    /// Set if WAITAOF or REPLICAOF is waiting for the next batch of effects to become durable.
    is_batch_awaited: bool,
    /// Encoded replies that wait for the disk, in the order of their batches.
    held: VecDeque<Held>,
}

#[derive(Debug)]
struct Held {
    batch: u64,
    /// The core to which the recipients of these replies are connected.
    home: CoreId,
    replies: Buffer,
}

impl CoreLog {
    /// Returns the error that writes get, if the log refuses them.
    #[inline]
    pub(super) fn refusal(&self) -> Option<StorageError> {
        if let LogState::Refusing(error) = self.state { Some(error) } else { None }
    }

    /// Returns the error that writes get, if its cause is the disk.
    pub(crate) fn disk_error(&self) -> Option<StorageError> {
        self.refusal().filter(|error| *error != StorageError::NotLeader)
    }

    /// Returns the buffer in which replies for the clients of core `home` wait until all effects in `journal` are durable.
    pub(super) fn held_replies(&mut self, journal: &Journal, home: CoreId) -> &mut Buffer {
        let batch = journal.last_batch();
        let from_back =
            self.held.iter().rev().take_while(|held| held.batch == batch).position(|held| held.home == home);
        if from_back.is_none() {
            self.held.push_back(Held { batch, home, replies: Buffer::default() });
        }
        let index = self.held.len() - 1 - from_back.unwrap_or(0);
        &mut self.held[index].replies
    }

    /// Requests a batch that comes after all effects that any core has sent to the log so far, and returns its number. Once that batch is
    /// durable, all those effects are durable too. The sequencer appends the batch without delay and reports when it is durable.
    pub(crate) fn request_durability(&mut self, data: &mut Dataset) -> u64 {
        self.is_batch_awaited = true;
        data.journal.wait_for_other_cores();
        data.journal.take_must_wait();
        data.journal.last_batch()
    }

    pub(super) fn send_effects(&mut self, journal: &mut Journal, outbox: &mut Outbox) {
        if journal.has_batch() {
            let (number, effects) = journal.take_batch();
            let changes = journal.changes - core::mem::replace(&mut self.changes_sent, journal.changes);
            let is_awaited = core::mem::take(&mut self.is_batch_awaited);
            let term = journal.term;
            let batch = LogInput::Batch { number, effects, changes, is_awaited, term };
            outbox.ship(SEQUENCER, Shipment::Log(batch));
        }
    }

    pub(super) fn on_durable(&mut self, batch: u64, journal: &mut Journal, outbox: &mut Outbox) {
        journal.set_durable(batch);
        while let Some(held) = self.held.pop_front_if(|held| held.batch <= batch) {
            outbox.add_replies(held.home, held.replies);
        }
    }

    /// Sends all held replies, with `error` in place of each acknowledgement of a write.
    pub(super) fn fail_held(&mut self, error: StorageError, outbox: &mut Outbox) {
        for held in core::mem::take(&mut self.held) {
            outbox.add_replies(held.home, fail_writes(&held.replies, error));
        }
    }

    pub(super) fn report(&self, stats: &mut CoreStats) {
        stats.log_held = self.held.iter().map(|held| replies::entries(&held.replies).count() as u64).sum();
        stats.is_log_refused = self.disk_error().is_some();
    }
}

/// Replaces the acknowledgements of writes with an error, because it is not known whether those writes will survive.
pub(super) fn fail_writes(held: &Buffer, error: StorageError) -> Buffer {
    let mut failed = Buffer::default();
    for entry in replies::entries(held) {
        let header = entry.header;
        match (header.kind, header.is_write) {
            (Kind::Unblock, _) | (_, false) => {
                replies::write(header, &mut failed, |into| held.copy(entry.start, entry.end, into));
            }
            (Kind::Reply | Kind::BeginExec | Kind::EndWait, true) => {
                replies::write_error(header, &mut failed, error.into());
            }
            (Kind::ContinueExec, true) => {}
        }
    }
    failed
}
