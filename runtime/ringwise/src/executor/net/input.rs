//! The bytes that have arrived on a stream and that its task has not read. An empty buffer holds no memory.

use super::spare;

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

    pub(super) fn memory(&self) -> usize {
        self.buffer.capacity()
    }

    #[inline]
    pub(super) fn append(&mut self, bytes: &[u8]) {
        if self.buffer.is_empty() {
            self.buffer = spare::take(bytes.len());
        }
        self.append_with(|buffer| buffer.extend_from_slice(bytes));
    }

    #[inline]
    pub(super) fn append_with<R>(&mut self, append: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        if self.consumed > self.buffer.len() / 2 {
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
        }
        let result = append(&mut self.buffer);
        self.release_if_empty();
        result
    }

    pub(super) fn prepend(&mut self, bytes: &[u8]) {
        *self = Self { buffer: [bytes, self.bytes()].concat(), consumed: 0 };
    }

    #[inline]
    fn release_if_empty(&mut self) {
        if self.bytes().is_empty() {
            spare::give_back(std::mem::take(self).buffer);
        }
    }

    /// Passes up to `count_max` bytes to `read`, and removes them.
    pub(super) fn consume<R>(&mut self, count_max: usize, read: impl FnOnce(&[u8]) -> R) -> R {
        let count = count_max.min(self.bytes().len());
        let result = read(&self.bytes()[..count]);
        self.consumed += count;
        self.release_if_empty();
        result
    }

    /// Removes up to `count_max` bytes for a task that may keep them. They are copied if their buffer is mostly empty.
    #[inline]
    pub(super) fn take(&mut self, count_max: usize) -> Vec<u8> {
        if self.buffer.len() < self.buffer.capacity() / 2 {
            self.consume(count_max, <[u8]>::to_vec)
        } else {
            self.take_buffer(count_max)
        }
    }

    /// Removes up to `count_max` bytes. They are not copied if they are the whole buffer.
    #[inline]
    pub(super) fn take_buffer(&mut self, count_max: usize) -> Vec<u8> {
        if self.consumed == 0 && self.buffer.len() <= count_max {
            return std::mem::take(&mut self.buffer);
        }
        self.consume(count_max, <[u8]>::to_vec)
    }
}
