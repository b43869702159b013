//! Reports code of a node that never returns to the simulator. Nothing can interrupt such code, so the watchdog ends the process.

use super::{FAILURE_STATUS, intercept, print_uncaptured};
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use core::time::Duration;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

/// The watchdog counts these periods instead of reading the clock, so the time in which a debugger stops the process does not count.
const PERIOD: Duration = Duration::from_millis(100);

/// The progress of one run.
pub(crate) struct Pulse {
    /// The number of the current visit, or 0 between visits.
    visit: AtomicU64,
    /// How to repeat the run.
    pub(super) advice: String,
}

/// Watches the runs of one test.
#[derive(Default)]
pub(crate) struct Watchdog(Mutex<Vec<Watched>>);

struct Watched {
    pulse: Weak<Pulse>,
    visit: u64,
    unchanged_for: Duration,
}

impl Pulse {
    pub(super) fn begin(&self, visit: u64) {
        self.visit.store(visit, Relaxed);
    }

    pub(super) fn end(&self) {
        self.visit.store(0, Relaxed);
    }
}

impl Watchdog {
    /// Calls `test`, and ends the process if a single visit of one of its runs takes `limit`.
    pub(crate) fn guard<R>(limit: Duration, test: impl FnOnce(&Self) -> R) -> R {
        let watchdog = &Self::default();
        let (running, ended) = mpsc::channel::<()>();
        thread::scope(|scope| {
            scope.spawn(move || {
                while ended.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
                    watchdog.check(limit);
                }
            });
            let _running = running;
            test(watchdog)
        })
    }

    /// Watches a run until its pulse is dropped.
    pub(crate) fn watch(&self, advice: String) -> Arc<Pulse> {
        let pulse = Arc::new(Pulse { visit: AtomicU64::new(0), advice });
        let watched = Watched { pulse: Arc::downgrade(&pulse), visit: 0, unchanged_for: Duration::ZERO };
        self.0.lock().expect("nothing panics under the lock").push(watched);
        pulse
    }

    fn check(&self, limit: Duration) {
        self.0.lock().expect("nothing panics under the lock").retain_mut(|run| {
            let Some(pulse) = run.pulse.upgrade() else { return false };
            let visit = pulse.visit.load(Relaxed);
            run.unchanged_for = if visit == run.visit { run.unchanged_for + PERIOD } else { Duration::ZERO };
            run.visit = visit;
            if visit != 0 && run.unchanged_for >= limit {
                print_uncaptured(&format!(
                    "\ncode on a simulated node has not returned for {limit:?} of real time. It is in an endless loop without an `await`, or it \
                     blocks until another task has run. If it is only slow, raise `stall_timeout`.\n{}",
                    pulse.advice
                ));
                intercept::end_process(FAILURE_STATUS);
            }
            true
        });
    }
}
