//! The unsent output of a connection: runs of copied bytes interleaved with blobs and ranges of files.

use machine::Blob;
use std::collections::VecDeque;
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct OutputBuffer {
    /// The output that precedes `tail`, in order.
    chunks: VecDeque<Chunk>,
    /// The copied bytes that follow the last chunk. New bytes are appended here.
    tail: Vec<u8>,
    /// The number of bytes already sent from the first chunk, or from `tail` if there are no chunks.
    sent: usize,
    waiting: usize,
}

enum Chunk {
    Bytes(Vec<u8>),
    Blob(Blob),
    File(Arc<File>, Range<u64>),
}

impl Chunk {
    /// Returns the bytes that are in memory. Only a file has none.
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Blob(blob) => blob,
            Self::File(..) => &[],
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Bytes(_) | Self::Blob(_) => self.bytes().len(),
            Self::File(_, range) => (range.end - range.start) as usize,
        }
    }
}

/// The maximum number of slices passed to one system call.
pub(super) const SLICES_MAX: usize = 64;
/// Longer output keeps its spare capacity, because it would be copied again after every write.
const TRIMMED_BYTES_MAX: usize = 64 * 1024;
/// A buffer of such a length grows to a power of two. mimalloc takes up to 4 MiB on each core for every size class in use.
const ROUNDED_BYTES: Range<usize> = 32 * 1024..512 * 1024;

impl OutputBuffer {
    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Returns the bytes that dropping the buffer would free. A blob that has another owner does not count.
    pub(super) fn memory(&self) -> usize {
        if self.waiting == 0 {
            return 0;
        }
        let memory = |chunk: &Chunk| match chunk {
            Chunk::Blob(blob) => blob.unguarded_memory(),
            Chunk::Bytes(_) | Chunk::File(..) => chunk.bytes().len(),
        };
        self.tail.capacity() + self.chunks.iter().map(memory).sum::<usize>()
    }

    fn has_capacity(&self) -> bool {
        self.tail.capacity() > 0
    }

    /// If `tail` has no allocation, takes one of the spare buffers to use as `tail`.
    #[inline]
    pub(super) fn reuse_buffer(&mut self, spare_buffers: &mut Vec<Vec<u8>>) {
        if !self.has_capacity()
            && let Some(buffer) = spare_buffers.pop()
        {
            self.tail = buffer;
        }
    }

    /// Marks all output as sent and returns the emptied tail buffer for reuse.
    pub(super) fn complete(&mut self) -> Vec<u8> {
        debug_assert!(self.chunks.is_empty());
        (self.waiting, self.sent) = (0, 0);
        let mut buffer = std::mem::take(&mut self.tail);
        buffer.clear();
        buffer
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        let length = self.tail.len() + bytes.len();
        if length > self.tail.capacity() && length >= ROUNDED_BYTES.start {
            self.make_room(bytes.len());
        }
        self.tail.extend_from_slice(bytes);
        self.waiting += bytes.len();
    }

    fn make_room(&mut self, bytes: usize) {
        let length = self.tail.len() + bytes;
        if ROUNDED_BYTES.contains(&length) {
            self.tail.reserve_exact(length.next_power_of_two() - self.tail.len());
        } else if !self.tail.is_empty() {
            // Growing a long tail would copy it again.
            let next = Vec::with_capacity(bytes.max(ROUNDED_BYTES.end));
            self.chunks.push_back(Chunk::Bytes(std::mem::replace(&mut self.tail, next)));
        }
    }

    #[inline]
    pub(super) fn swap_if_empty(&mut self, bytes: &mut Vec<u8>) {
        if self.waiting == 0 {
            self.waiting = bytes.len();
            std::mem::swap(&mut self.tail, bytes);
        }
    }

    /// Lets `write` append bytes directly to the buffer.
    pub(super) fn append_with<T>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let before = self.tail.len();
        let result = write(&mut self.tail);
        self.waiting += self.tail.len() - before;
        result
    }

    pub(super) fn push_blob(&mut self, blob: Blob) {
        self.push_chunk(Chunk::Blob(blob));
    }

    pub(super) fn push_file(&mut self, file: Arc<File>, range: Range<u64>) {
        self.push_chunk(Chunk::File(file, range));
    }

    fn push_chunk(&mut self, chunk: Chunk) {
        if chunk.len() == 0 {
            return;
        }
        self.waiting += chunk.len();
        if !self.tail.is_empty() {
            self.chunks.push_back(Chunk::Bytes(std::mem::take(&mut self.tail)));
        }
        self.chunks.push_back(chunk);
    }

    /// Returns all unsent output if it is contiguous, which is the common case.
    pub(super) fn single(&self) -> Option<&[u8]> {
        self.chunks.is_empty().then(|| &self.tail[self.sent..])
    }

    /// Returns the first contiguous run of unsent output.
    pub(super) fn first_slice(&self) -> &[u8] {
        &self.chunks.front().map_or(&self.tail[..], Chunk::bytes)[self.sent..]
    }

    /// Fills `into` with the next unsent slices, up to the first file, and returns their number.
    pub(super) fn slices<'a>(&'a self, into: &mut [&'a [u8]; SLICES_MAX]) -> usize {
        let parts = self.chunks.iter().map(Chunk::bytes).chain(std::iter::once(&self.tail[..]));
        let mut count = 0;
        for (part, slot) in parts.take_while(|part| !part.is_empty()).zip(into.iter_mut()) {
            *slot = if count == 0 { &part[self.sent..] } else { part };
            count += 1;
        }
        count
    }

    /// If the chunk after the first `slices` slices is a file, returns the file and its unsent range.
    pub(super) fn file_at(&self, slices: usize) -> Option<(&File, Range<u64>)> {
        let Chunk::File(file, range) = self.chunks.get(slices)? else { return None };
        let sent = if slices == 0 { self.sent as u64 } else { 0 };
        Some((file, range.start + sent..range.end))
    }

    pub(super) fn consume(&mut self, mut count: usize) {
        self.waiting -= count;
        while let Some(first) = self.chunks.front() {
            let left = first.len() - self.sent;
            if count < left {
                self.sent += count;
                return;
            }
            count -= left;
            self.sent = 0;
            self.chunks.pop_front();
        }
        self.sent += count;
        if self.sent == self.tail.len() {
            self.tail.clear();
            self.sent = 0;
        } else if self.sent >= self.tail.len() / 2 {
            // Compact the buffer, or it would grow forever on a connection that never drains completely.
            self.tail.drain(..self.sent);
            self.sent = 0;
        }
    }

    /// Moves short, contiguous output to an allocation of its own size, if that saves a third of the memory.
    pub(super) fn trim(&mut self) {
        if let Some(unsent) = self.single()
            && unsent.len() <= TRIMMED_BYTES_MAX
            && unsent.len() < self.tail.capacity() / 3 * 2
        {
            self.tail = unsent.to_vec();
            self.sent = 0;
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    #[test]
    fn buffer_stays_small_when_it_never_drains() {
        let mut output = OutputBuffer::default();
        output.push(&[0; 1000]);
        for _ in 0..10_000 {
            output.push(&[0; 1000]);
            output.consume(1000);
        }
        assert_eq!(output.waiting(), 1000);
        assert!(
            output.tail.capacity() < 8000,
            "the buffer grew to {} bytes for 1,000 unsent bytes",
            output.tail.capacity()
        );
        assert!(output.complete().is_empty());
        assert_eq!((output.waiting(), output.has_capacity()), (0, false));
    }

    #[test]
    fn partial_writes_preserve_order() {
        for seed in 0..300 {
            let mut rng = Seed::new(seed).stream("output");
            let mut output = OutputBuffer::default();
            let (mut expected, mut sent) = (Vec::new(), Vec::new());
            for round in 0..60u8 {
                let bytes = vec![round; rng.below(20) as usize];
                expected.extend_from_slice(&bytes);
                if rng.below(3) == 0 {
                    output.push_blob(Blob::from(bytes));
                } else {
                    output.push(&bytes);
                }
                assert_eq!(output.waiting(), expected.len() - sent.len());
                let mut slices = [&[][..]; SLICES_MAX];
                let count = output.slices(&mut slices);
                let all = slices[..count].concat();
                let taken = rng.between(0, all.len() as u64) as usize;
                sent.extend_from_slice(&all[..taken]);
                output.consume(taken);
                if rng.below(3) == 0 {
                    output.trim();
                }
            }
            while output.waiting() > 0 {
                let mut slices = [&[][..]; SLICES_MAX];
                let count = output.slices(&mut slices);
                let all = slices[..count].concat();
                sent.extend_from_slice(&all);
                output.consume(all.len());
            }
            assert_eq!(sent, expected, "seed {seed}");
        }
    }
}
