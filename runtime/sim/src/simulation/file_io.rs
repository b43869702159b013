//! Requests for files. Each takes effect after its own random delay, and suffers the same faults of the disk as a log.

use super::Simulation;
use super::events::NodeEvent;
use crate::context::CoreReport;
use core::time::Duration;
use machine::errno::{EIO, ENOSPC};
use machine::file_io::{FileAccess, FileRequest, PathChange};
use machine::{CoreId, NodeId, Service, Ticket};
use std::io;
use std::path::Path;

/// The range of a request's duration, in nanoseconds.
const DURATION: (u64, u64) = (10_000, 1_000_000);
/// The interval between retries on a hung disk.
const RETRY: Duration = Duration::from_millis(100);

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
        if let FileRequest::Close(id) = request {
            self.node_mut(node).files.unlock(core, id);
        }
        let mut duration = Duration::from_nanos(self.rngs.disk.between(DURATION.0, DURATION.1));
        duration += self.draw_disk_delay(node);
        self.schedule_on(node, self.time + duration, NodeEvent::File(core, ticket, Box::new(request)));
    }

    pub(super) fn finish_file_request(
        &mut self,
        node: NodeId,
        core: CoreId,
        ticket: Ticket,
        request: FileRequest,
    ) {
        if self.node(node).is_disk_hung {
            return self.schedule_on(
                node,
                self.time + RETRY,
                NodeEvent::File(core, ticket, Box::new(request)),
            );
        }
        for bytes in written_parts(&request) {
            self.trace.bytes(bytes);
        }
        let time = self.now_on(node).wall;
        let health = self.check_disk(node, core, &request);
        let files = &mut self.nodes[usize::from(node.0)].files;
        let reply = match health {
            Ok(()) => files.execute(core, request, time, &mut self.rngs.disk),
            Err(error) => files.fail(core, &request, time, &mut self.rngs.disk).and(Err(error)),
        };
        self.core_mut(node, core).context.reports.push_back(CoreReport::File(ticket, reply));
        self.wake_soon(node, core);
    }

    /// A failed disk refuses writes and syncs, and a full disk refuses writes that need new space. An injected failure affects only this request,
    /// because a failed log would end an app before its task sees the error.
    fn check_disk(&mut self, node: NodeId, core: CoreId, request: &FileRequest) -> io::Result<()> {
        if let FileRequest::Access(id, FileAccess::Allocate(length)) = *request {
            let added = length.saturating_sub(self.node(node).files.reserved_bytes(core, id));
            let fits = self.used_bytes(node) + added <= self.setup.limits.disk_max && !self.is_full(node);
            return if fits || added == 0 { Ok(()) } else { Err(ENOSPC.into()) };
        }
        let length: usize = written_parts(request).iter().map(|part| part.len()).sum();
        if length == 0 && !matches!(request, FileRequest::Access(_, FileAccess::Sync { .. })) {
            return Ok(());
        }
        if self.inject_fault(self.setup.faults.disk_fails, "fault: disk failed")
            || self.core_mut(node, core).context.log.failed
        {
            Err(EIO.into())
        } else if length > 0
            && self.is_full(node)
            && !self.node(node).files.is_reserved(core, request, length)
        {
            Err(ENOSPC.into())
        } else {
            Ok(())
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
