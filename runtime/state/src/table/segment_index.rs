//! The segment index: the list of segments from which random entries are drawn.
//!
//! A draw picks a random segment and a random position in it, and retries until the position holds an entry. Every entry is then equally
//! likely to be drawn. To limit the retries in a sparse table, segments are listed by level. A segment's level is roughly the base-2
//! logarithm of its number of entries. For a segment on level `n`, a draw picks only among the first `2^n` positions, and more than a
//! quarter of those positions hold an entry.

use machine::Rng;

/// The number of a segment within its table. It changes when another segment is removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentId(pub(super) u32);

impl SegmentId {
    #[inline]
    pub(super) const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The maximum number of entries in a segment. A full segment is split before another entry is added.
pub(super) const SEGMENT_ENTRIES_MAX: usize = 64;

/// The memory that one expiry hint uses, in bytes, assuming B-tree nodes that are two thirds full.
pub(super) const HINT_BYTES: usize = size_of::<(u64, SegmentId)>() * 3 / 2;

/// Selects which entries a segment index covers: all entries, or only the entries that have an expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    Expiring,
}

impl Scope {
    pub(super) const BOTH: [Self; 2] = [Self::All, Self::Expiring];
}

const LEVELS: usize = SEGMENT_ENTRIES_MAX.ilog2() as usize;
const LEVEL_BITS: u32 = 3;

/// A list of segment IDs is split into vectors of this many IDs, so that growing the list never copies more IDs than this.
const CHUNK_IDS: usize = 4096;

/// A segment's level in a [`SegmentIndex`], and its position within that level. Level 0, the default, means that the
/// segment is not listed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Listing(u32);

impl Listing {
    const fn level(self) -> usize {
        self.0 as usize % (1 << LEVEL_BITS)
    }

    const fn index(self) -> usize {
        self.0 as usize >> LEVEL_BITS
    }

    /// Whether a segment with `count` entries may keep this listing. Each level allows a range of entry counts. These ranges overlap, so
    /// that a segment does not change its level each time one entry is added and removed.
    #[inline]
    pub(super) const fn suits(self, count: usize) -> bool {
        let places = 1 << self.level();
        if self.level() == 0 { count == 0 } else { places / 4 < count && count <= places }
    }
}

/// The segments that have entries of one [`Scope`].
#[derive(Debug, Default)]
pub(super) struct SegmentIndex {
    /// `levels[n - 1]` lists the segments on level `n`.
    levels: [Ids; LEVELS],
}

impl SegmentIndex {
    /// Lists a segment with `count` entries, unless it has none.
    pub(super) fn add(&mut self, id: SegmentId, count: usize) -> Listing {
        if count == 0 {
            return Listing::default();
        }
        let level = count.max(2).next_power_of_two().ilog2() as usize;
        let index = self.levels[level - 1].push(id);
        Listing(u32::try_from(index << LEVEL_BITS | level).expect("a core has fewer than 2^29 segments"))
    }

    /// Removes a listing. Returns the segment that was moved into the freed position, if any.
    pub(super) fn remove(&mut self, listing: Listing) -> Option<SegmentId> {
        self.levels[listing.level().checked_sub(1)?].swap_remove(listing.index())
    }

    /// Returns a uniformly random position and its segment, or `None` if no segment is listed. The position may be empty.
    pub(super) fn draw(&self, rng: &mut Rng) -> Option<(SegmentId, usize)> {
        let levels = (1..).zip(&self.levels);
        let places: usize = levels.clone().map(|(level, ids)| ids.len << level).sum();
        let mut place = (places > 0).then(|| rng.below(places as u64) as usize)?;
        for (level, ids) in levels {
            if place < ids.len << level {
                return Some((ids.get(place >> level), place % (1 << level)));
            }
            place -= ids.len << level;
        }
        unreachable!("every place is on some level")
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.levels.iter().map(|ids| ids.len).sum()
    }

    #[cfg(test)]
    pub(super) fn get(&self, listing: Listing) -> Option<SegmentId> {
        Some(self.levels[listing.level().checked_sub(1)?].get(listing.index()))
    }
}

/// An unordered list of IDs.
#[derive(Debug, Default)]
struct Ids {
    chunks: Vec<Vec<SegmentId>>,
    len: usize,
}

impl Ids {
    fn get(&self, index: usize) -> SegmentId {
        self.chunks[index / CHUNK_IDS][index % CHUNK_IDS]
    }

    /// Appends an ID and returns its index.
    fn push(&mut self, id: SegmentId) -> usize {
        if self.len == self.chunks.len() * CHUNK_IDS {
            self.chunks.push(Vec::new());
        }
        self.chunks[self.len / CHUNK_IDS].push(id);
        self.len += 1;
        self.len - 1
    }

    /// Removes an ID. If the last ID was moved to `index` to fill the gap, returns that ID.
    fn swap_remove(&mut self, index: usize) -> Option<SegmentId> {
        self.len -= 1;
        let last = self.chunks[self.len / CHUNK_IDS].pop()?;
        // One empty chunk is kept, so that repeatedly removing and adding one ID does not allocate.
        self.chunks.truncate(self.len / CHUNK_IDS + 1);
        (index < self.len).then(|| {
            self.chunks[index / CHUNK_IDS][index % CHUNK_IDS] = last;
            last
        })
    }
}
