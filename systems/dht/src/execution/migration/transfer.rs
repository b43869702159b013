//! One attempt of a source shard to send a batch of slots to a target shard. The source first sends a snapshot, and then the *tail*, which
//! is the effects since that snapshot. The target reports that it is *prepared* once it has nearly all the data. The source then *releases*
//! the slots, that is, gives up its ownership of them.
//!
//! The source logs nothing about an attempt until it releases the slots, so a new leader simply starts another attempt.

use super::backlog::{Backlog, CHUNK_BYTES, WINDOW_BYTES};
use super::pace::Pace;
use super::protocol::{Offer, ToTarget};
use super::shipment::{Instruction, Report};
use super::step::Step;
use core::mem::take;
use core::time::Duration;
use dht_data::keyspace::ownership::SlotRelease;
use dht_data::keyspace::store::StoreId;
use dht_data::sharding::ShardId;
use dht_data::sharding::slot_ranges::SlotRanges;
use machine::Instant;
use std::collections::VecDeque;

/// The tail waits in memory until the snapshot has been sent. Beyond this many bytes of tail, the snapshot ignores the rate limit.
const PACED_TAIL_MAX: u64 = 8 * 1024 * 1024;
/// Normally the slots are closed to new requests only when the target is prepared. They are closed earlier if the tail grows beyond both
/// this many bytes and the memory that the batch uses. Otherwise the transfer might never catch up with the writes.
const OPEN_TAIL_MAX: u64 = 64 * 1024 * 1024;
/// A script can still write to a closed slot through a key that it has not declared. The attempt fails if such writes add more than this
/// many bytes to the tail.
const CLOSED_TAIL_MAX: u64 = 256 * 1024 * 1024;
/// The effects that the target has not confirmed are logged together with the release. The source delays the release until they amount to
/// at most this many bytes.
const REMAINDER_MAX: u64 = WINDOW_BYTES;
/// The attempt fails if the target does not answer for this long. Once the slots are closed, clients are waiting for them, so the shorter
/// `CLOSED_SILENCE_MAX` applies.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const CLOSED_SILENCE_MAX: Duration = Duration::from_secs(5);
/// At a low rate, each `Copy` instruction asks for only as many bytes as the rate allows in this period.
const COPY_PERIOD: Duration = Duration::from_millis(50);
/// The maximum number of stores that are copied at the same time.
const COPYING_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) attempt: u64,
    pub(super) move_id: u64,
    pub(super) target: ShardId,
    /// The number that the target has assigned to this transfer. It is `None` until the target has accepted the offer.
    pub(super) import: Option<u64>,
    slots: SlotRanges,
    stage: Stage,
    /// The number of cores that have not reported `Drained` yet. It is `None` until the slots are closed.
    undrained: Option<u16>,
    backlog: Backlog,
    keys: u64,
    /// The memory that the slots used when the snapshot began.
    memory: u64,
    tail_bytes: u64,
    closed_tail_bytes: u64,
    /// The start of the current wait for the target, if there is one.
    waiting_since: Option<Instant>,
}

#[derive(Debug)]
enum Stage {
    Copying(Copying),
    SendingTail,
    Preparing,
    Prepared,
}

#[derive(Debug, Default)]
struct Copying {
    /// The stores that have more to copy and wait for an instruction.
    idle: VecDeque<StoreId>,
    /// The number of instructions that are being carried out.
    busy: usize,
    /// The bytes and the keys that have not been charged to the rate limit yet.
    uncharged: (u64, u64),
    tail: Backlog,
}

impl Transfer {
    /// Creates a transfer. The caller must have called `begin_outgoing` on all stores in the same step.
    pub(super) fn new(offer: Offer, target: ShardId, step: &Step<'_>) -> Self {
        let Offer { attempt, move_id, slots, memory } = offer;
        Self {
            attempt,
            move_id,
            target,
            import: None,
            slots,
            stage: Stage::Copying(Copying {
                idle: (0..step.core.cores).map(StoreId).collect(),
                ..Copying::default()
            }),
            undrained: None,
            backlog: Backlog::default(),
            keys: 0,
            memory,
            tail_bytes: 0,
            closed_tail_bytes: 0,
            waiting_since: None,
        }
    }

    pub(super) fn on_effects(&mut self, effects: &[u8]) {
        let backlog =
            if let Stage::Copying(copying) = &mut self.stage { &mut copying.tail } else { &mut self.backlog };
        let bytes = backlog.add(effects, &self.slots);
        self.tail_bytes += bytes;
        if self.undrained == Some(0) {
            self.closed_tail_bytes += bytes;
        }
    }

    pub(super) fn on_report(&mut self, report: Report) {
        let Report::Copied { store, effects, keys, is_last } = report else {
            return *self.undrained.as_mut().expect("only closed slots are drained") -= 1;
        };
        let Stage::Copying(copying) = &mut self.stage else {
            unreachable!("the copy ends with its last report")
        };
        let bytes = self.backlog.add(&effects, &self.slots);
        self.keys += keys;
        copying.uncharged = (copying.uncharged.0 + bytes, copying.uncharged.1 + keys);
        copying.busy -= 1;
        copying.idle.extend((!is_last).then_some(store));
    }

    pub(super) fn on_progress(&mut self, import: u64, received: u64, is_prepared: bool) {
        self.import = Some(import);
        self.waiting_since = None;
        self.backlog.acknowledge(received);
        if is_prepared && matches!(self.stage, Stage::Preparing) {
            self.stage = Stage::Prepared;
        }
    }

    /// Continues the transfer, and returns whether the slots have been released. An error explains to the operator why the attempt must
    /// end.
    pub(super) fn advance(&mut self, pace: &mut Pace, step: &mut Step<'_>) -> Result<bool, &'static str> {
        if let Some(import) = self.import {
            self.send(import, pace, step);
            let is_prepared = matches!(self.stage, Stage::Prepared);
            if self.undrained.is_none() && (is_prepared || self.is_outrun()) {
                self.undrained = Some(step.core.cores);
                step.instructions
                    .push(Instruction::Close { attempt: self.attempt, slots: self.slots.clone() });
            }
            let may_release =
                is_prepared && self.undrained == Some(0) && self.backlog.remainder_bytes() <= REMAINDER_MAX;
            if may_release && step.request_all_stores() {
                self.release(import, step);
                return Ok(true);
            }
        }
        if self.closed_tail_bytes > CLOSED_TAIL_MAX {
            return Err(
                "scripts write undeclared keys of the moving slots faster than the target accepts them",
            );
        }
        if self.is_target_silent(step) { Err("the target does not answer") } else { Ok(false) }
    }

    fn is_outrun(&self) -> bool {
        self.tail_bytes > OPEN_TAIL_MAX.max(self.memory)
    }

    fn is_target_silent(&mut self, step: &mut Step<'_>) -> bool {
        let is_waiting = self.import.is_none()
            || !self.backlog.is_acknowledged()
            || matches!(self.stage, Stage::Preparing);
        let limit = if self.undrained.is_some() { CLOSED_SILENCE_MAX } else { SILENCE_MAX };
        (self.import.is_none() && self.is_outrun())
            || (is_waiting && step.has_reached(*self.waiting_since.get_or_insert(step.now) + limit))
    }

    fn send(&mut self, import: u64, pace: &mut Pace, step: &mut Step<'_>) {
        self.copy(pace, step);
        while let Some(part) = self.backlog.next_part() {
            step.send(self.target, ToTarget::Part { import, part });
        }
        if matches!(self.stage, Stage::SendingTail) && self.backlog.is_sent() {
            self.stage = Stage::Preparing;
            step.send(self.target, ToTarget::Prepare { import });
        }
    }

    /// Asks the cores for more of the snapshot, unless `WINDOW_BYTES` bytes are still unconfirmed or the rate limit has been reached.
    fn copy(&mut self, pace: &mut Pace, step: &mut Step<'_>) {
        let Stage::Copying(copying) = &mut self.stage else { return };
        if self.tail_bytes > PACED_TAIL_MAX {
            pace.set_rate(0);
        }
        let (bytes, keys) = take(&mut copying.uncharged);
        pace.charge(bytes, keys, step.now);
        if copying.busy == 0 && copying.idle.is_empty() {
            self.backlog.append(take(&mut copying.tail));
            self.stage = Stage::SendingTail;
        } else if self.backlog.remainder_bytes() < WINDOW_BYTES && step.has_reached(pace.next_copy(step.now))
        {
            let bytes = pace.bytes_in(COPY_PERIOD, CHUNK_BYTES);
            while let Some(store) = copying.idle.pop_front_if(|_| copying.busy < COPYING_MAX) {
                copying.busy += 1;
                step.instructions.push(Instruction::Copy { attempt: self.attempt, store, bytes });
            }
        }
    }

    /// Logs the release. The step has all stores, so the backlog has every effect on the slots, and no further effect on them can follow.
    fn release(&self, import: u64, step: &mut Step<'_>) {
        let (confirmed, remainder) = self.backlog.remainder();
        step.change(|ownership| {
            assert!(ownership.release.is_none(), "a shard releases one batch at a time");
            assert!(self.slots.intersection(&ownership.absent).is_empty(), "only the owner releases a slot");
            ownership.absent = ownership.absent.union(&self.slots);
            ownership.release = Some(SlotRelease { target: self.target, import, confirmed, remainder });
            ownership.sent = ownership.sent_in(self.move_id);
            ownership.sent.keys += self.keys;
            ownership.sent.bytes += self.backlog.total();
        });
    }

    /// Whether the shard still serves all slots of the batch. After `dht cluster recover`, the map may assign them to another shard.
    pub(super) fn has_its_slots(&self, step: &Step<'_>) -> bool {
        self.slots.intersection(&step.ownership().absent).is_empty()
    }
}
