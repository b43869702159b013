//! The unconsumed input of a connection, which a service borrows for one call.
//!
//! Small input is a slice of the buffer that the kernel filled. Bytes that the service does not consume are delivered
//! again when more arrive. For a large value, call [`require`](Input::require): the runtime then receives into a single
//! buffer of that size, and [`take`](Input::take) returns that buffer without copying it. For a stream of any length,
//! [`take_all`](Input::take_all) returns each part as it arrives.

use crate::blob::{BLOB_MIN, Blob};
use crate::time::Instant;

/// The maximum length in bytes of a line that [`Input::line`] returns in one piece.
pub const LINE_MAX: usize = 64 * 1024;

/// The received bytes of a connection, starting at the first unconsumed byte.
#[derive(Debug)]
pub struct Input<'a> {
    source: Source<'a>,
    consumed: usize,
    required: usize,
    /// The time at which the kernel received the last of these bytes. If that time is unknown, this is the time at
    /// which the runtime read them.
    pub received_at: Instant,
    /// The time at which this connection's output was last passed to the kernel, if ever.
    pub sent_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
enum Source<'a> {
    Borrowed(&'a [u8]),
    Shared(&'a Blob),
    /// A buffer that the runtime reuses unless the service takes it. It may be much larger than its contents.
    Reusable(&'a Blob),
}

impl<'a> Input<'a> {
    /// Creates input from a borrowed buffer. `take` will copy its bytes out of that buffer.
    #[inline]
    #[must_use]
    pub fn lent(bytes: &'a [u8], received_at: Instant, sent_at: Option<Instant>) -> Self {
        Self { source: Source::Borrowed(bytes), consumed: 0, required: 0, received_at, sent_at }
    }

    /// Creates input from a blob. `take` will return a slice of that blob without copying.
    #[must_use]
    pub fn held(blob: &'a Blob, received_at: Instant, sent_at: Option<Instant>) -> Self {
        Self { source: Source::Shared(blob), consumed: 0, required: 0, received_at, sent_at }
    }

    /// Creates input from a buffer that only `take_all` shares.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn reusable(blob: &'a Blob, received_at: Instant, sent_at: Option<Instant>) -> Self {
        Self { source: Source::Reusable(blob), consumed: 0, required: 0, received_at, sent_at }
    }

    #[inline]
    fn buffer(&self) -> &'a [u8] {
        match self.source {
            Source::Borrowed(bytes) => bytes,
            Source::Shared(blob) | Source::Reusable(blob) => blob,
        }
    }

    /// Returns all unconsumed bytes. The slice stays valid for the whole call, even after `consume`.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &'a [u8] {
        &self.buffer()[self.consumed..]
    }

    /// Marks the first `count` bytes as consumed.
    ///
    /// # Panics
    /// Panics if fewer than `count` bytes are available.
    #[inline]
    pub fn consume(&mut self, count: usize) {
        assert!(count <= self.bytes().len(), "cannot consume more bytes than are available");
        self.consumed += count;
        self.required = 0;
    }

    /// Consumes and returns the next line, including its line ending, or returns `None` if the line is incomplete. A
    /// line longer than [`LINE_MAX`] bytes is returned in pieces, and only the last piece has a line ending.
    pub fn line(&mut self) -> Option<&'a [u8]> {
        let bytes = self.bytes();
        let within = &bytes[..bytes.len().min(LINE_MAX)];
        let end = match within.iter().position(|byte| *byte == b'\n') {
            Some(at) => at + 1,
            // Without this limit, a long line would be rescanned from its start whenever more bytes arrive.
            None if within.len() == LINE_MAX => LINE_MAX,
            None => return None,
        };
        self.consume(end);
        Some(&bytes[..end])
    }

    /// Consumes a frame with a 4-byte big-endian length prefix and returns its payload, or `None` if it is incomplete.
    ///
    /// # Errors
    /// Returns the announced length if it exceeds `longest`. The peer is then violating the protocol.
    pub fn frame(&mut self, longest: usize) -> Result<Option<&'a [u8]>, usize> {
        let bytes = self.bytes();
        let Some((head, rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_be_bytes(*head) as usize;
        if length > longest {
            return Err(length);
        }
        let Some(frame) = rest.get(..length) else {
            self.require(head.len() + length);
            return Ok(None);
        };
        self.consume(head.len() + length);
        Ok(Some(frame))
    }

    /// Defers the next `on_bytes` until `count` unconsumed bytes are available in one buffer. By default, any new byte
    /// triggers `on_bytes`.
    ///
    /// If `count` comes from the peer, check it against a limit first, because the runtime allocates up to that much
    /// memory as the bytes arrive.
    pub fn require(&mut self, count: usize) {
        self.required = count;
    }

    /// Consumes the next `count` bytes and returns them as a blob. The bytes are copied, unless the runtime received
    /// them into a dedicated buffer because of `require`.
    ///
    /// # Panics
    /// Panics if fewer than `count` bytes are available.
    pub fn take(&mut self, count: usize) -> Blob {
        let (from, to) = (self.consumed, self.consumed + count);
        assert!(to <= self.buffer().len(), "cannot take more bytes than are available");
        self.consume(count);
        match self.source {
            Source::Borrowed(_) | Source::Reusable(_) => Blob::from(self.buffer()[from..to].to_vec()),
            Source::Shared(blob) => blob.slice(from..to),
        }
    }

    /// Consumes all bytes and returns them as a blob, which can go to `write_blob` or to another core.
    ///
    /// Bulk data is not copied: the blob is the buffer into which it was received or decrypted, and the runtime allocates another one. Such
    /// a blob takes up to four times its length in memory, so use [`take`](Self::take) for values that you store.
    pub fn take_all(&mut self) -> Blob {
        let bytes = self.bytes();
        let shared = self.shareable().and_then(|buffer| buffer.slice_of(bytes));
        self.consume(bytes.len());
        shared.unwrap_or_else(|| bytes.to_vec().into())
    }

    /// Returns the whole buffer, if the unconsumed bytes fill enough of it that sharing is better than copying.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn shareable(&self) -> Option<&'a Blob> {
        let (Source::Shared(blob) | Source::Reusable(blob)) = self.source else { return None };
        (self.bytes().len() >= BLOB_MIN.max(blob.buffer_capacity() / 4)).then_some(blob)
    }

    /// Returns the number of consumed bytes and the number of required bytes (0 if none). The runtime calls this after
    /// `on_bytes`.
    #[inline]
    #[must_use]
    pub fn outcome(&self) -> (usize, usize) {
        (self.consumed, self.required)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consume_advances_the_input() {
        let mut input = Input::lent(b"abcdef", Instant::ZERO, None);
        let all = input.bytes();
        input.consume(2);
        assert_eq!(input.bytes(), b"cdef");
        assert_eq!(all, b"abcdef");
        input.require(9);
        assert_eq!(input.outcome(), (2, 9));
    }

    #[test]
    fn returns_only_complete_lines_and_frames() {
        let mut input = Input::lent(b"a\n\nrest", Instant::ZERO, None);
        assert_eq!([input.line(), input.line(), input.line()], [Some(&b"a\n"[..]), Some(b"\n"), None]);
        assert_eq!(input.bytes(), b"rest");
        let long = [&[b'x'; LINE_MAX + 1][..], b"\n"].concat();
        let mut input = Input::lent(&long, Instant::ZERO, None);
        assert_eq!([input.line(), input.line()].map(|line| line.map(<[u8]>::len)), [Some(LINE_MAX), Some(2)]);
        let mut input = Input::lent(b"\0\0\0\x01a\0\0\0\x02b", Instant::ZERO, None);
        assert_eq!([input.frame(2), input.frame(2)], [Ok(Some(&b"a"[..])), Ok(None)]);
        assert_eq!((input.frame(1), input.outcome()), (Err(2), (5, 6)));
    }

    #[test]
    fn only_take_all_shares_a_reusable_buffer_and_only_if_it_is_well_filled() {
        let blob = Blob::from(vec![7; 100_000]);
        for (skipped, is_shared) in [(75_000, true), (75_001, false)] {
            let mut input = Input::reusable(&blob, Instant::ZERO, None);
            assert!(!input.take(skipped).is_shared());
            let rest = input.take_all();
            assert_eq!(
                (rest.len(), rest.is_shared(), input.bytes()),
                (100_000 - skipped, is_shared, &[][..])
            );
        }
    }

    #[test]
    fn take_does_not_copy_from_a_blob() {
        let blob = Blob::from(b"head:value".to_vec());
        let mut input = Input::held(&blob, Instant::ZERO, None);
        input.consume(5);
        let value = input.take(5);
        assert_eq!(&value[..], b"value");
        assert_eq!(value.as_ptr(), blob[5..].as_ptr());
        assert!(input.bytes().is_empty());
    }
}
