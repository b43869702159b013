//! The state that a leader keeps for both sides of a slot move.

use super::protocol::Message;
use super::reconciliation::reconcile;
use super::shipment::Instruction;
use super::source::Source;
use super::step::{Outgoing, Resources, Step};
use super::target::Target;
use crate::message::DhtContext;
use crate::replication::shards::protocol::Channel;
use crate::timer::Timer;
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::archive;
use dht_data::sharding::ShardId;
use std::collections::{BTreeSet, VecDeque};

/// A step handles no further messages once it has logged this many bytes.
const STEP_BYTES_MAX: usize = 32 * 1024;

/// The state of core 0 during one term as the leader.
#[derive(Debug, Default)]
pub(crate) struct Migration {
    pub(crate) term: u64,
    pub(crate) source: Source,
    target: Target,
    /// This queue and `outgoing` are bounded, because the source limits the bytes that it sends without an acknowledgement.
    inbox: VecDeque<(ShardId, Message)>,
    outgoing: VecDeque<Outgoing>,
    lost_links: BTreeSet<ShardId>,
    awaits_stores: bool,
    /// The version (`epoch`) of the last shard map for which `reconcile` has completed.
    reconciled: Option<u64>,
}

/// The work that a step leaves to its core.
#[derive(Default)]
pub(crate) struct StepOutcome {
    pub(crate) instructions: Vec<Instruction>,
    /// A transaction must collect the stores of all cores for another step.
    pub(crate) needs_stores: bool,
}

impl Migration {
    pub(crate) fn new(term: u64) -> Self {
        Self { term, ..Self::default() }
    }

    /// Queues a message of another shard. An unreadable message is handled like the loss of its link.
    pub(crate) fn on_message(&mut self, from: ShardId, bytes: &[u8]) {
        match archive::decode(bytes) {
            Some(message) => self.inbox.push_back((from, message)),
            None => self.on_link_lost(from),
        }
    }

    pub(crate) fn on_link_lost(&mut self, shard: ShardId) {
        self.inbox.retain(|(from, _)| *from != shard);
        self.outgoing.retain(|outgoing| outgoing.to != shard);
        self.lost_links.insert(shard);
    }

    /// Runs a step, with the stores of all cores if they have been `collected`, and sends the messages that are due.
    pub(crate) fn step(
        &mut self,
        core: Resources<'_>,
        collected: Option<&mut Stores>,
        cx: &mut impl DhtContext,
    ) -> StepOutcome {
        self.awaits_stores &= collected.is_none();
        let map = core.replica.stored_map().filter(|_| core.replica.may_move_slots()).cloned();
        let (Some(map), Some(own)) = (map, core.replica.shards.maps.own()) else {
            return StepOutcome::default();
        };
        let mut step = Step::new(core, collected, &map, own, cx.now());
        self.advance(&mut step);
        let Step { core, outgoing, instructions, wants_stores, next_wake, .. } = step;
        self.outgoing.extend(outgoing);
        self.outgoing.retain(|Outgoing { to, batch, message }| {
            let is_due = core.data.journal.is_durable(*batch);
            if is_due {
                // A failure needs no handling here, because the loss of the link is reported as an event.
                core.replica.shards.send(*to, Channel::Migration, &[&archive::encode(message)], cx);
            }
            !is_due
        });
        if let Some(at) = next_wake {
            cx.set_timer_at(Timer::Migration.id(), at);
        }
        let needs_stores = wants_stores && !core::mem::replace(&mut self.awaits_stores, true);
        StepOutcome { instructions, needs_stores }
    }

    fn advance(&mut self, step: &mut Step<'_>) {
        while let Some(shard) = self.lost_links.pop_first() {
            self.source.on_link_lost(shard, step);
            self.target.on_link_lost(shard, step);
        }
        if self.reconciled != Some(step.map.epoch) {
            if !reconcile(step) {
                return;
            }
            self.reconciled = Some(step.map.epoch);
        }
        // While a step holds the stores of all cores, no core can serve clients. To keep that pause short, such a step handles no messages.
        while !step.has_all_stores()
            && step.logged_bytes < STEP_BYTES_MAX
            && let Some((from, message)) = self.inbox.pop_front()
        {
            match message {
                Message::ToSource(message) => self.source.on_message(from, message, step),
                Message::ToTarget(message) => self.target.on_message(from, message, step),
            }
        }
        if !self.inbox.is_empty() {
            step.wake_at(step.now);
        }
        self.source.advance(step);
        self.target.advance(step);
    }
}
