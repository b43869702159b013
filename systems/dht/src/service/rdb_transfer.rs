//! Joins the parts of an export into one RDB file for a client.
//!
//! The length of the file is not known in advance, so it has the form of Redis's diskless replication: `$EOF:`, a random mark and CRLF,
//! then the file, and then the mark again.

use crate::execution::outbox::Remaining;
use crate::message::{DhtContext, ExportRequest, Message};
use dht_data::keyspace::export::{Chunk, ExportId};
use dht_data::rdb::write::file::FileWriter;
use machine::CoreId;
use std::collections::VecDeque;

pub(super) const TOO_MANY: &str = "too many clients are reading an RDB file, try again later";
pub(super) const OVERFLOWED: &str = "keys changed faster than it read them, and its backlog exceeded the hard `replica` limit of client-output-buffer-limit";

#[derive(Debug)]
pub(super) struct RdbTransfer {
    pub(super) id: ExportId,
    end_mark: String,
    file: FileWriter,
    /// The cores that still have keys to export. The next part is requested from the first core in the queue.
    cores: VecDeque<CoreId>,
}

impl RdbTransfer {
    pub(super) fn new(id: ExportId, cx: &impl DhtContext) -> Self {
        let mut random = cx.seed().stream(&format!("export {}", id.number));
        let end_mark = (0..40).map(|_| char::from(b'a' + random.below(26) as u8)).collect();
        Self { id, end_mark, file: FileWriter::default(), cores: VecDeque::new() }
    }

    /// Returns the bytes that precede the keys of `holders`.
    pub(super) fn begin(
        &mut self,
        version: u16,
        libraries: &[u8],
        holders: VecDeque<CoreId>,
        cx: &impl DhtContext,
    ) -> Vec<Vec<u8>> {
        self.cores = holders;
        let header = self.file.begin(version, libraries, cx.wall_time());
        self.with_end(vec![format!("$EOF:{}\r\n", self.end_mark).into_bytes(), header])
    }

    /// Returns the bytes for a core's part.
    pub(super) fn add(&mut self, chunks: Vec<Chunk>, remaining: Remaining) -> Vec<Vec<u8>> {
        remaining.advance(&mut self.cores);
        let parts =
            chunks.into_iter().flat_map(|Chunk { database, bytes }| [self.file.add(database, &bytes), bytes]);
        let parts = parts.collect();
        self.with_end(parts)
    }

    fn with_end(&self, mut parts: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        if self.is_complete() {
            parts.extend([self.file.end(), self.end_mark.clone().into_bytes()]);
        }
        parts
    }

    pub(super) fn is_complete(&self) -> bool {
        self.cores.is_empty()
    }

    /// Asks for the next part. The file must have begun, and must not be complete.
    pub(super) fn pull(&self, cx: &mut impl DhtContext) {
        cx.send_to_core(
            self.cores[0],
            Message::Export { number: self.id.number, request: ExportRequest::Pull },
        );
    }
}

/// Frees the copies of an export. If this request reaches the cores before the export has begun there, it must be repeated.
pub(super) fn end_export(id: ExportId, cx: &mut impl DhtContext) {
    cx.send_to_all_cores(Message::Export { number: id.number, request: ExportRequest::End });
}
