//! The links from a task to other tasks: its inputs and its named group.

use crate::data::DataId;
use crate::encoding::{BodyReader, InvalidBody, write_text};
use crate::uuid::Uuid;
use machine::Blob;
use std::sync::Arc;

/// The optional parts of a call. They are allocated separately, because most calls have none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Links {
    /// The tasks whose results the arguments refer to. An ID may occur more than once.
    pub inputs: Vec<Uuid>,
    pub group: Option<Membership>,
    /// The results of the inputs, in order. They are filled in only when the task is leased to a worker.
    pub values: Vec<TaskInput>,
}

/// A task's place in a named group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Membership {
    pub name: Arc<str>,
    /// The position by which the group's tasks are sorted.
    pub index: Option<u64>,
    /// The number of tasks that the client intends to add to the group.
    pub size: Option<u64>,
    /// The number of items that the client has combined into each task.
    pub chunksize: Option<u64>,
}

/// The result of a completed task, as an argument of another task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TaskInput {
    /// The pickled value. A large value is stored separately. This field is then empty, and the last ID in `data` identifies the value.
    pub value: Blob,
    /// The large data that the value refers to.
    pub data: Arc<[DataId]>,
}

impl Links {
    /// Returns the links of a submitted call, or `None` if it has none.
    pub(crate) fn new(inputs: Vec<Uuid>, group: Option<Membership>) -> Option<Arc<Self>> {
        (!inputs.is_empty() || group.is_some()).then(|| Arc::new(Self { inputs, group, values: Vec::new() }))
    }

    /// Encodes the inputs and the group. The log uses this encoding, so it must not change.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = (self.inputs.len() as u32).to_le_bytes().to_vec();
        bytes.extend(self.inputs.iter().flat_map(|id| id.0.to_be_bytes()));
        if let Some(Membership { name, index, size, chunksize }) = &self.group {
            write_text(name, &mut bytes);
            for number in [index, size, chunksize] {
                bytes.push(number.is_some().into());
                bytes.extend(number.iter().flat_map(|number| number.to_le_bytes()));
            }
        }
        bytes
    }

    /// Reverses `to_bytes`.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidBody> {
        let mut rest = BodyReader(bytes);
        let inputs = (0..rest.u32()?).map(|_| rest.uuid()).collect::<Result<_, _>>()?;
        let mut links = Self { inputs, ..Self::default() };
        if !rest.0.is_empty() {
            let name = rest.text()?.into();
            let mut number = || rest.flag()?.then(|| rest.u64()).transpose();
            links.group = Some(Membership { name, index: number()?, size: number()?, chunksize: number()? });
        }
        Ok(links)
    }
}
