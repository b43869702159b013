//! Loads the changes that a [recovery](super::recovery) has read into one store.

use crate::log::flushes::Flushes;
use crate::log::legacy;
use dht_data::keyspace::apply::apply;
use dht_data::keyspace::store::Store;
use dht_data::keyspace::stores::Stores;
use machine::Recovered;

/// Receives the changes that a recovery reads, in the order of the log.
pub(crate) trait Target {
    /// Applies the effects of a whole record.
    fn apply(&mut self, effects: &[u8]);

    /// Applies a record or a snapshot part of format 1 or 2.
    fn apply_legacy(&mut self, stored: Recovered<'_>);

    /// Removes all data.
    fn clear(&mut self, keeps_settings: bool);

    /// Completes all changes so far, and returns the findings since the last call. This undoes the incomplete transactions of formats 1
    /// and 2, which need not be logged, because a later recovery would undo the same transactions.
    fn settle(&mut self) -> Findings;

    /// Whether the rest of the log must be ignored.
    fn has_stopped(&self) -> bool {
        false
    }
}

/// The facts about a log that only applying it reveals.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Findings {
    pub(super) unreadable: u64,
    pub(super) undone: u64,
    /// Present after records of format 1 or 2.
    pub(super) last_snapshot: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Loader {
    /// Present while formats 1 and 2 are being read.
    legacy: Option<legacy::recovery::Recovery>,
    /// Present only in the offline commands that list or undo flushes.
    pub(super) flushes: Option<Flushes>,
    pub(super) unreadable: u64,
    /// The number of values that have moved here from another core.
    pub(crate) crossings: u64,
}

impl Loader {
    /// `stores` must have exactly one store.
    pub(crate) fn with<'a>(&'a mut self, stores: &'a mut Stores) -> Loading<'a> {
        Loading { loader: self, stores }
    }
}

/// A loader together with its store.
pub(crate) struct Loading<'a> {
    pub(super) loader: &'a mut Loader,
    pub(super) stores: &'a mut Stores,
}

impl Target for Loading<'_> {
    fn apply(&mut self, effects: &[u8]) {
        let applied = match &mut self.loader.flushes {
            Some(flushes) => flushes.apply(effects, self.stores),
            None => apply(effects, self.stores),
        };
        self.loader.unreadable += u64::from(applied.is_none());
    }

    fn apply_legacy(&mut self, stored: Recovered<'_>) {
        let Store { slots, databases, .. } = &mut self.stores[0];
        self.loader.legacy.get_or_insert_default().read(stored, |slot| slots.contains(slot), databases);
    }

    fn clear(&mut self, keeps_settings: bool) {
        self.stores[0].settings.take_if(|_| !keeps_settings);
        self.stores[0].clear();
    }

    fn settle(&mut self) -> Findings {
        let unreadable = core::mem::take(&mut self.loader.unreadable);
        let Some(legacy) = self.loader.legacy.take() else {
            return Findings { unreadable, ..Findings::default() };
        };
        let recovered = legacy.finish(&mut self.stores[0].databases);
        Findings {
            unreadable: unreadable + recovered.unreadable,
            undone: recovered.undone.len() as u64,
            last_snapshot: Some(recovered.last_snapshot),
        }
    }

    fn has_stopped(&self) -> bool {
        self.loader.flushes.as_ref().is_some_and(|flushes| flushes.has_stopped)
    }
}
