//! Buffers replies that a client has not read yet. The runtime accepts a limited number of bytes per connection, and
//! the rest waits here.
//!
//! Small replies are packed into large pieces, so that a million five-byte replies do not need a million entries. Each
//! piece is moved to the runtime without a copy, and freed once it is sent.

use machine::reply_queue::Piece;
use machine::{Blob, ConnId, Context};
use std::collections::VecDeque;

const PIECE_BYTES: usize = 64 * 1024;
/// The most bytes that are copied to the runtime in one piece.
const WRITE_MAX: usize = 1024 * 1024;

/// The waiting replies of one connection. It holds `None` in the common case that nothing is waiting.
#[derive(Debug, Default)]
pub(super) struct WaitingReplies(Option<Box<Pieces>>);

#[derive(Debug, Default)]
struct Pieces {
    whole: VecDeque<Blob>,
    /// The partly filled piece that follows `whole`.
    last: Vec<u8>,
    bytes: usize,
}

impl WaitingReplies {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |pieces| pieces.bytes)
    }

    /// Returns the number of buffered pieces.
    pub(super) fn pieces(&self) -> usize {
        self.0.as_ref().map_or(0, |pieces| pieces.whole.len() + usize::from(!pieces.last.is_empty()))
    }

    /// Sends part of a reply, or queues it if there is no room or earlier replies are waiting.
    #[inline]
    pub(super) fn send(&mut self, conn: ConnId, piece: Piece<'_>, cx: &mut impl Context) {
        match piece {
            Piece::Bytes([]) => {}
            // The runtime would disconnect a client for which too much is written at once.
            Piece::Bytes(bytes) if bytes.len() > WRITE_MAX => {
                self.0.get_or_insert_default().push(piece);
                self.flush(conn, cx);
            }
            _ if self.is_empty() && cx.writable_bytes(conn) > 0 => cx.write_piece(conn, piece),
            _ => self.0.get_or_insert_default().push(piece),
        }
    }

    /// Sends waiting replies for as long as the connection has room.
    pub(super) fn flush(&mut self, conn: ConnId, cx: &mut impl Context) {
        while cx.writable_bytes(conn) > 0
            && let Some(pieces) = &mut self.0
        {
            cx.write_blob(conn, pieces.pop());
            if pieces.bytes == 0 {
                self.0 = None;
            }
        }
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
