//! Writes the cores' logs to the simulated disk. One such write is called a commit, and each core runs one commit at a time. When a commit
//! ends, all records that were appended before the commit began are durable. If the disk is full, the service receives one `DiskFull` event
//! and the commit is retried. If the disk fails, the service receives one `DiskFailed` event, and nothing more is stored until the node
//! restarts. Snapshots are written beside the commits, and are aborted if the disk is full.

use super::Simulation;
use super::blob_store::BlobStore;
use super::events::NodeEvent;
use crate::context::CoreReport;
use crate::disk::{Log, RETRY};
use crate::faults::Kind;
use crate::file_system::FileSystem;
use crate::trace::NoteKind;
use core::ops::RangeInclusive;
use core::time::Duration;
use machine::{CoreId, NodeId, Service, StorageEvent};

/// The range of a commit's duration, in nanoseconds.
const COMMIT: (u64, u64) = (80_000, 2_000_000);

/// The contents of a node's disk, as [`Simulation::copy_disk`] returns them.
#[derive(Clone, Debug)]
pub struct DiskImage {
    kept: Vec<Log>,
    earlier_logs: Vec<Log>,
    blobs: BlobStore,
    files: FileSystem,
}

impl<S: Service> Simulation<S> {
    pub(super) fn begin_log_writes(&mut self, node: NodeId, core: CoreId) {
        self.measure_space(node, core);
        if self.log_mut(node, core).wants_commit() {
            self.commit_begins(node, core);
        }
        if self.log_mut(node, core).wants_snapshot_write() {
            self.snapshot_write_begins(node, core);
        }
    }

    fn commit_begins(&mut self, node: NodeId, core: CoreId) {
        if self.does_write_fail(node) {
            self.submit_what_fits(node, core);
            return self.fail_disk_of(node, core);
        }
        if self.is_full(node) {
            self.submit_what_fits(node, core);
            if self.log_mut(node, core).full() {
                self.report_storage_event(node, core, StorageEvent::DiskFull);
            }
            self.abort_snapshots(node, core);
            return self.schedule_on(node, self.time + RETRY, NodeEvent::Retry(core));
        }
        let lying = self.inject(self.setup.lies.unsynced, "lie: unsynced");
        self.log_mut(node, core).begin(lying);
        self.schedule_write(node, NodeEvent::Commit(core));
    }

    fn submit_what_fits(&mut self, node: NodeId, core: CoreId) {
        let excess_bytes = self.used_bytes(node).saturating_sub(self.setup.limits.disk_max);
        self.log_mut(node, core).submit(excess_bytes);
    }

    fn snapshot_write_begins(&mut self, node: NodeId, core: CoreId) {
        if self.does_write_fail(node) {
            self.fail_disk_of(node, core);
        } else if self.is_full(node) {
            self.abort_snapshots(node, core);
        } else {
            self.log_mut(node, core).begin_snapshot_write();
            self.schedule_write(node, NodeEvent::SnapshotWrite(core));
        }
    }

    fn abort_snapshots(&mut self, node: NodeId, core: CoreId) {
        for _ in 0..self.log_mut(node, core).give_up_snapshots() {
            self.report_storage_event(node, core, StorageEvent::SnapshotAborted);
        }
    }

    fn schedule_write(&mut self, node: NodeId, end: NodeEvent) {
        let mut duration = Duration::from_nanos(self.rngs.disk.between(COMMIT.0, COMMIT.1));
        duration += self.draw_disk_delay(node);
        self.schedule_on(node, self.time + duration, end);
    }

    fn log_mut(&mut self, node: NodeId, core: CoreId) -> &mut Log {
        &mut self.core_mut(node, core).context.log
    }

    /// Applies the end of a process to all data but its running logs. A power cut also affects the unsynced data of an earlier process.
    pub(super) fn interrupt_disk(&mut self, node: NodeId, is_power_cut: bool) {
        self.interrupt_blob_store(node, is_power_cut);
        let (found, rng) = (&mut self.nodes[usize::from(node.0)], &mut self.rngs.disk);
        let before = (is_power_cut && self.trace.takes_notes()).then(|| found.files.clone());
        found.files.end_process(is_power_cut, rng);
        if is_power_cut {
            found.kept.iter_mut().for_each(|log| log.cut_power_after_exit(rng));
        }
        for loss in before.map(|before| found.files.losses_since(&before)).unwrap_or_default() {
            self.explain(Some(node), NoteKind::Loss, || loss);
        }
    }

    pub(super) fn does_write_fail(&mut self, node: NodeId) -> bool {
        self.inject_on(Some(node), Kind::DiskError, self.setup.faults.disk_fails)
            || self.node(node).do_writes_fail
    }

    pub(super) fn is_disk_hung(&self, node: NodeId) -> bool {
        self.node(node).is_disk_hung || (self.node(node).hung_until > self.time && !self.faults_stopped)
    }

    /// Returns the time by which a slow disk delays its next operation.
    pub(super) fn draw_disk_delay(&mut self, node: NodeId) -> Duration {
        let (mut delay, longest) = self.node(node).disk_delay;
        if delay < longest {
            delay += self.random_duration(longest - delay);
        }
        delay
            + self.inject_delay(
                Some(node),
                Kind::SlowDisk,
                self.setup.faults.slow_disk,
                self.setup.faults.slow_disk_max,
            )
    }

    pub(super) fn is_full(&mut self, node: NodeId) -> bool {
        // A disk that could fill up again while it is full would stay full under a steady load.
        let is_full = self.setup.checks.varies_order && self.node(node).full_until > self.time;
        let rate = if is_full { 0 } else { self.setup.faults.full };
        let duration = self.inject_delay(Some(node), Kind::DiskFull, rate, self.setup.faults.full_max);
        if !duration.is_zero() {
            self.node_mut(node).full_until = self.time + duration;
        }
        let found = self.node(node);
        let is_injected = found.full_until > self.time && !self.faults_stopped;
        found.disk_full || is_injected || self.used_bytes(node) > self.setup.limits.disk_max
    }

    pub(super) fn used_bytes(&self, node: NodeId) -> u64 {
        let found = self.node(node);
        let logs = found.cores.iter().map(|core| core.context.log.bytes());
        logs.sum::<u64>() + found.blobs.used_bytes() + found.files.used_bytes(self.setup.limits.disk_max)
    }

    /// Decides whether a core's log needs a snapshot. The cores that write logs have equal shares of the free space.
    fn measure_space(&mut self, node: NodeId, core: CoreId) {
        if !self.setup.lies.never_requests_snapshots {
            let writers = self.node(node).cores.iter().filter(|core| core.shard.appends_records()).count();
            let free = self.setup.limits.disk_max.saturating_sub(self.used_bytes(node));
            self.core_mut(node, core).context.log.measured(free / writers.max(1) as u64);
        }
    }

    pub(super) fn commit_ends(&mut self, node: NodeId, core: CoreId) {
        if self.is_disk_hung(node) {
            return self.schedule_on(node, self.time + RETRY, NodeEvent::Commit(core));
        }
        let event = self.log_mut(node, core).end();
        self.log_write_ends(node, core, event);
    }

    pub(super) fn snapshot_write_ends(&mut self, node: NodeId, core: CoreId) {
        if self.is_disk_hung(node) {
            return self.schedule_on(node, self.time + RETRY, NodeEvent::SnapshotWrite(core));
        }
        // On a failed disk, the end of the process decides whether the write has taken effect.
        if !self.log_mut(node, core).failed {
            let event = self.log_mut(node, core).end_snapshot_write();
            self.log_write_ends(node, core, event);
        }
    }

    fn log_write_ends(&mut self, node: NodeId, core: CoreId, event: Option<StorageEvent>) {
        if let Some(event) = event {
            self.report_storage_event(node, core, event);
        }
        self.begin_log_writes(node, core);
    }

    fn report_storage_event(&mut self, node: NodeId, core: CoreId, event: StorageEvent) {
        self.core_mut(node, core).context.reports.push_back(CoreReport::Stored(event));
        self.wake_soon(node, core);
    }

    fn fail_disk_of(&mut self, node: NodeId, core: CoreId) {
        let log = &mut self.core_mut(node, core).context.log;
        if !core::mem::replace(&mut log.failed, true) {
            self.report_storage_event(node, core, StorageEvent::DiskFailed);
        }
    }

    /// Sets the capacity of every node's disk, in bytes. Records, files, blobs and snapshots take up space, including unfinished snapshots. The
    /// logs of an earlier [number of cores](Self::set_cores) do not. `Context::is_snapshot_needed` returns `true` when space gets short.
    pub fn set_disk_size(&mut self, bytes: u64) {
        self.note(None, "disk size", 0, bytes);
        self.setup.limits.disk_max = bytes;
    }

    /// Sets [`BrokenGuarantees::never_requests_snapshots`](crate::BrokenGuarantees::never_requests_snapshots) from now on.
    pub fn never_request_snapshots(&mut self) {
        self.setup.lies.never_requests_snapshots = true;
    }

    /// Makes the node's disk full.
    pub fn fill_disk(&mut self, node: NodeId) {
        self.note(None, "disk filled", u64::from(node.0), 0);
        self.node_mut(node).disk_full = true;
    }

    /// Makes space available on the node's disk again.
    pub fn free_disk(&mut self, node: NodeId) {
        self.note(None, "disk freed", u64::from(node.0), 0);
        self.node_mut(node).disk_full = false;
        self.node_mut(node).full_until = self.time;
    }

    /// Adds `delay` to every write of the node's logs and snapshots that begins from now on. A delay of zero restores the normal speed.
    pub fn set_disk_delay(&mut self, node: NodeId, delay: Duration) {
        self.set_disk_delay_range(node, delay..=delay);
    }

    /// Like [`set_disk_delay`](Self::set_disk_delay), but draws each delay at random from `delays`, as on a throttled volume.
    ///
    /// # Panics
    /// If the range is empty.
    pub fn set_disk_delay_range(&mut self, node: NodeId, delays: RangeInclusive<Duration>) {
        assert!(!delays.is_empty(), "the range of delays is empty");
        self.note(None, "disk delay", u64::from(node.0), machine::time::nanos(*delays.end()));
        self.node_mut(node).disk_delay = delays.into_inner();
    }

    /// Sets whether the node's disk hangs, like a detached volume. A hung disk completes no request and reports no error, even after the
    /// node has restarted.
    pub fn set_disk_hung(&mut self, node: NodeId, is_hung: bool) {
        self.note(None, if is_hung { "disk hung" } else { "disk resumed" }, u64::from(node.0), 0);
        self.node_mut(node).is_disk_hung = is_hung;
        self.disturbed_until = self.disturbed_until.max(self.time);
    }

    /// Returns a copy of the disk of a node that is down.
    ///
    /// # Panics
    /// If the node is running.
    #[must_use]
    pub fn copy_disk(&self, node: NodeId) -> DiskImage {
        let found = self.node(node);
        assert!(!found.alive, "the disk of a running node cannot be copied");
        DiskImage {
            kept: found.kept.clone(),
            earlier_logs: found.earlier_logs.clone(),
            blobs: found.blobs.clone(),
            files: found.files.clone(),
        }
    }

    /// Replaces the disk of a node that is down with a copy of its own disk or of another node's disk.
    ///
    /// # Panics
    /// If the node is running.
    pub fn restore_disk(&mut self, node: NodeId, image: DiskImage) {
        assert!(!self.node(node).alive, "the disk of a running node cannot be replaced");
        self.note(None, "disk restored", u64::from(node.0), 0);
        let found = self.node_mut(node);
        found.children_spawned.resize(image.kept.len(), 0);
        (found.kept, found.earlier_logs, found.blobs) = (image.kept, image.earlier_logs, image.blobs);
        found.files = image.files;
    }

    /// Like [`fail_disk`](Self::fail_disk), but the service learns of the failure only when it writes.
    pub fn fail_writes(&mut self, node: NodeId) {
        self.note(None, "disk failed", u64::from(node.0), 0);
        self.node_mut(node).do_writes_fail = true;
    }

    /// Makes the node's disk fail. Nothing more is stored until the node restarts.
    pub fn fail_disk(&mut self, node: NodeId) {
        self.note(None, "disk failed", u64::from(node.0), 0);
        for core in self.core_ids(node) {
            self.fail_disk_of(node, core);
        }
    }
}
