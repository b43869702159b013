//! Writes the reply to one request in the client's protocol.
//!
//! The core that executes a command also writes its reply. The [`ReplyFormat`] travels with the request, so the reply is right
//! even if the connection has changed its protocol version in the meantime.

use crate::protocol::buffer::{Buffer, Mark};
use crate::protocol::continuation::{Continuation, Output, Step};
use crate::protocol::errors::{Error, Result};
use machine::{Blob, ConnId, Piece, Ticket};
use state::View;
use state::table::Object;
use wire::frame;
use wire::resp::{Version, Writer};

/// The protocol of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyFormat {
    Resp2,
    Resp3,
    /// No reply is written, as after CLIENT REPLY OFF.
    Silent,
    /// Framed text, which has only the replies of GET, SET and DEL.
    Framed,
}

impl ReplyFormat {
    /// The inverse of `format as u8`.
    #[inline]
    pub const fn from_byte(byte: u8) -> Self {
        [Self::Resp2, Self::Resp3, Self::Silent, Self::Framed][byte as usize % 4]
    }

    #[inline]
    pub const fn version(self) -> Version {
        if matches!(self, Self::Resp3) { Version::Three } else { Version::Two }
    }
}

/// The destination of a reply that is produced later: a reserved place among the replies of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyTo {
    pub conn: ConnId,
    pub ticket: Ticket,
    pub format: ReplyFormat,
}

/// One reply that is being appended to a buffer.
#[derive(Debug)]
pub struct Reply<'a> {
    buffer: &'a mut Buffer,
    format: ReplyFormat,
    start: Mark,
    length_before: usize,
}

impl<'a> Reply<'a> {
    /// Appends the reply that `write` produces. If `write` fails, its error replaces whatever it had written, and is returned.
    #[inline]
    pub fn write(
        buffer: &'a mut Buffer,
        format: ReplyFormat,
        write: impl FnOnce(&mut Self) -> Result,
    ) -> Result {
        let mut reply = Self { start: buffer.end(), length_before: buffer.len(), buffer, format };
        let result = write(&mut reply);
        if let Err(error) = &result {
            reply.fail(error);
        }
        if format == ReplyFormat::Silent {
            reply.buffer.truncate(reply.start);
        }
        result
    }

    #[cold]
    fn fail(&mut self, error: &Error) {
        self.buffer.truncate(self.start);
        let text = error.text();
        match self.format {
            ReplyFormat::Framed => {
                self.frame(frame::Reply::Failure(text.strip_prefix("ERR ").unwrap_or(text).as_bytes()))
            }
            _ => self.resp().error(text),
        }
    }

    /// Returns a writer for the RESP types that have no method here.
    #[inline]
    pub fn resp(&mut self) -> Writer<'_> {
        Writer::new(&mut self.buffer.bytes, self.format.version())
    }

    #[inline]
    pub fn version(&self) -> Version {
        self.format.version()
    }

    /// Fails if this reply has more than `length_max` bytes so far.
    #[inline]
    pub fn check_length(&self, length_max: usize) -> Result {
        if self.buffer.len() - self.length_before > length_max { Err(Error::REPLY_TOO_LONG) } else { Ok(()) }
    }

    #[inline]
    pub fn ok(&mut self) {
        match self.format {
            ReplyFormat::Framed => self.frame(frame::Reply::Success),
            _ => self.resp().ok(),
        }
    }

    #[inline]
    pub fn null(&mut self) {
        match self.format {
            ReplyFormat::Framed => self.frame(frame::Reply::None),
            _ => self.resp().null(),
        }
    }

    #[inline]
    pub fn integer(&mut self, number: impl Into<i64>) {
        match (self.format, number.into()) {
            (ReplyFormat::Framed, 0) => self.null(),
            (ReplyFormat::Framed, _) => self.ok(),
            (_, number) => self.resp().integer(number),
        }
    }

    /// Writes a count or a length as an integer.
    #[inline]
    pub fn count(&mut self, count: usize) {
        self.integer(count as i64);
    }

    #[inline]
    pub fn array(&mut self, count: usize) {
        self.resp().array(count);
    }

    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        match self.format {
            ReplyFormat::Framed => self.frame(frame::Reply::Value(bytes)),
            _ => self.resp().bulk(bytes),
        }
    }

    #[inline]
    pub(crate) fn optional(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Writes a string value or null. A blob is not copied.
    #[inline]
    pub(crate) fn value(&mut self, value: Option<View<'_>>) {
        match value {
            Some(View::Bytes(bytes)) => self.bulk(bytes),
            Some(View::Blob(blob)) => self.blob(blob.clone()),
            None => self.null(),
        }
    }

    pub fn blob(&mut self, blob: Blob) {
        if self.format == ReplyFormat::Framed {
            self.raw(Piece::Bytes(&frame::header(blob.len())));
            return self.raw(Piece::Blob(blob));
        }
        self.resp().bulk_header(blob.len());
        self.raw(Piece::Blob(blob));
        self.resp().bulk_end();
    }

    /// A long reply is written in steps of bounded size. Returns the output for the first step.
    #[inline]
    pub(crate) fn first_step(&mut self) -> Output<'_> {
        Output::new(&mut self.buffer.bytes, self.format.version())
    }

    /// Arranges for `step` to write the elements that did not fit into the first step, once the client is ready for them. `bytes` is an
    /// estimate of their size.
    pub(crate) fn continue_with(&mut self, value: Box<dyn Object>, step: Box<dyn Step>, bytes: usize) {
        self.buffer.push_continuation(Continuation::new(value, step, self.version(), bytes));
    }

    /// Returns the underlying byte vector, so that the caller can append a reply that it encodes as RESP itself.
    pub fn bytes_mut(&mut self) -> &mut Vec<u8> {
        &mut self.buffer.bytes
    }

    /// Appends bytes that are already encoded.
    pub fn raw(&mut self, piece: Piece<'_>) {
        self.buffer.push(piece);
    }

    #[cold]
    fn frame(&mut self, reply: frame::Reply<'_>) {
        frame::write_reply(&mut self.buffer.bytes, reply);
    }
}

/// Writes a field of a RESP map.
pub fn write_field(into: &mut Writer<'_>, name: &str, value: &str) {
    into.bulk(name.as_bytes());
    into.bulk(value.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use ReplyFormat::{Framed, Resp2, Resp3, Silent};

    #[track_caller]
    fn check(format: ReplyFormat, write: impl FnOnce(&mut Reply<'_>), error: Option<Error>, expected: &str) {
        let mut buffer = Buffer::default();
        buffer.push(Piece::Bytes(b"earlier "));
        let _ = Reply::write(&mut buffer, format, |reply| {
            write(reply);
            error.map_or(Ok(()), Err)
        });
        let mut bytes = Vec::new();
        buffer.pieces(Mark::default(), buffer.end(), |piece| match piece {
            Piece::Bytes(more) => bytes.extend_from_slice(more),
            Piece::Blob(more) => bytes.extend_from_slice(&more),
        });
        assert_eq!(String::from_utf8_lossy(&bytes), format!("earlier {expected}"));
        assert_eq!(buffer.len(), bytes.len());
    }

    #[test]
    fn a_reply_is_written_in_the_protocol_of_its_request() {
        let blob = |reply: &mut Reply<'_>| reply.blob(b"long".to_vec().into());
        check(Resp2, |reply| reply.null(), None, "$-1\r\n");
        check(Resp3, |reply| reply.null(), None, "_\r\n");
        check(Resp3, blob, None, "$4\r\nlong\r\n");
        check(Silent, blob, None, "");
        check(Framed, blob, None, "\0\0\0\u{4}long");
        check(Framed, |reply| reply.integer(0), None, "\0\0\0\u{4}NONE");
        check(Framed, |reply| reply.integer(1), None, "\0\0\0\u{7}SUCCESS");
    }

    #[test]
    fn an_error_replaces_a_partial_reply() {
        let blob = |reply: &mut Reply<'_>| reply.blob(b"long".to_vec().into());
        check(Resp2, blob, Some(Error::SYNTAX), "-ERR syntax error\r\n");
        check(Framed, blob, Some(Error::SYNTAX), "\0\0\0\u{14}FAILURE syntax error");
    }
}
