//! The budget for the buffers of all connections together. Limits on each connection do not bound memory, because any
//! number of clients can stall.
//!
//! A connection counts towards the budget once the service has called `Context::charge_buffers` for it. Its charge is the
//! memory of its input and output, plus the bytes that the service holds for it. The cores add their charges to one shared
//! total, in steps of [`PUBLISH_STEP`], so ordinary requests do not touch that total.
//!
//! If the service has set a budget, a growing total first slows all connections down (see [`BufferPressure`]). Each
//! connection still makes progress, so stalled clients cannot block the others. Clients are reset only if the total exceeds
//! the whole budget. Without a budget from the service, nothing is slowed down, the limit is higher, and stalled clients have
//! a lower limit of their own.

use crate::limits::Limits;
use machine::{BufferPressure, Instant, Metrics};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A core updates the shared total when its own charges have changed by this many bytes.
pub(super) const PUBLISH_STEP: usize = 512 * 1024;
/// If the service sets no budget, each core adds this many bytes to the budget, or four times `output_max` if that is more.
const DEFAULT_CORE_BYTES: usize = 1 << 30;
/// Under pressure, a connection with this many unsent bytes is not writable until it has sent them.
pub(super) const THROTTLED_OUTPUT_MAX: usize = 8 * 1024;

/// The charges of all cores, in bytes.
pub(crate) type SharedTotal = Arc<AtomicUsize>;

/// One connection's part of the budget.
#[derive(Clone, Copy, Default)]
pub(super) struct Charge {
    /// The bytes that the service holds for the connection.
    pub(super) service_bytes: usize,
    /// The bytes that are included in the core's sum.
    pub(super) bytes: usize,
    /// When the connection last received input, or began to hold buffers.
    pub(super) active_at: Instant,
}

/// One core's view of the budget.
#[derive(Default)]
pub(crate) struct Budget {
    pub(super) bytes_max: usize,
    /// Whether `bytes_max` comes from the service.
    pub(super) is_set: bool,
    pub(crate) pressure: BufferPressure,
    /// The sum of this core's charges.
    pub(super) own: usize,
    /// The value of `own` that is included in `total`.
    pub(super) published: usize,
    total: SharedTotal,
    /// Whether the total exceeded the budget at the last update.
    pub(super) is_exceeded: bool,
    pub(super) is_timer_set: bool,
    pub(super) resets: u64,
}

impl Budget {
    pub(crate) fn new(total: SharedTotal, cores: u16, limits: &Limits) -> Self {
        let core_bytes = DEFAULT_CORE_BYTES.max(limits.output_max.saturating_mul(4));
        Self { bytes_max: core_bytes.saturating_mul(cores.into()), total, ..Self::default() }
    }

    /// Adds the change of this core's charges to the shared total, and returns that total.
    pub(super) fn publish(&mut self) -> usize {
        let change = self.own.wrapping_sub(std::mem::replace(&mut self.published, self.own));
        self.total.fetch_add(change, Relaxed).wrapping_add(change)
    }

    pub(super) fn pressure_at(&self, total: usize) -> BufferPressure {
        let levels =
            [(BufferPressure::Critical, self.bytes_max / 2), (BufferPressure::High, self.bytes_max / 4)];
        let applies = |&(level, start): &(BufferPressure, usize)| {
            self.is_set && total > if self.pressure >= level { start - start / 4 } else { start }
        };
        levels.into_iter().find(applies).map_or(BufferPressure::Low, |(level, _)| level)
    }

    pub(crate) fn write_metrics(&self, into: &mut Metrics) {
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
