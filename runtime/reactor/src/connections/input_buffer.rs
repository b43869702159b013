//! Buffers for input that has arrived on a connection but has not been consumed.

use machine::blob::BLOB_MIN;

/// A large value gets its own buffer as soon as `1 / LARGE_PART` of the value or `LARGE_AT` bytes have arrived,
/// whichever happens first.
const LARGE_PART: usize = 8;
const LARGE_AT: usize = 256 * 1024;
/// If fewer bytes of a large value are missing, copying them is cheaper than replacing the connection's receive request.
const DIRECT_RECEIVE_MIN: usize = 48 * 1024;

/// A queue of bytes that is consumed from the front. To limit copying, the unconsumed bytes are moved to the front of
/// the buffer only after half of its contents have been consumed.
#[derive(Default)]
pub(crate) struct InputBuffer {
    bytes: Vec<u8>,
    start: usize,
}

impl InputBuffer {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() - self.start
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.start += count;
        debug_assert!(self.start <= self.bytes.len());
        if self.start == self.bytes.len() {
            // An idle connection keeps no memory.
            *self = Self::default();
        } else if self.start >= self.bytes.len() / 2 {
            self.bytes.drain(..self.start);
            self.start = 0;
        }
    }
}

/// All unconsumed input of a connection, and the amount that the service is waiting for.
#[derive(Default)]
pub(super) struct UnconsumedInput {
    /// The input that follows `large`, or all input if there is no large value.
    pub(super) rest: InputBuffer,
    /// The received part of a large value that the service [requires](machine::Input::require) in one piece. The buffer
    /// has capacity for the whole value.
    pub(super) large: Option<Vec<u8>>,
    pub(super) required: usize,
    /// Whether the buffers hold input that the service has not seen yet, as opposed to input that it has seen but not
    /// consumed.
    pub(super) has_undelivered_input: bool,
}

impl UnconsumedInput {
    pub(super) fn len(&self) -> usize {
        self.rest.len() + self.large.as_ref().map_or(0, Vec::len)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.large.is_none() && self.rest.is_empty()
    }

    pub(super) fn is_enough(&self) -> bool {
        match &self.large {
            Some(large) => large.len() >= self.required,
            None => !self.rest.is_empty() && self.rest.len() >= self.required,
        }
    }

    pub(super) fn keep(&mut self, bytes: &[u8]) {
        self.has_undelivered_input = true;
        let mut rest = bytes;
        if let Some(large) = &mut self.large {
            let fits = rest.len().min(self.required.saturating_sub(large.len()));
            large.extend_from_slice(&rest[..fits]);
            rest = &rest[fits..];
        }
        self.append(rest);
    }

    /// Delays delivery until `count` bytes are available. `unconsumed` is input that the service has seen and that is not buffered yet.
    pub(super) fn require(&mut self, count: usize, unconsumed: &[u8]) {
        self.required = count;
        self.append(unconsumed);
    }

    /// Returns true if the missing part of a large value is long enough for the kernel to receive it directly into the value's buffer.
    pub(super) fn wants_direct_receive(&self) -> bool {
        self.large.as_ref().is_some_and(|large| large.len() + DIRECT_RECEIVE_MIN <= self.required)
    }

    /// Takes the buffer of an incomplete large value, so that the kernel can receive directly into it.
    pub(super) fn take_incomplete(&mut self) -> Option<Vec<u8>> {
        let required = self.required;
        self.large.take_if(|large| large.len() < required)
    }

    /// Appends to `rest`, or allocates the buffer for a large value once part of it has arrived. The first write to that buffer can
    /// make the kernel allocate a whole huge page. If the buffer were allocated at once, a client could therefore use
    /// up a lot of memory by sending only short headers that announce large values.
    fn append(&mut self, bytes: &[u8]) {
        let (required, here) = (self.required, self.rest.len() + bytes.len());
        let has_arrived = here >= LARGE_AT.min(required / LARGE_PART);
        if self.large.is_none() && required >= BLOB_MIN && required > here && has_arrived {
            let mut large = Vec::with_capacity(required);
            large.extend_from_slice(self.rest.bytes());
            large.extend_from_slice(bytes);
            self.rest = InputBuffer::default();
            self.large = Some(large);
        } else {
            self.rest.push(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconsumed_input_begins_at_the_first_unused_byte() {
        let mut input = InputBuffer::default();
        input.push(b"abcdef");
        input.consume(2);
        input.push(b"gh");
        assert_eq!(input.bytes(), b"cdefgh");
        input.consume(5);
        assert_eq!(input.bytes(), b"h");
        input.consume(1);
        assert_eq!(input.len(), 0);
    }
}
