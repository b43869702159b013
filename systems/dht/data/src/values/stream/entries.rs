//! The entries of a stream, in the order of their IDs.

use super::chunk::{Chunk, Entry};
use super::id::Id;
use super::tree::{Item, Tree};
use super::word::Word;
use crate::values::block_size::BlockSize;
use smallvec::SmallVec;
use state::table::Relocator;

/// Selects the oldest entries for trimming.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Threshold {
    /// Selects all entries except this many of the newest.
    MaxLen(usize),
    /// Selects the entries whose IDs are less than this ID.
    MinId(Id),
}

/// The entries of a stream, stored in chunks. No chunk is empty.
#[derive(Clone, Debug, Default)]
pub struct Entries {
    /// All chunks but the last.
    older: Tree<Chunk>,
    /// The last chunk, which is outside the tree so that appending needs no search. It is `None` only if there are no entries.
    tail: Option<Chunk>,
    len: usize,
    block: BlockSize,
}

impl Entries {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn chunk_count(&self) -> usize {
        self.older.len() + usize::from(self.tail.is_some())
    }

    pub(crate) fn first(&self) -> Option<Entry<'_>> {
        self.chunks().next()?.iter().next()
    }

    pub(crate) fn last(&self) -> Option<Entry<'_>> {
        self.tail.as_ref()?.iter().last()
    }

    pub fn get(&self, id: Id) -> Option<Entry<'_>> {
        self.chunk_for(id)?.iter().find(|entry| entry.id >= id).filter(|entry| entry.id == id)
    }

    pub fn iter(&self) -> impl Iterator<Item = Entry<'_>> + Clone {
        self.chunks().flat_map(Chunk::iter)
    }

    /// Iterates over the entries from `start` to `end`, inclusive.
    #[inline]
    pub(crate) fn range(&self, start: Id, end: Id) -> impl Iterator<Item = Entry<'_>> + Clone {
        let first = self.chunk_for(start).map_or(Id::MIN, |chunk| chunk.base);
        let chunks = self.older.iter_from(move |base| *base < first).chain(&self.tail);
        let mut entries = chunks.flat_map(Chunk::iter).peekable();
        // The search is done now, so that a clone of the iterator does not repeat it.
        while entries.next_if(|entry| entry.id < start).is_some() {}
        entries.take_while(move |entry| entry.id <= end)
    }

    /// Counts the entries in a [`range`](Self::range), and stops at `count_max`. Only the chunks at the two ends of the range are decoded.
    pub(crate) fn count(&self, start: Id, end: Id, count_max: usize) -> usize {
        let first = self.chunk_for(start).map_or(Id::MIN, |chunk| chunk.base);
        let mut count = 0;
        for chunk in self.older.iter_from(move |base| *base < first).chain(&self.tail) {
            if count >= count_max || chunk.base > end {
                break;
            }
            count += if start <= chunk.base && chunk.newest <= end {
                chunk.len()
            } else {
                let ids = chunk.iter().map(|entry| entry.id).skip_while(|id| *id < start);
                ids.take_while(|id| *id <= end).take(count_max - count).count()
            };
        }
        count.min(count_max)
    }

    /// Iterates over the same entries as [`range`](Self::range), from the last to the first.
    pub(crate) fn range_back(&self, start: Id, end: Id) -> impl Iterator<Item = Entry<'_>> + Clone {
        let chunks = self
            .tail
            .iter()
            .filter(move |tail| tail.base <= end)
            .chain(self.older.iter_back(move |base| *base <= end));
        chunks
            .flat_map(Chunk::iter_back)
            .skip_while(move |entry| entry.id > end)
            .take_while(move |entry| entry.id >= start)
    }

    /// The number of entries that a threshold selects.
    pub(crate) fn excess(&self, threshold: Threshold) -> usize {
        match threshold {
            Threshold::MaxLen(length) => self.len.saturating_sub(length),
            Threshold::MinId(id) => {
                let below = |chunk: &Chunk| {
                    if chunk.newest < id {
                        chunk.len()
                    } else {
                        chunk.iter().take_while(|entry| entry.id < id).count()
                    }
                };
                self.chunks().take_while(|chunk| chunk.base < id).map(below).sum()
            }
        }
    }

    /// Like `excess`, but counts only the entries of chunks that the threshold selects entirely. The result does not exceed `limit`.
    pub(crate) fn excess_in_chunks(&self, threshold: Threshold, limit: usize) -> usize {
        let mut count = 0;
        for chunk in self.chunks() {
            let is_selected = match threshold {
                Threshold::MaxLen(length) => self.len - count - chunk.len() >= length,
                Threshold::MinId(id) => chunk.newest < id,
            };
            if !is_selected || count + chunk.len() > limit {
                break;
            }
            count += chunk.len();
        }
        count
    }

    fn chunks(&self) -> impl Iterator<Item = &Chunk> + Clone {
        self.older.iter().chain(&self.tail)
    }

    /// Returns the only chunk that could contain an entry with this ID.
    fn chunk_for(&self, id: Id) -> Option<&Chunk> {
        self.tail
            .as_ref()
            .filter(|tail| tail.base <= id)
            .or_else(|| self.older.iter_back(|base| *base <= id).next())
    }

    /// Appends an entry whose ID is greater than all others.
    #[inline]
    pub(super) fn push(&mut self, id: Id, words: &[&[u8]], chunk_max: usize) {
        let bytes = words.iter().map(|word| word.len()).sum();
        let words: SmallVec<Word<'_>, 32> = words.iter().map(|word| Word::new(word)).collect();
        match &mut self.tail {
            Some(tail) if tail.has_room(bytes, chunk_max) => tail.push(id, &words),
            tail => {
                let chunk = Chunk::new(id, &words, tail.as_ref());
                if let Some(mut full) = tail.replace(chunk) {
                    full.shrink();
                    self.older.insert(full);
                }
            }
        }
        self.len += 1;
        self.block.update(self.bytes(), self.chunk_count());
    }

    /// Removes the first `count` entries, which must exist.
    pub(super) fn trim(&mut self, mut count: usize) {
        self.len -= count;
        while count > 0 {
            let first = self.chunks().next().expect("the entries exist");
            let removed = count.min(first.len());
            self.edit_chunk(first.base, |chunk| chunk.trim(removed));
            count -= removed;
        }
    }

    pub(super) fn remove(&mut self, id: Id) -> Option<()> {
        self.edit_chunk(self.chunk_for(id)?.base, |chunk| chunk.remove(id))?;
        self.len -= 1;
        Some(())
    }

    /// Changes a chunk that exists, and removes it if it ends up empty.
    fn edit_chunk<R>(&mut self, base: Id, edit: impl FnOnce(&mut Chunk) -> R) -> R {
        if let Some(tail) = self.tail.as_mut().filter(|tail| tail.base == base) {
            let result = edit(tail);
            if tail.len() == 0 {
                let previous = self.older.iter_back(|_| true).next().map(|chunk| chunk.base);
                self.tail = previous.and_then(|base| self.older.remove(&base));
            }
            return result;
        }
        let (result, len) =
            self.older.edit(&base, |chunk| (edit(chunk), chunk.len())).expect("the chunk exists");
        if len == 0 {
            self.older.remove(&base);
        }
        result
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.older.bytes() + self.tail.as_ref().map_or(0, Chunk::heap_bytes)
    }

    pub(super) fn block_bytes(&self) -> usize {
        self.block.get()
    }

    /// See [`Tree::free`].
    pub(super) fn free(&mut self, budget: &mut usize) -> bool {
        self.older.free(budget)
    }

    pub(super) fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        let mut position = from;
        let is_complete = self.older.visit_unshared(from as usize, |chunk| {
            chunk.relocate(relocator);
            position += 1;
            !relocator.is_exhausted()
        });
        if !is_complete {
            return Some(position);
        }
        self.tail.as_mut()?.relocate(relocator);
        None
    }
}
