//! Background work in bounded steps: expiry, eviction, freeing removed data, and compaction. A core that has no such work sets no timer.

use super::Engine;
use crate::keyspace::Keyspace;
use crate::keyspace::store::Store;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use machine::{Instant, WallTime};
use state::table::{Compactor, purge_free_pages};

/// The pause between steps while work is left.
const BUSY_INTERVAL: Duration = Duration::from_millis(1);
/// The minimum delay before an expiry step, so that keys are removed in groups. The delay is harmless, because commands treat an expired
/// key as missing even before it is removed.
const EXPIRY_WAIT_MIN: Duration = Duration::from_millis(10);
/// The maximum delay before an expiry step. The delay is computed from the wall clock, so if that clock jumps forward, keys are removed at
/// most this much too late.
const EXPIRY_WAIT_MAX: Duration = Duration::from_secs(1);
/// The maximum number of keys that one step evicts. Evicting them takes about a millisecond.
const EVICTIONS_MAX: usize = 1024;
/// After the last step that freed a large amount of memory, the core keeps purging for this long. A purge asks the allocator to return free
/// pages to the operating system. The value must exceed the allocator's own purge delay.
const PURGE_WAIT: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Maintenance {
    /// The time for which the timer is set.
    due: Option<Instant>,
    /// The last step left work behind.
    has_backlog: bool,
    compactor: Compactor,
    /// The time at which a step last freed a large amount of memory. It is cleared once the allocator has returned that memory.
    freed_at: Option<WallTime>,
}

impl Maintenance {
    #[inline]
    fn next_to_compact(&mut self, store: &Store) -> Option<usize> {
        self.compactor.next_table(store.databases.numbers().map(|database| store.databases.table(database)))
    }

    /// Frees the memory of removed data. Once all of it is freed, compacts the live data instead. Returns whether some removed data has yet
    /// to be freed.
    fn reclaim(&mut self, store: &mut Store, now: WallTime) -> bool {
        let had_garbage = store.has_garbage();
        let has_garbage = store.free_some();
        // Compaction waits until all removed data is freed. Until then, that data occupies pages that compaction could not empty.
        let table = self.next_to_compact(store).filter(|_| !has_garbage);
        if let Some(database) = table {
            self.compactor.step(store.databases.table_mut(database as u8));
        }
        if had_garbage || table.is_some() {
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

    /// Sets the timer if there is work, or moves it to an earlier time.
    #[inline]
    pub(super) fn schedule_maintenance(&mut self, cx: &mut impl DhtContext) {
        let Some(store) = &self.store else { return };
        let must_compact = self.maintenance.next_to_compact(store).is_some();
        let wait = if self.maintenance.has_backlog
            || must_compact
            || store.has_garbage()
            || store.tracked.is_sweeping()
            || self.must_evict()
        {
            BUSY_INTERVAL
        } else {
            let expiry_wait =
                store.next_expiry().filter(|_| !self.journal.are_removals_suspended).map(|expiry| {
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
        let Some(store) = &mut self.store else { return };
        Keyspace::new(core::slice::from_mut(store), &mut self.journal, self.now).expire_some();
        store.tracked.sweep_some(&mut self.journal.invalidations);
        self.maintenance.has_backlog = self.maintenance.reclaim(store, self.now)
            || store
                .next_expiry()
                .is_some_and(|expiry| expiry <= self.now && !self.journal.are_removals_suspended);
        for _ in 0..EVICTIONS_MAX {
            if !(self.must_evict() && self.evict()) {
                break;
            }
        }
        // Clear the journal's flag that delays replies, because no reply depends on these removals yet.
        self.journal.take_must_wait();
        self.serve_own_waiters();
    }
}
