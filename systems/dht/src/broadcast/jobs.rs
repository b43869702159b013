//! The queue of work on the [definitions](dht_data::keyspace::definitions), which are the users, function libraries and scripts that all
//! shards share. Each job is a transaction on all stores, and only one job runs at a time.
//!
//! The queue is bounded: another shard's update is acknowledged only when its job is done, and the sending shard limits its unacknowledged
//! bytes.

use core::time::Duration;
use dht_data::sharding::ShardId;
use machine::Instant;
use std::collections::VecDeque;

/// An unfinished job is submitted again after this long, because an attempt has no effect while the disk is full or writes are paused.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) id: u64,
    pub(crate) shard: ShardId,
    pub(crate) work: Work,
    retry_at: Option<Instant>,
}

#[derive(Debug)]
pub(crate) enum Work {
    /// Sends all definitions to the shard.
    Share,
    /// Installs an update that the shard has sent. `number` is the sequence number to acknowledge afterwards.
    Install { number: u64, update: Vec<u8> },
}

#[derive(Debug, Default)]
pub(crate) struct Jobs {
    queue: VecDeque<Job>,
    last_id: u64,
}

impl Jobs {
    pub(super) fn push(&mut self, shard: ShardId, work: Work) {
        self.last_id += 1;
        self.queue.push_back(Job { id: self.last_id, shard, work, retry_at: None });
    }

    /// Returns the job that must be submitted now.
    pub(crate) fn next_due(&mut self, now: Instant) -> Option<&Job> {
        let job = self.queue.front_mut().filter(|job| job.retry_at.is_none_or(|at| at <= now))?;
        job.retry_at = Some(now + RETRY_INTERVAL);
        Some(job)
    }

    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        self.queue.front().map(|job| job.retry_at.unwrap_or(now))
    }

    /// Removes a job that is done. Returns `None` if the job was cancelled, or if an earlier call has already removed it.
    pub(super) fn finish(&mut self, id: u64) -> Option<Job> {
        self.queue.pop_front_if(|job| job.id == id)
    }

    pub(super) fn cancel(&mut self, is_obsolete: impl Fn(&Job) -> bool) {
        self.queue.retain(|job| !is_obsolete(job));
    }
}
