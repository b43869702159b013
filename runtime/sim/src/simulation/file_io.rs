//! Requests for files. Each takes effect after its own random delay, and suffers the same faults of the disk as a log.

use super::Simulation;
use super::events::NodeEvent;
use crate::context::CoreReport;
use crate::disk::RETRY;
use crate::file_system::DiskState;
use core::time::Duration;
use machine::file_io::{FileAccess, FileRequest, PathChange};
use machine::{CoreId, NodeId, Service, Ticket, WallTime};
use std::path::Path;

/// The range of a request's duration, in nanoseconds.
const DURATION: (u64, u64) = (10_000, 1_000_000);
/// The period of the kernel's tick with the common setting of 250 Hz.
const FILE_TIME_MICROS: u64 = 4000;

impl<S: Service> Simulation<S> {
    /// Returns the contents of a file that the node's tasks can open, or `None` if there is no such file.
    #[must_use]
    pub fn read_file(&self, node: NodeId, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        self.node(node).files.read(path.as_ref()).ok()
    }

    /// Stores a file and its directories durably, for the node's tasks to open.
    ///
    /// # Panics
    /// If the path names a directory, or leads through a file.
    pub fn write_file(&mut self, node: NodeId, path: impl AsRef<Path>, bytes: impl AsRef<[u8]>) {
        let time = self.now_on(node).wall;
        self.node_mut(node)
            .files
            .install(path.as_ref(), bytes.as_ref(), time)
            .expect("cannot write the file");
    }

    pub(super) fn start_file_request(
        &mut self,
        node: NodeId,
        core: CoreId,
        ticket: Ticket,
        request: FileRequest,
    ) {
        let time = self.file_time(node);
        let number = self.node_mut(node).files.begin(core, ticket, request, time);
        let mut duration = Duration::from_nanos(self.rngs.disk.between(DURATION.0, DURATION.1));
        duration += self.draw_disk_delay(node);
        self.schedule_on(node, self.time + duration, NodeEvent::File(number));
    }

    pub(super) fn finish_file_request(&mut self, node: NodeId, number: u64) {
        if self.is_disk_hung(node) {
            return self.schedule_on(node, self.time + RETRY, NodeEvent::File(number));
        }
        let Some(pending) = self.node_mut(node).files.take(number) else { return };
        for bytes in written_parts(&pending.request) {
            self.trace.bytes(bytes);
        }
        let time = self.file_time(node);
        let disk = self.disk_state(node, pending.core, &pending.request);
        let files = &mut self.nodes[usize::from(node.0)].files;
        for (core, ticket, reply) in files.finish(pending, disk, time, &mut self.rngs.disk) {
            self.core_mut(node, core).context.reports.push_back(CoreReport::File(ticket, reply));
            self.wake_soon(node, core);
        }
    }

    /// Linux takes the times of files from a coarse clock, so two changes may have the same time.
    fn file_time(&self, node: NodeId) -> WallTime {
        let micros = self.now_on(node).wall.micros();
        WallTime::from_micros(micros - micros % FILE_TIME_MICROS)
    }

    /// Injects the faults that this request can suffer. An injected failure affects only this request, because a failed log would end an
    /// app before its task sees the error.
    fn disk_state(&mut self, node: NodeId, core: CoreId, request: &FileRequest) -> DiskState {
        let is_write = written_parts(request).iter().any(|part| !part.is_empty());
        let is_sync = matches!(request, FileRequest::Access(_, FileAccess::Sync { .. }));
        let needs_space = is_write || matches!(request, FileRequest::Access(_, FileAccess::Allocate(_)));
        if (is_sync || is_write)
            && (self.does_write_fail(node) || self.core_mut(node, core).context.log.failed)
        {
            self.note(None, if is_sync { "failed sync" } else { "failed write" }, u64::from(node.0), 0);
            DiskState::Failed
        } else if !needs_space {
            DiskState::Free(u64::MAX)
        } else if self.is_full(node) {
            DiskState::Full
        } else {
            DiskState::Free(self.setup.limits.disk_max - self.used_bytes(node))
        }
    }
}

fn written_parts(request: &FileRequest) -> Vec<&[u8]> {
    match request {
        FileRequest::Access(_, FileAccess::Write { bytes, .. }) => vec![bytes],
        FileRequest::Access(_, FileAccess::WriteParts { parts, .. }) => {
            parts.iter().map(|part| &part[..]).collect()
        }
        FileRequest::Access(_, FileAccess::Blocks { is_write: true, buffer, range, .. }) => {
            vec![&buffer.bytes()[range.clone()]]
        }
        FileRequest::Change(_, PathChange::Write(bytes)) => vec![bytes],
        _ => Vec::new(),
    }
}
