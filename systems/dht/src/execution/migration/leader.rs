//! The state that a leader keeps for both sides of a slot move.

use super::protocol::Message;
use super::reconciliation::reconcile;
use super::source::Source;
use super::step::{Outgoing, Step};
use super::target::Target;
use dht_data::sharding::ShardId;
use std::collections::{BTreeSet, VecDeque};

/// A step handles no further messages once it has logged this many bytes.
const STEP_BYTES_MAX: usize = 32 * 1024;

/// The state of core 0 during one term as the leader.
#[derive(Debug, Default)]
pub(crate) struct Migration {
    pub(super) term: u64,
    pub(super) source: Source,
    pub(super) target: Target,
    /// This queue and `outgoing` are bounded, because the source limits the bytes that it sends without an acknowledgement.
    pub(super) inbox: VecDeque<(ShardId, Message)>,
    pub(super) outgoing: VecDeque<Outgoing>,
    pub(super) lost_links: BTreeSet<ShardId>,
    pub(super) awaits_stores: bool,
    /// The version (`epoch`) of the last shard map for which `reconcile` has completed.
    pub(super) reconciled: Option<u64>,
}

impl Migration {
    /// Must be called for every batch of effects, in the order of the log.
    pub(in crate::execution) fn on_effects(&mut self, effects: &[u8]) {
        self.source.on_effects(effects);
    }

    pub(super) fn advance(&mut self, step: &mut Step<'_>) {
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
