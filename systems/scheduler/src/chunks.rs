//! The replicated store for the chunks of [file sets](crate::file_set).
//!
//! A *chunk* is a piece of up to 1 MiB of a job's input or output files. Every node keeps every chunk in its runtime's blob store, outside
//! the Raft log. The log has only the [catalog](crate::state_machine::files), which lists the chunks. The node that receives a chunk offers
//! it to the other nodes, and adds it to the catalog once a majority have fsynced it (module `writes`). Each node fetches the listed chunks
//! that are not on its disk (module `repair`), and deletes the chunks on its disk that are not listed (module `sweep`).

mod copies;
mod repair;
mod sweep;
mod writes;

pub(crate) use copies::CHECKS;

use crate::file_set::Digest;
use crate::message::ChunkMessage;
use crate::state_machine::JobStore;
use crate::state_machine::files::{FileOperation, UploadedChunk};
use copies::{Copies, FETCHES_MAX, Outcome};
use core::time::Duration;
use machine::{Blob, BlobEvent, ConnId, Context, Metrics, Parcel, WallTime};
use repair::Repair;
use state::clock_steps::ClockSteps;
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use sweep::Sweeper;
use web::RequestId;
use writes::Write;

/// While this many chunks are being read or written, HTTP requests for chunks get status 503 and offers are ignored.
const BUSY_MAX: usize = 192;

/// The maximum number of chunks that are queued for sending to one node. Beyond that, the oldest chunk is dropped. The receiving node
/// requests at most `FETCHES_MAX` chunks at a time, so it has already given up on its request for the dropped chunk.
const OUTGOING_MAX: usize = 2 * FETCHES_MAX;

/// This node's view of a member of the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Member {
    pub(crate) id: u16,
    pub(crate) is_reachable: bool,
    pub(crate) is_leaving: bool,
    /// Whether the member counts towards a majority.
    pub(crate) counts: bool,
}

/// The origin of a read or a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Request(RequestId),
    Download(ConnId),
    /// The workspace (the working directory) of a job on this node. The number is the ID of the upload that stores the job's outputs.
    Workspace(u64),
}

/// An HTTP status and an error message. Status 503 means that a retry may succeed.
pub(crate) type Failure = (u16, String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Waiter {
    Read(Caller),
    Fetch(u16),
    Offer { node: u16, round: u64 },
}

/// A chunk that is being sent to another node.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) digest: Digest,
    pub(crate) bytes: Blob,
    pub(crate) sent: usize,
}

/// This node's part of the replicated chunk store. The `pub(crate)` fields are output queues, which the node drains after each
/// [`step`](Self::step).
#[derive(Debug)]
pub(crate) struct ChunkStore {
    me: u16,
    copies: Copies,
    repair: Repair,
    sweeper: Sweeper,
    waiters: BTreeMap<Digest, Vec<Waiter>>,
    writes: Vec<Write>,
    /// Each attempt to offer a chunk to all nodes is a numbered *round* (see `writes`). This is the last number that was used. It starts at
    /// a random value, so that a restarted node does not reuse a number.
    last_round: u64,
    /// For each node, the log index in its last [`ChunkMessage::Complete`]. That node has all chunks that were added up to this index.
    complete: BTreeMap<u16, u64>,
    pub(crate) messages: Vec<(u16, ChunkMessage)>,
    pub(crate) outgoing: BTreeMap<u16, VecDeque<Outgoing>>,
    pub(crate) operations: Vec<FileOperation>,
    pub(crate) log_lines: Vec<String>,
    /// The reads and writes that have ended. A write returns no bytes.
    pub(crate) replies: Vec<(Caller, Result<Blob, Failure>)>,
}

impl ChunkStore {
    pub(crate) fn new(me: u16, boot_id: u64, directory: Option<PathBuf>, result_ttl: Duration) -> Self {
        Self {
            me,
            copies: Copies::new(directory),
            repair: Repair::default(),
            sweeper: Sweeper::new(me, boot_id, result_ttl),
            waiters: BTreeMap::new(),
            writes: Vec::new(),
            last_round: boot_id,
            complete: BTreeMap::new(),
            messages: Vec::new(),
            outgoing: BTreeMap::new(),
            operations: Vec::new(),
            log_lines: Vec::new(),
            replies: Vec::new(),
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.waiters.len() + self.writes.len() >= BUSY_MAX
    }

    /// Whether the next [`step`](Self::step) would start to fetch a chunk.
    pub(crate) fn has_queued_fetches(&self) -> bool {
        self.copies.can_start_fetch()
    }

    pub(crate) fn has_lost_chunks(&self) -> bool {
        !self.repair.lost.is_empty()
    }

    /// Reads a chunk, from another node if necessary.
    pub(crate) fn read(&mut self, digest: Digest, caller: Caller, cx: &mut impl Context) {
        self.wait_for(digest, Waiter::Read(caller), cx);
    }

    /// Stores a chunk on a majority of the nodes, and then records it in the catalog as a part of its upload.
    pub(crate) fn write(&mut self, chunk: UploadedChunk, bytes: Blob, caller: Caller, cx: &impl Context) {
        self.writes.push(Write::new(chunk, bytes, caller, cx.now()));
    }

    /// Abandons a workspace's upload. Its unfinished writes are dropped without a reply.
    pub(crate) fn abandon(&mut self, upload: u64) {
        self.writes.retain(|write| write.caller != Caller::Workspace(upload));
        self.operations.push(FileOperation::Abandon { upload });
    }

    fn wait_for(&mut self, digest: Digest, waiter: Waiter, cx: &mut impl Context) {
        let waiters = self.waiters.entry(digest).or_default();
        if !waiters.contains(&waiter) {
            waiters.push(waiter);
        }
        self.sweeper.spare(digest);
        let source = if let Waiter::Offer { node, .. } = waiter { Some(node) } else { None };
        self.copies.obtain(digest, source, cx);
    }

    pub(crate) fn on_message(
        &mut self,
        from: u16,
        message: ChunkMessage,
        part: &[u8],
        cx: &mut impl Context,
    ) {
        match message {
            ChunkMessage::Offer { .. } if self.waiters.len() >= BUSY_MAX => {}
            ChunkMessage::Offer { key, round } => {
                self.wait_for(Digest(key), Waiter::Offer { node: from, round }, cx)
            }
            ChunkMessage::Stored { round, error } => self.on_stored(from, round, error),
            ChunkMessage::Fetch(key) => match self.writes.iter().find(|write| write.chunk.digest.0 == key) {
                Some(write) => self.send_chunk(from, Digest(key), write.bytes.clone()),
                None if self.copies.may_have(Digest(key)) => {
                    self.wait_for(Digest(key), Waiter::Fetch(from), cx)
                }
                None => self.messages.push((from, ChunkMessage::Absent(key))),
            },
            ChunkMessage::Absent(key) => self.copies.on_absent(from, Digest(key)),
            ChunkMessage::Part { key, offset, is_last } => {
                self.copies.on_part((from, Digest(key)), (offset as usize, is_last), part, cx);
            }
            ChunkMessage::Complete(index) => drop(self.complete.insert(from, index)),
        }
    }

    fn send_chunk(&mut self, to: u16, digest: Digest, bytes: Blob) {
        let queue = self.outgoing.entry(to).or_default();
        queue.push_back(Outgoing { digest, bytes, sent: 0 });
        if queue.len() > OUTGOING_MAX {
            queue.pop_front();
        }
    }

    pub(crate) fn on_blob_store(&mut self, event: BlobEvent) {
        self.copies.on_blob_store(event);
        self.deliver_outcomes();
    }

    pub(crate) fn on_work_done(&mut self, result: Parcel, cx: &mut impl Context) {
        self.copies.on_work_done(result, cx);
        self.deliver_outcomes();
    }

    /// Continues all transfers. Returns whether another step is due at once.
    pub(crate) fn step(&mut self, store: &JobStore, members: &[Member], cx: &mut impl Context) -> bool {
        let catalog = &store.topics.files;
        for (digest, error) in self.copies.damaged.drain(..) {
            self.log_lines.push(format!("cannot read the chunk {digest}: {error}; fetching another copy"));
            self.repair.missing.extend(catalog.index_of(digest).map(|index| (index, digest)));
        }
        self.copies.request_list(cx);
        self.step_writes(catalog, members, cx);
        if self.copies.is_listed {
            for digest in self.repair.step(catalog, &self.copies, cx.now()) {
                self.copies.obtain(digest, None, cx);
            }
        }
        let peers: Vec<Member> = members.iter().filter(|member| member.id != self.me).copied().collect();
        let requests = self.copies.next_requests(&peers, cx.now());
        self.messages.extend(requests.into_iter().map(|(to, digest)| (to, ChunkMessage::Fetch(digest.0))));
        let has_outcomes = !self.copies.outcomes.is_empty();
        self.deliver_outcomes();
        has_outcomes
    }

    /// Whether [`step`](Self::step) has nothing to do.
    pub(crate) fn is_idle(&self, store: &JobStore) -> bool {
        self.copies.is_idle() && self.writes.is_empty() && self.repair.is_idle(&store.topics.files)
    }

    fn deliver_outcomes(&mut self) {
        for (digest, outcome) in core::mem::take(&mut self.copies.outcomes) {
            self.repair.on_outcome(digest, &outcome);
            for waiter in self.waiters.remove(&digest).unwrap_or_default() {
                self.deliver(digest, waiter, &outcome);
            }
        }
    }

    fn deliver(&mut self, digest: Digest, waiter: Waiter, outcome: &Outcome) {
        let bytes = match outcome {
            Outcome::Stored(bytes) | Outcome::Refused(bytes, _) => Ok(bytes.clone()),
            Outcome::Lost => Err((410, format!("no node has an intact copy of the chunk {digest}"))),
            Outcome::Mismatch | Outcome::Unreachable => {
                Err((503, format!("no reachable node has the chunk {digest}")))
            }
        };
        match (waiter, bytes) {
            (Waiter::Read(caller), bytes) => self.replies.push((caller, bytes)),
            (Waiter::Fetch(node), Ok(bytes)) => self.send_chunk(node, digest, bytes),
            (Waiter::Fetch(node), Err(_)) => self.messages.push((node, ChunkMessage::Absent(digest.0))),
            (Waiter::Offer { node, round }, Ok(_)) => {
                let error = if let Outcome::Refused(_, why) = outcome { Some(why.clone()) } else { None };
                self.messages.push((node, ChunkMessage::Stored { round, error }));
            }
            (Waiter::Offer { round, .. }, Err(_)) => self.on_offer_failed(round, outcome),
        }
    }

    /// Deletes the chunks that the catalog does not list. Returns the message with which this node reports its chunks to the leader.
    pub(crate) fn tick(
        &mut self,
        store: &JobStore,
        is_leader: bool,
        clock: (WallTime, &ClockSteps),
        cx: &mut impl Context,
    ) -> Option<ChunkMessage> {
        // List the disk even if the catalog is empty, because garbage may remain from before a restart.
        if self.copies.directory.is_some() {
            self.copies.request_list(cx);
        }
        let missing = self.repair.missing.len();
        self.operations.extend(self.sweeper.tick(store, (&mut self.copies, missing), is_leader, clock, cx));
        (store.topics.files.chunk_count() > 0).then(|| ChunkMessage::Complete(self.repair.complete_index()))
    }

    /// Whether `node` has reported that it has every chunk that was added to the catalog at or before the log index `index`.
    pub(crate) fn has_copies(&self, node: u16, index: u64, store: &JobStore) -> bool {
        let complete = self.complete.get(&node).copied().unwrap_or_default();
        store.topics.files.chunks_after(complete).next().is_none_or(|(first, _)| first > index)
    }

    /// Forgets which chunks the unreachable nodes have, because such a node may return with an empty disk. Also drops the chunks that are
    /// queued for those nodes.
    pub(crate) fn forget_unreachable(&mut self, is_reachable: impl Fn(u16) -> bool) {
        self.complete.retain(|node, _| *node == self.me || is_reachable(*node));
        self.outgoing.retain(|node, _| is_reachable(*node));
    }

    pub(crate) fn metrics(&self, into: &mut Metrics) {
        for (name, help, count) in [
            ("scheduler_file_chunks", "chunks of job files on this node's disk", self.copies.present.len()),
            (
                "scheduler_file_chunks_missing",
                "chunks that this node has yet to copy",
                self.repair.missing.len(),
            ),
            (
                "scheduler_file_chunks_lost",
                "missing chunks that no other node has either",
                self.repair.lost.len(),
            ),
        ] {
            into.gauge(name, help, count as i64);
        }
    }
}
