//! Snapshots of the job store. A snapshot is either written to this node's disk in parts, or sent in one piece to a
//! node that is too far behind.

use super::JobStore;
use super::entry::{from_bytes, to_bytes};
use super::operation::TAG;
use super::topics::Part;
use crate::job::Job;
use machine::message::ParseError;
use std::sync::Arc;
use std::vec::IntoIter;

/// The approximate size of a part, in bytes. It is large enough to make the overhead per part negligible.
const PART_BYTES: usize = 256 << 10;

/// The tag of the snapshot part that holds the store's clock. The part consists of this tag and an 8-byte time. A part that holds jobs is
/// never 9 bytes long, so the two kinds cannot be confused. Snapshots from earlier releases lack this part.
const CLOCK: u8 = b'T';

/// The parts of a point-in-time snapshot. Each is serialized on demand, because serializing all of them at once could block the node for so
/// long that workers' leases expire.
#[derive(Debug)]
pub(crate) struct SnapshotParts {
    now_ms: Option<u64>,
    topics: IntoIter<Part>,
    jobs: Option<IntoIter<Arc<Job>>>,
}

impl Iterator for SnapshotParts {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        if let Some(now_ms) = self.now_ms.take() {
            return Some([&[CLOCK][..], &now_ms.to_le_bytes()].concat());
        }
        if self.topics.len() > 0 {
            let mut bytes = TAG.to_vec();
            while bytes.len() < PART_BYTES
                && let Some(part) = self.topics.next()
            {
                serde_json::to_writer(&mut bytes, &part).expect("a part can be represented as JSON");
            }
            return Some(bytes);
        }
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        for job in self.jobs.as_mut()? {
            bytes += job.approximate_bytes();
            jobs.push(Arc::unwrap_or_clone(job));
            if bytes >= PART_BYTES {
                return Some(to_bytes(&jobs));
            }
        }
        self.jobs = None;
        Some(to_bytes(&jobs))
    }
}

impl SnapshotParts {
    /// Appends parts in the format of [`JobStore::snapshot`] until about `budget` bytes have been added. Returns whether
    /// the snapshot is complete.
    pub(crate) fn append_to(&mut self, bytes: &mut Vec<u8>, budget: usize) -> bool {
        let start = bytes.len();
        while bytes.len() - start < budget {
            let Some(part) = self.next() else { return true };
            bytes.extend_from_slice(&(part.len() as u64).to_le_bytes());
            bytes.extend_from_slice(&part);
        }
        false
    }
}

impl JobStore {
    /// Starts a snapshot that is serialized part by part.
    pub(crate) fn snapshot_parts(&self) -> SnapshotParts {
        let jobs: Vec<_> = self.jobs.values().cloned().collect();
        SnapshotParts {
            now_ms: Some(self.now_ms()),
            topics: self.topic_parts().into_iter(),
            jobs: Some(jobs.into_iter()),
        }
    }

    /// Serializes all jobs into one buffer, in which each part has an 8-byte length prefix.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.snapshot_parts().append_to(&mut bytes, usize::MAX);
        bytes
    }

    /// Restores a store from a [`snapshot`](Self::snapshot) that was taken after the entry at `applied`.
    ///
    /// # Errors
    /// Fails if the bytes are not a valid snapshot.
    pub fn from_snapshot(applied: u64, bytes: &[u8]) -> Result<Self, ParseError> {
        let (mut parts, mut rest) = (Vec::new(), bytes);
        while !rest.is_empty() {
            let (length, after) = rest.split_first_chunk::<8>().ok_or(ParseError::Cut)?;
            let length = usize::try_from(u64::from_le_bytes(*length)).map_err(|_| ParseError::Cut)?;
            let (part, after) = after.split_at_checked(length).ok_or(ParseError::Cut)?;
            parts.push(part);
            rest = after;
        }
        Self::from_snapshot_parts(applied, parts)
    }

    /// Restores a store from the output of [`snapshot_parts`](Self::snapshot_parts).
    pub(crate) fn from_snapshot_parts<'a>(
        applied: u64,
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Self, ParseError> {
        let mut jobs = Vec::new();
        let mut now_ms = 0;
        let mut store = Self::default();
        for part in parts {
            if let Some(json) = part.strip_prefix(TAG) {
                for part in serde_json::Deserializer::from_slice(json).into_iter() {
                    store.restore_part(part.map_err(|_| ParseError::Archive)?);
                }
                continue;
            }
            match part.strip_prefix(&[CLOCK]).and_then(|rest| rest.try_into().ok()) {
                Some(clock) => now_ms = u64::from_le_bytes(clock),
                None => jobs.append(&mut from_bytes::<Vec<Job>>(part)?),
            }
        }
        store.restore(applied, now_ms, jobs);
        Ok(store)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::{JobId, JobSpec, JobState};
    use crate::state_machine::{Change, Entry, Origin};

    #[test]
    fn snapshot_is_unaffected_by_changes_while_it_is_written() {
        let mut store = JobStore::default();
        let stdin = "x".repeat(PART_BYTES / 2);
        let json = serde_json::json!({"program": "", "stdin": stdin}).to_string();
        let spec = JobSpec::parse(json.as_bytes()).expect("the job should be valid");
        let keys = ["one", "two", "three", "four", "five"];
        let submitted = keys.map(|key| Change::Submitted { key: key.into(), spec: spec.clone() });
        let cancelled = keys.map(|key| Change::Cancelled { id: JobId::from_key(key) });
        let mut parts = None;
        for (index, change) in (1..).zip(submitted.into_iter().chain(cancelled)) {
            if index == 6 {
                parts = Some(store.snapshot_parts());
            }
            let origin = Origin { node: 1, boot_id: 1, number: index };
            store.apply(index, &Entry { origin, at_ms: 1, change });
        }
        let parts: Vec<Vec<u8>> = parts.expect("the snapshot should have started").collect();
        assert_eq!(parts.len(), 5);
        let found = JobStore::from_snapshot_parts(5, parts.iter().map(Vec::as_slice))
            .expect("the snapshot should be valid");
        assert_eq!(found.count(), keys.len());
        assert!(found.newest().all(|job| job.state == JobState::Accepted));
    }

    #[test]
    fn snapshot_keeps_the_time_of_an_entry_that_changed_no_job() {
        let mut store = JobStore::default();
        let origin = Origin { node: 1, boot_id: 1, number: 1 };
        store.apply(1, &Entry { origin, at_ms: 77, change: Change::Cancelled { id: JobId(1) } });
        assert_eq!(
            JobStore::from_snapshot(1, &store.snapshot()).expect("the snapshot should be valid").now_ms(),
            77
        );
    }
}
