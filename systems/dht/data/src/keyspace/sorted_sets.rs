//! Reading and changing sorted sets.

use super::{Key, Keyspace};
use crate::config::keyspace_events::Class;
use crate::keyspace::collections::{KeyJournal, suits_bulk_build};
use crate::keyspace::effect::Effect;
use crate::keyspace::effect::sorted_sets::SortedSetEffect;
use crate::keyspace::saved_keys::short_copy;
use crate::protocol::errors::{Error, Result};
use crate::values::ValueRef;
use crate::values::set::SetRef;
use crate::values::sorted_set::{Element, SortedSet, SortedSetRef};
use core::ops::Range;

/// Before a script removes a longer range, the whole set is saved instead of the elements.
const SAVED_RANGE_MAX: usize = 16;

/// A sorted set whose changes are recorded.
#[derive(Debug)]
pub(crate) struct SortedSetEditor<'a, 'j> {
    set: &'a mut SortedSet,
    journal: &'a mut KeyJournal<'j>,
    seed: u64,
}

impl SortedSetEditor<'_, '_> {
    /// Publishes a keyspace notification if this editor has changed anything.
    #[inline]
    pub(crate) fn notify(&mut self, event: &str) {
        self.journal.notify(Class::SORTED_SET, event);
    }

    #[inline]
    pub(crate) fn as_ref(&self) -> SortedSetRef<'_> {
        self.set.as_ref()
    }

    /// Sets the score of a member, and returns its previous score. Panics if the score is NaN.
    #[inline]
    pub(crate) fn insert(&mut self, element: Element<'_>) -> Option<f64> {
        self.save(element.member);
        let previous = self.set.insert(element, self.seed);
        if previous != Some(element.score) {
            self.journal.record(&Effect::OnSortedSet(SortedSetEffect::Insert(element)));
        }
        previous
    }

    /// Adds many distinct elements to an empty set at once. Returns false, and changes nothing, if they must be inserted one by one.
    #[inline]
    pub(crate) fn try_fill<'m>(
        &mut self,
        elements: impl ExactSizeIterator<Item = Element<'m>> + Clone,
    ) -> bool {
        let is_suitable = self.as_ref().len() == 0
            && suits_bulk_build(elements.clone().map(|element| element.member), self.seed);
        if is_suitable {
            elements.clone().for_each(|element| {
                self.journal.record(&Effect::OnSortedSet(SortedSetEffect::Insert(element)))
            });
            *self.set = SortedSet::of(elements.collect(), self.seed);
        }
        is_suitable
    }

    /// Returns whether the member existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        self.save(member);
        let existed = self.set.remove(member);
        if existed {
            self.journal.record(&Effect::OnSortedSet(SortedSetEffect::Remove(member)));
        }
        existed
    }

    /// Removes the elements with these ranks. The range must lie within the set.
    pub(crate) fn remove_range(&mut self, ranks: Range<usize>) {
        if !ranks.is_empty() {
            let effect =
                SortedSetEffect::RemoveRange { first: ranks.start as u64, count: ranks.len() as u64 };
            self.journal.record(&Effect::OnSortedSet(effect));
            let seed = self.seed;
            self.journal.save_inverse(self.set, |set| {
                let removed = (ranks.len() <= SAVED_RANGE_MAX).then(|| set.as_ref().range(ranks.clone()))?;
                let removed: Vec<_> = removed
                    .map(|old| Some((old.score, old.member.with_bytes(short_copy)?)))
                    .collect::<Option<_>>()?;
                Some(move |set: &mut SortedSet| {
                    removed
                        .iter()
                        .for_each(|(score, member)| _ = set.insert(Element { score: *score, member }, seed));
                })
            });
            self.set.remove_range(ranks);
        }
    }

    /// Saves the score of a member for a rollback.
    #[inline]
    fn save(&mut self, member: &[u8]) {
        let seed = self.seed;
        self.journal.save_inverse(self.set, |set| {
            let member = short_copy(member)?;
            let old = set.as_ref().score(&member);
            Some(move |set: &mut SortedSet| match old {
                Some(score) => _ = set.insert(Element { score, member: &member }, seed),
                None => _ = set.remove(&member),
            })
        });
    }
}

/// An input of a union, an intersection or a difference.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operand<'a> {
    Plain(SetRef<'a>),
    Sorted(SortedSetRef<'a>),
}

impl<'a> Operand<'a> {
    fn of(value: Option<ValueRef<'a>>) -> Result<Self> {
        match value {
            Some(ValueRef::Set(set)) => Ok(Self::Plain(set)),
            Some(ValueRef::SortedSet(set)) => Ok(Self::Sorted(set)),
            Some(_) => Err(Error::WRONG_TYPE),
            None => Ok(Self::Sorted(SortedSetRef::EMPTY)),
        }
    }
}

impl Keyspace<'_> {
    /// Returns a sorted set, which is empty if the key does not exist. The lookup is counted as a keyspace hit or miss.
    #[inline]
    pub(crate) fn sorted_set(&mut self, key: Key<'_>) -> Result<SortedSetRef<'_>> {
        match self.read(key) {
            Some(ValueRef::SortedSet(set)) => Ok(set),
            Some(_) => Err(Error::WRONG_TYPE),
            None => Ok(SortedSetRef::EMPTY),
        }
    }

    /// Returns the sets or sorted sets of several keys. Each lookup is counted as a keyspace hit or miss.
    pub(crate) fn operands(&mut self, keys: &[Key<'_>]) -> Result<Vec<Operand<'_>>> {
        // Removing an expired key can move other entries, so the values are borrowed in a second pass.
        keys.iter().try_for_each(|key| Operand::of(self.read(*key)).map(drop))?;
        keys.iter().map(|key| Operand::of(self.read_again(*key))).collect()
    }

    /// Lets `edit` change a sorted set, which is empty if the key does not exist.
    #[inline]
    pub(crate) fn edit_sorted_set<R>(
        &mut self,
        key: Key<'_>,
        edit: impl FnOnce(&mut SortedSetEditor<'_, '_>) -> R,
    ) -> Result<R> {
        let seed = self.store(key).hash_seed;
        self.edit(key, |set: &mut SortedSet, journal| edit(&mut SortedSetEditor { set, journal, seed }))
    }

    /// Stores a sorted set under a key, and discards the key's previous value and expiry. An empty set removes the key. Returns the number
    /// of elements. `event` is the name of the keyspace notification.
    pub(crate) fn store_sorted_set(&mut self, key: Key<'_>, new: SortedSet, event: &str) -> usize {
        self.overwrite(key, Class::SORTED_SET, event, |keyspace| keyspace.replace_sorted_set(key, new))
    }

    fn replace_sorted_set(&mut self, key: Key<'_>, new: SortedSet) -> usize {
        self.remove(key);
        self.edit(key, |set: &mut SortedSet, journal| {
            *set = new;
            for element in set.as_ref().iter() {
                element.with_text(|element| {
                    journal.record(&Effect::OnSortedSet(SortedSetEffect::Insert(element)))
                });
            }
            set.as_ref().len()
        })
        .expect("a missing key has no wrong type")
    }

    /// Applies a logged effect. Returns `None` if the effect cannot be applied to the key's current value.
    pub(super) fn apply_to_sorted_set(&mut self, key: Key<'_>, effect: SortedSetEffect<'_>) -> Option<()> {
        let fits = self.edit_sorted_set(key, |set| match effect {
            SortedSetEffect::Insert(element) => {
                set.insert(element);
                true
            }
            SortedSetEffect::Remove(member) => set.remove(member),
            SortedSetEffect::RemoveRange { first, count } => {
                let end = first.checked_add(count).filter(|end| *end <= set.as_ref().len() as u64);
                end.map(|end| set.remove_range(first as usize..end as usize)).is_some()
            }
        });
        fits.ok()?.then_some(())
    }
}
