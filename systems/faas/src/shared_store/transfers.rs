//! Uploads and downloads of large data. A transfer has only one chunk in flight at a time, so that other requests can run between its
//! chunks.

use super::script::{Operation, Reply};
use super::session::{Session, Ticket, Unavailable};
use crate::data::DataId;
use machine::Blob;
use std::collections::BTreeMap;

/// The size of every chunk except the last. It is part of the stored format.
const CHUNK_BYTES: usize = 1024 * 1024;

/// The outcome of a transfer.
#[derive(Clone, Debug)]
pub(crate) enum Transferred {
    Uploaded {
        is_new: bool,
    },
    /// The upload would exceed `data_bytes_max`.
    NoRoom,
    Downloaded(Blob),
    Missing,
    Failed(Unavailable),
}

#[derive(Debug)]
enum Progress {
    /// If `is_result` is set, the store does not apply its limits, because refusing the data would lose the result.
    Upload {
        bytes: Blob,
        is_result: bool,
    },
    Measure,
    Download {
        bytes: Vec<u8>,
        length: usize,
    },
}

#[derive(Debug)]
struct Transfer {
    id: DataId,
    progress: Progress,
    /// One ticket for each caller that waits for the outcome. Concurrent downloads of the same data share one transfer.
    tickets: Vec<Ticket>,
}

/// The transfers, by the ticket of their current request.
#[derive(Debug, Default)]
pub(super) struct Transfers(BTreeMap<Ticket, Transfer>);

impl Transfers {
    pub(super) fn upload(
        &mut self,
        id: DataId,
        bytes: Blob,
        is_result: bool,
        session: &mut Session,
    ) -> Ticket {
        let ticket = session.run(put_chunk(id, &bytes, is_result, 0));
        self.0.insert(
            ticket,
            Transfer { id, progress: Progress::Upload { bytes, is_result }, tickets: vec![ticket] },
        );
        ticket
    }

    pub(super) fn download(&mut self, id: DataId, session: &mut Session) -> Ticket {
        let is_same = |it: &&mut Transfer| it.id == id && !matches!(it.progress, Progress::Upload { .. });
        if let Some(transfer) = self.0.values_mut().find(is_same) {
            let ticket = session.new_ticket();
            transfer.tickets.push(ticket);
            return ticket;
        }
        let ticket = session.run(Operation::data_length(id));
        self.0.insert(ticket, Transfer { id, progress: Progress::Measure, tickets: vec![ticket] });
        ticket
    }

    pub(super) fn awaits(&self, ticket: Ticket) -> bool {
        self.0.contains_key(&ticket)
    }

    /// Continues a transfer. If it has ended, returns the outcome for each of its tickets.
    pub(super) fn on_answer(
        &mut self,
        ticket: Ticket,
        answer: Result<Reply, Unavailable>,
        session: &mut Session,
    ) -> Vec<(Ticket, Transferred)> {
        let Some(mut transfer) = self.0.remove(&ticket) else { return Vec::new() };
        match answer.map_err(Transferred::Failed).and_then(|reply| transfer.advance(reply, session)) {
            Ok(next) => {
                self.0.insert(next, transfer);
                Vec::new()
            }
            Err(outcome) => transfer.tickets.into_iter().map(|ticket| (ticket, outcome.clone())).collect(),
        }
    }
}

impl Transfer {
    /// Sends the next request, or returns the outcome as `Err` if no request is left.
    fn advance(&mut self, mut reply: Reply, session: &mut Session) -> Result<Ticket, Transferred> {
        let key = format!("chunks:{}", self.id);
        match &mut self.progress {
            Progress::Upload { bytes, is_result } => {
                if reply.text() != "ok" {
                    return Err(Transferred::NoRoom);
                }
                let stored = reply.number() as usize;
                if stored >= chunk_count(bytes) {
                    return Err(Transferred::Uploaded { is_new: reply.number() == 1 });
                }
                Ok(session.run(put_chunk(self.id, bytes, *is_result, stored)))
            }
            Progress::Measure => {
                let length = reply.optional_number().ok_or(Transferred::Missing)? as usize;
                self.progress = Progress::Download { bytes: Vec::new(), length };
                Ok(session.read(&key, 0))
            }
            Progress::Download { bytes, length } => {
                let chunk = reply.bytes();
                if chunk.len() != CHUNK_BYTES.min(*length - bytes.len()) {
                    return Err(Transferred::Missing);
                }
                bytes.extend_from_slice(&chunk);
                if bytes.len() == *length {
                    return Err(Transferred::Downloaded(core::mem::take(bytes).into()));
                }
                Ok(session.read(&key, bytes.len() / CHUNK_BYTES))
            }
        }
    }
}

impl Operation {
    /// The reply has the length of the data, if it is stored completely.
    pub(crate) fn data_length(id: DataId) -> Self {
        Self::new("data_length").text(id)
    }
}

/// Returns the number of chunks in which `bytes` is stored. Empty data is stored as one empty chunk.
fn chunk_count(bytes: &[u8]) -> usize {
    bytes.len().div_ceil(CHUNK_BYTES).max(1)
}

fn put_chunk(id: DataId, bytes: &[u8], is_result: bool, index: usize) -> Operation {
    let chunk = bytes.chunks(CHUNK_BYTES).nth(index).unwrap_or_default();
    let operation = Operation::new("put_chunk").text(id).flag(is_result);
    operation.text(bytes.len()).text(chunk_count(bytes)).text(index).bytes(chunk)
}
