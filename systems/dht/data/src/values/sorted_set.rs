//! Sorted sets. A small set is packed into one buffer, called a [run](packed_run). A large set consists of a [tree], which keeps the
//! elements in order, and a [map](members) from each member to its score. A small set [encodes](compact_name) its members.
//!
//! Every range, whether of scores or of members, is first converted to a range of ranks. Scores are never NaN, and negative zero is
//! stored as zero.

mod large;
mod leaf;
mod members;
mod packed_run;
mod score;
mod tree;

use crate::values::compact_name::{self, Encoder};
use crate::values::{Collection, Type, element};
use core::ops::Range;
use large::Large;
pub(crate) use packed_run::Element;
use packed_run::Run;
use score::EncodedScore;
use state::table::{Object, Relocator};
use std::borrow::Cow;
use std::sync::Arc;

/// The maximum number of elements and of bytes in a packed set. The limits are low because a look-up by member searches the elements
/// linearly, and a change copies them all.
const PACKED_LEN_MAX: usize = 128;
const PACKED_BYTES_MAX: usize = 8 * 1024;

/// An element that was read from a sorted set. The members of a large set are always text.
#[derive(Clone, Copy, Debug)]
pub struct StoredElement<'a> {
    pub score: f64,
    pub member: element::Element<'a>,
}

impl StoredElement<'_> {
    /// Calls `visit` with the element as the client sent it.
    #[inline]
    pub(crate) fn with_text<R>(self, visit: impl FnOnce(Element<'_>) -> R) -> R {
        self.member.with_bytes(|member| visit(Element { score: self.score, member }))
    }
}

impl<'a> From<Element<'a>> for StoredElement<'a> {
    #[inline]
    fn from(Element { score, member }: Element<'a>) -> Self {
        Self { score, member: element::Element::Text(member) }
    }
}

/// A sorted set that is borrowed for reading.
#[derive(Clone, Copy, Debug)]
pub enum SortedSetRef<'a> {
    Packed(&'a [u8]),
    Large(&'a Large),
}

impl<'a> SortedSetRef<'a> {
    /// The value of a key that does not exist.
    pub(crate) const EMPTY: Self = Self::Packed(packed_run::EMPTY);

    /// The name that OBJECT ENCODING returns.
    pub(crate) fn encoding(self) -> &'static str {
        /// The longest member that Redis keeps in a listpack by default.
        const LISTPACK_MEMBER_MAX: usize = 64;
        match self {
            Self::Packed(_)
                if self.iter().all(|element| element.member.text_length() <= LISTPACK_MEMBER_MAX) =>
            {
                "listpack"
            }
            Self::Packed(_) | Self::Large(_) => "skiplist",
        }
    }

    #[inline]
    pub(crate) fn len(self) -> usize {
        match self {
            Self::Packed(bytes) => Run::new(bytes).len(),
            Self::Large(large) => large.tree.len(),
        }
    }

    #[inline]
    pub(crate) fn score(self, member: &[u8]) -> Option<f64> {
        match self {
            Self::Packed(_) => self.rank(member).map(|(_, score)| score),
            Self::Large(large) => large.members.get(member).map(|(_, score)| score),
        }
    }

    /// Returns the rank of a member in ascending order, and its score.
    #[inline]
    pub(crate) fn rank(self, member: &[u8]) -> Option<(usize, f64)> {
        match self {
            Self::Packed(bytes) => {
                let run = Run::new(bytes);
                run.position(Encoder::default().encode(member)).map(|rank| (rank, run.get(rank).score))
            }
            Self::Large(large) => {
                let (_, score) = large.members.get(member)?;
                Some((large.count_below(Element { score, member }), score))
            }
        }
    }

    /// Returns the element at `rank`, in logarithmic time.
    pub(crate) fn get(self, rank: usize) -> Option<StoredElement<'a>> {
        self.iter().nth(rank)
    }

    /// Iterates in ascending order. The iterator is double-ended, and `nth` takes logarithmic time.
    #[inline]
    pub fn iter(self) -> Iter<'a> {
        self.range(0..self.len())
    }

    /// Iterates over the elements with these ranks, which must exist.
    #[inline]
    pub(crate) fn range(self, ranks: Range<usize>) -> Iter<'a> {
        match self {
            Self::Packed(bytes) => Iter { ranks, run: Run::new(bytes), first: 0, large: None },
            Self::Large(large) => {
                Iter { ranks, run: Run::new(packed_run::EMPTY), first: 0, large: Some(large) }
            }
        }
    }

    /// Returns the number of elements whose score is below `score`. A range whose minimum is `score` begins at this rank.
    pub(crate) fn count_below(self, score: f64) -> usize {
        match self {
            Self::Packed(bytes) => Run::new(bytes).partition_point(|element| element.score < score),
            Self::Large(large) => large.count_below(Element { score, member: &[] }),
        }
    }

    /// Returns the number of elements whose score is at most `score`.
    pub(crate) fn count_up_to(self, score: f64) -> usize {
        if score == f64::INFINITY { self.len() } else { self.count_below(score.next_up()) }
    }

    /// Returns the number of members that are less than `member`. The result is meaningful only if the members are in ascending order,
    /// as they are when all scores are equal.
    pub(crate) fn count_members_below(self, member: &[u8]) -> usize {
        if let Self::Large(large) = self
            && let (Some(first), Some(last)) = (self.iter().next(), self.iter().next_back())
            && first.score == last.score
        {
            return large.count_below(Element { member, score: first.score });
        }
        packed_run::partition_point(self.len(), |rank| {
            self.get(rank).is_some_and(|element| element.member.with_bytes(|other| other < member))
        })
    }

    /// Visits about `count` elements, or all elements of a packed set. Returns the next cursor, or 0 at the end.
    pub(crate) fn scan(self, cursor: u64, count: usize, mut visit: impl FnMut(StoredElement<'a>)) -> u64 {
        match self {
            Self::Packed(_) => {
                self.iter().for_each(visit);
                0
            }
            Self::Large(large) => {
                large.members.table.scan(cursor, count, |field| visit(members::element_of(field).into()))
            }
        }
    }
}

/// Iterates over a range of ranks. It descends the tree once for each leaf.
#[derive(Clone, Debug)]
pub struct Iter<'a> {
    ranks: Range<usize>,
    /// The run that was read last, and the rank of its first element.
    run: Run<'a>,
    first: usize,
    large: Option<&'a Large>,
}

impl<'a> Iter<'a> {
    #[inline(always)]
    fn at(&mut self, rank: usize) -> StoredElement<'a> {
        let Some(large) = self.large else {
            let Element { score, member } = self.run.get(rank);
            return StoredElement { score, member: compact_name::decode(member) };
        };
        if rank.wrapping_sub(self.first) >= self.run.len() {
            (self.run, self.first) = large.tree.leaf_at(rank);
        }
        let stored = self.run.get(rank - self.first);
        Element { member: large.members.resolve(stored.member), ..stored }.into()
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = StoredElement<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<StoredElement<'a>> {
        let rank = self.ranks.next()?;
        Some(self.at(rank))
    }

    fn nth(&mut self, skipped: usize) -> Option<StoredElement<'a>> {
        self.ranks.nth(skipped).map(|rank| self.at(rank))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    #[inline(always)]
    fn next_back(&mut self) -> Option<Self::Item> {
        let rank = self.ranks.next_back()?;
        Some(self.at(rank))
    }

    fn nth_back(&mut self, skipped: usize) -> Option<Self::Item> {
        self.ranks.nth_back(skipped).map(|rank| self.at(rank))
    }
}

impl ExactSizeIterator for Iter<'_> {}

/// A sorted set that can be changed.
#[derive(Clone, Debug)]
pub(crate) enum SortedSet {
    Packed(Vec<u8>),
    /// Because of the `Arc`, the set can be copied for another core in constant time.
    Large(Arc<Large>),
}

impl Default for SortedSet {
    fn default() -> Self {
        Self::unpack(packed_run::EMPTY)
    }
}

impl SortedSet {
    /// Builds a set from elements in any order. A member may be repeated only with the same score. Panics if a score is NaN.
    pub(crate) fn of(mut elements: Vec<Element<'_>>, seed: u64) -> Self {
        assert!(!elements.iter().any(|element| element.score.is_nan()), "a score is a number");
        elements.sort_by(|one, other| one.partial_cmp(other).expect("a score is a number"));
        elements.dedup();
        if elements.len() <= PACKED_LEN_MAX {
            let mut encoders: Vec<_> = elements.iter().map(|_| Encoder::default()).collect();
            let encoded = elements
                .iter()
                .zip(&mut encoders)
                .map(|(element, encoder)| Element { member: encoder.encode(element.member), ..*element });
            let run = packed_run::encode(&encoded.collect::<Vec<_>>(), PACKED_BYTES_MAX);
            if Run::new(&run).len() == elements.len() {
                return Self::Packed(run);
            }
        }
        Self::Large(Arc::new(Large::from_ascending(&elements, seed)))
    }

    /// Like [`of`](Self::of), for the elements of another set.
    pub(crate) fn of_stored<'a>(elements: impl Iterator<Item = StoredElement<'a>>, seed: u64) -> Self {
        let texts: Vec<_> = elements.map(|element| (element.score, Cow::from(element.member))).collect();
        Self::of(texts.iter().map(|(score, member)| Element { score: *score, member }).collect(), seed)
    }

    #[inline]
    pub(crate) fn as_ref(&self) -> SortedSetRef<'_> {
        match self {
            Self::Packed(bytes) => SortedSetRef::Packed(bytes),
            Self::Large(large) => SortedSetRef::Large(large),
        }
    }

    /// Sets the score of a member, and returns its previous score. `seed` is the hash seed, used if the set outgrows the packed form.
    ///
    /// Panics if the score is NaN.
    #[inline]
    pub(crate) fn insert(&mut self, element: Element<'_>, seed: u64) -> Option<f64> {
        assert!(!element.score.is_nan(), "a score is a number");
        let bytes = match self {
            Self::Large(large) => return Arc::make_mut(large).insert(element),
            Self::Packed(bytes) => bytes,
        };
        let found = SortedSetRef::Packed(bytes).rank(element.member);
        match found {
            Some((_, score)) if score == element.score => return Some(score),
            Some((rank, _)) => _ = packed_run::remove(bytes, rank..rank + 1),
            None => {}
        }
        let score = EncodedScore::new(element.score);
        let run = Run::new(bytes);
        let mut encoder = Encoder::default();
        let member = encoder.encode(element.member);
        let size = run.size_with(&score, member);
        if run.len() < PACKED_LEN_MAX && size <= PACKED_BYTES_MAX {
            let rank = run.partition_point(|other| {
                other.score < element.score
                    || (other.score == element.score
                        && compact_name::decode(other.member).with_bytes(|other| other < element.member))
            });
            bytes.resize(size, 0);
            packed_run::insert(bytes, rank, &score, member);
        } else {
            *self = Self::of_stored(SortedSetRef::Packed(bytes).iter().chain([element.into()]), seed);
        }
        found.map(|(_, score)| score)
    }

    /// Returns whether the member existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        match self {
            Self::Packed(bytes) => Run::new(bytes)
                .position(Encoder::default().encode(member))
                .map(|rank| self.remove_range(rank..rank + 1))
                .is_some(),
            Self::Large(large) => Arc::make_mut(large).remove(member),
        }
    }

    /// Removes the elements with these ranks, which must exist.
    pub(crate) fn remove_range(&mut self, ranks: Range<usize>) {
        match self {
            Self::Packed(bytes) => {
                let size = packed_run::remove(bytes, ranks);
                bytes.truncate(size);
            }
            Self::Large(large) => Arc::make_mut(large).remove_range(ranks),
        }
    }
}

impl Collection for SortedSet {
    const TYPE: Type = Type::SortedSet;

    fn unpack(bytes: &[u8]) -> Self {
        // Reserve room for one more short member.
        let mut copy = Vec::with_capacity(bytes.len() + 128);
        copy.extend_from_slice(bytes);
        Self::Packed(copy)
    }

    fn packed(&self) -> Option<&[u8]> {
        if let Self::Packed(bytes) = self { Some(bytes) } else { None }
    }

    fn is_empty(&self) -> bool {
        self.as_ref().len() == 0
    }

    fn free_some(&mut self) -> bool {
        match self {
            Self::Packed(_) => false,
            Self::Large(large) => Arc::get_mut(large).is_some_and(Large::free_some),
        }
    }
}

impl Object for SortedSet {
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Packed(bytes) => bytes.capacity(),
                Self::Large(large) => large.bytes(),
            }
    }

    fn duplicate(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn block_bytes(&self) -> usize {
        match self {
            Self::Packed(bytes) => bytes.capacity(),
            Self::Large(large) => large.members.table.block_bytes(),
        }
    }

    fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        match self {
            Self::Packed(bytes) => relocator.vec(bytes),
            Self::Large(large) => return Arc::get_mut(large)?.relocate(from, relocator),
        }
        None
    }
}

#[cfg(test)]
mod tests;
