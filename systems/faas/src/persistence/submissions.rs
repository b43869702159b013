//! Accepts one core's part of a submission, which is a client's request to create tasks. See `api/submissions.rs` for how the cores agree
//! to accept or reject the whole submission.
//!
//! A part that must wait for other cores is *staged*. Staged calls count towards the limits, and their functions, large arguments and
//! inputs (the results of other tasks) are not evicted, so a staged part can always be accepted.

use super::Store;
use super::record::{self, Record};
use crate::apps::FunctionKind;
use crate::tasks::Call;
use crate::uuid::Uuid;
use machine::{Context, CoreId};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a submission by the core that coordinates it and a number assigned by that core.
pub(crate) type SubmissionId = (CoreId, u64);

/// The calls of a submission that one core owns.
#[derive(Debug, Default)]
pub(crate) struct Part {
    pub calls: Vec<PartCall>,
    /// The submission's idempotency key, and the ID that it maps to.
    pub key: Option<(Vec<u8>, Uuid)>,
    /// Whether this part is the whole submission, so that no other core has a part.
    pub is_whole: bool,
}

#[derive(Debug)]
pub(crate) struct PartCall {
    pub id: Uuid,
    pub call: Call,
    /// The call's inputs that are not earlier calls of the same submission. These tasks must already exist.
    pub required: Vec<Uuid>,
}

impl Part {
    pub(crate) fn calls(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter().map(|each| &each.call)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.calls().map(Call::bytes).sum()
    }

    /// Whether the calls belong to an application. A submission never mixes the kinds of functions.
    pub(crate) fn is_for_app(&self) -> bool {
        self.calls().next().is_some_and(|call| FunctionKind::of(call.function) == FunctionKind::App)
    }

    /// Whether the part can be accepted without waiting for a message from another core.
    pub(crate) fn is_independent(&self) -> bool {
        self.is_whole && self.calls().all(|call| call.inputs().is_empty())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Staged {
    parts: BTreeMap<SubmissionId, StagedPart>,
    /// The number and the size of all staged calls.
    pub count: usize,
    pub bytes: usize,
}

#[derive(Debug)]
struct StagedPart {
    part: Part,
    /// The number of cores that have not checked their inputs yet.
    missing_checks: usize,
    absent: BTreeSet<Uuid>,
}

impl Staged {
    pub(super) fn calls(&self) -> impl Iterator<Item = &Call> {
        self.parts.values().flat_map(|staged| staged.part.calls())
    }

    /// Returns an ID that `part` shares with a staged call of the other kind of function. If both were accepted, a sandboxed task could
    /// become the input of a later call in an application's batch.
    pub(crate) fn id_of_other_kind(&self, part: &Part) -> Option<Uuid> {
        let others = self.parts.values().filter(|staged| staged.part.is_for_app() != part.is_for_app());
        let mut ids = others.flat_map(|staged| &staged.part.calls).map(|call| call.id).peekable();
        ids.peek()?;
        let own: BTreeSet<Uuid> = part.calls.iter().map(|call| call.id).collect();
        ids.find(|id| own.contains(id))
    }

    /// Records the reply of a core that has checked the inputs that it owns. `absent` lists the inputs that do not exist.
    pub(crate) fn add_check(&mut self, id: SubmissionId, absent: impl Iterator<Item = Uuid>) {
        if let Some(staged) = self.parts.get_mut(&id) {
            staged.missing_checks -= 1;
            staged.absent.extend(absent);
        }
    }

    /// Once all inputs have been checked, returns the part and the IDs of any required inputs that do not exist.
    pub(crate) fn checked(&self, id: SubmissionId) -> Option<(&Part, Vec<u128>)> {
        let StagedPart { part, missing_checks: 0, absent } = self.parts.get(&id)? else { return None };
        let required = part.calls.iter().flat_map(|call| &call.required);
        Some((part, required.filter(|id| absent.contains(id)).map(|id| id.0).collect()))
    }
}

impl Store {
    /// Stages a part, and asks the owners of its inputs to check that those inputs exist, and not to evict them.
    pub(crate) fn stage(&mut self, id: SubmissionId, part: Part) {
        let (CoreId(coordinator), number) = id;
        let missing_checks =
            self.watch(part.calls().flat_map(Call::inputs), Some((coordinator, number)), part.is_for_app());
        part.calls().for_each(|call| self.tasks.data_uses.add(&call.data));
        self.staged.count += part.calls.len();
        self.staged.bytes += part.bytes();
        self.staged.parts.insert(id, StagedPart { part, missing_checks, absent: BTreeSet::new() });
    }

    /// Accepts or discards a staged part.
    pub(crate) fn unstage(&mut self, id: SubmissionId, is_accepted: bool, cx: &mut impl Context) {
        let Some(StagedPart { part, .. }) = self.staged.parts.remove(&id) else { return };
        part.calls().for_each(|call| self.tasks.data_uses.withdraw(&call.data));
        self.staged.count -= part.calls.len();
        self.staged.bytes -= part.bytes();
        if is_accepted {
            self.accept(part, cx);
        } else {
            part.calls().for_each(|call| self.tasks.inputs.release(call.inputs()));
        }
    }

    /// Accepts the calls whose tasks do not exist yet. A part that has inputs must have been staged.
    pub(crate) fn accept(&mut self, Part { calls, key, .. }: Part, cx: &mut impl Context) {
        let (key, first) = key.unwrap_or((Vec::new(), Uuid(0)));
        // A single task is logged in the same record as its idempotency key, so either both survive a crash or neither does.
        let is_single = matches!(&*calls, [call] if call.id == first);
        for PartCall { id, call, .. } in calls {
            self.accept_call(id, call, if is_single { &key } else { b"" }, cx);
        }
        if key.is_empty() {
            return;
        }
        if !is_single {
            // Log the key after the tasks. A crash that loses a task then loses the key too, so the client can resubmit
            // the batch.
            self.log.append(&Record::Key { id: first, at: cx.wall_time().micros(), key: &key }, None, cx);
        }
        self.idempotency_keys.put(&key, first, cx.wall_time());
    }

    /// Whether this core's queue is more than half full.
    pub(crate) fn is_crowded(&self) -> bool {
        let limits = &self.config.limits;
        self.tasks.is_full(limits.tasks_max / 2, limits.bytes_max / 2, limits).is_some()
    }

    /// Returns a new ID that belongs to the same core as `id`.
    pub(crate) fn new_id_beside(&mut self, id: Uuid) -> Uuid {
        self.ownership.new_id(self.ownership.owner(id), &mut self.ids)
    }

    fn accept_call(&mut self, id: Uuid, call: Call, key: &[u8], cx: &mut impl Context) {
        if self.tasks.find(id).is_some() {
            return self.tasks.inputs.release(call.inputs());
        }
        let accepted = cx.wall_time().micros();
        record::of_call(id, &call, accepted, key, |record| self.log.append(record, None, cx));
        self.functions.mark_used(call.function, cx.now());
        let is_delayed = call.options.delay_ms > 0;
        let links = call.links.clone();
        self.tasks.accept(id, call, accepted);
        self.tasks.record_arrival(id, cx.now());
        if self.revoked_ids.contains(id, cx.wall_time()) && self.tasks.mark_revoked(id) {
            self.log.append(&Record::Revoked { id }, None, cx);
        }
        if self.config.is_durable() {
            self.reservations.on_accepted(id, &self.tasks, &mut self.log, cx);
        }
        if is_delayed {
            self.tasks.pause(id, cx.clocks());
        }
        if let Some(links) = links.filter(|links| !links.inputs.is_empty()) {
            self.tasks.inputs.add_dependent(id, links);
            self.await_inputs(id, cx);
        }
    }
}
