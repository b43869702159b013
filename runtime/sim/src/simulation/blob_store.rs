//! The simulated blob store. It shares a disk with the log and runs a node's requests one at a time. Pending requests
//! are lost when the process ends.

use super::Simulation;
use super::events::NodeEvent;
use crate::context::CoreReport;
use core::time::Duration;
use machine::{Blob, BlobError, BlobEvent, BlobKey, BlobRequest, CoreId, NodeId, Service};
use std::collections::BTreeMap;

/// Each request takes a random time from this range, in nanoseconds.
const REQUEST: (u64, u64) = (50_000, 5_000_000);

impl<S: Service> Simulation<S> {
    /// Returns the blobs on a node's disk, so that a test can inspect or remove them.
    pub fn stored_blobs(&mut self, node: NodeId) -> &mut BTreeMap<BlobKey, Blob> {
        &mut self.node_mut(node).blobs
    }

    pub(super) fn request_blob(&mut self, node: NodeId, core: CoreId, request: BlobRequest) {
        let duration = Duration::from_nanos(self.rngs.disk.between(REQUEST.0, REQUEST.1));
        let at = self.node(node).blobs_busy_until.max(self.time) + duration;
        self.node_mut(node).blobs_busy_until = at;
        self.schedule_on(node, at, NodeEvent::BlobStore(core, request));
    }

    pub(super) fn carry_out_blob_request(&mut self, node: NodeId, core: CoreId, request: BlobRequest) {
        let is_writable = !self.is_full(node) && !self.core_mut(node, core).context.log.failed;
        let blobs = self.stored_blobs(node);
        let event = match request {
            BlobRequest::Store(key, blob) if is_writable => {
                // Both storing and loading copy the bytes. Otherwise the service could observe that its blob is shared
                // with the store, which never happens with a real disk.
                blobs.insert(key, Blob::from(blob.to_vec()));
                BlobEvent::Stored(key, Ok(()))
            }
            BlobRequest::Store(key, _) => {
                BlobEvent::Stored(key, Err(BlobError::Io("the disk is full or has failed".into())))
            }
            BlobRequest::Load(key) => BlobEvent::Loaded(
                key,
                blobs.get(&key).map(|blob| Blob::from(blob.to_vec())).ok_or(BlobError::Missing),
            ),
            BlobRequest::Remove(key) => return drop(blobs.remove(&key)),
            BlobRequest::List => BlobEvent::Listed(Ok(blobs.keys().copied().collect())),
        };
        self.core_mut(node, core).context.reports.push_back(CoreReport::BlobStore(event));
        self.wake_soon(node, core);
    }
}
