//! Named groups of tasks. Each core indexes the members that it owns. A group exists for as long as it has a member.

use super::{Links, Task, TaskState, Tasks};
use crate::uuid::Uuid;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The members of each group, sorted by their index.
#[derive(Debug, Default)]
pub(super) struct Groups(BTreeMap<Arc<str>, BTreeSet<(Option<u64>, Uuid)>>);

impl Groups {
    pub(super) fn add(&mut self, task: &Task) {
        if let Some(group) = task.call.group() {
            self.0.entry(group.name.clone()).or_default().insert((group.index, task.id));
        }
    }

    pub(super) fn remove(&mut self, task: &Task) {
        let Some(group) = task.call.group() else { return };
        let Some(members) = self.0.get_mut(&group.name) else { return };
        members.remove(&(group.index, task.id));
        if members.is_empty() {
            self.0.remove(&group.name);
        }
    }
}

impl Tasks {
    /// Returns the names of the groups that have members on this core, in sorted order.
    pub(crate) fn group_names(&self) -> impl Iterator<Item = &str> {
        self.groups.0.keys().map(|name| &**name)
    }

    /// Returns this core's members of a group, in order.
    pub(crate) fn members(&self, name: &str) -> impl Iterator<Item = (&Task, TaskState<'_>)> {
        self.groups.0.get(name).into_iter().flatten().filter_map(|(_, id)| self.find(*id))
    }

    /// Removes a task from its group, if it has one.
    pub(crate) fn leave_group(&mut self, id: Uuid) {
        let Some(task) = self.by_id.get(&id).and_then(|key| self.tasks.get(*key)) else { return };
        self.groups.remove(task);
        self.change(id, |task| task.call.links = Links::new(task.call.inputs().to_vec(), None));
    }
}
