//! Background work in bounded steps: expiry, eviction, freeing removed data, and compaction. A core that has no such work sets no timer.

use crate::execution::dataset::Dataset;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::compaction;
use dht_data::keyspace::stores::Stores;
use machine::{Instant, WallTime};
use state::table::purge_free_pages;

/// The pause between steps while work is left.
const BUSY_INTERVAL: Duration = Duration::from_millis(1);
/// The minimum delay before an expiry step, so that keys are removed in groups. The delay is harmless, because commands treat an expired
/// key as missing even before it is removed.
const EXPIRY_WAIT_MIN: Duration = Duration::from_millis(10);
/// The maximum delay before an expiry step. The delay is computed from the wall clock, so if that clock jumps forward, keys are removed at
/// most this much too late.
const EXPIRY_WAIT_MAX: Duration = Duration::from_secs(1);
/// After the last step that freed a large amount of memory, the core keeps purging for this long. A purge asks the allocator to return free
/// pages to the operating system. The value must exceed the allocator's own purge delay.
const PURGE_WAIT: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Maintenance {
    /// The time for which the timer is set.
    pub(super) due: Option<Instant>,
    /// The last step left work behind.
    has_backlog: bool,
    /// The time at which a step last freed a large amount of memory. It is cleared once the allocator has returned that memory.
    freed_at: Option<WallTime>,
}

impl Maintenance {
    /// Frees the memory of removed data. Once all of it is freed, compacts the live data instead. Returns whether some removed data has yet
    /// to be freed.
    fn reclaim(&mut self, stores: &mut Stores, now: WallTime) -> bool {
        let had_garbage = stores.iter().any(|store| store.has_garbage());
        let has_garbage = stores.iter_mut().any(|store| store.free_some());
        // Compaction waits until all removed data is freed. Until then, that data occupies pages that compaction could not empty.
        let has_compacted = !has_garbage && compaction::step(stores);
        if had_garbage || has_compacted {
            self.freed_at = Some(now);
        }
        // Purging in every step keeps each purge short.
        if let Some(freed_at) = self.freed_at {
            purge_free_pages();
            let waited = Duration::from_micros(now.micros().abs_diff(freed_at.micros()));
            self.freed_at = (waited < PURGE_WAIT).then_some(freed_at);
        }
        has_garbage
    }

    /// Sets the timer if there is work, or moves it to an earlier time. Stores that have not changed have had their effect on the timer.
    #[inline]
    pub(super) fn schedule(&mut self, data: &mut Dataset, must_evict: bool, cx: &mut impl DhtContext) {
        let is_busy = compaction::is_due(&mut data.stores)
            || self.has_backlog
            || must_evict
            || data.stores.touched().any(|store| store.has_garbage() || store.tracked.is_sweeping());
        let wait = if is_busy {
            BUSY_INTERVAL
        } else {
            let next_expiry = data.stores.touched().filter_map(|store| store.next_expiry()).min();
            let expiry_wait = next_expiry.filter(|_| !data.journal.are_removals_suspended).map(|expiry| {
                let wait = Duration::from_micros(expiry.micros().saturating_sub(cx.wall_time().micros()));
                wait.clamp(EXPIRY_WAIT_MIN, EXPIRY_WAIT_MAX)
            });
            let purge_wait = self.freed_at.map(|_| PURGE_WAIT);
            let Some(wait) = expiry_wait.into_iter().chain(purge_wait).min() else { return };
            wait
        };
        let due = cx.now() + wait;
        if self.due.is_none_or(|planned| due + BUSY_INTERVAL < planned) {
            self.due = Some(due);
            cx.set_timer_at(Timer::Maintenance.id(), due);
        }
    }

    /// Does one step of all work but eviction.
    pub(super) fn step(&mut self, data: &mut Dataset) {
        let now = data.now();
        data.stores.mark_all();
        data.keyspace().expire_some();
        if let Some(store) = data.stores.find_mut(|store| store.tracked.is_sweeping()) {
            store.tracked.sweep_some(&mut data.journal.invalidations);
        }
        let has_expired =
            data.stores.iter().filter_map(|store| store.next_expiry()).any(|expiry| expiry <= now);
        self.has_backlog =
            self.reclaim(&mut data.stores, now) || (has_expired && !data.journal.are_removals_suspended);
    }
}
