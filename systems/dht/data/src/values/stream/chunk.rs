//! A chunk stores consecutive entries of a stream in one buffer.
//!
//! The buffer begins with the field names of the first entry. Each entry consists of three varints followed by its field names and values,
//! which are called [words](super::word). If the entry has the same field names as the first entry, it stores only the values. Otherwise it
//! stores the number of fields, and then names and values. The first varint is twice the length of the data after the varints, plus 1 if
//! that data includes names. The second is the time of the entry's ID minus the time of the chunk's first ID. The third is the sequence
//! number. If both IDs have the same time, the third varint is instead the difference between their sequence numbers.
//!
//! Approximate trimming (`MAXLEN ~`) removes whole chunks. It should remove the same entries as in Redis, so a chunk counts as full exactly
//! when a Redis stream node with the same entries would be full.

use super::id::Id;
use super::tree::Item;
use super::word::Word;
use crate::values::block_size::ARC_OVERHEAD;
use crate::values::varint;
use core::iter::from_fn;
use smallvec::SmallVec;
use state::table::Relocator;
use std::sync::Arc;

/// The default of `stream-node-max-bytes` in Redis.
const LISTPACK_BYTES_MAX: usize = 4096;
/// The size in bytes of a Redis stream node without field names or entries.
const LISTPACK_OVERHEAD: usize = 13;

/// An entry that is borrowed for reading.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    pub id: Id,
    /// If the entry uses the chunk's shared field names, this is the chunk's buffer, which begins with those names.
    names: Option<&'a [u8]>,
    body: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Iterates over the names and values of the fields.
    #[inline]
    pub fn fields(self) -> impl ExactSizeIterator<Item = [Word<'a>; 2]> {
        let Self { mut names, mut body, .. } = self;
        let count = varint::take(names.as_mut().unwrap_or(&mut body)) as usize;
        (0..count).map(move |_| [Word::take(names.as_mut().unwrap_or(&mut body)), Word::take(&mut body)])
    }
}

#[derive(Clone, Debug)]
pub(super) struct Chunk {
    /// The ID of the first entry that was added, which may have been removed since.
    pub(super) base: Id,
    /// The ID of the last entry that was added, which may have been removed since.
    pub(super) newest: Id,
    buffer: Arc<Vec<u8>>,
    /// The offset of the first entry. Trimming advances this offset and does not change the buffer.
    start: usize,
    len: u16,
    /// The number of entries, including removed ones.
    added: u16,
    /// The size that a Redis stream node with these entries would have. It includes removed entries, because Redis keeps their bytes. The
    /// value saturates at `u16::MAX`.
    listpack_bytes: u16,
}

fn listpack_integer(number: u64) -> usize {
    Word::Integer(number as i64).listpack_length()
}

/// The capacity for a buffer that needs this many bytes.
fn capacity_for(needed: usize) -> usize {
    if needed > LISTPACK_BYTES_MAX { needed } else { needed.next_power_of_two().max(64) }
}

impl Chunk {
    /// Creates a chunk with one entry. It reserves as many bytes as the `previous` chunk has, because the new chunk will probably grow to
    /// the same size.
    pub(super) fn new(id: Id, words: &[Word<'_>], previous: Option<&Self>) -> Self {
        let expected = previous.map_or(0, |previous| previous.buffer.len().min(LISTPACK_BYTES_MAX));
        let mut buffer = Vec::with_capacity(capacity_for(expected));
        let count = words.len() as u64 / 2;
        let mut listpack_bytes = LISTPACK_OVERHEAD + listpack_integer(count);
        varint::write(count, &mut buffer);
        for name in words.iter().step_by(2) {
            name.write(&mut buffer);
            listpack_bytes += name.listpack_length();
        }
        let mut chunk = Self {
            base: id,
            newest: id,
            start: buffer.len(),
            buffer: Arc::new(buffer),
            len: 0,
            added: 0,
            listpack_bytes: listpack_bytes.try_into().unwrap_or(u16::MAX),
        };
        chunk.push(id, words);
        chunk
    }

    pub(super) fn len(&self) -> usize {
        self.len.into()
    }

    /// Whether the chunk has room for another entry whose words have a total length of `bytes`. An `entries_max` of 0 means that the number
    /// of entries is not limited.
    #[inline]
    pub(super) fn has_room(&self, bytes: usize, entries_max: usize) -> bool {
        (entries_max == 0 || usize::from(self.added) < entries_max)
            && usize::from(self.listpack_bytes) + bytes < LISTPACK_BYTES_MAX
    }

    #[inline]
    pub(super) fn push(&mut self, id: Id, words: &[Word<'_>]) {
        let count = words.len() as u64 / 2;
        let mut names = &self.buffer[..];
        let has_own_names = varint::take(&mut names) != count
            || words.as_chunks::<2>().0.iter().any(|field| field[0] != Word::take(&mut names));
        // `stored` counts the words that are stored, and `listpack_bytes` starts at 2 for the flags that Redis stores with each entry.
        let (mut length, mut listpack_bytes, mut stored) = (0, 2, 0);
        if has_own_names {
            length += varint::length(count);
            listpack_bytes += listpack_integer(count);
            stored += 1;
        }
        let words = words.as_chunks::<2>().0.iter().flat_map(|field| &field[usize::from(!has_own_names)..]);
        for word in words.clone() {
            length += word.encoded_length();
            listpack_bytes += word.listpack_length();
            stored += 1;
        }
        let ms = id.ms - self.base.ms;
        let seq = id.seq.wrapping_sub(self.base.seq);
        listpack_bytes += listpack_integer(ms) + listpack_integer(seq) + listpack_integer(stored + 3);

        // Sequence numbers restart in each millisecond. If the entry is in a later millisecond than the base, the difference of the
        // sequence numbers may be negative, which needs a long varint. Such an entry therefore stores the sequence number itself.
        let header =
            [(length as u64) << 1 | u64::from(has_own_names), ms, if ms == 0 { seq } else { id.seq }];
        let needed = self.buffer.len() + header.map(varint::length).iter().sum::<usize>() + length;
        if Arc::strong_count(&self.buffer) > 1 {
            // The buffer is shared. `make_mut` would copy it without spare capacity, and growing it would then copy it a second time.
            let mut copy = Vec::with_capacity(capacity_for(needed));
            copy.extend_from_slice(&self.buffer);
            self.buffer = Arc::new(copy);
        }
        let buffer = Arc::make_mut(&mut self.buffer);
        if needed > buffer.capacity() {
            buffer.reserve_exact(capacity_for(needed) - buffer.len());
        }
        header.into_iter().for_each(|number| varint::write(number, buffer));
        if has_own_names {
            varint::write(count, buffer);
        }
        words.for_each(|word| word.write(buffer));
        self.newest = id;
        self.len += 1;
        self.added += 1;
        self.listpack_bytes =
            (usize::from(self.listpack_bytes) + listpack_bytes).try_into().unwrap_or(u16::MAX);
    }

    /// Releases the unused capacity. The buffer is copied, because the allocator ignores most requests to shrink a block.
    pub(super) fn shrink(&mut self) {
        if let Some(buffer) = Arc::get_mut(&mut self.buffer).filter(|buffer| buffer.len() < buffer.capacity())
        {
            *buffer = buffer.to_vec();
        }
    }

    /// Decodes the entry at the front of `rest` and advances past it.
    #[inline(always)]
    fn take_entry<'a>(&'a self, rest: &mut &'a [u8]) -> Entry<'a> {
        let (head, ms, seq) = (varint::take(rest), varint::take(rest), varint::take(rest));
        Entry {
            id: Id { ms: self.base.ms + ms, seq: if ms == 0 { self.base.seq + seq } else { seq } },
            names: (head & 1 == 0).then_some(&self.buffer[..]),
            body: rest.split_off(..(head >> 1) as usize).expect("a stored entry is valid"),
        }
    }

    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = Entry<'_>> + Clone {
        let mut rest = &self.buffer[self.start..];
        from_fn(move || (!rest.is_empty()).then(|| self.take_entry(&mut rest)))
    }

    /// Iterates from the last entry to the first.
    pub(super) fn iter_back(&self) -> impl Iterator<Item = Entry<'_>> + Clone {
        // The offsets fit in 16 bits, because no entry is added to a chunk that has reached `LISTPACK_BYTES_MAX`.
        let offsets: SmallVec<u16, 128> =
            self.spans().map(|(_, span)| (span.start - self.start) as u16).collect();
        offsets
            .into_iter()
            .rev()
            .map(|offset| self.take_entry(&mut &self.buffer[self.start + usize::from(offset)..]))
    }

    /// Iterates over the IDs of the entries and their places in the buffer.
    fn spans(&self) -> impl Iterator<Item = (Id, core::ops::Range<usize>)> {
        let mut rest = &self.buffer[self.start..];
        (0..self.len).map(move |_| {
            let start = self.buffer.len() - rest.len();
            let id = self.take_entry(&mut rest).id;
            (id, start..self.buffer.len() - rest.len())
        })
    }

    /// Removes the first `count` entries, which must exist.
    pub(super) fn trim(&mut self, count: usize) {
        self.start = self.spans().take(count).last().map_or(self.start, |(_, span)| span.end);
        self.len -= count as u16;
    }

    pub(super) fn remove(&mut self, id: Id) -> Option<()> {
        let (_, span) = self.spans().find(|(other, _)| *other == id)?;
        if span.start == self.start {
            self.start = span.end;
        } else {
            Arc::make_mut(&mut self.buffer).drain(span);
        }
        self.len -= 1;
        Some(())
    }

    pub(super) fn relocate(&mut self, relocator: &mut Relocator) {
        if let Some(buffer) = Arc::get_mut(&mut self.buffer) {
            relocator.vec(buffer);
        }
    }
}

impl Item for Chunk {
    type Key = Id;

    fn key(&self) -> &Id {
        &self.base
    }

    #[inline]
    fn heap_bytes(&self) -> usize {
        ARC_OVERHEAD + size_of::<Vec<u8>>() + self.buffer.capacity()
    }
}
