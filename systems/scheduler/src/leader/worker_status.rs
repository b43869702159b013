//! The last heartbeat that the leader has received from a worker.

use crate::lease::STOP_AFTER;
use crate::message::Heartbeat;
use machine::Instant;

/// The leader's view of a worker.
#[derive(Clone, Debug)]
pub(super) struct WorkerStatus {
    pub(super) heartbeat_at: Instant,
    pub(super) heartbeat: Heartbeat,
    /// Whether the worker's death has been logged.
    pub(super) is_reported_dead: bool,
}

impl WorkerStatus {
    /// Creates the status of a worker whose heartbeat has just arrived.
    pub(super) fn new(now: Instant, heartbeat: Heartbeat) -> Self {
        Self { heartbeat_at: now, heartbeat, is_reported_dead: false }
    }

    /// Whether the worker may be given a job. Its last heartbeat must be recent and must report some CPU capacity. The age limit is long
    /// enough for idle workers, which send heartbeats less often. A worker whose disk is full reports no capacity.
    pub(super) fn is_available(&self, now: Instant) -> bool {
        let is_live = now.since(self.heartbeat_at) < STOP_AFTER;
        is_live && self.heartbeat.resources.cpu_milli > 0
    }
}
