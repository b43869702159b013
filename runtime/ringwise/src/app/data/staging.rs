//! The transactions that commit a migration whose changes are too large for one transaction.
//!
//! The migration's closure may give another result each time that it runs, so none of its changes is applied until all are durable:
//!
//! 1. The tables are *frozen*: the schema gets a [`Staging`], which makes the handlers of every node refuse them.
//! 2. The changes are *staged*: they are stored in parts, under keys that belong to no table. They can still be discarded.
//! 3. Once the last part is staged, each further transaction applies one part and removes it. The last one ends the freeze.
//!
//! All of these are ordinary writes, so nodes of earlier releases replicate them too.

use super::schema::{Schema, Staging};
use crate::app::error::HttpError;
use crate::app::storage::{Draft, STEP_BYTES};
use crate::durable_map::{Operation, PINNED, read_record, write_record};

/// The key of a part is this prefix and the part's number.
const PARTS: &[u8] = &[PINNED, PINNED, 0];
const PARTS_END: &[u8] = &[PINNED, PINNED, 1];

/// The changes that one run of a migration's closure has made.
pub(super) struct Plan {
    pub(super) id: String,
    /// The freeze during which the tables are as the closure has read them.
    pub(super) freeze: String,
    /// At least one record of a `DurableMap`. Each has at most [`STEP_BYTES`], unless it has only one change.
    parts: Vec<Vec<u8>>,
}

impl Plan {
    /// Moves all changes out of `draft`.
    pub(super) fn take(draft: &mut Draft<'_>, id: String, freeze: String) -> Self {
        let mut parts = vec![Vec::new()];
        write_record([], &mut parts[0]);
        draft.take_changes(|change| match parts.last_mut() {
            Some(part) if part.len() + change.size() <= STEP_BYTES => change.write(part),
            _ => {
                let mut part = Vec::with_capacity(STEP_BYTES);
                write_record([change], &mut part);
                parts.push(part);
            }
        });
        Self { id, freeze, parts }
    }

    /// Stages the next part. If the staged parts belong to another plan, this plan replaces them.
    pub(super) fn stage(&self, draft: &mut Draft<'_>, staging: &mut Staging) {
        assert!(staging.freeze == self.freeze && !staging.is_complete, "the plan is outdated");
        if staging.plan != self.id {
            remove_parts(draft);
            staging.plan.clone_from(&self.id);
            staging.parts = 0;
        }
        let key = [PARTS, &staging.parts.to_be_bytes()].concat();
        draft.set(&key, Some(self.parts[staging.parts as usize].clone()));
        staging.parts += 1;
        staging.is_complete = staging.parts as usize == self.parts.len();
    }
}

/// Begins the next migration by freezing the tables.
pub(super) fn freeze(schema: &mut Schema, id: String) {
    schema.version += 1;
    let version = schema.version;
    schema.staging = Some(Staging { version, freeze: id.clone(), plan: id, parts: 0, is_complete: false });
}

/// Undoes a migration whose changes are not completely staged.
pub(super) fn discard(draft: &mut Draft<'_>, schema: &mut Schema) {
    if schema.staging.take_if(|staging| !staging.is_complete).is_some() {
        remove_parts(draft);
        schema.version -= 1;
    }
}

/// Applies the next part of a migration whose changes are completely staged.
pub(super) fn apply(draft: &mut Draft<'_>, schema: &mut Schema) -> Result<(), HttpError> {
    let next = draft.range(PARTS, PARTS_END, false).next().map(|(key, part)| (key.to_vec(), part.to_vec()));
    let Some((key, part)) = next else {
        schema.staging = None;
        return Ok(());
    };
    draft.set(&key, None);
    Ok(read_record(&part, |change| match change {
        Operation::Insert { key, value } => draft.set(key, Some(value.to_vec())),
        Operation::Remove { key } => draft.set(key, None),
        Operation::Clear { .. } => unreachable!("only the snapshot of a `DurableMap` clears keys"),
    })?)
}

fn remove_parts(draft: &mut Draft<'_>) {
    let keys: Vec<_> = draft.range(PARTS, PARTS_END, false).map(|(key, _)| key.to_vec()).collect();
    keys.iter().for_each(|key| draft.set(key, None));
}
