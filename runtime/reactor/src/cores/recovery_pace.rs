//! Keeps the cores close to each other while they all replay the same log.
//!
//! A core skips the records of other cores much faster than it applies its own. If a large key was deleted to make room for a key of
//! another core, that core would otherwise build its key while the first one still exists.

use machine::Recovered;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A core applies no record while it is more than this many bytes ahead of the slowest core.
const LEAD_MAX: u64 = 4 << 20;
/// A core reports its position after this many bytes. Must be less than `LEAD_MAX`.
const STEP_BYTES: u64 = 1 << 20;
/// A core stops waiting for good if no other core makes progress for this long, for example because it has found a shorter log.
const STALL_MAX: Duration = Duration::from_secs(30);

struct Shared {
    positions: Mutex<Vec<u64>>,
    changed: Condvar,
}

/// One core's position. Dropping it releases the other cores, so a core that fails holds up no other.
pub(crate) struct RecoveryPace {
    shared: Arc<Shared>,
    core: usize,
    position: u64,
    next_report: u64,
}

impl RecoveryPace {
    pub(crate) fn for_cores(cores: usize) -> impl Iterator<Item = Self> {
        let shared = Arc::new(Shared { positions: Mutex::new(vec![0; cores]), changed: Condvar::new() });
        (0..cores).map(move |core| Self { shared: shared.clone(), core, position: 0, next_report: 0 })
    }

    /// Counts a piece that this core has applied, and waits if the core is too far ahead. A snapshot only adds data, so the cores load it
    /// independently.
    pub(crate) fn advance(&mut self, applied: Recovered<'_>) {
        let (Recovered::SnapshotPart(bytes) | Recovered::Record(bytes)) = applied;
        self.position += bytes.len() as u64;
        if self.position < self.next_report {
            return;
        }
        self.next_report = self.position + STEP_BYTES;
        let mut positions = self.shared.report(self.core, self.position);
        let awaited = self.position.saturating_sub(LEAD_MAX);
        while matches!(applied, Recovered::Record(_)) && positions.iter().any(|other| *other < awaited) {
            let wait;
            (positions, wait) = self
                .shared
                .changed
                .wait_timeout(positions, STALL_MAX)
                .unwrap_or_else(PoisonError::into_inner);
            if wait.timed_out() {
                positions[self.core] = u64::MAX;
                self.next_report = u64::MAX;
                return;
            }
        }
    }
}

impl Shared {
    fn report(&self, core: usize, position: u64) -> MutexGuard<'_, Vec<u64>> {
        let mut positions = self.positions.lock().unwrap_or_else(PoisonError::into_inner);
        positions[core] = position;
        self.changed.notify_all();
        positions
    }
}

impl Drop for RecoveryPace {
    fn drop(&mut self) {
        drop(self.shared.report(self.core, u64::MAX));
    }
}
