//! The budget for the buffers of all connections together. Limits on each connection do not bound memory, because any
//! number of clients can stall.
//!
//! A connection counts towards the budget once the service has called `Context::charge_buffers` for it. Its charge is the
//! memory of its input and output, plus the bytes that the service holds for it. The cores add their charges to one shared
//! total, in steps of `PUBLISH_STEP`, so ordinary requests do not touch that total.
//!
//! If the service has set a budget, a growing total first slows all connections down (see [`BufferPressure`]). Each
//! connection still makes progress, so stalled clients cannot block the others. Clients are reset only if the total exceeds
//! the whole budget. Without a budget from the service, nothing is slowed down, the limit is higher, and stalled clients have
//! a lower limit of their own.
//!
//! The reactor and the simulator both apply this policy, by implementing [`Buffers`].

use crate::buffer_pressure::BufferPressure;
use crate::id::ConnId;
use crate::metrics::Metrics;
use crate::time::Instant;
use core::cmp::Reverse;
use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A core updates the shared total when its own charges have changed by this many bytes.
const PUBLISH_STEP: usize = 512 * 1024;
/// If the service sets no budget, each core adds this many bytes to the budget, or four times `output_max` if that is more.
const DEFAULT_CORE_BYTES: usize = 1 << 30;
/// Under pressure, a connection with this many unsent bytes is not writable until it has sent them.
pub const THROTTLED_OUTPUT_MAX: usize = 8 * 1024;
/// While a core holds buffers or is under pressure, it reads the shared total at this interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A client counts as stalled if it has neither sent nor received anything for this long.
const STALL_TIME: Duration = Duration::from_secs(10);

/// The charges of all cores, in bytes.
pub type SharedTotal = Arc<AtomicUsize>;

/// One connection's part of the budget.
#[derive(Clone, Copy, Debug, Default)]
pub struct Charge {
    /// The bytes that the service holds for the connection.
    pub service_bytes: usize,
    /// The bytes that are included in the core's sum.
    bytes: usize,
    /// When the connection last received input, or began to hold buffers.
    active_at: Instant,
}

impl Charge {
    /// Applies a call of `Context::charge_buffers`.
    #[inline]
    pub fn change_service_bytes(&mut self, before: usize, after: usize) {
        self.service_bytes = (self.service_bytes + after).saturating_sub(before);
    }

    /// Returns `None` if the connection holds nothing. `sent_at` is the time of its last send.
    pub fn holder(self, id: ConnId, sent_at: Option<Instant>, now: Instant) -> Option<Holder> {
        let active_at = sent_at.map_or(self.active_at, |sent_at| sent_at.max(self.active_at));
        (self.bytes > 0).then(|| Holder { id, bytes: self.bytes, idle: now.since(active_at) })
    }
}

/// A client that holds buffers.
pub struct Holder {
    id: ConnId,
    bytes: usize,
    idle: Duration,
}

/// One core's view of the budget.
#[derive(Debug, Default)]
pub struct Budget {
    cores: usize,
    /// The limit on the output of one connection.
    output_max: usize,
    bytes_max: usize,
    /// Whether `bytes_max` comes from the service.
    is_set: bool,
    pub pressure: BufferPressure,
    /// The sum of this core's charges.
    own: usize,
    /// The value of `own` that is included in `total`.
    published: usize,
    total: SharedTotal,
    /// Whether the total exceeded the budget at the last update.
    is_exceeded: bool,
    is_timer_set: bool,
    resets: u64,
}

impl Budget {
    pub fn new(total: SharedTotal, cores: u16, output_max: usize) -> Self {
        let core_bytes = DEFAULT_CORE_BYTES.max(output_max.saturating_mul(4));
        Self {
            bytes_max: core_bytes.saturating_mul(cores.into()),
            cores: cores.into(),
            output_max,
            total,
            ..Self::default()
        }
    }

    /// Returns the sum of this core's charges.
    pub fn charged_bytes(&self) -> usize {
        self.own
    }

    /// Returns the largest charge for one value that the service requires. The service has allowed the size of that value, so the value
    /// alone must not exceed the budget.
    #[inline]
    pub fn value_max(&self) -> usize {
        self.bytes_max / 4
    }

    /// Returns whether a connection with this much unsent output stops being writable.
    #[inline]
    pub fn throttles(&self, unsent_bytes: usize) -> bool {
        unsent_bytes >= THROTTLED_OUTPUT_MAX && self.pressure != BufferPressure::Low
    }

    /// Sets a charge to `bytes`, and returns whether [`Buffers::update_pressure`] is due. `has_received` is true if input has arrived.
    #[inline]
    #[must_use]
    pub fn recount(&mut self, charge: &mut Charge, bytes: usize, has_received: bool, now: Instant) -> bool {
        if bytes == 0 && charge.bytes == 0 {
            return false;
        }
        if has_received || charge.bytes == 0 {
            charge.active_at = now;
        }
        self.own = self.own + bytes - std::mem::replace(&mut charge.bytes, bytes);
        self.own.abs_diff(self.published) >= PUBLISH_STEP
    }

    /// Adds the change of this core's charges to the shared total, and returns that total.
    fn publish(&mut self) -> usize {
        let change = self.own.wrapping_sub(std::mem::replace(&mut self.published, self.own));
        self.total.fetch_add(change, Relaxed).wrapping_add(change)
    }

    fn pressure_at(&self, total: usize) -> BufferPressure {
        let levels =
            [(BufferPressure::Critical, self.bytes_max / 2), (BufferPressure::High, self.bytes_max / 4)];
        let applies = |&(level, start): &(BufferPressure, usize)| {
            self.is_set && total > if self.pressure >= level { start - start / 4 } else { start }
        };
        levels.into_iter().find(applies).map_or(BufferPressure::Low, |(level, _)| level)
    }

    pub fn write_metrics(&self, into: &mut Metrics) {
        into.gauge(
            "reactor_buffered_bytes",
            "bytes that count towards the limit on the buffers of all connections",
            self.own as i64,
        );
        into.counter(
            "reactor_buffer_resets_total",
            "clients that were reset because too many bytes were buffered",
            self.resets,
        );
    }
}

/// The connections of one core. The provided methods keep them within the budget.
pub trait Buffers: Sized {
    fn budget(&mut self) -> &mut Budget;

    /// Arranges a call of [`check_buffers`](Self::check_buffers).
    fn schedule_buffer_check(&mut self, after: Duration);

    /// Called when the pressure stops being low. From now on, a paused connection should receive little.
    fn on_pressure_begins(&mut self);

    /// Returns the accepted connections and the streams of tasks that hold buffers, including closed ones with unsent output.
    fn holders(&self) -> Vec<Holder>;

    /// Ends a connection with `BufferLimit`, and releases its charge.
    fn reset_holder(&mut self, id: ConnId);

    fn set_budget(&mut self, bytes: usize) {
        self.budget().bytes_max = bytes;
        self.budget().is_set = true;
        self.update_pressure();
    }

    /// Publishes this core's charges, and derives the pressure from the total.
    fn update_pressure(&mut self) {
        let budget = self.budget();
        let total = budget.publish();
        let pressure = budget.pressure_at(total);
        let before = std::mem::replace(&mut budget.pressure, pressure);
        budget.is_exceeded = total > budget.bytes_max;
        // The check also causes a turn, in which the service can notice that the pressure has changed.
        let needs_check = budget.own >= PUBLISH_STEP || before.max(pressure) != BufferPressure::Low;
        if needs_check && !std::mem::replace(&mut budget.is_timer_set, true) {
            self.schedule_buffer_check(CHECK_INTERVAL);
        }
        if before == BufferPressure::Low && pressure != BufferPressure::Low {
            self.on_pressure_begins();
        }
    }

    /// Performs the periodic check, which also applies the limit for stalled clients.
    fn check_buffers(&mut self) {
        self.budget().is_timer_set = false;
        self.update_pressure();
        self.enforce_budget();
        let Budget { is_set, own, output_max, .. } = *self.budget();
        if !is_set && own > output_max {
            let mut stalled = self.holders();
            stalled.retain(|holder| holder.idle >= STALL_TIME);
            // The largest holder is left out, so that a single client is subject only to its own limits.
            let sizes = stalled.iter().map(|holder| holder.bytes);
            let bytes = sizes.clone().sum::<usize>() - sizes.max().unwrap_or(0);
            reset_holders(stalled, bytes.saturating_sub(output_max), self);
        }
    }

    /// Resets clients if the total exceeds the budget and this core holds more than its share. It frees an eighth more
    /// than necessary, so that it need not search the connections again soon. Do not call it during a batch of sends.
    #[inline]
    fn enforce_budget(&mut self) {
        let budget = self.budget();
        if budget.is_exceeded {
            let target = budget.bytes_max - budget.bytes_max / 8;
            let over_share = budget.own.saturating_sub(target / budget.cores);
            let excess = budget.publish().saturating_sub(target).min(over_share);
            if excess > 0 {
                reset_holders(self.holders(), excess, self);
            }
            self.budget().is_exceeded = false;
        }
    }
}

/// Resets clients until `excess` bytes are freed, starting with those that have held the most for the longest time.
fn reset_holders(mut holders: Vec<Holder>, mut excess: usize, buffers: &mut impl Buffers) {
    holders.sort_by_key(|holder| Reverse(holder.bytes as u128 * (holder.idle.as_millis() + 1)));
    for holder in holders {
        if excess == 0 {
            return;
        }
        excess = excess.saturating_sub(holder.bytes);
        buffers.budget().resets += 1;
        buffers.reset_holder(holder.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use BufferPressure::{Critical, High, Low};

    #[test]
    fn pressure_falls_only_well_below_its_threshold() {
        let mut budget = Budget { bytes_max: 1600, is_set: true, ..Budget::default() };
        let levels = [400, 401, 301, 800, 801, 601, 600, 300].map(|total| {
            budget.pressure = budget.pressure_at(total);
            budget.pressure
        });
        assert_eq!(levels, [Low, High, High, High, Critical, Critical, High, Low]);
    }
}
