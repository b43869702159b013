//! This node's copies of *chunks*, the pieces in which the files of jobs are stored. A chunk is read from the runtime's blob store. If it
//! is missing or damaged there, it is fetched from another node, checked against its digest, and stored.
//!
//! A node receives only the chunks that it has requested, and it requests a few at a time. Chunks therefore do not pile up in memory if its
//! disk is slow.

use super::Member;
use crate::file_set::{CHUNK_BYTES_MAX, Digest};
use core::time::Duration;
use machine::{Blob, BlobError, BlobEvent, BlobRequest, BlockingWork, Context, Instant, Parcel, Ticket};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

/// The ticket of the blocking work that checks received chunks.
pub(crate) const CHECKS: Ticket = Ticket(u64::from_be_bytes(*b"chunks  "));

/// The maximum number of concurrent fetches. A fetch lasts from the request to another node until the chunk is fsynced.
pub(super) const FETCHES_MAX: usize = 4;

/// If the node from which a chunk was requested sends nothing for this long, the chunk is requested from another node.
const FETCH_TIMEOUT: Duration = Duration::from_secs(4);

/// This many bytes of the disk are reserved for the Raft log, but at most a tenth of the disk. A chunk is refused if less than that is
/// free. The log needs the reserve because even deleting files requires a log entry.
const RESERVE_BYTES: u64 = 1 << 30;

/// The result of [`Copies::obtain`].
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// The chunk is durable on this node.
    Stored(Blob),
    /// The chunk was received, but could not be stored. The string is the reason.
    Refused(Blob, String),
    /// The bytes that a client uploaded do not match the digest that the client gave for them.
    Mismatch,
    /// No reachable node has the chunk, but an unreachable node may have it.
    Unreachable,
    /// No node has the chunk.
    Lost,
}

#[derive(Debug)]
enum Stage {
    Loading,
    Queued,
    Fetching { from: u16, received: Vec<u8>, heard_at: Instant },
    Checking { bytes: Blob, is_from_client: bool },
    Storing(Blob),
}

#[derive(Debug)]
struct Task {
    stage: Stage,
    /// The node to ask first.
    source: Option<u16>,
    /// The nodes that were asked, and whether each has replied that it has no copy.
    asked: BTreeMap<u16, bool>,
}

/// The result of the checks that run on the thread pool before a chunk is stored.
#[derive(Debug)]
struct Check {
    is_intact: bool,
    has_room: bool,
}

#[derive(Debug)]
pub(super) struct Copies {
    pub(super) directory: Option<PathBuf>,
    /// The chunks on this node's disk. The set is incomplete until `is_listed` is set.
    pub(super) present: BTreeSet<Digest>,
    pub(super) is_listed: bool,
    has_requested_list: bool,
    tasks: BTreeMap<Digest, Task>,
    queue: VecDeque<Digest>,
    fetching: BTreeSet<Digest>,
    checks: BlockingWork<Digest, Check>,
    /// The chunks that were present but could not be read. The caller takes them.
    pub(super) damaged: Vec<(Digest, BlobError)>,
    /// The tasks that have ended. The caller takes them.
    pub(super) outcomes: Vec<(Digest, Outcome)>,
}

impl Copies {
    pub(super) fn new(directory: Option<PathBuf>) -> Self {
        Self {
            directory,
            present: BTreeSet::new(),
            is_listed: false,
            has_requested_list: false,
            tasks: BTreeMap::new(),
            queue: VecDeque::new(),
            fetching: BTreeSet::new(),
            checks: BlockingWork::new().ticket(CHECKS),
            damaged: Vec::new(),
            outcomes: Vec::new(),
        }
    }

    /// Requests the list of the chunks on the disk. Only the first call has an effect.
    pub(super) fn request_list(&mut self, cx: &mut impl Context) {
        if !core::mem::replace(&mut self.has_requested_list, true) {
            cx.blob_store(BlobRequest::List);
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(super) fn can_start_fetch(&self) -> bool {
        !self.queue.is_empty() && self.fetching.len() < FETCHES_MAX
    }

    pub(super) fn may_have(&self, digest: Digest) -> bool {
        !self.is_listed || self.present.contains(&digest)
    }

    pub(super) fn is_in_use(&self, digest: Digest) -> bool {
        self.tasks.contains_key(&digest)
    }

    /// Starts to read or fetch a chunk. Concurrent calls for one chunk share one outcome.
    pub(super) fn obtain(&mut self, digest: Digest, source: Option<u16>, cx: &mut impl Context) {
        if self.is_in_use(digest) {
            return;
        }
        self.tasks.insert(digest, Task { stage: Stage::Loading, source, asked: BTreeMap::new() });
        if self.may_have(digest) {
            cx.blob_store(BlobRequest::Load(digest.0));
        } else {
            self.enqueue(digest);
        }
    }

    fn enqueue(&mut self, digest: Digest) {
        self.set_stage(digest, Stage::Queued);
        self.fetching.remove(&digest);
        self.queue.push_back(digest);
    }

    fn set_stage(&mut self, digest: Digest, stage: Stage) {
        if let Some(task) = self.tasks.get_mut(&digest) {
            task.stage = stage;
        }
    }

    fn finish(&mut self, digest: Digest, outcome: Outcome) {
        self.tasks.remove(&digest);
        self.fetching.remove(&digest);
        self.outcomes.push((digest, outcome));
    }

    /// Supplies the bytes of a chunk that would otherwise be fetched. Returns whether they are used.
    pub(super) fn supply(&mut self, digest: Digest, bytes: &Blob, cx: &mut impl Context) -> bool {
        let is_needed = matches!(self.tasks.get(&digest), Some(Task { stage: Stage::Queued, .. }));
        if is_needed {
            self.queue.retain(|queued| *queued != digest);
            self.check(digest, bytes.clone(), true, cx);
        }
        is_needed
    }

    /// Chooses sources for the chunks that need one, and returns the requests to send.
    pub(super) fn next_requests(&mut self, peers: &[Member], now: Instant) -> Vec<(u16, Digest)> {
        let reachable = || peers.iter().filter(|peer| peer.is_reachable).map(|peer| peer.id);
        for digest in self.fetching.clone() {
            if let Some(Task { stage: Stage::Fetching { from, heard_at, .. }, .. }) = self.tasks.get(&digest)
                && (now.since(*heard_at) >= FETCH_TIMEOUT || reachable().all(|peer| peer != *from))
            {
                self.enqueue(digest);
            }
        }
        let mut requests = Vec::new();
        while self.fetching.len() < FETCHES_MAX
            && let Some(digest) = self.queue.pop_front()
            && let Some(task) = self.tasks.get_mut(&digest)
        {
            // Prefer the known source. For every other node, the node's ID selects a byte of the digest as its rank. This spreads the
            // requests evenly.
            let rank = |peer: &u16| (Some(*peer) != task.source, digest.0.0[usize::from(*peer) % 32]);
            if let Some(from) = reachable().filter(|peer| !task.asked.contains_key(peer)).min_by_key(rank) {
                task.asked.insert(from, false);
                task.stage = Stage::Fetching { from, received: Vec::new(), heard_at: now };
                self.fetching.insert(digest);
                requests.push((from, digest));
            } else {
                let mut remaining = peers.iter().filter(|peer| peer.is_reachable || !peer.is_leaving);
                let is_lost = remaining.all(|peer| task.asked.get(&peer.id) == Some(&true));
                self.finish(digest, if is_lost { Outcome::Lost } else { Outcome::Unreachable });
            }
        }
        requests
    }

    /// Handles the reply of a node that has no copy.
    pub(super) fn on_absent(&mut self, sender: u16, digest: Digest) {
        if let Some(task) = self.tasks.get_mut(&digest)
            && matches!(task.stage, Stage::Fetching { from, .. } if from == sender)
        {
            task.asked.insert(sender, true);
            self.enqueue(digest);
        }
    }

    /// Handles the part of a chunk that begins at `offset`.
    pub(super) fn on_part(
        &mut self,
        (sender, digest): (u16, Digest),
        (offset, is_last): (usize, bool),
        part: &[u8],
        cx: &mut impl Context,
    ) {
        // A node sends its chunks one after another, so our other requests to `sender` may be queued behind this chunk. Restart their
        // timeouts too.
        for waiting in &self.fetching {
            if let Some(Task { stage: Stage::Fetching { from, heard_at, .. }, .. }) =
                self.tasks.get_mut(waiting)
                && *from == sender
            {
                *heard_at = cx.now();
            }
        }
        if let Some(Task { stage: Stage::Fetching { from, received, .. }, .. }) = self.tasks.get_mut(&digest)
            && (*from, received.len()) == (sender, offset)
            && offset + part.len() <= CHUNK_BYTES_MAX
        {
            received.extend_from_slice(part);
            if is_last {
                let bytes = core::mem::take(received).into();
                self.check(digest, bytes, false, cx);
            }
        }
    }

    fn check(&mut self, digest: Digest, bytes: Blob, is_from_client: bool, cx: &mut impl Context) {
        self.set_stage(digest, Stage::Checking { bytes: bytes.clone(), is_from_client });
        let directory = self.directory.clone();
        let check = move || Check {
            is_intact: Digest::of(&bytes) == digest,
            has_room: directory.as_deref().is_none_or(has_room),
        };
        self.checks.run(digest, check, cx);
    }

    pub(super) fn on_work_done(&mut self, result: Parcel, cx: &mut impl Context) {
        let (digest, check) = self.checks.on_work_done(result);
        let Some(Task { stage: Stage::Checking { bytes, is_from_client }, .. }) = self.tasks.get(&digest)
        else {
            unreachable!("a task does not change while it is being checked");
        };
        let bytes = bytes.clone();
        match check {
            Err(_) => self.finish(digest, Outcome::Unreachable),
            Ok(Check { is_intact: false, .. }) if *is_from_client => self.finish(digest, Outcome::Mismatch),
            Ok(Check { is_intact: false, .. }) => self.enqueue(digest),
            Ok(Check { has_room: false, .. }) => {
                self.finish(digest, Outcome::Refused(bytes, "its disk is full".into()))
            }
            Ok(_) => {
                cx.blob_store(BlobRequest::Store(digest.0, bytes.clone()));
                self.set_stage(digest, Stage::Storing(bytes));
            }
        }
    }

    pub(super) fn on_blob_store(&mut self, event: BlobEvent) {
        match event {
            // If the directory cannot be listed, the module `repair` fetches all chunks again and reports its own errors.
            BlobEvent::Listed(keys) => {
                self.present = keys.into_iter().flatten().map(Digest).collect();
                self.is_listed = true;
            }
            BlobEvent::Loaded(key, Ok(bytes)) => self.finish(Digest(key), Outcome::Stored(bytes)),
            BlobEvent::Loaded(key, Err(error)) => {
                if self.present.remove(&Digest(key)) {
                    self.damaged.push((Digest(key), error));
                }
                self.enqueue(Digest(key));
            }
            BlobEvent::Stored(key, result) => {
                let Some(Task { stage: Stage::Storing(bytes), .. }) = self.tasks.remove(&Digest(key)) else {
                    unreachable!("a task does not change while it is being stored");
                };
                self.present.extend(result.is_ok().then_some(Digest(key)));
                let outcome = match result {
                    Ok(()) => Outcome::Stored(bytes),
                    Err(error) => Outcome::Refused(bytes, error.to_string()),
                };
                self.finish(Digest(key), outcome);
            }
        }
    }

    pub(super) fn remove(&mut self, digest: Digest, cx: &mut impl Context) {
        assert!(!self.is_in_use(digest), "a chunk that is in use must not be removed");
        self.present.remove(&digest);
        cx.blob_store(BlobRequest::Remove(digest.0));
    }
}

fn has_room(directory: &Path) -> bool {
    let Ok(disk) = rustix::fs::statvfs(directory) else { return true };
    disk.f_bavail >= (RESERVE_BYTES / disk.f_frsize.max(1)).min(disk.f_blocks / 10)
}
