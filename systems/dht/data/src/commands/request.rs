//! A request whose command has been found in the command table. This file also defines how a request is encoded when it is sent to another
//! core or queued in a transaction.
//!
//! The encoding never leaves the process. It is a fixed header followed by the words, each with a 32-bit length. If the last word is long,
//! that word is attached to the buffer as a blob instead of being copied.

use crate::commands::args::Args;
use crate::commands::row::Command;
use crate::commands::table::COMMANDS;
use crate::config::Limits;
use crate::protocol::buffer::{Buffer, Mark};
use crate::protocol::reply::{ReplyFormat, ReplyTo};
use core::ops::Range;
use machine::{Blob, ConnId, Piece, Ticket};
use state::Slot;
use state::table::EntryLocation;

#[derive(Clone, Copy, Debug)]
pub struct Request<'r> {
    pub command: &'static Command,
    pub words: &'r [&'r [u8]],
    /// The last word as a blob, if it is long. The word is in `words` too.
    pub blob: Option<&'r Blob>,
    pub database: u8,
    /// The slot of the request's first key.
    pub slot: Slot,
    /// The destination of the reply. Its ticket, which identifies a place in the connection's reply queue, is valid only after that place
    /// has been reserved.
    pub reply_to: ReplyTo,
    pub tracking: RequestTracking,
}

/// The effect of CLIENT TRACKING on a request. The default is no effect.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestTracking {
    /// The number of the client's core.
    pub home: u16,
    pub tracks_reads: bool,
    /// The client gets no invalidations for its own changes.
    pub is_no_loop: bool,
}

impl RequestTracking {
    #[inline]
    pub fn has_effect(self) -> bool {
        self.tracks_reads | self.is_no_loop
    }
}

const HEADER: usize = 32;

impl<'r> Request<'r> {
    /// Returns a request without keys that the server sends to itself.
    pub fn internal(command: &'static Command, words: &'r [&'r [u8]], reply_to: ReplyTo) -> Self {
        Self {
            command,
            words,
            blob: None,
            database: 0,
            slot: Slot::default(),
            reply_to,
            tracking: RequestTracking::default(),
        }
    }

    #[inline]
    pub fn args(&self, limits: &'r Limits, first_key: Option<EntryLocation>) -> Args<'r> {
        Args { words: self.command.own_words(self.words), blob: self.blob, first_key, limits }
    }

    /// The total length of all words, in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.words.iter().map(|word| word.len()).sum()
    }

    /// The number of bytes that [`encode`](Self::encode) copies.
    pub fn encoded_bytes(&self) -> usize {
        let copied = &self.words[..self.words.len() - usize::from(self.blob.is_some())];
        HEADER + copied.iter().map(|word| size_of::<u32>() + word.len()).sum::<usize>()
    }

    #[inline]
    pub fn encode(&self, into: &mut Buffer) {
        let copied = &self.words[..self.words.len() - usize::from(self.blob.is_some())];
        let mut header = [0; HEADER];
        header[0..8].copy_from_slice(&self.reply_to.conn.to_bits().to_le_bytes());
        header[8..16].copy_from_slice(&self.reply_to.ticket.0.to_le_bytes());
        header[16..20].copy_from_slice(&(copied.len() as u32).to_le_bytes());
        header[20..22].copy_from_slice(&self.command.id.to_le_bytes());
        header[22..24].copy_from_slice(&self.slot.number().to_le_bytes());
        header[28..30].copy_from_slice(&self.tracking.home.to_le_bytes());
        header[30..].copy_from_slice(&[self.tracking.tracks_reads.into(), self.tracking.is_no_loop.into()]);
        header[24..27].copy_from_slice(&[
            self.database,
            self.reply_to.format as u8,
            self.blob.is_some().into(),
        ]);
        into.bytes.extend_from_slice(&header);
        for word in copied {
            into.bytes.extend_from_slice(&(word.len() as u32).to_le_bytes());
            into.bytes.extend_from_slice(word);
        }
        if let Some(blob) = self.blob {
            into.push(Piece::Blob(blob.clone()));
        }
    }
}

/// A decoded request. Its words are stored in a vector that several decoded requests share.
#[derive(Clone, Debug)]
pub struct Decoded<'r> {
    without_words: Request<'r>,
    words: Range<usize>,
}

impl<'r> Decoded<'r> {
    /// Decodes the request at `position`, appends its words to `words`, and advances the position.
    #[inline]
    pub fn next(buffer: &'r Buffer, position: &mut Mark, words: &mut Vec<&'r [u8]>) -> Option<Self> {
        let (header, mut rest) = buffer.bytes[position.bytes..].split_first_chunk::<HEADER>()?;
        let first = words.len();
        for _ in 0..u32::from_le_bytes(field(header, 16)) {
            let (length, after) = rest.split_first_chunk()?;
            let word;
            (word, rest) = after.split_at(u32::from_le_bytes(*length) as usize);
            words.push(word);
        }
        let blob = (header[26] != 0).then(|| buffer.blob(position.blobs));
        words.extend(blob.map(|blob| &blob[..]));
        *position = Mark {
            bytes: buffer.bytes.len() - rest.len(),
            blobs: position.blobs + usize::from(blob.is_some()),
        };
        let reply_to = reply_to(header);
        let command = &COMMANDS[usize::from(u16::from_le_bytes(field(header, 20)))];
        let slot = Slot::new(u16::from_le_bytes(field(header, 22)))?;
        let tracking = RequestTracking {
            home: u16::from_le_bytes(field(header, 28)),
            tracks_reads: header[30] != 0,
            is_no_loop: header[31] != 0,
        };
        let without_words =
            Request { command, words: &[], blob, database: header[24], slot, reply_to, tracking };
        Some(Self { without_words, words: first..words.len() })
    }

    #[inline]
    pub fn request<'w>(&self, words: &'w [&'w [u8]]) -> Request<'w>
    where
        'r: 'w,
    {
        Request { words: &words[self.words.clone()], ..self.without_words }
    }
}

/// Calls `visit` with each request of a buffer.
pub fn for_each(buffer: &Buffer, mut visit: impl FnMut(&Request<'_>)) {
    let mut position = Mark::default();
    let mut words = Vec::new();
    while let Some(decoded) = Decoded::next(buffer, &mut position, &mut words) {
        visit(&decoded.request(&words));
        words.clear();
    }
}

/// Calls `visit` with the request at `position`, if there is one.
pub fn with<R>(buffer: &Buffer, mut position: Mark, visit: impl FnOnce(&Request<'_>) -> R) -> Option<R> {
    let mut words = Vec::new();
    Decoded::next(buffer, &mut position, &mut words).map(|decoded| visit(&decoded.request(&words)))
}

/// Returns the slot of the request at `position`, if there is one.
#[inline]
pub fn slot_at(buffer: &Buffer, position: Mark) -> Option<Slot> {
    let header = buffer.bytes[position.bytes..].first_chunk::<HEADER>()?;
    Slot::new(u16::from_le_bytes(field(header, 22)))
}

/// Returns the database, the slot and the first argument of the request at `position`, unless that argument is missing or a blob.
#[inline]
pub fn key_at(buffer: &Buffer, position: Mark) -> Option<(u8, Slot, &[u8])> {
    let (header, mut rest) = buffer.bytes[position.bytes..].split_first_chunk::<HEADER>()?;
    let mut words = (0..u32::from_le_bytes(field(header, 16))).map_while(|_| {
        let (length, after) = rest.split_first_chunk()?;
        let word;
        (word, rest) = after.split_at(u32::from_le_bytes(*length) as usize);
        Some(word)
    });
    Some((header[24], slot_at(buffer, position)?, words.nth(1)?))
}

/// Returns the reply address of the first request, if there is one.
pub fn first_reply_to(buffer: &Buffer) -> Option<ReplyTo> {
    buffer.bytes.first_chunk().map(reply_to)
}

#[inline]
fn reply_to(header: &[u8; HEADER]) -> ReplyTo {
    ReplyTo {
        conn: ConnId::from_bits(u64::from_le_bytes(field(header, 0))),
        ticket: Ticket(u64::from_le_bytes(field(header, 8))),
        format: ReplyFormat::from_byte(header[25]),
    }
}

/// Returns `N` bytes of a header.
#[inline]
pub fn field<const N: usize>(header: &[u8], start: usize) -> [u8; N] {
    header[start..start + N].try_into().expect("the range has N bytes")
}
