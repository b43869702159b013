//! Checks the calls that a core receives from a submission, and accepts or discards them.
//!
//! A *submission* is a client's request to run one or more function calls. Each call becomes a task, and each task belongs to one core, its
//! *owner*. The core that receives the request (the *coordinator*) groups the calls by owner, and sends each owner its group, which is
//! called a *part*. `api/submissions.rs` describes the protocol.

use crate::api::Api;
use crate::api::responses::{id_of_function, id_of_other_task, missing_data, refusal, unknown_function};
use crate::apps::FOREIGN_INPUT;
use crate::data::DataId;
use crate::message::{
    ArchivedPackedPartCall, Cx, Message, PackedPartCall, Response, SubmissionMessage, Verdict,
};
use crate::persistence::{AfterCommit, Part, PartCall, Store, SubmissionId};
use crate::tasks::Call;
use crate::uuid::Uuid;
use machine::{Blob, CoreId};
use std::collections::BTreeSet;

/// The maximum number of calls in one message.
const CALLS_MAX: usize = 256;

/// Why a part cannot be accepted.
pub(super) enum Refusal {
    /// The calls refer to large arguments (data) that the service does not have. The coordinator merges these IDs from all parts, so that
    /// the client can upload all missing data at once.
    MissingData(BTreeSet<DataId>),
    Other(Response),
}

impl From<Refusal> for Response {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::MissingData(ids) => missing_data(&ids),
            Refusal::Other(response) => response,
        }
    }
}

impl Api {
    /// Removes the calls whose tasks already exist, and checks the remaining calls. Their *inputs*, the tasks whose results they need, are
    /// not checked here.
    pub(super) fn check_part(&self, part: &mut Part, store: &Store) -> Result<(), Refusal> {
        let mut taken = None;
        part.calls.retain(|PartCall { id, call, .. }| {
            let Some((task, _)) = store.tasks.find(*id) else { return true };
            taken = taken.or(store.functions.are_different(task.call.function, call.function).then_some(*id));
            false
        });
        if let Some(id) = taken.or_else(|| store.staged.id_of_other_kind(part)) {
            return Err(Refusal::Other(id_of_other_task(id)));
        }
        self.check_calls(part, store).or_else(|_| {
            // Only the first call with a given ID counts. Repeated IDs are rare, so they are looked for only after a refusal.
            let mut seen = BTreeSet::new();
            part.calls.retain(|call| seen.insert(call.id));
            self.check_calls(part, store)
        })
    }

    fn check_calls(&self, part: &Part, store: &Store) -> Result<(), Refusal> {
        if part.calls.is_empty() {
            return Ok(());
        }
        let data = part.calls().flat_map(|call| call.data.iter().copied());
        let missing: BTreeSet<DataId> = data.filter(|id| !store.data.has(id)).collect();
        if !missing.is_empty() {
            return Err(Refusal::MissingData(missing));
        }
        for PartCall { id, call, .. } in &part.calls {
            if !store.functions.can_be_called(call.function) {
                return Err(Refusal::Other(unknown_function(&self.config.compatibility, call.function)));
            }
            // A task must not have a function's ID, because the log's `Removed` record does not distinguish the two.
            if store.functions.get(*id).is_some() {
                return Err(Refusal::Other(id_of_function(*id)));
            }
        }
        self.check_room(part.calls.len(), part.bytes(), store).map_err(Refusal::Other)
    }

    /// Checks a part that this core owns, and stages it: the part is held in memory until it is accepted or discarded.
    pub(super) fn prepare(&self, id: SubmissionId, mut part: Part, store: &mut Store, cx: &mut impl Cx) {
        match self.check_part(&mut part, store) {
            Ok(()) => {
                store.stage(id, part);
                vote(id, store, cx);
            }
            Err(Refusal::MissingData(ids)) => {
                send_verdict(id, Verdict::MissingData(ids.iter().map(|id| id.0).collect()), store)
            }
            Err(Refusal::Other(response)) => send_verdict(id, response.into(), store),
        }
    }
}

/// Sends the verdict on a staged part, unless some of its inputs are still being checked.
pub(super) fn vote(id: SubmissionId, store: &mut Store, cx: &mut impl Cx) {
    let Some((part, missing)) = store.staged.checked(id) else { return };
    if !missing.is_empty() {
        let verdict = if part.is_for_app() {
            refusal(400, FOREIGN_INPUT).into()
        } else {
            Verdict::MissingInputs(missing)
        };
        decide(id, false, store, cx);
        send_verdict(id, verdict, store);
    } else if part.is_whole {
        decide(id, true, store, cx);
    } else {
        send_verdict(id, Verdict::Accepted, store);
    }
}

pub(super) fn decide(id: SubmissionId, is_accepted: bool, store: &mut Store, cx: &mut impl Cx) {
    store.unstage(id, is_accepted, cx);
    if is_accepted {
        store.log.after_all(AfterCommit::PartStored(id));
    }
}

pub(crate) fn send_verdict((coordinator, number): SubmissionId, verdict: Verdict, store: &mut Store) {
    store.send(
        coordinator,
        Message::Submission { number, message: SubmissionMessage::Verdict(verdict) },
        None,
    );
}

/// Sends a part to its owner. A message has at most one blob, so a call whose payload needs a blob is always the last call in its message.
pub(super) fn send(owner: CoreId, number: u64, part: &Part, store: &mut Store) {
    let mut calls = Vec::new();
    for (index, PartCall { id, call, required }) in part.calls.iter().enumerate() {
        let (call, blob) = call.pack();
        calls.push(PackedPartCall { id: id.0, call, required: required.iter().map(|id| id.0).collect() });
        let is_last = index + 1 == part.calls.len();
        if is_last || blob.is_some() || calls.len() == CALLS_MAX {
            let calls = core::mem::take(&mut calls);
            let message = SubmissionMessage::Part { calls, is_last, is_whole: part.is_whole };
            store.send(owner, Message::Submission { number, message }, blob);
        }
    }
}

/// Decodes the calls in a message that `send` has built, and appends them to `into`.
pub(super) fn unpack(calls: &[ArchivedPackedPartCall], mut blob: Option<Blob>, into: &mut Vec<PartCall>) {
    into.extend(calls.iter().enumerate().map(|(index, packed)| PartCall {
        id: Uuid(packed.id.to_native()),
        call: Call::unpack(&packed.call, if index + 1 == calls.len() { blob.take() } else { None }),
        required: packed.required.iter().map(|id| Uuid(id.to_native())).collect(),
    }));
}
