//! The bytes that have arrived on a stream and that its task has not read. An empty buffer holds no memory.

#[derive(Default)]
pub(super) struct Unread {
    buffer: Vec<u8>,
    consumed: usize,
}

impl Unread {
    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.buffer[self.consumed..]
    }

    #[inline]
    pub(super) fn append(&mut self, bytes: &[u8]) {
        if self.buffer.is_empty() {
            self.buffer = bytes.to_vec();
            return;
        }
        if self.consumed > self.buffer.len() / 2 {
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Passes up to `count_max` bytes to `read`, and removes them.
    pub(super) fn consume<R>(&mut self, count_max: usize, read: impl FnOnce(&[u8]) -> R) -> R {
        let count = count_max.min(self.bytes().len());
        let result = read(&self.bytes()[..count]);
        self.consumed += count;
        if self.bytes().is_empty() {
            *self = Self::default();
        }
        result
    }

    /// Removes up to `count_max` bytes. They are not copied if they are the whole buffer.
    #[inline]
    pub(super) fn take(&mut self, count_max: usize) -> Vec<u8> {
        if self.consumed == 0 && self.buffer.len() <= count_max {
            return std::mem::take(&mut self.buffer);
        }
        self.consume(count_max, <[u8]>::to_vec)
    }
}
