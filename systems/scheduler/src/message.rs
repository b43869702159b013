//! Messages between nodes. They are serialized with rkyv, validated on arrival and read in place.
//!
//! Any message that is lost when a link fails is sent again. Heartbeats are periodic, proposals repeat until they are
//! applied, assignments and results repeat until the replicated state shows them, and log lines are resent on
//! reconnect.

#![allow(missing_docs, reason = "rkyv derives archived types whose fields have no documentation")]

use crate::job::JobId;
use crate::resources::Resources;
use crate::state_machine::{Change, Origin};
use machine::{BlobKey, Context};
use rkyv::{Archive, Deserialize, Serialize};

/// The runtime's context, specialized to the scheduler's messages.
pub trait Cx: Context<Message = Message> {}

impl<C: Context<Message = Message>> Cx for C {}

#[derive(Archive, Serialize, Clone, Debug)]
pub enum Message {
    Raft(consensus::Message),
    Chunk(ChunkMessage),
    /// Sent periodically to all nodes, with the sender's wall clock in Unix milliseconds.
    Heartbeat {
        heartbeat: Heartbeat,
        wall_ms: u64,
    },
    /// The leader's reply to a heartbeat. It renews the lease from the time at which that heartbeat was sent.
    HeartbeatAck {
        boot_id: u64,
        number: u64,
        term: u64,
        /// The time since a majority last confirmed `term`.
        unconfirmed_ms: u64,
    },
    /// Sent by the leader to ask a node to confirm that it has seen no term newer than `term`. `asked_ns` is the time of sending, on the
    /// leader's monotonic clock.
    ConfirmTerm {
        term: u64,
        asked_ns: u64,
    },
    /// The reply to `ConfirmTerm`, with the same fields.
    TermConfirmed {
        term: u64,
        asked_ns: u64,
    },
    /// The sender's member list and addresses.
    Members {
        cluster: Option<consensus::ClusterId>,
        json: String,
    },
    /// Sent after each part of bulk data, for flow control. It carries the total number of bytes sent so far. See
    /// `node/bulk.rs`.
    BulkMark(u64),
    /// Echoes a `BulkMark`.
    BulkAck(u64),
    /// Asks the leader to propose a change.
    Propose {
        origin: Origin,
        change: Change,
    },
    /// Asks the leader to propose an operation, which is given as JSON.
    ProposeOperation {
        origin: Origin,
        json: Vec<u8>,
    },
    /// Asks a worker to start an attempt (one execution of a job), unless the worker has already started it. `index` is the log entry that
    /// assigned the attempt to this worker.
    RunJob {
        id: JobId,
        attempt: u32,
        index: u64,
        boot_id: u64,
    },
    /// Sends the sender's log lines, starting at number `first`, to a node that collects the lines of all nodes (`NodeKind::Log`).
    LogLines {
        boot_id: u64,
        first: u64,
        lines: Vec<String>,
    },
}

/// A node's periodic report of its liveness and activity.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// A random number that changes each time the node starts.
    pub boot_id: u64,
    pub number: u64,
    pub pid: u32,
    pub resources: Resources,
    /// The index of the last entry that the node has applied.
    pub applied: u64,
    /// The attempts that the node is running or has a result for.
    pub attempts: Vec<(JobId, u32)>,
    /// The attempts that the node stopped because its lease had expired.
    pub given_up: Vec<(JobId, u32)>,
}

/// A message about a chunk, which is a piece of a job's files. A chunk's key is the SHA-256 hash of its bytes.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub enum ChunkMessage {
    /// Asks the receiver to store a chunk, which it can fetch from the sender.
    Offer {
        key: BlobKey,
        round: u64,
    },
    /// The reply to an offer. Unless it has an error, the chunk is durable.
    Stored {
        round: u64,
        error: Option<String>,
    },
    /// Asks for a chunk. The reply is either its parts or `Absent`.
    Fetch(BlobKey),
    Absent(BlobKey),
    /// The attached blob is a part of a chunk.
    Part {
        key: BlobKey,
        offset: u32,
        is_last: bool,
    },
    /// The sender has every chunk that was added to the replicated list of chunks (`Catalog`) at or before this log index.
    Complete(u64),
}
