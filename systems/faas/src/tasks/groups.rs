//! Named groups of tasks. Each core indexes the members that it owns. A group exists for as long as it has a member.

use super::{Links, Task, TaskState, Tasks};
use crate::uuid::Uuid;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Groups(BTreeMap<Arc<str>, Group>);

#[derive(Debug, Default)]
struct Group {
    /// The members, sorted by their index.
    members: BTreeSet<(Option<u64>, Uuid)>,
    /// The largest values that the members have declared, including members that have been evicted.
    size: Option<u64>,
    chunksize: Option<u64>,
}

impl Groups {
    pub(super) fn add(&mut self, task: &Task) {
        if let Some(member) = task.call.group() {
            let group = self.0.entry(member.name.clone()).or_default();
            group.members.insert((member.index, task.id));
            group.size = group.size.max(member.size);
            group.chunksize = group.chunksize.max(member.chunksize);
        }
    }

    pub(super) fn remove(&mut self, task: &Task) {
        let Some(member) = task.call.group() else { return };
        let Some(group) = self.0.get_mut(&member.name) else { return };
        group.members.remove(&(member.index, task.id));
        if group.members.is_empty() {
            self.0.remove(&member.name);
        }
    }
}

impl Tasks {
    /// Returns the names of the groups that have members on this core, in sorted order.
    pub(crate) fn group_names(&self) -> impl Iterator<Item = &str> {
        self.groups.0.keys().map(|name| &**name)
    }

    /// Returns the size and the chunk size of a group, or `None` if the group has no members on this core.
    pub(crate) fn group_sizes(&self, name: &str) -> Option<(Option<u64>, Option<u64>)> {
        self.groups.0.get(name).map(|group| (group.size, group.chunksize))
    }

    /// Returns this core's members of a group, in order.
    pub(crate) fn members(&self, name: &str) -> impl Iterator<Item = (&Task, TaskState<'_>)> {
        self.groups
            .0
            .get(name)
            .into_iter()
            .flat_map(|group| &group.members)
            .filter_map(|(_, id)| self.find(*id))
    }

    /// Removes a task from its group, if it has one.
    pub(crate) fn leave_group(&mut self, id: Uuid) {
        let Some(task) = self.by_id.get(&id).and_then(|key| self.tasks.get(*key)) else { return };
        self.groups.remove(task);
        self.change(id, |task| task.call.links = Links::new(task.call.inputs().to_vec(), None));
    }
}
