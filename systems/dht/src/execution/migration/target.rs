//! The receiving shard's side of a slot move. This shard, the target, logs the effects of a batch of slots as an *import*. When it has
//! nearly all the data, it marks the import as *prepared*. The source shard may then *release* the slots (stop serving them), after which
//! the target *activates* them (starts serving them).
//!
//! The target never discards an import by itself, because the source may already have released the import's slots. When the transfer breaks
//! off for any reason, the target asks the source for the outcome.

use super::backlog::is_importable;
use super::protocol::{Offer, Part, Refusal, ToSource, ToTarget};
use super::step::Step;
use core::mem::take;
use core::time::Duration;
use dht_data::keyspace::effect::Effect;
use dht_data::keyspace::ownership::{Import, SlotRelease};
use dht_data::sharding::ShardId;
use dht_data::sharding::slot_ranges::SlotRanges;
use machine::Instant;

/// After a FLUSHALL or FLUSHDB, the target waits this long before it prepares an import. A client flushes a cluster one shard after
/// another. Keys would escape the flush if they moved after the target was flushed but before the source was. Repeated flushes do not
/// extend the delay.
const FLUSH_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Target {
    state: State,
    /// The slots of a `Revoke`, until they are dropped.
    revoked: Option<SlotRanges>,
}

#[derive(Debug, Default)]
enum State {
    /// Either there is no import, or the target has yet to ask the source whether the import was released or abandoned.
    #[default]
    Undecided,
    Inquired,
    Receiving(Reception),
    /// The import is complete and released.
    Activating,
}

#[derive(Debug, Default)]
struct Reception {
    attempt: u64,
    /// The parts of an incomplete chunk.
    chunk: Vec<u8>,
    received: u64,
    /// The time at which `Prepare` arrived. It is cleared once the import is prepared.
    preparing_since: Option<Instant>,
    has_progressed: bool,
}

impl Target {
    pub(super) fn on_link_lost(&mut self, shard: ShardId, step: &Step<'_>) {
        if import_from(shard, step).is_some() && !matches!(self.state, State::Activating) {
            self.state = State::Undecided;
        }
    }

    pub(super) fn on_message(&mut self, from: ShardId, message: ToTarget, step: &mut Step<'_>) {
        let current = import_from(from, step);
        match (message, &mut self.state) {
            (ToTarget::Offer(offer), _) => self.on_offer(from, offer, step),
            (ToTarget::Part { import, part }, State::Receiving(reception)) if current == Some(import) => {
                if let Err(reason) = reception.receive(part, step) {
                    self.refuse(from, reason, step);
                }
            }
            (ToTarget::Prepare { import }, State::Receiving(reception)) if current == Some(import) => {
                reception.preparing_since = Some(step.now);
            }
            (ToTarget::Cancel { attempt }, State::Receiving(reception))
                if current.is_some() && reception.attempt == attempt =>
            {
                self.state = State::Undecided;
            }
            (ToTarget::Released(release), _) if current == Some(release.import) => {
                self.on_released(from, &release, step)
            }
            (ToTarget::Released(release), _) => {
                step.send_as_current_leader(from, ToSource::Activated { import: release.import })
            }
            (ToTarget::Abandoned { import }, _) if current == Some(import) => {
                step.change(|ownership| ownership.import = None)
            }
            (ToTarget::Revoke(slots), _) => {
                let order =
                    step.map.current_move().filter(|order| (order.source, order.target) == (from, step.own));
                self.revoked = order.map(|order| order.slots.intersection(&slots));
            }
            (
                ToTarget::Part { .. }
                | ToTarget::Prepare { .. }
                | ToTarget::Cancel { .. }
                | ToTarget::Abandoned { .. },
                _,
            ) => {}
        }
    }

    fn on_offer(&mut self, source: ShardId, offer: Offer, step: &mut Step<'_>) {
        let attempt = offer.attempt;
        match check_offer(source, &offer, step) {
            Ok(()) => {}
            Err(reason @ Refusal::AlreadyServed(_)) => {
                return step.send_as_current_leader(source, ToSource::Refused { attempt, reason });
            }
            Err(reason) => return step.send(source, ToSource::Refused { attempt, reason }),
        }
        // Using the current time as a lower bound keeps import numbers unique even if `dht cluster recover` has lost the latest value of
        // `last_import`.
        let generation = step.generation;
        let number = (step.ownership().last_import + 1).max(step.core.data.now().micros());
        step.change(|ownership| {
            ownership.last_import = number;
            ownership.verify(generation);
            ownership.import = Some(Import {
                number,
                move_id: offer.move_id,
                source,
                slots: offer.slots,
                is_prepared: false,
            });
        });
        self.state = State::Receiving(Reception { attempt, has_progressed: true, ..Reception::default() });
    }

    fn refuse(&mut self, source: ShardId, reason: Refusal, step: &mut Step<'_>) {
        if let State::Receiving(Reception { attempt, .. }) = take(&mut self.state) {
            step.send(source, ToSource::Refused { attempt, reason });
        }
    }

    /// Imports the remaining effects that a release carries. The memory limit does not apply, because the source no longer has the data.
    fn on_released(&mut self, source: ShardId, release: &SlotRelease, step: &mut Step<'_>) {
        let known = step.store().moving.imported_bytes.checked_sub(release.confirmed);
        match known.and_then(|known| release.remainder.get(known as usize..)) {
            // If this version of the server cannot decode the remainder, the slots stay inactive until a node with a newer version leads
            // this shard.
            Some(rest) => {
                self.state = if import(rest, step).is_ok() { State::Activating } else { State::Inquired }
            }
            // The store lacks effects that this shard has confirmed as committed, so the import is discarded. There are two possible
            // causes. Either this node has been replaced as the leader, in which case it cannot commit the discarding, or
            // `dht cluster recover` has lost the effects.
            None => {
                step.change(|ownership| ownership.import = None);
                step.send_after_commit(source, ToSource::Activated { import: release.import });
            }
        }
    }

    pub(super) fn advance(&mut self, step: &mut Step<'_>) {
        if let Some(revoked) =
            self.revoked.take().filter(|slots| !slots.without(&step.ownership().absent).is_empty())
        {
            if !step.request_all_stores() {
                self.revoked = Some(revoked);
                return;
            }
            step.change(|ownership| ownership.absent = ownership.absent.union(&revoked));
        }
        let Some(Import { number: import, source, .. }) = step.ownership().import else {
            self.state = State::Undecided;
            return;
        };
        match &mut self.state {
            // The source also answers `Abandoned` if the activation was confirmed, and then lost in a recovery. A recovered shard therefore
            // first waits for a current map, which may show that the import's slots are its own.
            State::Undecided if step.has_link(source) && step.is_generation_in_map() => {
                self.state = State::Inquired;
                step.send_after_commit(source, ToSource::Inquire { import });
            }
            State::Receiving(_) if step.is_disk_full() => self.refuse(source, Refusal::NoDisk, step),
            State::Receiving(reception) => reception.advance(source, import, step),
            State::Activating if step.request_all_stores() => {
                step.change(|ownership| {
                    let activated = ownership.import.take().expect("there is an import");
                    ownership.absent = ownership.absent.without(&activated.slots);
                });
                step.send_after_commit(source, ToSource::Activated { import });
            }
            State::Undecided | State::Inquired | State::Activating => {}
        }
    }
}

impl Reception {
    fn receive(&mut self, mut part: Part, step: &mut Step<'_>) -> Result<(), Refusal> {
        if part.offset != self.received {
            return Err(Refusal::NotReady);
        }
        self.received += part.bytes.len() as u64;
        self.has_progressed = true;
        self.chunk.append(&mut part.bytes);
        // A chunk may overwrite imported data, so its size does not show how much memory it needs. Check only that the node is not already
        // over its limit.
        check_memory(0, step)?;
        if !part.ends_chunk {
            return Ok(());
        }
        import(&take(&mut self.chunk), step)
    }

    fn advance(&mut self, source: ShardId, import: u64, step: &mut Step<'_>) {
        if let Some(since) = self.preparing_since {
            let was_flushed =
                step.store().moving.flushed_at.is_some_and(|at| step.core.data.now() < at + FLUSH_DELAY);
            if !was_flushed || step.has_reached(since + FLUSH_DELAY) {
                step.change(|ownership| {
                    ownership.import.iter_mut().for_each(|import| import.is_prepared = true)
                });
                self.preparing_since = None;
                self.has_progressed = true;
            }
        }
        if take(&mut self.has_progressed) {
            let is_prepared = step.ownership().import.as_ref().is_some_and(|import| import.is_prepared);
            step.send_after_commit(
                source,
                ToSource::Progress { attempt: self.attempt, import, received: self.received, is_prepared },
            );
        }
    }
}

/// Returns the number of the current import, if it comes from `source`.
fn import_from(source: ShardId, step: &Step<'_>) -> Option<u64> {
    step.ownership().import.as_ref().filter(|import| import.source == source).map(|import| import.number)
}

fn check_offer(source: ShardId, offer: &Offer, step: &Step<'_>) -> Result<(), Refusal> {
    // Report a full disk first, because it also prevents the target from becoming ready.
    if step.is_disk_full() {
        return Err(Refusal::NoDisk);
    }
    let is_ordered = step.map.current_move().is_some_and(|order| {
        (order.id, order.source, order.target) == (offer.move_id, source, step.own)
            && offer.slots.without(&order.slots).is_empty()
    });
    // Accepting an offer verifies the ownership, which a recovered shard may do only with a current map.
    if !is_ordered || !step.is_generation_in_map() || step.ownership().import.is_some() {
        return Err(Refusal::NotReady);
    }
    let served = offer.slots.without(&step.ownership().absent);
    if !served.is_empty() {
        return Err(Refusal::AlreadyServed(served));
    }
    // A full target must still answer a comparison, which is an offer without data.
    if offer.memory == 0 { Ok(()) } else { check_memory(offer.memory, step) }
}

fn check_memory(memory: u64, step: &Step<'_>) -> Result<(), Refusal> {
    step.core.memory.check(step.core.data, memory).map_err(|_| Refusal::NoMemory)
}

/// Logs effects of the current import, and applies them to the staging stores, which hold the imported keys until the slots are activated.
fn import(effects: &[u8], step: &mut Step<'_>) -> Result<(), Refusal> {
    if !is_importable(effects, &step.ownership().import.as_ref().expect("there is an import").slots) {
        return Err(Refusal::InvalidData);
    }
    let mut encoded = Vec::new();
    Effect::Import { total: step.store().moving.imported_bytes + effects.len() as u64, effects }
        .write(&mut encoded);
    step.log(encoded);
    Ok(())
}
