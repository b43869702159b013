//! Background work in bounded steps: expiry, eviction, freeing removed data, and compaction. A core that has no such work sets no timer.

use super::Engine;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::Keyspace;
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
    due: Option<Instant>,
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
        let has_compacted = !has_garbage && stores.iter_mut().any(|store| store.compact_some());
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
}

impl Engine {
    /// Suspends or resumes expiry and eviction for CLIENT PAUSE.
    pub(crate) fn suspend_removals(&mut self, is_suspended: bool) {
        self.is_client_paused = is_suspended;
        self.apply_role();
    }

    /// Background work pauses during a change of the arrangement, because the change has to wait for the events of that work.
    #[inline]
    pub(super) fn may_maintain(&self) -> bool {
        !self.stores.is_empty() && !self.rearrangement.is_parking()
    }

    /// Sets the timer if there is work, or moves it to an earlier time. Stores that have not changed have had their effect on the timer.
    #[inline]
    pub(super) fn schedule_maintenance(&mut self, cx: &mut impl DhtContext) {
        if !self.may_maintain() {
            return;
        }
        let mut is_busy = self.maintenance.has_backlog || self.must_evict();
        for index in self.stores.touched_indexes() {
            let store = &mut self.stores[index];
            is_busy |=
                store.next_to_compact().is_some() || store.has_garbage() || store.tracked.is_sweeping();
        }
        let wait = if is_busy {
            BUSY_INTERVAL
        } else {
            let next_expiry = self.stores.touched().filter_map(|store| store.next_expiry()).min();
            let expiry_wait = next_expiry.filter(|_| !self.journal.are_removals_suspended).map(|expiry| {
                let wait = Duration::from_micros(expiry.micros().saturating_sub(cx.wall_time().micros()));
                wait.clamp(EXPIRY_WAIT_MIN, EXPIRY_WAIT_MAX)
            });
            let purge_wait = self.maintenance.freed_at.map(|_| PURGE_WAIT);
            let Some(wait) = expiry_wait.into_iter().chain(purge_wait).min() else { return };
            wait
        };
        let due = cx.now() + wait;
        if self.maintenance.due.is_none_or(|planned| due + BUSY_INTERVAL < planned) {
            self.maintenance.due = Some(due);
            cx.set_timer_at(Timer::Maintenance.id(), due);
        }
    }

    pub(crate) fn on_maintenance_timer(&mut self) {
        self.maintenance.due = None;
        if !self.may_maintain() {
            return;
        }
        self.stores.mark_all();
        Keyspace::new(&mut self.stores, &mut self.journal, self.now).expire_some();
        if let Some(store) = self.stores.find_mut(|store| store.tracked.is_sweeping()) {
            store.tracked.sweep_some(&mut self.journal.invalidations);
        }
        let has_expired =
            self.stores.iter().filter_map(|store| store.next_expiry()).any(|expiry| expiry <= self.now);
        self.maintenance.has_backlog = self.maintenance.reclaim(&mut self.stores, self.now)
            || (has_expired && !self.journal.are_removals_suspended);
        self.evict_excess();
        self.end_removals();
    }

    /// Ends an event that has removed keys without a request.
    pub(super) fn end_removals(&mut self) {
        // Clear the journal's flag that delays replies, because no reply depends on these removals yet.
        self.journal.take_must_wait();
        self.serve_own_waiters();
    }
}
