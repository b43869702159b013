//! Buffers replies that a client has not read yet. The runtime accepts a limited number of bytes per connection, and
//! the rest waits here.
//!
//! Small replies are packed into large pieces, so that a million five-byte replies do not need a million entries. Each piece is moved to
//! the runtime without a copy, and freed once it is sent.
//!
//! A long reply (`dht_data::protocol::continuation`) is not encoded all at once. A *marker* holds the place of the missing part among the
//! pieces, and a *continuation* encodes that part when all earlier replies have been sent and the connection has room.

use dht_data::protocol::buffer::Marked;
use machine::reply_queue::Piece;
use machine::{Blob, ConnId, Context};
use state::table::Object;
use std::collections::VecDeque;

const PIECE_BYTES: usize = 64 * 1024;
/// The most bytes that are copied to the runtime in one piece.
const WRITE_MAX: usize = 1024 * 1024;

/// The waiting replies of one connection. Both options are `None` in the common case that nothing is waiting.
#[derive(Debug, Default)]
pub(super) struct WaitingReplies {
    pieces: Option<Box<Pieces>>,
    long_replies: Option<Box<LongReplies>>,
    /// The total of bytes that were passed to the connection.
    pub(super) sent_bytes: u64,
}

#[derive(Debug, Default)]
struct Pieces {
    whole: VecDeque<Blob>,
    /// The partly filled piece that follows `whole`.
    last: Vec<u8>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct LongReplies {
    /// The continuations of unfinished long replies. Each continuation has a marker, which is either among the buffered pieces or still
    /// queued behind earlier replies.
    unfinished: VecDeque<Marked>,
    /// The total bytes that are charged for the continuations in `unfinished`. These bytes count towards the limits on unread replies.
    bytes: usize,
    unused_copies: Vec<Box<dyn Object>>,
}

impl WaitingReplies {
    /// Whether nothing waits for room in the connection.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.pieces.is_none()
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.pieces.as_ref().map_or(0, |pieces| pieces.bytes)
            + self.long_replies.as_ref().map_or(0, |long| long.bytes)
    }

    /// Whether a reply keeps a copy of a collection.
    pub(super) fn has_long_reply(&self) -> bool {
        self.long_replies.is_some()
    }

    /// Returns the number of buffered pieces.
    pub(super) fn pieces(&self) -> usize {
        self.pieces.as_ref().map_or(0, |pieces| pieces.whole.len() + usize::from(!pieces.last.is_empty()))
    }

    /// Stores continuations whose markers will be passed to [`send`](Self::send).
    #[inline]
    pub(super) fn expect(&mut self, continuations: impl Iterator<Item = Marked>) {
        for marked in continuations {
            let long = self.long_replies.get_or_insert_default();
            long.bytes += marked.continuation.charge();
            long.unfinished.push_back(marked);
        }
    }

    /// Sends part of a reply, or queues it if there is no room or earlier replies are waiting.
    #[inline]
    pub(super) fn send(&mut self, conn: ConnId, piece: Piece<'_>, cx: &mut impl Context) {
        let needs_steps = match piece {
            Piece::Bytes([]) => return,
            // The runtime would disconnect a client for which too much is written at once.
            Piece::Bytes(bytes) => bytes.len() > WRITE_MAX,
            Piece::Blob(_) => self.long_replies.is_some(),
        };
        if !needs_steps && self.is_empty() && cx.writable_bytes(conn) > 0 {
            self.sent_bytes += match &piece {
                Piece::Bytes(bytes) => bytes.len(),
                Piece::Blob(blob) => blob.len(),
            } as u64;
            return cx.write_piece(conn, piece);
        }
        self.pieces.get_or_insert_default().push(piece);
        if needs_steps {
            self.flush(conn, cx);
        }
    }

    /// Sends waiting replies for as long as the connection has room.
    pub(super) fn flush(&mut self, conn: ConnId, cx: &mut impl Context) {
        while cx.writable_bytes(conn) > 0
            && let Some(pieces) = &mut self.pieces
        {
            let piece = self.long_replies.as_mut().and_then(|long| long.write_some(pieces));
            let piece = piece.unwrap_or_else(|| pieces.pop());
            if !piece.is_empty() {
                self.sent_bytes += piece.len() as u64;
                cx.write_blob(conn, piece);
            }
            if pieces.bytes == 0 {
                self.pieces = None;
            }
        }
    }

    /// A long reply is written from a copy of its collection. This function moves the copies of finished replies to `into`.
    #[inline]
    pub(super) fn take_unused_copies(&mut self, into: &mut Vec<Box<dyn Object>>) {
        if let Some(long) = &mut self.long_replies {
            into.append(&mut long.unused_copies);
            self.long_replies.take_if(|long| long.unfinished.is_empty());
        }
    }

    /// Returns every copy of a collection that was made for a long reply and is still held here. This function is called when the
    /// connection has closed.
    pub(super) fn into_copies(self) -> impl Iterator<Item = Box<dyn Object>> {
        let LongReplies { unfinished, unused_copies, .. } =
            self.long_replies.map(|long| *long).unwrap_or_default();
        unfinished.into_iter().map(|marked| marked.continuation.into_value()).chain(unused_copies)
    }
}

impl LongReplies {
    /// If the first piece is a marker, returns the next bytes of its continuation. The marker is removed when the continuation's last bytes
    /// are returned.
    fn write_some(&mut self, pieces: &mut Pieces) -> Option<Blob> {
        let first = pieces.whole.front().filter(|piece| Marked::may_be_marker(piece))?;
        let index = self.unfinished.iter().position(|marked| marked.is_marked_by(first))?;
        let (bytes, is_complete) = self.unfinished[index].continuation.write_some();
        if is_complete {
            pieces.pop();
            let continuation = self.unfinished.remove(index)?.continuation;
            self.bytes -= continuation.charge();
            self.unused_copies.push(continuation.into_value());
        }
        Some(bytes.into())
    }
}

impl Pieces {
    #[cold]
    fn push(&mut self, piece: Piece<'_>) {
        match piece {
            Piece::Bytes(mut bytes) => {
                self.bytes += bytes.len();
                while !bytes.is_empty() {
                    if self.last.is_empty() && !self.whole.is_empty() {
                        // This piece will probably be filled. Growing it gradually would leave excess capacity.
                        self.last.reserve_exact(PIECE_BYTES);
                    }
                    let fits = bytes.len().min(PIECE_BYTES - self.last.len());
                    self.last.extend_from_slice(&bytes[..fits]);
                    bytes = &bytes[fits..];
                    if self.last.len() == PIECE_BYTES {
                        self.end_piece();
                    }
                }
            }
            Piece::Blob(blob) => {
                self.bytes += blob.len();
                if !self.last.is_empty() {
                    self.end_piece();
                }
                self.whole.push_back(blob);
            }
        }
    }

    fn end_piece(&mut self) {
        self.last.shrink_to_fit();
        self.whole.push_back(Blob::from(core::mem::take(&mut self.last)));
    }

    fn pop(&mut self) -> Blob {
        let first = self.whole.pop_front().unwrap_or_else(|| core::mem::take(&mut self.last).into());
        self.bytes -= first.len();
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_replies_cost_their_own_bytes_and_keep_their_order() {
        let mut pieces = Pieces::default();
        let mut expected = Vec::new();
        for number in 0..100_000 {
            let reply = format!(":{number}\r\n").into_bytes();
            expected.extend_from_slice(&reply);
            if number % 10_000 == 0 {
                pieces.push(Piece::Blob(reply.into()));
            } else {
                pieces.push(Piece::Bytes(&reply));
            }
        }
        assert_eq!(pieces.bytes, expected.len());
        assert!(pieces.whole.len() < 40, "{} pieces", pieces.whole.len());
        let mut sent = Vec::new();
        while pieces.bytes > 0 {
            let piece = pieces.pop().into_vec();
            assert!(piece.capacity() <= PIECE_BYTES, "{} for {}", piece.capacity(), piece.len());
            sent.extend(piece);
        }
        assert!(sent == expected);
    }
}
