//! The inputs of this core's tasks. An *input* is a task whose result another task, its *dependent*, takes as an argument. The core keeps
//! one copy of each input's result, however many of its tasks use it. See `persistence/pipelines.rs` for how the results arrive.

use super::{Links, Outcome, TaskInput, TaskResult, Tasks};
use crate::uuid::{Uuid, UuidMap};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Inputs {
    by_id: UuidMap<Input>,
    /// The tasks that have inputs and may still run.
    dependents: UuidMap<Dependent>,
    last_number: u64,
    /// The inputs whose last reference was released during the current runtime event.
    unused: Vec<Uuid>,
}

#[derive(Debug, Default)]
struct Input {
    /// The number of references from tasks and from submitted calls that have not been accepted yet.
    references: usize,
    result: Option<Box<TaskResult>>,
    /// The dependents that wait for the input to complete, in the order of their acceptance.
    waiting: BTreeMap<u64, Uuid>,
}

impl Input {
    fn completed(&self) -> Option<&TaskResult> {
        self.result.as_deref().filter(|result| result.outcome == Outcome::Completed)
    }
}

#[derive(Debug)]
struct Dependent {
    links: Arc<Links>,
    /// The task's key in `Input::waiting`.
    number: u64,
    /// The number of distinct inputs that have not completed.
    missing: usize,
}

impl Inputs {
    /// Releases references that `Tasks::acquire_input` has added.
    pub(crate) fn release(&mut self, ids: &[Uuid]) {
        for id in ids {
            let input = self.by_id.get_mut(id).expect("a referenced input is never removed");
            input.references -= 1;
            if input.references == 0 {
                self.unused.push(*id);
            }
        }
    }

    /// Registers the task `id` as a dependent of its inputs. The caller must already have added a reference to each input with
    /// `Tasks::acquire_input`. The task takes over these references.
    pub(crate) fn add_dependent(&mut self, id: Uuid, links: Arc<Links>) {
        self.last_number += 1;
        let mut missing = 0;
        for input in &links.inputs {
            let input = self.by_id.get_mut(input).expect("a referenced input is never removed");
            if input.completed().is_none() && input.waiting.insert(self.last_number, id).is_none() {
                missing += 1;
            }
        }
        self.dependents.insert(id, Dependent { links, number: self.last_number, missing });
    }

    /// Releases the inputs of a task that will never run again.
    pub(super) fn remove_dependent(&mut self, id: Uuid) {
        let Some(Dependent { links, number, .. }) = self.dependents.remove(&id) else { return };
        for input in &links.inputs {
            if let Some(input) = self.by_id.get_mut(input) {
                input.waiting.remove(&number);
            }
        }
        self.release(&links.inputs);
    }

    /// Whether an input has lost its last reference during the current runtime event.
    pub(crate) fn has_unused(&self) -> bool {
        !self.unused.is_empty()
    }

    /// Whether the task has an input that has not completed.
    pub(crate) fn is_waiting(&self, id: Uuid) -> bool {
        self.dependents.get(&id).is_some_and(|dependent| dependent.missing > 0)
    }

    fn of(&self, id: Uuid) -> impl Iterator<Item = (Uuid, &Input)> {
        let ids = self.dependents.get(&id).into_iter().flat_map(|dependent| &dependent.links.inputs);
        ids.map(|id| (*id, &self.by_id[id]))
    }

    /// Returns the task's distinct inputs that have not ended.
    pub(crate) fn waiting_for(&self, id: Uuid) -> impl Iterator<Item = Uuid> {
        let mut seen = BTreeSet::new();
        self.of(id).filter_map(move |(id, input)| (input.result.is_none() && seen.insert(id)).then_some(id))
    }

    /// Returns the result of the task's first failed input.
    pub(crate) fn failure(&self, id: Uuid) -> Option<&TaskResult> {
        self.of(id)
            .filter_map(|(_, input)| input.result.as_deref())
            .find(|result| result.outcome != Outcome::Completed)
    }

    /// Returns the values of the task's inputs, all of which must have completed.
    pub(super) fn values(&self, id: Uuid) -> Vec<TaskInput> {
        let results =
            self.of(id).map(|(_, input)| input.completed().expect("a waiting task is never leased"));
        results.map(|result| TaskInput { value: result.value.clone(), data: result.data.clone() }).collect()
    }
}

impl Tasks {
    /// Adds a reference to an input. Returns whether the input's result must be requested from the core that owns the input.
    pub(crate) fn acquire_input(&mut self, id: Uuid) -> bool {
        let input = self.inputs.by_id.entry(id).or_default();
        input.references += 1;
        // Discard a stored failure. It may be out of date, because a client can retry a failed task.
        if let Some(failure) = input.result.take_if(|result| result.outcome != Outcome::Completed) {
            self.data_uses.remove(&failure.data);
        }
        input.result.is_none()
    }

    /// Records the result of an input. If the input completed, returns the tasks that have become ready to run. If it failed, returns the
    /// tasks that must fail as well.
    pub(crate) fn resolve_input(&mut self, id: Uuid, result: &TaskResult) -> Vec<Uuid> {
        let Inputs { by_id, dependents, .. } = &mut self.inputs;
        let Some(input) = by_id.get_mut(&id).filter(|input| input.completed().is_none()) else {
            return Vec::new();
        };
        self.data_uses.add(&result.data);
        if let Some(failure) = input.result.replace(Box::new(result.clone())) {
            self.data_uses.remove(&failure.data);
        }
        if result.outcome != Outcome::Completed {
            return input.waiting.values().copied().collect();
        }
        let mut ready = Vec::new();
        for id in core::mem::take(&mut input.waiting).into_values() {
            let dependent = dependents.get_mut(&id).expect("a removed task waits for no input");
            dependent.missing -= 1;
            if dependent.missing == 0 {
                ready.push(id);
            }
        }
        ready
    }

    /// Drops the inputs that have no references, and returns their IDs.
    pub(crate) fn take_unused_inputs(&mut self) -> Vec<Uuid> {
        let Inputs { by_id, unused, .. } = &mut self.inputs;
        unused.retain(|id| by_id.get(id).is_some_and(|input| input.references == 0));
        for result in unused.iter().filter_map(|id| by_id.remove(id)?.result) {
            self.data_uses.remove(&result.data);
        }
        core::mem::take(unused)
    }
}
