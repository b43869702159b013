//! Reading and changing sets.

use super::{Key, Keyspace};
use crate::config::keyspace_events::Class;
use crate::keyspace::collections::{KeyJournal, suits_bulk_build};
use crate::keyspace::effect::Effect;
use crate::keyspace::effect::sets::{SetEffect, recreate};
use crate::keyspace::saved_keys::short_copy;
use crate::protocol::errors::{Error, Result};
use crate::values::element::Element;
use crate::values::set::{Set, SetRef};
use crate::values::set_algebra::Combined;
use crate::values::{Collection, ValueRef};
use smallvec::SmallVec;

/// The sets that a multi-key command reads.
pub(crate) type Sets<'a> = SmallVec<SetRef<'a>, 4>;

/// A set whose changes are recorded.
#[derive(Debug)]
pub(crate) struct SetEditor<'a, 'j> {
    set: &'a mut Set,
    journal: &'a mut KeyJournal<'j>,
    seed: u64,
}

impl SetEditor<'_, '_> {
    /// Publishes a keyspace notification if this editor has changed anything.
    #[inline]
    pub(crate) fn notify(&mut self, event: &str) {
        self.journal.notify(Class::SET, event);
    }

    #[inline]
    pub(crate) fn set(&self) -> SetRef<'_> {
        self.set.as_ref()
    }

    /// Adds a member, and returns whether it is new.
    #[inline]
    pub(crate) fn insert(&mut self, member: &[u8]) -> bool {
        self.save(member);
        let is_new = self.set.insert(Element::Text(member), self.seed);
        if is_new {
            self.journal.record(&Effect::OnSet(SetEffect::Add(member)));
        }
        is_new
    }

    /// Adds members, and returns how many were new.
    #[inline]
    pub(crate) fn insert_all<'m>(
        &mut self,
        members: impl ExactSizeIterator<Item = &'m [u8]> + Clone,
    ) -> usize {
        if !(self.set.is_empty() && suits_bulk_build(members.clone(), self.seed)) {
            return members.filter(|member| self.insert(member)).count();
        }
        members.clone().for_each(|member| self.journal.record(&Effect::OnSet(SetEffect::Add(member))));
        *self.set =
            Combined::of(members.map(Element::Text).collect(), Set::default(), self.seed).into_set(self.seed);
        self.set().len()
    }

    /// The same as [`insert`](Self::insert), but a set that this call creates keeps its members in insertion order, even if they are all
    /// integers.
    pub(crate) fn append(&mut self, member: &[u8]) -> bool {
        if !self.set.is_empty() {
            return self.insert(member);
        }
        self.journal.record(&Effect::OnSet(SetEffect::BeginSequence(member)));
        *self.set = Set::sequence();
        self.set.insert(Element::Text(member), self.seed)
    }

    /// Returns whether the member existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        self.save(member);
        let existed = self.set.remove(Element::Text(member));
        if existed {
            self.journal.record(&Effect::OnSet(SetEffect::Remove(member)));
        }
        existed
    }

    /// Saves for a rollback whether the set has a member.
    #[inline]
    fn save(&mut self, member: &[u8]) {
        let seed = self.seed;
        self.journal.save_inverse(self.set, |set| {
            let member = short_copy(member)?;
            let existed = set.as_ref().contains(&member);
            Some(move |set: &mut Set| {
                let member = Element::Text(&member);
                _ = if existed { set.insert(member, seed) } else { set.remove(member) };
            })
        });
    }
}

#[inline]
fn as_set(value: Option<ValueRef<'_>>) -> Result<SetRef<'_>> {
    match value {
        Some(ValueRef::Set(set)) => Ok(set),
        Some(_) => Err(Error::WRONG_TYPE),
        None => Ok(SetRef::EMPTY),
    }
}

impl Keyspace<'_> {
    /// Returns a set, which is empty if the key does not exist. The lookup is counted as a keyspace hit or miss.
    #[inline]
    pub(crate) fn set(&mut self, key: Key<'_>) -> Result<SetRef<'_>> {
        as_set(self.read(key))
    }

    /// The same as [`set`](Self::set), but not counted as a hit or a miss.
    pub(crate) fn set_for_update(&mut self, key: Key<'_>) -> Result<SetRef<'_>> {
        let place = self.find_and_touch(key);
        as_set(place.map(|place| ValueRef::of(&self.entry(key, place))))
    }

    /// Returns the sets of several keys, as [`set`](Self::set) does for one.
    pub(crate) fn sets(&mut self, keys: &[Key<'_>]) -> Result<Sets<'_>> {
        // Removing an expired key can move other entries, so the sets are borrowed in a second pass.
        keys.iter().try_for_each(|key| self.set(*key).map(drop))?;
        keys.iter().map(|key| as_set(self.read_again(*key))).collect()
    }

    /// Lets `edit` change a set, which is empty if the key does not exist.
    #[inline]
    pub(crate) fn edit_set<R>(
        &mut self,
        key: Key<'_>,
        edit: impl FnOnce(&mut SetEditor<'_, '_>) -> R,
    ) -> Result<R> {
        let seed = self.store(key).hash_seed;
        self.edit(key, |set: &mut Set, journal| edit(&mut SetEditor { set, journal, seed }))
    }

    /// The hash seed for a set or a sorted set that a command builds outside the keyspace.
    pub(crate) fn set_seed(&self) -> u64 {
        self.stores[0].hash_seed
    }

    /// Stores a set under a key, and discards the key's previous value and expiry. An empty set removes the key.
    pub(crate) fn store_set(&mut self, key: Key<'_>, new: Set) -> Result {
        self.remove(key);
        self.edit(key, |set: &mut Set, journal| {
            recreate(new.as_ref(), |effect| journal.record(&Effect::OnSet(effect)));
            *set = new;
        })
    }

    /// Applies a logged effect. Returns `None` if the key holds a value of another type.
    pub(super) fn apply_to_set(&mut self, key: Key<'_>, effect: SetEffect<'_>) -> Option<()> {
        let apply = |set: &mut SetEditor<'_, '_>| match effect {
            SetEffect::Add(member) => set.insert(member),
            SetEffect::Remove(member) => set.remove(member),
            SetEffect::BeginSequence(member) => set.append(member),
        };
        self.edit_set(key, apply).ok().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Durability;
    use crate::keyspace::apply::apply;
    use crate::keyspace::journal::Journal;
    use crate::keyspace::store::Store;
    use crate::keyspace::stores::Stores;
    use crate::values::set_algebra::intersection;
    use machine::{Seed, WallTime};

    const NAMES: [&[u8]; 3] = [b"a", b"b", b"c"];

    /// Returns the members of each set. The members of a large set are sorted first, because their stored order depends on the hash seed.
    fn contents(stores: &mut Stores) -> [Vec<Vec<u8>>; 3] {
        let mut journal = Journal::default();
        let mut keyspace = Keyspace::new(stores, &mut journal, WallTime::default());
        NAMES.map(|name| {
            let set = keyspace.set(keyspace.key(name)).unwrap();
            let mut members: Vec<Vec<u8>> = set.iter().map(Element::to_vec).collect();
            if let SetRef::Table(_) = set {
                members.sort();
            }
            members
        })
    }

    #[test]
    fn applying_the_effects_gives_the_same_sets_in_the_same_order() {
        for seed in 0..30 {
            let new_store = |seed| Stores::from(Store::whole(Seed::new(seed)));
            let [mut stores, mut replayed] = [seed, seed + 100].map(new_store);
            let mut journal = Journal::new(Durability::Batch);
            let mut keyspace = Keyspace::new(&mut stores, &mut journal, WallTime::default());
            let mut random = Seed::new(seed).stream("changes");
            let members = [4, 40, 900][seed as usize % 3];
            let keys = NAMES.map(|name| keyspace.key(name));
            for _ in 0..members * 4 {
                let number = random.below(members);
                let member = if number < seed % 2 * 2 { format!("m{number}") } else { number.to_string() };
                let key = keys[random.below(2) as usize];
                let change = |set: &mut SetEditor<'_, '_>| match random.below(3) {
                    0 => set.insert(member.as_bytes()),
                    1 => set.append(member.as_bytes()),
                    _ => set.remove(member.as_bytes()),
                };
                keyspace.edit_set(key, change).unwrap();
            }
            let common = intersection(&mut keyspace.sets(&keys[..2]).unwrap(), seed).into_set(seed);
            keyspace.store_set(keys[2], common).unwrap();
            apply(&journal.take_batch().1.buffers().concat(), &mut replayed).unwrap();
            assert!(contents(&mut stores) == contents(&mut replayed), "seed {seed}");
        }
    }
}
