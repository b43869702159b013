//! The leader's periodic review of the pending jobs of job queues (`dht_data::keyspace::pending_jobs`). A pending job is a copy of a popped
//! list element that may not have reached its client yet. A review requeues the jobs that earlier leaders popped. It also increments the
//! age counters of the other jobs, and drops the copies that have become too old. A core without pending jobs sets no timer.

use crate::execution::dataset::Dataset;
use crate::execution::durability::CoreLog;
use crate::execution::scheduler::Scheduler;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;

const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct JobReviews {
    has_timer: bool,
    /// The Raft term in which the timer was last set.
    term: u64,
    /// The number of the journal's last batch at the previous call of `age_jobs`. The next call waits until that batch is durable.
    batch: u64,
}

impl JobReviews {
    /// Sets the timer if there are pending jobs. The first review of a term happens at once.
    #[inline]
    pub(super) fn schedule(&mut self, data: &Dataset, log: &CoreLog, cx: &mut impl DhtContext) {
        if data.stores.touched().all(|store| store.pending_jobs.is_empty()) || !Self::may_review(data, log) {
            return;
        }
        let is_new_term = self.term != data.journal.term;
        if is_new_term || !self.has_timer {
            self.has_timer = true;
            self.term = data.journal.term;
            cx.set_timer(Timer::JobReview.id(), if is_new_term { Duration::ZERO } else { REVIEW_INTERVAL });
        }
    }

    /// Like expiry, a review must not happen on a follower, during a leadership handover or during CLIENT PAUSE.
    pub(super) fn may_review(data: &Dataset, log: &CoreLog) -> bool {
        !data.stores.is_empty() && !data.journal.are_removals_suspended && log.refusal().is_none()
    }

    /// Returns whether the jobs were reviewed.
    pub(super) fn on_timer(&mut self, data: &mut Dataset, log: &CoreLog, scheduler: &Scheduler) -> bool {
        self.has_timer = false;
        if !Self::may_review(data, log) {
            return false;
        }
        // Do not increment the age counters while the log is stalled, because the replies that deliver the jobs may still be held back.
        let has_progressed = data.journal.is_durable(self.batch);
        let mut keyspace = data.keyspace();
        keyspace.requeue_jobs(|slot| scheduler.locks.is_unheld(slot));
        if has_progressed {
            keyspace.age_jobs();
            self.batch = data.journal.last_batch();
        }
        true
    }
}
