//! The sending shard's side of a slot move. This shard, the source, [transfers](super::transfer) one batch of slots after another, and
//! reports its progress to the coordinator shard. The target shard receives each batch as a numbered *import*. The source then *closes* the
//! slots to new requests and *releases* them, that is, logs that it no longer serves them. Finally, the target *activates* the slots and
//! starts serving them.
//!
//! After `dht cluster recover`, either shard may have forgotten a release, so that both have the same slot. If one of them has ever been
//! recovered, the source therefore begins with a *comparison*: it offers all its remaining slots, and cancels the offer once the target
//! accepts it. The target refuses as long as it serves any of these slots, and the shard with the outdated copy then drops that copy.

use super::pace::Pace;
use super::protocol::{Offer, Refusal, ToSource, ToTarget};
use super::shipment::{Instruction, Report};
use super::step::Step;
use super::transfer::Transfer;
use crate::shard_map::operation::{Move, MoveProgress};
use core::mem::{replace, take};
use core::time::Duration;
use dht_data::keyspace::ownership::Sent;
use dht_data::keyspace::stores::Stores;
use dht_data::sharding::ShardId;
use dht_data::sharding::slot_ranges::SlotRanges;
use machine::Instant;

/// A batch holds as much data as the rate limit allows in this period, up to `BATCH_BYTES_MAX` bytes and `BATCH_SLOTS_MAX` slots. It always
/// has at least one slot. All stores are locked while a batch is released or activated, and these limits keep that pause short. They also
/// limit the share of requests that must wait for the batch's slots.
const BATCH_PERIOD: Duration = Duration::from_millis(500);
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
const BATCH_SLOTS_MAX: usize = 1024;
/// After each failed attempt, the delay before the next attempt doubles, from this minimum up to `RETRY_DELAY_MAX`. If the failure is
/// reported to the operator as an obstacle, such as a full disk on the target, the maximum is used at once.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(10);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Source {
    state: State,
    attempts: u32,
    pace: Pace,
    retry_at: Instant,
    retry_delay: Duration,
    /// The reason why the move does not advance.
    obstacle: Option<&'static str>,
    /// Whether `Released` has been sent for `Ownership::release` on the current connection to the target.
    has_sent_release: bool,
    /// The move for which `has_ended` has been reported.
    ended: Option<u64>,
    reported: Option<MoveProgress>,
    /// The last comparison that the target has accepted.
    compared: Option<Comparison>,
}

/// The subject of a comparison. Its result holds until the move ends or the target is recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Comparison {
    move_id: u64,
    target: ShardId,
    target_generation: u64,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Idle,
    Comparing {
        attempt: u64,
        comparison: Comparison,
    },
    Transferring(Box<Transfer>),
    /// The target has reported that it already serves these slots, so the source must give them up without a transfer.
    Yielding(SlotRanges),
    /// The source has logged that it gives up slots, and waits for that journal batch to be committed. The slots stay closed until then.
    Committing {
        attempt: Option<u64>,
        batch: u64,
    },
}

impl Source {
    /// Returns the number of the attempt for which the cores still hold a copy or keep slots closed, if there is one.
    pub(crate) fn attempt(&self) -> Option<u64> {
        match &self.state {
            State::Transferring(transfer) => Some(transfer.attempt),
            State::Committing { attempt, .. } => *attempt,
            State::Idle | State::Comparing { .. } | State::Yielding(_) => None,
        }
    }

    fn transfer_if(&mut self, is_meant: impl FnOnce(&Transfer) -> bool) -> Option<&mut Transfer> {
        let State::Transferring(transfer) = &mut self.state else { return None };
        is_meant(transfer).then_some(transfer)
    }

    /// Returns the number and the target of the running transfer or comparison.
    fn offer(&self) -> Option<(u64, ShardId)> {
        match &self.state {
            State::Comparing { attempt, comparison } => Some((*attempt, comparison.target)),
            State::Transferring(transfer) => Some((transfer.attempt, transfer.target)),
            State::Idle | State::Yielding(_) | State::Committing { .. } => None,
        }
    }

    /// Must be called for every batch of effects, in the order of the log.
    pub(crate) fn on_effects(&mut self, effects: &[u8]) {
        if let State::Transferring(transfer) = &mut self.state {
            transfer.on_effects(effects);
        }
    }

    pub(crate) fn on_report(&mut self, attempt: u64, report: Report) {
        if let Some(transfer) = self.transfer_if(|transfer| transfer.attempt == attempt) {
            transfer.on_report(report);
        }
    }

    pub(super) fn on_link_lost(&mut self, shard: ShardId, step: &mut Step<'_>) {
        self.has_sent_release = false;
        if self.offer().is_some_and(|(_, target)| target == shard) {
            log_interruption(shard, "the link to its leader was lost", step);
            self.abort(None, step);
        }
    }

    pub(super) fn on_message(&mut self, from: ShardId, message: ToSource, step: &mut Step<'_>) {
        let released = step
            .ownership()
            .release
            .as_ref()
            .filter(|release| release.target == from)
            .map(|release| release.import);
        match message {
            ToSource::Progress { attempt, import, received, is_prepared } => {
                if self.offer() == Some((attempt, from)) {
                    self.obstacle = None;
                    self.retry_delay = Duration::ZERO;
                    match &mut self.state {
                        State::Transferring(transfer) => transfer.on_progress(import, received, is_prepared),
                        _ => self.end_comparison(step),
                    }
                }
            }
            ToSource::Refused { attempt, reason } => {
                if self.offer() == Some((attempt, from)) {
                    self.on_refusal(from, reason, step);
                }
            }
            ToSource::Inquire { import } if released == Some(import) => self.has_sent_release = false,
            ToSource::Inquire { import } => {
                // Before answering `Abandoned`, make sure that this import can never be released. It is enough to abort a transfer that
                // already has the import's number. A transfer learns that number only from `Progress`, and the target sends no `Progress`
                // for an import after inquiring about it.
                if self
                    .transfer_if(|transfer| transfer.target == from && transfer.import == Some(import))
                    .is_some()
                {
                    self.abort(None, step);
                }
                step.send_as_current_leader(from, ToTarget::Abandoned { import });
            }
            ToSource::Activated { import } if released == Some(import) => {
                step.change(|ownership| ownership.release = None)
            }
            ToSource::Activated { .. } => {}
        }
    }

    /// Ends a comparison that the target has accepted.
    fn end_comparison(&mut self, step: &mut Step<'_>) {
        let State::Comparing { comparison, .. } = self.state else { unreachable!("a comparison is running") };
        self.compared = Some(comparison);
        self.abort(None, step);
        let generation = step.generation;
        step.change(|ownership| ownership.verify(generation));
    }

    fn on_refusal(&mut self, target: ShardId, reason: Refusal, step: &mut Step<'_>) {
        let obstacle = match reason {
            Refusal::NotReady | Refusal::AlreadyServed(_) => None,
            Refusal::NoMemory => {
                Some("the target has too little memory: raise its maxmemory, or cancel the operation")
            }
            Refusal::NoDisk => {
                Some("the disks of the target are full: free some space, or cancel the operation")
            }
            Refusal::InvalidData => Some("the target cannot read the data of the source: upgrade its nodes"),
        };
        self.abort(obstacle, step);
        let Refusal::AlreadyServed(slots) = reason else { return };
        // A verified shard has been accepting writes for these slots, so its copy wins, whichever shard was recovered later.
        if step.ownership().is_verified(step.generation) && step.generation_of(target) > 0 {
            step.send_as_current_leader(target, ToTarget::Revoke(slots.without(&step.ownership().absent)));
        } else {
            self.state = State::Yielding(slots);
        }
    }

    /// Ends the comparison, or ends the transfer without a release.
    fn abort(&mut self, obstacle: Option<&'static str>, step: &mut Step<'_>) {
        let (attempt, target) = self.offer().expect("only a transfer or a comparison is aborted");
        if let State::Transferring(_) = take(&mut self.state) {
            step.instructions.push(Instruction::End { attempt });
        }
        step.send(target, ToTarget::Cancel { attempt });
        if let Some(reason) = obstacle.filter(|_| obstacle != self.obstacle) {
            log_interruption(target, reason, step);
        }
        self.obstacle = obstacle.or(self.obstacle);
        let delay_min = if obstacle.is_some() { RETRY_DELAY_MAX } else { RETRY_DELAY_MIN };
        self.retry_delay = (2 * self.retry_delay).clamp(delay_min, RETRY_DELAY_MAX);
        self.retry_at = step.now + self.retry_delay;
    }

    pub(super) fn advance(&mut self, step: &mut Step<'_>) {
        let map = step.map;
        let order =
            map.current_move().filter(|order| order.source == step.own && self.ended != Some(order.id));
        let is_cancelled = map.operation.as_ref().is_none_or(|operation| operation.is_cancelled);
        self.pace.set_rate(map.operation.as_ref().map_or(0, |operation| operation.rate));
        self.advance_batch(order.filter(|_| !is_cancelled), step);
        let Some(order) = order else { return };
        match self.state {
            State::Idle => self.continue_move(order, is_cancelled, step),
            State::Transferring(_) if self.obstacle.is_none() && self.has_reported_obstacle() => {
                self.report(order, false, step)
            }
            State::Comparing { .. }
            | State::Transferring(_)
            | State::Yielding(_)
            | State::Committing { .. } => {}
        }
    }

    fn advance_batch(&mut self, order: Option<&Move>, step: &mut Step<'_>) {
        match &mut self.state {
            State::Transferring(transfer)
                if order.is_none_or(|order| order.id != transfer.move_id)
                    || step.is_disk_full()
                    || (step.has_all_stores() && !transfer.has_its_slots(step)) =>
            {
                self.abort(None, step);
            }
            State::Transferring(transfer) => match transfer.advance(&mut self.pace, step) {
                Ok(false) => {}
                Ok(true) => {
                    self.has_sent_release = false;
                    self.state = State::Committing {
                        attempt: Some(transfer.attempt),
                        batch: step.core.data.journal.last_batch(),
                    };
                }
                Err(obstacle) => self.abort(Some(obstacle), step),
            },
            State::Yielding(slots) if step.request_all_stores() => {
                step.change(|ownership| ownership.absent = ownership.absent.union(slots));
                self.state = State::Committing { attempt: None, batch: step.core.data.journal.last_batch() };
            }
            State::Committing { attempt, batch } if step.core.data.journal.is_durable(*batch) => {
                if let Some(attempt) = *attempt {
                    step.instructions.push(Instruction::End { attempt });
                }
                self.state = State::Idle;
            }
            State::Idle | State::Comparing { .. } | State::Yielding(_) | State::Committing { .. } => {}
        }
    }

    /// If the target has not confirmed the previous batch yet, sends the release of that batch. Otherwise begins the next batch or ends the
    /// move. This method is called only when every logged release is committed.
    fn continue_move(&mut self, order: &Move, is_cancelled: bool, step: &mut Step<'_>) {
        if let Some(release) = &step.ownership().release {
            if step.has_link(release.target) && !replace(&mut self.has_sent_release, true) {
                step.send(release.target, ToTarget::Released(release.clone()));
            }
            return;
        }
        let remaining = order.slots.without(&step.ownership().absent);
        let comparison = self.due_comparison(order, is_cancelled, step);
        let has_ended = remaining.is_empty() || (is_cancelled && comparison.is_none());
        if has_ended {
            self.ended = Some(order.id);
            self.obstacle = None;
        } else if step.is_disk_full() {
            self.obstacle = Some("the disks of the source are full: free some space");
        } else if !step.has_link(order.target) {
            self.obstacle = Some("the source shard cannot reach the target shard's leader");
        } else if !step.is_generation_in_map() {
            // The recovery may have lost a cancellation, after which this shard has already reported the end of the move.
            self.obstacle = Some("the source shard was recovered, and waits for the coordinator");
        } else if step.has_reached(self.retry_at) {
            match comparison {
                Some(comparison) => self.begin_comparison(comparison, remaining, step),
                None => self.begin_transfer(order, &remaining, step),
            }
        }
        self.report(order, has_ended, step);
    }

    /// Returns the comparison that must succeed before the move continues or ends. The last report of a move makes the target drop all
    /// other slots of the move, so a source that may have forgotten a release must compare even after a cancellation.
    fn due_comparison(&self, order: &Move, is_cancelled: bool, step: &Step<'_>) -> Option<Comparison> {
        let target_generation = step.generation_of(order.target);
        let comparison = Comparison { move_id: order.id, target: order.target, target_generation };
        let is_needed = step.generation > 0 || (target_generation > 0 && !is_cancelled);
        (is_needed && self.compared != Some(comparison)).then_some(comparison)
    }

    fn begin_comparison(&mut self, comparison: Comparison, slots: SlotRanges, step: &mut Step<'_>) {
        let attempt = self.next_attempt(step);
        step.send(
            comparison.target,
            ToTarget::Offer(Offer { attempt, move_id: comparison.move_id, slots, memory: 0 }),
        );
        self.state = State::Comparing { attempt, comparison };
    }

    fn next_attempt(&mut self, step: &Step<'_>) -> u64 {
        self.attempts = self.attempts.wrapping_add(1);
        step.core.data.journal.term << u32::BITS | u64::from(self.attempts)
    }

    fn begin_transfer(&mut self, order: &Move, remaining: &SlotRanges, step: &mut Step<'_>) {
        let attempt = self.next_attempt(step);
        let Some(stores) = step.all_stores() else { return };
        let (slots, memory) =
            select_batch(remaining, stores, self.pace.bytes_in(BATCH_PERIOD, BATCH_BYTES_MAX));
        stores.iter_mut().for_each(|store| store.begin_outgoing(attempt, &slots));
        let offer = Offer { attempt, move_id: order.id, slots, memory };
        step.send(order.target, ToTarget::Offer(offer.clone()));
        self.state = State::Transferring(Box::new(Transfer::new(offer, order.target, step)));
    }

    fn has_reported_obstacle(&self) -> bool {
        self.reported.as_ref().is_some_and(|progress| progress.obstacle.is_some())
    }

    fn report(&mut self, order: &Move, has_ended: bool, step: &mut Step<'_>) {
        let ownership = step.ownership();
        assert!(ownership.release.is_none(), "the map names a new owner only after the activation");
        let Sent { keys, bytes, .. } = ownership.sent_in(order.id);
        let moved = order.slots.intersection(&ownership.absent);
        let progress = MoveProgress {
            id: order.id,
            moved,
            keys,
            bytes,
            has_ended,
            obstacle: self.obstacle.map(String::from),
        };
        if self.reported.as_ref() != Some(&progress) {
            step.core.replica.shards.report_move(progress.clone());
            self.reported = Some(progress);
        }
    }
}

fn log_interruption(target: ShardId, reason: &str, step: &Step<'_>) {
    let sentence = format!(
        "a batch of slots for shard {} will be sent again, because {reason}",
        step.map.name_of(target)
    );
    step.core.replica.inform(&sentence);
}

/// Selects the next batch: as many of the first slots of `remaining` as fit into `bytes_max` bytes of memory, but at least one slot.
/// Returns the slots and the memory that they use.
fn select_batch(remaining: &SlotRanges, stores: &Stores, bytes_max: usize) -> (SlotRanges, u64) {
    let mut slots = Vec::new();
    let mut total = 0;
    for slot in remaining.slots().take(BATCH_SLOTS_MAX) {
        let bytes: usize =
            stores.of_slot(slot).databases.iter().map(|(_, table)| table.slot_bytes(slot)).sum();
        if total > 0 && total + bytes > bytes_max {
            break;
        }
        total += bytes;
        slots.push(slot.number());
    }
    (slots.into_iter().collect(), total as u64)
}
