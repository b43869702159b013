//! Tracks the writes that may have overtaken an earlier request of their pipeline.
//!
//! The commands of a pipeline run in parallel. Suppose that one client sends `SET x 1; SET y 1` while another sends `MGET x y`. The `MGET`
//! locks `x`, so the first write has to wait. The second write is executed on the core of `y` before the `MGET` arrives there. The `MGET`
//! would see the later write without the earlier one.
//!
//! The `MGET` runs as a transaction that visits the cores of its keys. The anomaly is possible only if the pipeline's core sent the earlier
//! write after that transaction began. Messages between cores are delivered in causal order, so a write that was sent before the
//! transaction began reaches its core before the transaction does. For each slot, this module tracks the last pipelined write, and records
//! a time by which all earlier requests of that pipeline had been sent. A transaction that began before that time starts again in
//! [strict order](crate::execution::transaction::Order), which suspends pipelining on all cores.

use dht_data::commands::request::Request;
use machine::Instant;
use state::Slot;
use std::collections::VecDeque;

/// The pipelined writes of one turn form a generation. Times are kept for only this many generations. A transaction that began before all
/// of them is assumed to conflict with a pipelined write on every slot.
const GENERATIONS_MAX: usize = 1024;
const NOT_SENT_YET: Instant = Instant::from_nanos(u64::MAX);

/// The pipelined writes of one turn form a generation.
#[derive(Debug)]
pub(super) struct PipelinedWrites {
    /// For each slot, the generation of its last pipelined write. The numbers wrap around, which can only cause a needless restart.
    generations: Box<[u16; Slot::COUNT]>,
    /// The generation of this turn.
    current: u16,
    has_written: bool,
    /// For each earlier generation, newest first, the time at which the following turn began. A core sends its requests when its turn
    /// ends, so they had been sent by that time.
    sent_by: VecDeque<Instant>,
}

impl Default for PipelinedWrites {
    fn default() -> Self {
        Self {
            generations: Box::new([0; Slot::COUNT]),
            current: 1,
            has_written: false,
            sent_by: VecDeque::new(),
        }
    }
}

impl PipelinedWrites {
    #[inline]
    pub(super) fn record(&mut self, slot: Slot) {
        self.generations[slot.index()] = self.current;
        self.has_written = true;
    }

    #[inline]
    pub(super) fn record_keys(&mut self, request: &Request<'_>) {
        if request.command.has_one_key {
            self.record(request.slot);
        } else {
            request.command.keys_of(request.words).for_each(|key| self.record(Slot::of(key)));
        }
    }

    /// Must be called at the end of every turn, with the time at which the turn began.
    #[inline]
    pub(super) fn end_turn(&mut self, began_at: Instant) {
        if let Some(newest) = self.sent_by.front_mut() {
            *newest = began_at.min(*newest);
        }
        if core::mem::take(&mut self.has_written) {
            self.sent_by.truncate(GENERATIONS_MAX - 1);
            self.sent_by.push_front(NOT_SENT_YET);
            self.current = self.current.wrapping_add(1);
        }
    }

    /// Whether a pipelined write to one of `slots` may have overtaken an earlier request of its own pipeline. Only earlier requests that
    /// were sent at `since` or later are considered.
    pub(super) fn has_any_since(&self, since: Instant, mut slots: impl Iterator<Item = Slot>) -> bool {
        let recent = self.sent_by.partition_point(|sent_by| *sent_by >= since);
        let is_recent =
            |slot: Slot| usize::from(self.current.wrapping_sub(self.generations[slot.index()])) <= recent;
        (recent > 0 || self.has_written) && (recent == GENERATIONS_MAX || slots.any(is_recent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_since(writes: &PipelinedWrites, nanos: u64, slot: u16) -> bool {
        writes.has_any_since(Instant::from_nanos(nanos), Slot::new(slot).into_iter())
    }

    #[test]
    fn a_write_conflicts_with_transactions_begun_by_the_next_turn() {
        let mut writes = PipelinedWrites::default();
        writes.record(Slot::new(7).unwrap());
        assert!(has_since(&writes, 99, 7) && !has_since(&writes, 0, 8));
        writes.end_turn(Instant::from_nanos(10));
        assert!(has_since(&writes, 99, 7));
        writes.end_turn(Instant::from_nanos(20));
        writes.end_turn(Instant::from_nanos(30));
        assert!(has_since(&writes, 20, 7) && !has_since(&writes, 21, 7));
    }

    #[test]
    fn a_write_still_conflicts_after_its_generation_is_forgotten() {
        let mut writes = PipelinedWrites::default();
        for turn in 0..70_000 {
            writes.record(Slot::new(if turn == 5 { 7 } else { 8 }).unwrap());
            writes.end_turn(Instant::from_nanos(turn));
        }
        assert!(has_since(&writes, 3, 7) && !has_since(&writes, 69_990, 7));
    }

    #[test]
    fn a_write_still_conflicts_after_the_generations_wrap() {
        let mut writes = PipelinedWrites { current: u16::MAX - 1, ..PipelinedWrites::default() };
        for slot in 1..=4 {
            writes.record(Slot::new(slot).unwrap());
            writes.end_turn(Instant::from_nanos(u64::from(slot) * 10));
        }
        assert_eq!([1, 2, 3, 4].map(|slot| has_since(&writes, 25, slot)), [false, true, true, true]);
    }
}
