//! At-least-once delivery across a change of the leader, for the lists that match `--job-queues`.
//!
//! A new leader cannot know whether the reply to a committed pop has reached its client. BLPOP and BRPOP therefore log a
//! [pending](super::pending_jobs) copy of the element together with the pop. The leader that executed the pop removes the copy when the
//! connection pops from the list again, or after a grace period. If a later leader still finds the copy, it pushes the element back onto
//! the list.

use super::{Key, Keyspace};
use crate::keyspace::effect::{Consumer, Effect};
use crate::keyspace::pending_jobs::Job;
use crate::protocol::glob_pattern;
use crate::values::list::End;
use state::Slot;

/// A pending job is removed once `age_jobs` has been called this many times since the pop. The calls are about a second apart. The pop
/// might not be committed until the second call, so its reply can be held back that long. That leaves the client about ten seconds to
/// receive the job.
const AGE_MAX: u8 = 12;

impl Keyspace<'_> {
    fn consumer(&self) -> Consumer {
        Consumer { term: self.journal.term, client: self.client }
    }

    #[inline]
    pub(crate) fn is_job_queue(&self, name: &[u8]) -> bool {
        self.journal.job_queues.iter().any(|pattern| glob_pattern::matches(pattern.as_bytes(), name))
    }

    /// Keeps an element that the client has just popped from a job queue.
    pub(crate) fn add_pending_job(&mut self, key: Key<'_>, end: End, element: Box<[u8]>) {
        if self.store(key).pending_jobs.is_full() {
            self.journal.counters.unprotected_jobs += 1;
            return;
        }
        let consumer = self.consumer();
        self.journal.begin_key(key.database, key.location.slot(), key.name);
        self.journal.record(&Effect::AddPendingJob(consumer, end, &element));
        let job = Job { database: key.database, end, element, age: Some(0) };
        self.store(key).pending_jobs.insert(key.name, consumer, job);
    }

    /// Removes the client's pending jobs for these keys. By asking for its next job, the client confirms that it has received the earlier
    /// jobs.
    #[inline]
    pub(crate) fn confirm_jobs(&mut self, names: &[&[u8]]) {
        if !self.journal.job_queues.is_empty() {
            names.iter().for_each(|name| _ = self.remove_pending_job(self.key(name), self.consumer()));
        }
    }

    pub(super) fn remove_pending_job(&mut self, key: Key<'_>, consumer: Consumer) -> Option<Job> {
        let job = self.store(key).pending_jobs.remove(key.name, consumer)?;
        self.journal.begin_key(job.database, key.location.slot(), key.name);
        self.journal.record(&Effect::RemovePendingJob(consumer));
        Some(job)
    }

    fn select_jobs(
        &mut self,
        is_selected: impl Fn(Consumer, &mut Job) -> bool,
    ) -> Vec<(Box<[u8]>, Consumer)> {
        self.stores.iter_mut().flat_map(|store| store.pending_jobs.select(&is_selected)).collect()
    }

    /// Increments the `age` of each pending job that this leader has popped, and removes the jobs whose grace period is over.
    pub fn age_jobs(&mut self) {
        let term = self.journal.term;
        let expired = self.select_jobs(|consumer, job| {
            job.age = job.age.filter(|_| consumer.term == term).map(|age| age + 1);
            job.age == Some(AGE_MAX)
        });
        for (name, consumer) in expired {
            self.remove_pending_job(self.key(&name), consumer);
        }
    }

    /// Requeues the pending jobs that earlier leaders popped. A job is dropped if its key now has another type.
    pub fn requeue_jobs(&mut self, is_unlocked: impl Fn(Slot) -> bool) {
        let term = self.journal.term;
        // A job without an age was read from the log, so an earlier leader popped it. Comparing terms is not enough, because term numbers
        // are reused after a cluster has been recovered from a lost majority.
        let inherited = self.select_jobs(|consumer, job| consumer.term != term || job.age.is_none());
        for (name, consumer) in inherited {
            let key = self.key(&name);
            if is_unlocked(key.location.slot())
                && let Some(job) = self.remove_pending_job(key, consumer)
            {
                let pushed = self.edit_list(key.in_database(job.database), |list| {
                    list.push(job.end, &job.element);
                    list.notify(if job.end == End::Front { "lpush" } else { "rpush" });
                });
                self.journal.counters.requeued_jobs += u64::from(pushed.is_ok());
            }
        }
    }
}
