//! A set of slots, stored as ranges. It needs little memory if the slots are mostly contiguous.

use core::ops::RangeInclusive;
use rkyv::{Archive, Deserialize, Serialize};
use state::Slot;

/// The first and the last slot of each range. The ranges are sorted, and neither overlap nor touch.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotRanges(Vec<[u16; 2]>);

impl SlotRanges {
    pub fn all() -> Self {
        Self(vec![[0, Slot::COUNT as u16 - 1]])
    }

    pub fn contains(&self, slot: u16) -> bool {
        let index = self.0.partition_point(|[_, last]| *last < slot);
        self.0.get(index).is_some_and(|[first, _]| *first <= slot)
    }

    pub fn ranges(&self) -> impl ExactSizeIterator<Item = RangeInclusive<u16>> {
        self.0.iter().map(|[first, last]| *first..=*last)
    }

    pub fn iter(&self) -> impl Iterator<Item = u16> {
        self.ranges().flatten()
    }

    pub fn slots(&self) -> impl Iterator<Item = Slot> {
        self.iter().filter_map(Slot::new)
    }

    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.contains(Slot::of(key).number())
    }

    pub fn union(&self, other: &Self) -> Self {
        self.combine(other, |one, other| one || other)
    }

    pub fn intersection(&self, other: &Self) -> Self {
        self.combine(other, |one, other| one && other)
    }

    pub fn without(&self, other: &Self) -> Self {
        self.combine(other, |one, other| one && !other)
    }

    pub fn complement(&self) -> Self {
        Self::all().without(self)
    }

    /// Returns the slots for which `is_kept(is in self, is in other)` is true. The result can change only where a range begins or ends, so
    /// only those slots are examined.
    fn combine(&self, other: &Self, is_kept: fn(bool, bool) -> bool) -> Self {
        let mut edges: Vec<_> = self
            .0
            .iter()
            .chain(&other.0)
            .flat_map(|[first, last]| [*first, last.saturating_add(1)])
            .collect();
        edges.sort();
        let mut is_inside = false;
        edges.retain(|slot| {
            let is_member = is_kept(self.contains(*slot), other.contains(*slot));
            core::mem::replace(&mut is_inside, is_member) != is_member
        });
        Self(edges.as_chunks().0.iter().map(|[first, end]| [*first, end - 1]).collect())
    }

    /// Returns the number of slots.
    pub fn len(&self) -> usize {
        self.ranges().map(|range| range.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The slots may come in any order, and may repeat.
impl FromIterator<u16> for SlotRanges {
    fn from_iter<I: IntoIterator<Item = u16>>(slots: I) -> Self {
        let mut slots: Vec<_> = slots.into_iter().collect();
        slots.sort();
        Self(slots.chunk_by(|slot, next| next - slot <= 1).map(|run| [run[0], run[run.len() - 1]]).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_operations_agree_with_bit_operations() {
        let set = |bits: u8| (0..6).filter(|slot| bits >> slot & 1 == 1).collect::<SlotRanges>();
        for (one, other) in (0..64).flat_map(|one| (0..64).map(move |other| (one, other))) {
            assert_eq!(set(one).union(&set(other)), set(one | other));
            assert_eq!(set(one).intersection(&set(other)), set(one & other));
            assert_eq!(set(one).without(&set(other)), set(one & !other));
            assert_eq!(set(one).complement().complement(), set(one));
        }
    }

    #[test]
    fn unordered_and_repeated_slots_form_maximal_ranges() {
        let slots: SlotRanges = [7, 3, 0, 2, 3, 4].into_iter().collect();
        assert_eq!(slots.ranges().collect::<Vec<_>>(), [0..=0, 2..=4, 7..=7]);
        assert_eq!((0..10).filter(|slot| slots.contains(*slot)).collect::<Vec<_>>(), [0, 2, 3, 4, 7]);
        assert_eq!(slots.len(), 5);
    }
}
