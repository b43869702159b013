//! Pending jobs: copies of elements that were popped from [job queues](super::job_queues) and may not have reached their clients yet.
//!
//! Pending jobs are replicated and stored in snapshots, but no command can see them. When a key is lent to another core, its pending jobs
//! move there together with its value.

use crate::keyspace::effect::{Consumer, Effect};
use crate::values::list::End;
use state::Slot;
use std::collections::BTreeMap;

/// While the pending jobs of one core use at least this many bytes, further pops succeed but keep no copy of the element.
const BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Debug)]
pub(super) struct Job {
    pub(super) database: u8,
    pub(super) end: End,
    pub(super) element: Box<[u8]>,
    /// How many times `age_jobs` has been called since this process popped the job. It is `None` if the job was read from the log, or was
    /// popped in an earlier Raft term. The age is not replicated.
    pub(super) age: Option<u8>,
}

impl Job {
    fn bytes(&self, key: &[u8]) -> usize {
        size_of::<(Consumer, Self)>() + key.len() + self.element.len()
    }
}

/// The pending jobs of all keys that have the same name, whichever database they are in.
#[derive(Debug, Default)]
pub(super) struct KeyJobs {
    jobs: BTreeMap<Consumer, Job>,
    bytes: usize,
}

#[derive(Debug, Default)]
pub struct PendingJobs {
    keys: BTreeMap<Box<[u8]>, Box<KeyJobs>>,
    bytes: usize,
}

impl PendingJobs {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    pub(super) fn insert(&mut self, key: &[u8], consumer: Consumer, job: Job) {
        self.remove(key, consumer);
        let pending = self.keys.entry(key.into()).or_default();
        pending.bytes += job.bytes(key);
        self.bytes += job.bytes(key);
        pending.jobs.insert(consumer, job);
    }

    pub(super) fn remove(&mut self, key: &[u8], consumer: Consumer) -> Option<Job> {
        let pending = self.keys.get_mut(key)?;
        let job = pending.jobs.remove(&consumer)?;
        pending.bytes -= job.bytes(key);
        self.bytes -= job.bytes(key);
        if pending.jobs.is_empty() {
            self.keys.remove(key);
        }
        Some(job)
    }

    /// Returns the key and the consumer of each job for which `is_selected` returns true.
    pub(super) fn select(
        &mut self,
        mut is_selected: impl FnMut(Consumer, &mut Job) -> bool,
    ) -> Vec<(Box<[u8]>, Consumer)> {
        let mut selected = Vec::new();
        for (key, pending) in &mut self.keys {
            for (consumer, job) in &mut pending.jobs {
                selected.extend(is_selected(*consumer, job).then(|| (key.clone(), *consumer)));
            }
        }
        selected
    }

    pub(super) fn remove_keys(&mut self, is_removed: impl Fn(&[u8]) -> bool) {
        self.keys
            .extract_if(.., |key, _| is_removed(key))
            .for_each(|(_, pending)| self.bytes -= pending.bytes);
    }

    /// Adds the jobs of another shard. Each job gets a `Consumer` with the Raft term 0. No client of this shard has that term, so no
    /// client's next pop is mistaken for a confirmation that it has received one of these jobs.
    pub(super) fn inherit(&mut self, other: Self) {
        for (key, pending) in other.keys {
            for (client, job) in (0..).zip(pending.jobs.into_values()) {
                self.insert(&key, Consumer { term: 0, client }, job);
            }
        }
    }

    /// Writes the effects that recreate the pending jobs of the selected keys.
    pub fn write(&self, is_selected: impl Fn(&[u8]) -> bool, into: &mut Vec<u8>) {
        for (name, pending) in self.keys.iter().filter(|(name, _)| is_selected(name)) {
            for (consumer, job) in &pending.jobs {
                Effect::Key { database: job.database, slot: Slot::of(name), name }.write(into);
                Effect::AddPendingJob(*consumer, job.end, &job.element).write(into);
            }
        }
    }

    /// Removes the jobs of a key, so that they can move to another core with the key's value.
    #[inline]
    pub(super) fn take(&mut self, key: &[u8]) -> Option<Box<KeyJobs>> {
        self.keys.remove(key).inspect(|pending| self.bytes -= pending.bytes)
    }

    #[inline]
    pub(super) fn restore(&mut self, key: &[u8], pending: Option<Box<KeyJobs>>) {
        if let Some(pending) = pending {
            self.bytes += pending.bytes;
            self.keys.insert(key.into(), pending);
        }
    }
}
