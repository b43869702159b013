//! The entries of the replicated log. Each one is a change to the jobs.
//!
//! An entry contains everything needed to apply it, including the time at which it was proposed. Nodes never read their
//! own clocks when they apply an entry.

use crate::job::{JobId, JobResult, JobSpec};
use machine::message::{Archived, Batch, Message, ParseError};
use rkyv::de::Pool;
use rkyv::rancor::{Error, Strategy};
use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub origin: Origin,
    /// When the entry was proposed, in Unix milliseconds by the cluster's clock.
    pub at_ms: u64,
    pub change: Change,
}

/// Identifies a proposal and the node that is waiting for it to be applied.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    pub node: u16,
    /// The node's boot ID, which changes each time it starts.
    pub boot_id: u64,
    /// The proposal's sequence number on that node.
    pub number: u64,
}

/// A change to the jobs. This enum cannot gain variants, because released versions have stored it in their logs.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Submitted {
        key: String,
        spec: JobSpec,
    },
    /// The leader assigned the job to `worker`. `boot_id` identifies the worker's current process.
    Assigned {
        id: JobId,
        attempt: u32,
        worker: u16,
        boot_id: u64,
        why: String,
    },
    /// The worker started the job's program.
    Started {
        id: JobId,
        attempt: u32,
        worker: u16,
        pid: u32,
    },
    Ended {
        id: JobId,
        attempt: u32,
        worker: u16,
        result: JobResult,
    },
    /// The worker died, or gave the attempt up.
    WorkerLost {
        id: JobId,
        attempt: u32,
        why: String,
    },
    Cancelled {
        id: JobId,
    },
    /// A client requested a retry of the job. `attempt` is the job's last attempt at the time of the request.
    Retried {
        id: JobId,
        attempt: u32,
    },
    /// Jobs that ended before `before_ms` are removed.
    Purged {
        before_ms: u64,
    },
    /// A worker that is shutting down hands an attempt back to the leader. The worker has not started the attempt and never will.
    Returned {
        id: JobId,
        attempt: u32,
        worker: u16,
    },
    /// The node with this boot ID is shutting down, and gets no more jobs.
    Stopping {
        node: u16,
        boot_id: u64,
    },
}

impl Entry {
    /// Serializes the entry for the log.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_bytes(self)
    }

    /// Deserializes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// Fails if the bytes are not a valid entry, because the disk is corrupt or another version wrote them.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ParseError> {
        from_bytes(bytes)
    }
}

/// Serializes a value for the log or a snapshot.
pub(super) fn to_bytes(value: &impl Message) -> Vec<u8> {
    let mut batch = Batch::new();
    value.write(&mut batch, false);
    batch.envelopes().next().expect("the batch has one envelope").archive.to_vec()
}

/// Validates and deserializes the output of [`to_bytes`].
pub(super) fn from_bytes<T>(bytes: &[u8]) -> Result<T, ParseError>
where
    T: Message,
    Archived<T>: Deserialize<T, Strategy<Pool, Error>>,
{
    // Copy the bytes into a batch, which provides the alignment that an archive needs.
    let mut batch = Batch::new();
    batch.carry(bytes, false);
    let envelope = batch.envelopes().next().ok_or(ParseError::Cut)?;
    let archived = T::access(envelope.archive)?;
    rkyv::deserialize::<T, Error>(archived).map_err(|_| ParseError::Archive)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry() -> Entry {
        let result =
            JobResult { exit: 3, stdout: "out".into(), why: Some("late".into()), ..JobResult::default() };
        Entry {
            origin: Origin { node: 2, boot_id: 3, number: 4 },
            at_ms: 5,
            change: Change::Ended { id: JobId(6), attempt: 7, worker: 8, result },
        }
    }

    #[test]
    fn entry_round_trips_and_truncation_is_an_error() {
        let bytes = entry().to_bytes();
        assert_eq!(Entry::from_bytes(&bytes), Ok(entry()));
        for cut in 0..bytes.len() {
            assert!(
                Entry::from_bytes(&bytes[..cut]).is_err(),
                "{cut} of {} bytes should have been rejected",
                bytes.len()
            );
        }
    }

    #[test]
    fn flipped_bit_never_panics() {
        let bytes = entry().to_bytes();
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut bad = bytes.clone();
                bad[at] ^= 1 << bit;
                let _ = Entry::from_bytes(&bad);
            }
        }
    }
}
