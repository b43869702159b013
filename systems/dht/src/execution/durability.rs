//! This core's side of the log. The core sends the effects of each turn to the sequencer as one batch. With `sync` durability, it also
//! holds back each reply until the changes that the reply depends on are durable.

use super::Engine;
use super::role::Role;
use crate::execution::outbox::Shipment;
use crate::execution::replies::{self, Header, Kind};
use crate::log::SEQUENCER;
use crate::log::sequencer::LogInput;
use crate::message::{DhtContext, LogState, ToSequencer};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::StorageError;
use dht_data::protocol::reply::{Reply, ReplyTo};
use machine::CoreId;
use std::collections::VecDeque;

/// Once a turn has produced this many bytes of effects, further commands wait for a later turn. A short request such as RENAME can log a
/// whole large value, so the limits on request sizes do not bound the size of the effects.
const TURN_EFFECTS_MAX: usize = 8 * 1024 * 1024;

/// Encoded replies that wait for the disk, in the order of their batches.
#[derive(Debug, Default)]
pub(super) struct HeldReplies(VecDeque<Held>);

#[derive(Debug)]
struct Held {
    batch: u64,
    /// The core to which the recipients of these replies are connected.
    home: CoreId,
    replies: Buffer,
}

impl HeldReplies {
    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|held| replies::entries(&held.replies).count()).sum()
    }

    fn buffer(&mut self, batch: u64, home: CoreId) -> &mut Buffer {
        let from_back =
            self.0.iter().rev().take_while(|held| held.batch == batch).position(|held| held.home == home);
        if from_back.is_none() {
            self.0.push_back(Held { batch, home, replies: Buffer::default() });
        }
        let index = self.0.len() - 1 - from_back.unwrap_or(0);
        &mut self.0[index].replies
    }
}

impl Engine {
    /// Ends the execution of a command or a transaction, and returns whether its reply must wait. On an unreplicated node, the replies to
    /// reads do not wait for the log while the log is refusing writes.
    #[inline]
    pub(super) fn end_execution(&mut self) -> bool {
        self.locks.is_paused |= self.journal.bytes() >= TURN_EFFECTS_MAX;
        let must_wait = self.journal.take_must_wait()
            && (self.role.is_replicated() || !matches!(self.log_state, LogState::Refusing(_)));
        if self.journal.events.count() > 0 { self.collect_events(must_wait) } else { must_wait }
    }

    /// Like [`end_execution`](Self::end_execution), for changes that no client has requested.
    pub(super) fn end_execution_without_reply(&mut self) {
        self.end_execution();
        self.deliveries.expects_reply = false;
    }

    /// Like [`end_execution`](Self::end_execution), outside a transaction. It also serves the waiters of the keys that have changed.
    #[inline]
    pub(super) fn end_direct_execution(&mut self) -> bool {
        let must_wait = self.end_execution();
        self.serve_own_waiters();
        must_wait
    }

    /// Moves a reply for a client of this core out of `buffer`, and holds it until the log is durable. The reply extends from `start` to
    /// the end of the buffer.
    pub(crate) fn hold(&mut self, to: ReplyTo, is_write: bool, buffer: &mut Buffer, start: Mark) {
        let header = Header { to, kind: Kind::Reply, is_write };
        let home = self.shard.core;
        let held = self
            .deliveries
            .reply_buffer(home)
            .unwrap_or_else(|| self.held.buffer(self.journal.last_batch(), home));
        replies::write(header, held, |held| buffer.move_tail(start, held));
    }

    /// Like [`hold`](Self::hold), for encoded reply entries whose clients are on core `home`.
    pub(super) fn hold_entries(&mut self, home: CoreId, buffer: &mut Buffer, start: Mark) {
        buffer.move_tail(start, self.held.buffer(self.journal.last_batch(), home));
    }

    /// Requests a batch that comes after all effects that any core has sent to the log so far, and returns its number. Once that batch is
    /// durable, all those effects are durable too. The sequencer appends the batch without delay and reports when it is durable.
    pub(crate) fn request_durability(&mut self) -> u64 {
        self.is_batch_awaited = true;
        self.journal.wait_for_other_cores();
        self.journal.take_must_wait();
        self.journal.last_batch()
    }

    pub(super) fn send_effects(&mut self) {
        if self.journal.has_batch() {
            let (number, effects) = self.journal.take_batch();
            let changes =
                self.journal.changes - core::mem::replace(&mut self.changes_sent, self.journal.changes);
            let is_awaited = core::mem::take(&mut self.is_batch_awaited);
            let term = self.role.replicated().map_or(0, |state| state.term());
            self.outbox.ship(
                SEQUENCER,
                Shipment::Log(LogInput::Batch { number, effects, changes, is_awaited, term }),
            );
        }
    }

    /// At the end of a turn, sets the timer that resumes paused commands, unless the log is congested.
    #[inline]
    pub(super) fn schedule_resume(&self, cx: &mut impl DhtContext) {
        if self.locks.is_paused && self.log_state != LogState::Congested {
            cx.set_timer(Timer::Resume.id(), Duration::ZERO);
        }
    }

    pub(crate) fn on_resume_timer(&mut self) {
        self.locks.is_paused = false;
        self.run_granted();
    }

    pub(crate) fn on_sequencer_request(
        &mut self,
        from: CoreId,
        message: ToSequencer,
        cx: &mut impl DhtContext,
    ) {
        match &mut self.role {
            Role::Replica { replica, .. } => replica.on_sequencer_message(from, message, cx),
            role => role.sequencer().on_message(from, message, cx),
        }
    }

    pub(crate) fn on_durable(&mut self, batch: u64) {
        self.journal.set_durable(batch);
        while let Some(held) = self.held.0.pop_front_if(|held| held.batch <= batch) {
            self.outbox.add_replies(held.home, held.replies);
        }
    }

    pub(crate) fn on_log_state(&mut self, state: LogState) {
        if self.role.is_replicated() {
            return self.on_replicated_log_state(state);
        }
        self.log_state = state;
        if let LogState::Refusing(error) = state {
            self.outgoing_events.iter_mut().for_each(|(batch, _)| *batch = 0);
            for held in core::mem::take(&mut self.held.0) {
                self.outbox.add_replies(held.home, fail_writes(&held.replies, error));
            }
        }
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
                let _ = replies::write(header, &mut failed, |into| {
                    Reply::write(into, header.to.format, |_| Err(error.into()))
                });
            }
            (Kind::ContinueExec, true) => {}
        }
    }
    failed
}
