//! Background work in bounded steps: expiry, eviction, and freeing removed data. An idle core sets no timer for it.

use super::Engine;
use crate::keyspace::Keyspace;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use machine::Instant;

/// The pause between steps while work is left.
const BUSY_INTERVAL: Duration = Duration::from_millis(1);
/// The least time until a step for an expiry, so that keys are removed in groups. An expired key is never visible.
const EXPIRY_WAIT_MIN: Duration = Duration::from_millis(10);
/// The longest such time, which bounds the effect of a change of the wall clock.
const EXPIRY_WAIT_MAX: Duration = Duration::from_secs(1);
/// The keys that one step evicts at most, which takes about a millisecond.
const EVICTIONS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Maintenance {
    /// The time for which the timer is set.
    due: Option<Instant>,
    /// The last step left work behind.
    has_backlog: bool,
}

impl Engine {
    /// Sets the timer if there is work, or moves it forward.
    #[inline]
    pub(super) fn schedule_maintenance(&mut self, cx: &mut impl DhtContext) {
        let Some(store) = &self.store else { return };
        let wait = if self.maintenance.has_backlog || store.has_garbage() || self.must_evict() {
            BUSY_INTERVAL
        } else {
            let Some(expiry) = store.next_expiry() else { return };
            let wait = Duration::from_micros(expiry.micros().saturating_sub(cx.wall_time().micros()));
            wait.clamp(EXPIRY_WAIT_MIN, EXPIRY_WAIT_MAX)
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
        self.maintenance.has_backlog =
            store.free_some() || store.next_expiry().is_some_and(|expiry| expiry <= self.now);
        for _ in 0..EVICTIONS_MAX {
            if !(self.must_evict() && self.evict()) {
                break;
            }
        }
        // No reply depends on these removals yet.
        self.journal.take_must_wait();
    }
}
