//! The leader's periodic review of the pending jobs of [job queues](dht_data::keyspace::pending_jobs). A pending job is a copy of a popped
//! list element that may not have reached its client yet. A review requeues the jobs that earlier leaders popped. It also increments the
//! age counters of the other jobs, and drops the copies that have become too old. A core without pending jobs sets no timer.

use super::Engine;
use crate::message::{DhtContext, LogState};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::Keyspace;

const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct JobReviews {
    has_timer: bool,
    /// The Raft term in which the timer was last set.
    term: u64,
    /// The number of the journal's last batch at the previous call of `age_jobs`. The next call waits until that batch is durable.
    batch: u64,
}

impl Engine {
    pub(crate) fn has_job_queues(&self) -> bool {
        !self.journal.job_queues.is_empty()
    }

    /// Sets the timer if there are pending jobs. The first review of a term happens at once.
    #[inline]
    pub(super) fn schedule_job_review(&mut self, cx: &mut impl DhtContext) {
        if self.stores.touched().all(|store| store.pending_jobs.is_empty()) || !self.may_review_jobs() {
            return;
        }
        let is_new_term = self.job_reviews.term != self.journal.term;
        if is_new_term || !self.job_reviews.has_timer {
            self.job_reviews.has_timer = true;
            self.job_reviews.term = self.journal.term;
            cx.set_timer(Timer::JobReview.id(), if is_new_term { Duration::ZERO } else { REVIEW_INTERVAL });
        }
    }

    /// Like expiry, a review must not happen on a follower, during a leadership handover or during CLIENT PAUSE.
    fn may_review_jobs(&self) -> bool {
        !self.stores.is_empty()
            && !self.journal.are_removals_suspended
            && !matches!(self.log_state, LogState::Refusing(_))
    }

    /// Must be called when stores have moved to this core, because they may have missed the first review of the term on their way.
    pub(super) fn requeue_moved_jobs(&mut self) {
        if self.has_job_queues() && self.may_review_jobs() {
            Keyspace::new(&mut self.stores, &mut self.journal, self.now)
                .requeue_jobs(|slot| self.locks.is_unheld(slot));
            self.end_direct_execution();
        }
    }

    pub(crate) fn on_job_review_timer(&mut self) {
        self.job_reviews.has_timer = false;
        if !self.may_review_jobs() {
            return;
        }
        // Do not increment the age counters while the log is stalled, because the replies that deliver the jobs may still be held back.
        let has_progressed = self.journal.is_durable(self.job_reviews.batch);
        let mut keyspace = Keyspace::new(&mut self.stores, &mut self.journal, self.now);
        keyspace.requeue_jobs(|slot| self.locks.is_unheld(slot));
        if has_progressed {
            keyspace.age_jobs();
            self.job_reviews.batch = self.journal.last_batch();
        }
        self.end_direct_execution();
    }
}
