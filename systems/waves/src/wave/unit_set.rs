//! A set of units, as a bitmap.

use crate::topology::UnitId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UnitSet {
    words: Vec<u64>,
    len: u32,
}

impl UnitSet {
    /// Creates an empty set with capacity for unit ids below `bound`. The set grows if a higher id is added.
    pub(super) fn with_capacity(bound: usize) -> Self {
        Self { words: vec![0; bound.div_ceil(64)], len: 0 }
    }

    /// Adds a unit and returns whether it is new.
    pub(super) fn insert(&mut self, unit: UnitId) -> bool {
        let (word, bit) = (unit.index() / 64, 1u64 << (unit.index() % 64));
        if word >= self.words.len() {
            self.words.resize(word + 1, 0);
        }
        let is_new = self.words[word] & bit == 0;
        self.words[word] |= bit;
        self.len += u32::from(is_new);
        is_new
    }

    pub(super) fn contains(&self, unit: UnitId) -> bool {
        self.words.get(unit.index() / 64).is_some_and(|word| word >> (unit.index() % 64) & 1 == 1)
    }

    pub(super) fn len(&self) -> u32 {
        self.len
    }

    /// Iterates over the units in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = UnitId> + '_ {
        self.words.iter().enumerate().flat_map(|(index, word)| {
            let mut left = *word;
            core::iter::from_fn(move || {
                let bit = (left != 0).then(|| left.trailing_zeros())?;
                left &= left - 1;
                Some(UnitId(index as u32 * 64 + bit))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;
    use std::collections::BTreeSet;

    #[test]
    fn agrees_with_a_btree_set() {
        let mut rng = Seed::new(1).stream("units");
        for bound in [1, 64, 65, 1000] {
            let (mut bits, mut model) = (UnitSet::with_capacity(64), BTreeSet::new());
            for _ in 0..200 {
                let unit = UnitId(rng.below(bound) as u32);
                assert_eq!(bits.contains(unit), model.contains(&unit));
                assert_eq!(bits.insert(unit), model.insert(unit));
                assert_eq!(bits.len() as usize, model.len());
            }
            assert!(bits.iter().eq(model.iter().copied()));
        }
    }
}
