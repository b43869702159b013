//! The encoding in which replies travel to the client's core. Each entry consists of a fixed header, followed by the bytes for the client.

use dht_data::commands::request::field;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::Error;
use dht_data::protocol::reply::{Reply, ReplyFormat, ReplyTo};
use machine::{ConnId, Ticket};

const HEADER: usize = 31;

/// The kind of an entry, which determines how the client's core handles it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The reply to one request. The header's `ticket` identifies the place that was reserved in the client's reply queue.
    Reply,
    /// The start of the reply to an EXEC that contains commands about the connection or the server. It needs no ticket, because none of the
    /// client's later requests is read until the EXEC has ended.
    BeginExec,
    /// The client's core executes the EXEC's next connection or server command, and then continues the reply with these bytes.
    ContinueExec,
    /// The client's transaction or run has been executed, so the client's core may read the next request, which can no longer overtake
    /// it. The entry has no bytes.
    Unblock,
    /// The reply to a blocking command. It needs no ticket, because none of the client's later requests is executed while the command
    /// blocks.
    EndWait,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) to: ReplyTo,
    pub(crate) kind: Kind,
    /// The reply acknowledges a write, so it is replaced by an error if the log fails before the write is durable.
    pub(crate) is_write: bool,
}

/// A decoded entry, whose bytes are between the positions `start` and `end` of its buffer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) header: Header,
    pub(crate) start: Mark,
    pub(crate) end: Mark,
}

/// Begins an entry. The caller must append the entry's bytes, and then call [`finish`] with the returned mark.
#[inline]
pub(super) fn begin(header: Header, into: &mut Buffer) -> Mark {
    let mut bytes = [0; HEADER];
    bytes[0..8].copy_from_slice(&header.to.conn.to_bits().to_le_bytes());
    bytes[8..16].copy_from_slice(&header.to.ticket.0.to_le_bytes());
    bytes[16..19].copy_from_slice(&[header.to.format as u8, header.kind as u8, header.is_write.into()]);
    into.bytes.extend_from_slice(&bytes);
    into.end()
}

#[inline]
pub(super) fn finish(start: Mark, into: &mut Buffer) {
    let end = into.end();
    let lengths = &mut into.bytes[start.bytes - 12..start.bytes];
    lengths[..8].copy_from_slice(&((end.bytes - start.bytes) as u64).to_le_bytes());
    lengths[8..].copy_from_slice(&((end.blobs - start.blobs) as u32).to_le_bytes());
}

/// Appends an entry. The closure `write` supplies its contents.
#[inline]
pub(super) fn write<R>(header: Header, into: &mut Buffer, write: impl FnOnce(&mut Buffer) -> R) -> R {
    let start = begin(header, into);
    let result = write(into);
    finish(start, into);
    result
}

pub(super) fn write_error(header: Header, into: &mut Buffer, error: Error) {
    let _ = write(header, into, |into| Reply::write(into, header.to.format, |_| Err(error)));
}

#[inline]
pub(crate) fn entries(buffer: &Buffer) -> impl Iterator<Item = Entry> {
    let mut position = Mark::default();
    core::iter::from_fn(move || {
        let bytes: &[u8; HEADER] = buffer.bytes[position.bytes..].first_chunk()?;
        let to = ReplyTo {
            conn: ConnId::from_bits(u64::from_le_bytes(field(bytes, 0))),
            ticket: Ticket(u64::from_le_bytes(field(bytes, 8))),
            format: ReplyFormat::from_byte(bytes[16]),
        };
        let kind = [Kind::Reply, Kind::BeginExec, Kind::ContinueExec, Kind::Unblock, Kind::EndWait]
            [usize::from(bytes[17])];
        let start = Mark { bytes: position.bytes + HEADER, ..position };
        position = Mark {
            bytes: start.bytes + u64::from_le_bytes(field(bytes, 19)) as usize,
            blobs: start.blobs + u32::from_le_bytes(field(bytes, 27)) as usize,
        };
        Some(Entry { header: Header { to, kind, is_write: bytes[18] != 0 }, start, end: position })
    })
}
