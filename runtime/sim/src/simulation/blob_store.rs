//! The simulated blob store. It shares a disk with the log and runs each core's requests one at a time.

use super::Simulation;
use super::events::NodeEvent;
use crate::context::CoreReport;
use crate::disk::RETRY;
use core::time::Duration;
use machine::{Blob, BlobError, BlobEvent, BlobKey, BlobRequest, CoreId, Instant, NodeId, Service};
use std::collections::{BTreeMap, VecDeque};

/// Each request takes a random time from this range, in nanoseconds.
const REQUEST: (u64, u64) = (50_000, 5_000_000);

#[derive(Clone, Debug, Default)]
pub(super) struct BlobStore {
    stored: BTreeMap<BlobKey, Blob>,
    /// The blobs whose removal a power cut can undo. The real store syncs its directory only when it opens or stores a blob.
    removed: BTreeMap<BlobKey, Blob>,
    queues: BTreeMap<CoreId, Queue>,
}

#[derive(Clone, Debug, Default)]
struct Queue {
    requests: VecDeque<BlobRequest>,
    /// The time at which the last request completes.
    busy_until: Instant,
    /// A core opens the store for its first request.
    is_open: bool,
}

impl BlobStore {
    pub(super) fn used_bytes(&self) -> u64 {
        self.stored.values().map(|blob| blob.len() as u64).sum()
    }

    /// Both storing and loading copy the bytes. Otherwise the service could observe that its blob is shared with the store, which never
    /// happens with a real disk.
    fn execute(&mut self, request: BlobRequest) -> Option<BlobEvent> {
        match request {
            BlobRequest::Store(key, blob) => {
                self.stored.insert(key, Blob::from(blob.to_vec()));
                self.removed.clear();
                Some(BlobEvent::Stored(key, Ok(())))
            }
            BlobRequest::Load(key) => {
                let copy = self.stored.get(&key).map(|blob| Blob::from(blob.to_vec()));
                Some(BlobEvent::Loaded(key, copy.ok_or(BlobError::Missing)))
            }
            BlobRequest::Remove(key) => {
                self.removed.extend(self.stored.remove_entry(&key));
                None
            }
            BlobRequest::List => Some(BlobEvent::Listed(Ok(self.stored.keys().copied().collect()))),
        }
    }
}

impl<S: Service> Simulation<S> {
    /// Returns the blobs on a node's disk, so that a test can inspect or remove them.
    pub fn stored_blobs(&mut self, node: NodeId) -> &mut BTreeMap<BlobKey, Blob> {
        &mut self.node_mut(node).blobs.stored
    }

    pub(super) fn request_blob(&mut self, node: NodeId, core: CoreId, request: BlobRequest) {
        let duration = Duration::from_nanos(self.rngs.disk.between(REQUEST.0, REQUEST.1));
        let now = self.time;
        let queue = self.node_mut(node).blobs.queues.entry(core).or_default();
        let at = queue.busy_until.max(now) + duration;
        queue.busy_until = at;
        queue.requests.push_back(request);
        self.schedule_on(node, at, NodeEvent::BlobStore(core));
    }

    pub(super) fn carry_out_blob_request(&mut self, node: NodeId, core: CoreId) {
        if self.is_disk_hung(node) {
            return self.schedule_on(node, self.time + RETRY, NodeEvent::BlobStore(core));
        }
        let blobs = &mut self.node_mut(node).blobs;
        let queue = blobs.queues.entry(core).or_default();
        let request = queue.requests.pop_front().expect("each event has a request");
        if !core::mem::replace(&mut queue.is_open, true) {
            blobs.removed.clear();
        }
        if let Some(event) = self.execute_blob_request(node, core, request) {
            self.core_mut(node, core).context.reports.push_back(CoreReport::BlobStore(event));
            self.wake_soon(node, core);
        }
    }

    /// Applies the end of a process. A graceful exit waits for all requests. In a crash, only the running ones may take effect.
    pub(super) fn interrupt_blob_store(&mut self, node: NodeId, is_power_cut: bool) {
        for (core, queue) in core::mem::take(&mut self.node_mut(node).blobs.queues) {
            let is_graceful = !is_power_cut && self.drained(node) && !self.node(node).is_disk_hung;
            let count = if is_graceful { queue.requests.len() } else { self.rngs.disk.below(2) as usize };
            for request in queue.requests.into_iter().take(count) {
                self.execute_blob_request(node, core, request);
            }
        }
        if is_power_cut {
            let (blobs, rng) = (&mut self.nodes[usize::from(node.0)].blobs, &mut self.rngs.disk);
            blobs
                .stored
                .extend(core::mem::take(&mut blobs.removed).into_iter().filter(|_| rng.below(2) == 0));
        }
    }

    fn execute_blob_request(
        &mut self,
        node: NodeId,
        core: CoreId,
        request: BlobRequest,
    ) -> Option<BlobEvent> {
        match request {
            BlobRequest::Store(key, blob) if !self.can_store(node, core, &blob) => {
                Some(BlobEvent::Stored(key, Err(BlobError::Io("the disk is full or has failed".into()))))
            }
            request => self.node_mut(node).blobs.execute(request),
        }
    }

    fn can_store(&mut self, node: NodeId, core: CoreId, blob: &Blob) -> bool {
        !self.is_full(node)
            && !self.core_mut(node, core).context.log.failed
            && self.used_bytes(node) + blob.len() as u64 <= self.setup.limits.disk_max
    }
}
