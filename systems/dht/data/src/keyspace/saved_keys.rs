//! The earlier states of the keys that a script has changed. A [rollback](super::undo) restores the keys to these states.

use crate::keyspace::watches::KeyWatch;
use core::fmt;
use core::ops::Range;
use core::panic::{RefUnwindSafe, UnwindSafe};
use smallvec::SmallVec;
use state::table::{Detached, Object};
use std::collections::BTreeMap;

/// Up to this many saved keys are kept in a vector and searched linearly. Further keys go into a map, but most scripts change fewer keys.
const LISTED_MAX: usize = 16;

pub(super) type Name = SmallVec<u8, 48>;

/// The part of a key that is about to change.
pub(super) enum Part {
    Whole,
    Bytes(Range<usize>),
    /// Elements of a collection, whose editor saves the [`Inverse`] of each change.
    Elements,
}

/// Reverts one change of a collection.
pub(super) struct Inverse(
    pub(super) Box<dyn FnOnce(&mut dyn Object) + Send + Sync + UnwindSafe + RefUnwindSafe>,
);

impl fmt::Debug for Inverse {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Inverse")
    }
}

/// A function from which an [`Inverse`] can be made.
pub(super) trait Revert<C>:
    FnOnce(&mut C) + Send + Sync + UnwindSafe + RefUnwindSafe + 'static
{
}

impl<C, F: FnOnce(&mut C) + Send + Sync + UnwindSafe + RefUnwindSafe + 'static> Revert<C> for F {}

/// Copies an element for an inverse, unless it is so long that sharing it with a copy of the collection is cheaper.
pub(super) fn short_copy(bytes: &[u8]) -> Option<Name> {
    const BYTES_MAX: usize = 4096;
    (bytes.len() <= BYTES_MAX).then(|| Name::from(bytes))
}

/// The earlier state of a changed key.
#[derive(Debug, Default)]
pub(super) struct Saved {
    /// The saved entry. `Some(None)` means that the key did not exist, and `None` means that only parts of its value have been saved.
    pub(super) entry: Option<Option<Detached>>,
    /// The overwritten parts of a long string with their offsets, oldest first. `length` is the string's original length.
    pub(super) parts: Vec<(usize, Box<[u8]>)>,
    pub(super) length: Option<usize>,
    /// The inverses of the changes of a large collection, oldest first.
    pub(super) inverses: Vec<Inverse>,
    /// Whether the last inverse restores a copy of the collection, so that later changes need no inverses.
    pub(super) has_copy: bool,
    pub(super) watches: Vec<KeyWatch>,
}

/// The saved keys, by database and name.
#[derive(Debug, Default)]
pub(super) struct SavedKeys {
    /// The first [`LISTED_MAX`] keys. The vector keeps its capacity between scripts.
    listed: Vec<((u8, Name), Saved)>,
    others: BTreeMap<(u8, Name), Saved>,
}

impl SavedKeys {
    #[inline]
    pub(super) fn get_or_insert_with(
        &mut self,
        database: u8,
        name: &[u8],
        create: impl FnOnce() -> Saved,
    ) -> &mut Saved {
        let found = self.listed.iter().rposition(|(key, _)| key.0 == database && *key.1 == *name);
        let index = found.unwrap_or(self.listed.len());
        if found.is_none() {
            let key = (database, Name::from(name));
            if index == LISTED_MAX {
                return self.others.entry(key).or_insert_with(create);
            }
            self.listed.push((key, create()));
        }
        &mut self.listed[index].1
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        if self.listed.len() == LISTED_MAX {
            self.others.clear();
        }
        self.listed.clear();
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = ((u8, Name), Saved)> {
        self.listed.into_iter().chain(self.others)
    }
}
