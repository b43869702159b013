//! Accounts for the buffers of a core's connections: their own limits, and the [budget](machine::buffer_budget) that all cores share.
//!
//! A buffer counts with its length, whereas the reactor counts its capacity.

use super::{Conn, Origin, Request, SimContext};
use crate::borrowed_output::{BorrowedOutput, Source};
use core::time::Duration;
use machine::blob::BLOB_MIN;
use machine::buffer_budget::{Budget, Buffers, Holder, THROTTLED_OUTPUT_MAX};
use machine::{BufferPressure, ConnId, DisconnectReason, Instant};

/// Under pressure, the reactor receives into one buffer of this size at a time.
const THROTTLED_RECEIVE_MAX: usize = 16 * 1024;

impl Conn {
    /// Returns the memory of the connection's buffers. A single large value counts with at most `value_max` bytes.
    fn buffer_memory(&self, value_max: usize) -> usize {
        let input = if self.need >= BLOB_MIN { self.kept.len().min(value_max) } else { self.kept.len() };
        input + self.waiting - self.borrowed.shared_bytes(self.taken)
    }
}

impl<M> SimContext<M> {
    /// Like `conn`, but also finds a closed connection that is still sending.
    pub(crate) fn sender(&mut self, conn: ConnId) -> Option<&mut Conn> {
        self.conns.get_mut(conn.0).or_else(|| self.flushing.get_mut(&conn))
    }

    /// Queues `length` bytes of output. `append` adds them to the buffer, and returns their source if they are borrowed.
    pub(super) fn queue(
        &mut self,
        conn: ConnId,
        length: usize,
        append: impl FnOnce(&mut Vec<u8>) -> Option<Source>,
    ) {
        let Some(found) = self.conns.get_mut(conn.0) else { return };
        if found.finish || found.gone.is_some() || length == 0 {
            return;
        }
        if found.waiting.saturating_add(length) > self.limits.output_max {
            return self.ends(conn, DisconnectReason::BufferLimit);
        }
        if let Some(source) = append(&mut found.pending) {
            let start = found.taken + found.waiting as u64;
            found.borrowed.push(start..start + length as u64, source);
        }
        found.waiting += length;
        found.is_throttled |= self.budget.throttles(found.waiting);
        found.was_high |= found.waiting >= self.limits.output_high || found.is_throttled;
        self.dirty.push(conn);
        // As in the reactor, smaller output is counted after the flush.
        if found.was_high && found.charge.is_some() {
            self.recount(conn, false);
            self.enforce_budget();
        }
    }

    /// Records that `bytes` bytes were handed to the peer's kernel.
    pub(crate) fn handed_over(&mut self, conn: ConnId, bytes: usize, at: Instant) {
        self.sent_bytes += bytes as u64;
        let Some(found) = self.sender(conn) else { return };
        found.waiting -= bytes;
        found.taken += bytes as u64;
        found.sent_at = Some(at);
        found.borrowed.release(found.taken);
        self.after_output_shrinks(conn);
    }

    pub(crate) fn discard_output(&mut self, conn: ConnId) {
        let Some(found) = self.conn(conn) else { return };
        found.pending = Vec::new();
        found.waiting = 0;
        found.borrowed = BorrowedOutput::default();
        self.after_output_shrinks(conn);
    }

    pub(super) fn after_output_shrinks(&mut self, conn: ConnId) {
        self.recount(conn, false);
        let Some(found) = self.conns.get_mut(conn.0) else { return };
        let low = if found.is_throttled { THROTTLED_OUTPUT_MAX } else { self.limits.output_low };
        let has_room = if found.awaits_drain { found.waiting == 0 } else { found.waiting < low };
        if found.was_high && has_room {
            found.awaits_drain = false;
            found.was_high = false;
            found.is_throttled = false;
            found.room_due = true;
            self.activate(conn);
        }
    }

    /// Returns how many bytes the budget allows for one read, or for all reads after a pause.
    pub(crate) fn receive_max(&self) -> usize {
        if self.budget.pressure == BufferPressure::Low { usize::MAX } else { THROTTLED_RECEIVE_MAX }
    }

    /// Ends the connection. The service is notified the next time that the core delivers connection events (see `completions.rs`).
    pub(crate) fn ends(&mut self, conn: ConnId, why: DisconnectReason) {
        if let Some(found) = self.sender(conn) {
            found.gone.get_or_insert(why);
            found.pending = Vec::new();
            self.activate(conn);
            self.recount(conn, false);
        }
    }

    /// Takes a connection from the service. Its output stays charged until it is sent.
    pub(super) fn begin_close(&mut self, conn: ConnId) {
        let Some(mut found) = self.conns.remove(conn.0) else { return };
        self.requests.push(Request::Close(conn, found.ends, core::mem::take(&mut found.pending)));
        found.kept = Vec::new();
        found.closed_at = self.now.at;
        if let Some(charge) = &mut found.charge {
            charge.service_bytes = 0;
        }
        self.flushing.insert(conn, found);
        self.recount(conn, false);
    }

    /// Removes an open or closed connection from this core and from its part of the budget.
    pub(crate) fn remove(&mut self, conn: ConnId) -> Option<Conn> {
        self.set_charge(conn, 0, false);
        self.conns.remove(conn.0).or_else(|| self.flushing.remove(&conn))
    }

    /// Updates a connection's charge after its buffers have changed. `has_received` is true if new input has arrived.
    pub(crate) fn recount(&mut self, conn: ConnId, has_received: bool) {
        let value_max = self.budget.value_max();
        let Some(found) = self.sender(conn) else { return };
        let Some(charge) = found.charge else { return };
        let bytes =
            if found.gone.is_some() { 0 } else { found.buffer_memory(value_max) + charge.service_bytes };
        self.set_charge(conn, bytes, has_received);
    }

    fn set_charge(&mut self, conn: ConnId, bytes: usize, has_received: bool) {
        let found = self.conns.get_mut(conn.0).or_else(|| self.flushing.get_mut(&conn));
        if let Some(charge) = found.and_then(|found| found.charge.as_mut())
            && self.budget.recount(charge, bytes, has_received, self.now.at)
        {
            self.update_pressure();
        }
    }
}

impl<M> Buffers for SimContext<M> {
    fn budget(&mut self) -> &mut Budget {
        &mut self.budget
    }

    fn schedule_buffer_check(&mut self, after: Duration) {
        self.buffer_check_at = Some(self.now.at + after);
    }

    /// There is no receive to cancel, because each read consults `receive_max`.
    fn on_pressure_begins(&mut self) {}

    fn holders(&self) -> Vec<Holder> {
        let open = self.conns.iter().map(|(key, found)| (ConnId(key), found));
        let all = open.chain(self.flushing.iter().map(|(conn, found)| (*conn, found)));
        let clients = all.filter(|(_, found)| found.origin == Origin::Accepted || found.is_task_stream);
        clients.filter_map(|(conn, found)| found.charge?.holder(conn, found.sent_at, self.now.at)).collect()
    }

    fn reset_holder(&mut self, conn: ConnId) {
        self.ends(conn, DisconnectReason::BufferLimit);
        self.requests.extend(self.flushing.get(&conn).map(|closed| Request::Abort(closed.ends)));
    }
}
