//! Tells the owners of tasks which leased tasks are running. A leased task counts as queued until then, because it may be *prefetched*: it
//! waits in a worker's reserve.
//!
//! Workers do not report starts. A worker starts its tasks in the order of their assignment, so its oldest leases are the running ones. A
//! task that gets a free slot is reported at once. A prefetched task is reported only if it is running at a periodic check, so a stream of
//! short tasks causes almost no messages.

use super::{Dispatcher, LeaseEvent};
use crate::message::Cx;
use core::time::Duration;
use machine::Instant;

/// The time between two checks, and thus the longest time for which a running task counts as queued.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

impl Dispatcher {
    /// Reports the prefetched tasks that have started, if a check is due. Returns when to call this again.
    pub(super) fn report_starts(&mut self, cx: &mut impl Cx) -> Option<Instant> {
        if self.starts_at.take_if(|at| *at <= cx.now()).is_some() {
            let mut started = Vec::new();
            for worker in self.workers.values_mut().filter(|worker| worker.unreported_starts() > 0) {
                let conn = worker.conn;
                started.extend(worker.start_oldest().into_iter().map(|lease| (conn, lease)));
            }
            for (conn, (attempt, owner)) in started {
                self.notify_owner(owner, conn, LeaseEvent::Started(attempt), cx);
            }
        }
        if self.starts_at.is_none() && self.workers.values().any(|worker| worker.unreported_starts() > 0) {
            self.starts_at = Some(cx.now() + CHECK_INTERVAL);
        }
        self.starts_at
    }
}
