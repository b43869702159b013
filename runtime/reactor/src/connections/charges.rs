//! Charges the buffers of each connection to the [budget](super::budget), and resets clients when the budget is exceeded.

use super::budget::{Charge, PUBLISH_STEP};
use super::connection::{Connection, Kind, Receive, State};
use super::tag;
use crate::context::CoreContext;
use crate::io_uring::Op;
use crate::timers::RuntimeTimer;
use machine::{BufferPressure, ConnId, DisconnectReason};
use std::cmp::Reverse;
use std::time::Duration;

/// While a core holds buffers or is under pressure, it reads the shared total at this interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A client counts as stalled if it has neither sent nor received anything for this long.
const STALL_TIME: Duration = Duration::from_secs(10);

impl Connection {
    /// Returns the memory of the connection's buffers. A single large value counts with at most `value_max` bytes.
    fn buffer_memory(&self, value_max: usize) -> usize {
        let large =
            if let Receive::Large(bytes) = &self.receive { Some(bytes) } else { self.input.large.as_ref() };
        let plaintext = self.tls.as_ref().map_or(0, |tls| tls.plaintext.memory());
        self.input.rest.memory()
            + large.map_or(0, |bytes| bytes.len().min(value_max))
            + self.output.memory()
            + plaintext
    }
}

/// A client that holds buffers.
struct Holder {
    id: ConnId,
    bytes: usize,
    idle: Duration,
}

impl<M> CoreContext<M> {
    pub(crate) fn set_budget(&mut self, bytes: usize) {
        self.budget.bytes_max = bytes;
        self.budget.is_set = true;
        self.update_pressure();
    }

    pub(crate) fn charge_for_service(&mut self, id: ConnId, before: usize, after: usize) {
        let Some(conn) = self.connections.usable(id) else { return };
        let charge = conn.charge.get_or_insert_default();
        charge.service_bytes = (charge.service_bytes + after).saturating_sub(before);
        self.recount(id, false);
        self.enforce_budget();
    }

    /// Updates a connection's charge after its buffers have changed. `has_received` is true if new input has arrived.
    pub(super) fn recount(&mut self, id: ConnId, has_received: bool) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        let Some(mut charge) = conn.charge else { return };
        // The service has allowed the size of a value that it requires, so one such value must not exceed the budget.
        let value_max = self.budget.bytes_max / 4;
        let bytes = match conn.state {
            State::Connecting | State::Open => conn.buffer_memory(value_max) + charge.service_bytes,
            State::Flushing(_) | State::Lingering(_) => conn.buffer_memory(value_max),
            State::Disconnected | State::Dead => 0,
        };
        if bytes == 0 && charge.bytes == 0 {
            return;
        }
        if has_received || charge.bytes == 0 {
            charge.active_at = self.now.at;
        }
        self.budget.own = self.budget.own + bytes - charge.bytes;
        conn.charge = Some(Charge { bytes, ..charge });
        if self.budget.own.abs_diff(self.budget.published) >= PUBLISH_STEP {
            self.update_pressure();
        }
    }

    fn update_pressure(&mut self) {
        let budget = &mut self.budget;
        let total = budget.publish();
        let pressure = budget.pressure_at(total);
        let before = std::mem::replace(&mut budget.pressure, pressure);
        budget.is_exceeded = total > budget.bytes_max;
        // The check also causes a turn, in which the service can notice that the pressure has changed.
        let needs_check = budget.own >= PUBLISH_STEP || before.max(pressure) != BufferPressure::Low;
        if needs_check && !std::mem::replace(&mut budget.is_timer_set, true) {
            self.runtime_timers.set(RuntimeTimer::Buffers, self.now.at + CHECK_INTERVAL);
        }
        if before == BufferPressure::Low && pressure != BufferPressure::Low {
            self.restart_receives();
        }
    }

    /// Cancels the multishot receives, each of which could deliver hundreds of kilobytes to a paused connection. They are
    /// submitted again as receives of one buffer.
    fn restart_receives(&mut self) {
        for id in self.connections.ids() {
            if let Some(conn) = self.connections.usable(id)
                && conn.kind == Kind::Socket
                && matches!(conn.receive, Receive::Anything)
            {
                conn.receive = Receive::Cancelled;
                self.ring.cancel(tag(Op::Receive, id));
            }
        }
    }

    /// Handles [`RuntimeTimer::Buffers`].
    pub(crate) fn check_buffers(&mut self) {
        self.budget.is_timer_set = false;
        self.update_pressure();
        self.enforce_budget();
        if !self.budget.is_set && self.budget.own > self.limits.output_max {
            let mut stalled = self.holders();
            stalled.retain(|holder| holder.idle >= STALL_TIME);
            // The largest holder is left out, so that a single client is subject only to its own limits.
            let sizes = stalled.iter().map(|holder| holder.bytes);
            let bytes = sizes.clone().sum::<usize>() - sizes.max().unwrap_or(0);
            self.reset_holders(stalled, bytes.saturating_sub(self.limits.output_max));
        }
    }

    /// Resets clients if the total exceeds the budget and this core holds more than its share. It frees an eighth more
    /// than necessary, so that it need not search the connections again soon. Do not call it during a batch of sends.
    #[inline]
    pub(crate) fn enforce_budget(&mut self) {
        if self.budget.is_exceeded {
            let target = self.budget.bytes_max - self.budget.bytes_max / 8;
            let over_share = self.budget.own.saturating_sub(target / usize::from(self.shard.cores));
            let excess = self.budget.publish().saturating_sub(target).min(over_share);
            if excess > 0 {
                self.reset_holders(self.holders(), excess);
            }
            self.budget.is_exceeded = false;
        }
    }

    fn holders(&self) -> Vec<Holder> {
        let clients = self.connections.table.iter().filter(|(_, conn)| conn.is_accepted);
        let holders = clients.filter_map(|(key, conn)| {
            let charge = conn.charge.filter(|charge| charge.bytes > 0)?;
            let active_at = conn.sent_at.map_or(charge.active_at, |sent_at| sent_at.max(charge.active_at));
            Some(Holder { id: ConnId(key), bytes: charge.bytes, idle: self.now.at.since(active_at) })
        });
        holders.collect()
    }

    /// Resets clients until `excess` bytes are freed, starting with those that have held the most for the longest time.
    fn reset_holders(&mut self, mut holders: Vec<Holder>, mut excess: usize) {
        holders.sort_by_key(|holder| Reverse(holder.bytes as u128 * (holder.idle.as_millis() + 1)));
        for holder in holders {
            if excess == 0 {
                return;
            }
            excess = excess.saturating_sub(holder.bytes);
            self.budget.resets += 1;
            self.disconnect(holder.id, DisconnectReason::BufferLimit);
        }
    }
}
