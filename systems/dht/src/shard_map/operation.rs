//! An *operation* moves slots between shards: a rebalance evens out their shares, and a drain empties one shard. One shard, the
//! *coordinator*, drives the operation. All state is in the shard map, so a new leader of that shard can continue the operation.

use super::{Shard, ShardMap, Usage};
use dht_data::sharding::ShardId;
use dht_data::sharding::request::Goal;
use dht_data::sharding::slot_ranges::SlotRanges;
use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Operation {
    /// The epoch (version number) of the map in which the operation began.
    pub(crate) id: u64,
    pub(crate) goal: Goal,
    /// The limit in bytes per second, or 0 for no limit.
    pub(crate) rate: u64,
    pub(crate) is_cancelled: bool,
    /// The moves that have not ended. Only the first one runs.
    pub(crate) moves: Vec<Move>,
    pub(crate) slots: u64,
    pub(crate) slots_done: u64,
    /// The number of keys that the slots had when the operation was planned.
    pub(crate) keys: u64,
    /// The reason why the running move makes no progress.
    pub(crate) obstacle: Option<String>,
    /// `earlier` is the amount of data that the finished moves have sent. `current` is the amount that the running move has sent.
    earlier: Volume,
    current: Volume,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Volume {
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
}

/// An order to move slots from one shard to another.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    /// A later move has a higher number.
    pub(crate) id: u64,
    pub(crate) source: ShardId,
    pub(crate) target: ShardId,
    pub(crate) slots: SlotRanges,
    /// The number of keys that the slots had when the move was planned.
    pub(crate) keys: u64,
}

/// A report about the progress of a move, which the source shard sends to the coordinator.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct MoveProgress {
    pub(crate) id: u64,
    /// All slots of the move that the source has released so far. A slot is included only once its release is committed.
    pub(crate) moved: SlotRanges,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    /// The reason why the move makes no progress, as a sentence for the operator.
    pub(crate) obstacle: Option<String>,
    /// The source will release no further slot of this move.
    pub(crate) has_ended: bool,
}

impl Operation {
    pub(super) fn involves(&self, shard: &Shard) -> bool {
        self.goal.drained() == Some(&shard.name)
            || self.moves.iter().any(|order| order.source == shard.id || order.target == shard.id)
    }

    pub(crate) fn sent(&self) -> Volume {
        Volume { keys: self.earlier.keys + self.current.keys, bytes: self.earlier.bytes + self.current.bytes }
    }
}

impl ShardMap {
    pub(crate) fn current_move(&self) -> Option<&Move> {
        self.operation.as_ref()?.moves.first()
    }

    /// Begins an operation in the next epoch, and returns its number.
    pub(crate) fn begin_operation(&mut self, goal: Goal, rate: u64, mut moves: Vec<Move>) -> u64 {
        assert!(self.operation.is_none(), "only one operation runs at a time");
        let id = self.epoch + 1;
        // The moves get the numbers `id`, `id + 1`, and so on. Each move that ends increments the epoch, so the next operation's `id` is
        // higher than the number of any move that has run.
        for (order, number) in moves.iter_mut().zip(id..) {
            order.id = number;
            self.shard_mut(order.target).usage = Usage::Active;
        }
        self.operation = Some(Operation {
            id,
            goal,
            rate,
            is_cancelled: false,
            slots: moves.iter().map(|order| order.slots.len() as u64).sum(),
            slots_done: 0,
            obstacle: None,
            keys: moves.iter().map(|order| order.keys).sum(),
            earlier: Volume::default(),
            current: Volume::default(),
            moves,
        });
        self.end_operation_if_done();
        id
    }

    /// Records a report about the running move. Any other report is ignored.
    pub(crate) fn record_progress(&mut self, progress: &MoveProgress) {
        let Some(order) = self.current_move().filter(|order| order.id == progress.id).cloned() else {
            return;
        };
        let source = &mut self.shard_mut(order.source).slots;
        let (moved, kept): (Vec<_>, Vec<_>) =
            source.iter().partition(|slot| progress.moved.contains(*slot) && order.slots.contains(*slot));
        *source = kept.into_iter().collect();
        let target = &mut self.shard_mut(order.target).slots;
        *target = target.iter().chain(moved.iter().copied()).collect();

        let operation = self.operation.as_mut().expect("a move belongs to an operation");
        operation.slots_done += moved.len() as u64;
        // Keep the maximum, because a new leader of the source shard may start counting from zero again.
        operation.current.keys = operation.current.keys.max(progress.keys);
        operation.current.bytes = operation.current.bytes.max(progress.bytes);
        operation.obstacle = progress.obstacle.clone().filter(|_| !progress.has_ended);
        if progress.has_ended {
            operation.earlier = operation.sent();
            operation.current = Volume::default();
            operation.moves.remove(0);
            self.end_operation_if_done();
        }
    }

    /// Cancels the operation, and returns its number. The running move stays in the map until its source reports the end, because only the
    /// source knows which slots it has released.
    pub(crate) fn cancel_operation(&mut self) -> Option<u64> {
        let operation = self.operation.as_mut()?;
        operation.is_cancelled = true;
        operation.moves.truncate(1);
        let id = operation.id;
        self.end_operation_if_done();
        Some(id)
    }

    /// Whether the coordinator is being drained, and has only its role left to hand over.
    pub(crate) fn needs_successor(&self) -> bool {
        self.operation.as_ref().is_some_and(|operation| {
            operation.moves.is_empty()
                && !operation.is_cancelled
                && operation.goal.drained() == Some(self.name_of(self.coordinator))
        })
    }

    pub(crate) fn hand_over(&mut self, successor: ShardId) {
        self.coordinator = successor;
        self.end_operation_if_done();
    }

    fn end_operation_if_done(&mut self) {
        if self.current_move().is_some() || self.needs_successor() {
            return;
        }
        let Some(operation) = self.operation.take() else { return };
        let drained = operation.goal.drained().filter(|_| !operation.is_cancelled);
        if let Some(shard) = self.shards.iter_mut().find(|shard| drained == Some(&shard.name)) {
            shard.usage = Usage::Drained;
        }
        self.successor = None;
        self.last_operation = Some(operation);
    }
}
