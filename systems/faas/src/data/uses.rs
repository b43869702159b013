//! Tracks the references from one core's tasks and results to *data*, the large values that are stored separately.

use super::{DataId, DataNeed};
use crate::uuid::Uuid;
use std::collections::BTreeMap;

/// The references from this core's tasks and results to each piece of data.
#[derive(Debug, Default)]
pub(crate) struct DataUses {
    uses: BTreeMap<DataId, Uses>,
    /// The data whose references have changed. If the last reference was removed, the value gives the order of those removals.
    changed: BTreeMap<DataId, u64>,
    releases: u64,
}

#[derive(Debug, Default)]
struct Uses {
    /// The number of references from unfinished tasks.
    tasks: usize,
    /// The ended tasks that refer to the data, and whether each task's result has been fetched.
    results: BTreeMap<Uuid, bool>,
    /// Whether an accepted task has released the data, or a result has referred to it.
    was_used: bool,
    /// The value of `need()` that was last reported to core 0, which decides on evictions.
    reported: DataNeed,
}

impl Uses {
    fn need(&self) -> DataNeed {
        if self.tasks > 0 {
            DataNeed::Task
        } else if self.results.is_empty() {
            DataNeed::None
        } else if self.results.values().all(|is_fetched| *is_fetched) {
            DataNeed::Fetched
        } else {
            DataNeed::Result
        }
    }
}

impl DataUses {
    fn change(&mut self, ids: &[DataId], change: impl Fn(&mut Uses)) {
        for id in ids {
            let uses = self.uses.entry(*id).or_default();
            change(uses);
            let is_released = uses.tasks == 0 && uses.results.is_empty();
            self.releases += u64::from(is_released);
            self.changed.insert(*id, if is_released { self.releases } else { 0 });
        }
    }

    /// Adds the references of an unfinished task.
    pub(crate) fn add(&mut self, ids: &[DataId]) {
        self.change(ids, |uses| uses.tasks += 1);
    }

    /// Removes the references of an unfinished task.
    pub(crate) fn remove(&mut self, ids: &[DataId]) {
        self.change(ids, |uses| (uses.tasks, uses.was_used) = (uses.tasks.saturating_sub(1), true));
    }

    /// Removes the references of a call that has not become a task.
    pub(crate) fn withdraw(&mut self, ids: &[DataId]) {
        self.change(ids, |uses| uses.tasks = uses.tasks.saturating_sub(1));
    }

    /// Adds the references of an ended task, or updates whether its result has been fetched.
    pub(crate) fn add_result(&mut self, task: Uuid, ids: &[DataId], is_fetched: bool) {
        self.change(ids, |uses| {
            uses.results.insert(task, is_fetched);
            uses.was_used = true;
        });
    }

    pub(crate) fn remove_result(&mut self, task: Uuid, ids: &[DataId]) {
        self.change(ids, |uses| {
            uses.results.remove(&task);
        });
    }

    pub(crate) fn need(&self, id: &DataId) -> DataNeed {
        self.uses.get(id).map_or(DataNeed::None, Uses::need)
    }

    /// Returns the ended tasks that refer to the data. The list is empty if an unfinished task also refers to the data.
    pub(crate) fn only_results(&self, id: &DataId) -> Vec<Uuid> {
        let uses = self.uses.get(id).filter(|uses| uses.tasks == 0);
        uses.map_or_else(Vec::new, |uses| uses.results.keys().copied().collect())
    }

    /// Returns each piece of data for which this core's [`DataNeed`] has changed since the last call, with the new
    /// need. Data that is no longer needed comes last, in the order in which it should be evicted.
    pub(crate) fn take_changes(&mut self) -> Vec<(DataId, DataNeed)> {
        let mut changes = Vec::new();
        if self.changed.is_empty() {
            return changes;
        }
        let mut changed = Vec::from_iter(core::mem::take(&mut self.changed));
        changed.sort_by_key(|(_, release)| *release);
        for (id, _) in changed {
            let Some(uses) = self.uses.get_mut(&id) else { continue };
            let need = uses.need();
            if core::mem::replace(&mut uses.reported, need) != need {
                let is_withdrawn = need == DataNeed::None && !uses.was_used;
                changes.push((id, if is_withdrawn { DataNeed::Withdrawn } else { need }));
            }
            if need == DataNeed::None {
                self.uses.remove(&id);
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn id(byte: u8) -> DataId {
        DataId([byte; 32])
    }

    #[test]
    fn reports_only_changed_needs() {
        let (mut uses, task) = (DataUses::default(), Uuid(7));
        uses.add(&[id(1), id(2)]);
        uses.add(&[id(1)]);
        assert_eq!(uses.take_changes(), [(id(1), DataNeed::Task), (id(2), DataNeed::Task)]);
        uses.remove(&[id(1)]);
        assert!(uses.take_changes().is_empty() && uses.only_results(&id(1)).is_empty());
        uses.add_result(task, &[id(1)], false);
        uses.remove(&[id(1)]);
        assert_eq!(
            (uses.take_changes(), uses.only_results(&id(1))),
            (vec![(id(1), DataNeed::Result)], vec![task])
        );
        uses.add_result(task, &[id(1)], true);
        assert_eq!(uses.take_changes(), [(id(1), DataNeed::Fetched)]);
        uses.remove_result(task, &[id(1)]);
        assert_eq!((uses.take_changes(), uses.need(&id(1))), (vec![(id(1), DataNeed::None)], DataNeed::None));
    }
}
