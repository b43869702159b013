//! Accepts all calls of a request or none of them, even if their tasks belong to several cores.
//!
//! A task's ID determines the core that owns the task. A generated ID belongs to the core that received the request, but an ID that a
//! client has chosen may belong to any core. The receiving core is the *coordinator*. It sends each owner a *part*, which consists of the
//! calls whose tasks that core owns. Each owner checks its part and replies with a verdict. The coordinator then sends its decision, which
//! is to accept only if all verdicts are positive. In that case the owners log their parts, and reply again when the parts are durable. If
//! a request has only one part, its owner decides alone and sends only the second reply.
//!
//! The decision is not logged. After a crash, an unacknowledged request may therefore have only some of its parts stored. When the client
//! resubmits the request, the missing parts are added. A part with an idempotency key is accepted only once the other parts are durable, so
//! a known key proves that the whole request was stored.
//!
//! The order of an application's tasks is exact only within a core (see `tasks/order.rs`). The response to such a call therefore proposes
//! an ID of the same core for the client's next task. A core whose queue is more than half full proposes none, so that one client can still
//! use the capacity of all cores.

mod part;

pub(super) use part::send_verdict;

use super::Api;
use super::responses::{created, created_batch, created_with_next, missing_data, unknown_input};
use crate::data::DataId;
use crate::message::{
    ArchivedSubmissionMessage, ArchivedVerdict, Cx, Message, Requester, Response, SubmissionMessage,
    TaskRequest,
};
use crate::persistence::{AfterCommit, Part, PartCall, Store, SubmissionId};
use crate::tasks::{Call, Submission};
use crate::uuid::Uuid;
use machine::{Blob, CoreId, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Combines the task IDs of a request if the client has chosen all of them. The digest of a single ID is that ID. Such a request repeats an
/// earlier one only if both the idempotency key and the digest are equal, so a reused key cannot suppress other tasks.
pub(super) fn digest_of_ids(calls: &[Submission]) -> Option<Uuid> {
    calls
        .iter()
        .try_fold(0_u128, |digest, call| Some(digest.wrapping_mul(31).wrapping_add(call.id?.0)))
        .map(Uuid)
}

/// The form of a successful response.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reply {
    /// The task's ID or, if `wait_ms` is not 0, its result.
    Single {
        wait_ms: u64,
    },
    Batch,
}

#[derive(Debug, Default)]
pub(super) struct Submissions {
    /// The submissions that this core coordinates.
    pending: BTreeMap<u64, Pending>,
    last_number: u64,
    /// The parts whose last message has not arrived yet.
    arriving: BTreeMap<SubmissionId, Vec<PartCall>>,
    /// The index that `assign_index` assigned last.
    last_index: u64,
}

#[derive(Debug)]
struct Pending {
    requester: Requester,
    reply: Reply,
    ids: Vec<Uuid>,
    /// The ID that the response proposes for the client's next task.
    next_id: Option<Uuid>,
    key: Option<(Vec<u8>, Uuid)>,
    /// The owners that are waiting for the decision.
    undecided: Vec<CoreId>,
    missing_verdicts: usize,
    refusal: Option<Response>,
    missing_data: BTreeSet<DataId>,
    missing_inputs: BTreeSet<Uuid>,
}

impl Submissions {
    /// If the call belongs to a named group of tasks but has no index in it, derives an index from the current time. That index is higher
    /// than any index that a client can choose.
    fn assign_index(&mut self, call: &mut Call, now: WallTime) {
        if let Some(links) = &mut call.links
            && let Some(group) = &mut Arc::make_mut(links).group
            && group.index.is_none()
        {
            self.last_index = (self.last_index + 1).max(1 << 63 | now.micros() << 10);
            group.index = Some(self.last_index);
        }
    }

    /// If a pending submission has this idempotency key, returns the ID of its first task.
    fn first_of_key(&self, key: &[u8]) -> Option<Uuid> {
        let mut keys = self.pending.values().filter_map(|pending| pending.key.as_ref());
        keys.find_map(|(other, first)| (other == key).then_some(*first))
    }
}

impl Api {
    /// Submits calls, and responds once their tasks are durable. If there is an idempotency key, this core must own it.
    pub(super) fn submit(
        &mut self,
        (requester, reply): (Requester, Reply),
        calls: Vec<Submission>,
        key: Option<&[u8]>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        let is_ordered = matches!(&*calls, [single] if single.call.is_ordered());
        let (ids, mut local, mut others) = self.split(calls, reply, key, store, cx);
        let next_id = is_ordered.then(|| store.new_id_beside(ids[0]));
        local.is_whole = others.is_empty();
        if local.is_independent() {
            if let Err(refusal) = self.check_part(&mut local, store) {
                return self.respond(requester, refusal.into(), cx);
            }
            store.accept(local, cx);
            let then = match reply {
                Reply::Single { wait_ms: wait_ms @ 1.. } => AfterCommit::Wait(requester, ids[0], wait_ms),
                Reply::Single { .. } | Reply::Batch => {
                    let next_id = next_id.filter(|_| !store.is_crowded());
                    AfterCommit::Respond(requester, self.created(reply, &ids, next_id))
                }
            };
            return store.log.after_all(then);
        }
        let new_key = local.key.clone();
        if !local.calls.is_empty() || new_key.is_some() {
            others.insert(cx.core(), local);
        }
        let is_whole = others.len() == 1;
        let pending = Pending {
            requester,
            reply,
            ids,
            next_id,
            key: new_key,
            undecided: if is_whole { Vec::new() } else { others.keys().copied().collect() },
            missing_verdicts: others.len(),
            refusal: None,
            missing_data: BTreeSet::new(),
            missing_inputs: BTreeSet::new(),
        };
        self.submissions.last_number += 1;
        let number = self.submissions.last_number;
        self.submissions.pending.insert(number, pending);
        for (owner, part) in others {
            let part = Part { is_whole, ..part };
            if owner == cx.core() {
                self.prepare((owner, number), part, store, cx);
            } else {
                part::send(owner, number, &part, store);
            }
        }
    }

    /// Returns the ID of each call, this core's part, and the parts of other cores.
    fn split(
        &mut self,
        calls: Vec<Submission>,
        reply: Reply,
        key: Option<&[u8]>,
        store: &mut Store,
        cx: &impl Cx,
    ) -> (Vec<Uuid>, Part, BTreeMap<CoreId, Part>) {
        let known = key.and_then(|key| store.task_of_key(key, cx.clocks()));
        let mut local = Part::default();
        let mut ids: Vec<Uuid> = calls.iter().map_while(|call| call.id).collect();
        let digest = key.and_then(|_| digest_of_ids(&calls));
        if ids.len() < calls.len() {
            let first = known.or_else(|| self.submissions.first_of_key(key?));
            ids = match reply {
                Reply::Single { .. } => vec![first.unwrap_or_else(|| store.new_id())],
                Reply::Batch => store.batch_ids(first, calls.len()),
            };
            local.calls.reserve_exact(calls.len());
        }
        if known.is_none() {
            local.key = key.map(|key| (key.to_vec(), digest.unwrap_or_else(|| ids[0])));
        }
        let is_repeated = known.is_some() && (digest.is_none() || digest == known);
        let has_inputs = calls.iter().any(|each| !each.call.inputs().is_empty());
        let mut earlier = BTreeSet::new();
        let mut others: BTreeMap<CoreId, Part> = BTreeMap::new();
        for (Submission { id: chosen, mut call }, id) in calls.into_iter().zip(&mut ids) {
            *id = chosen.unwrap_or(*id);
            let required = call.inputs().iter().copied().filter(|input| !earlier.contains(input)).collect();
            if is_repeated || (has_inputs && !earlier.insert(*id)) {
                continue;
            }
            self.submissions.assign_index(&mut call, cx.wall_time());
            let owner = chosen.map_or(cx.core(), |id| store.ownership.owner(id));
            let part = if owner == cx.core() { &mut local } else { others.entry(owner).or_default() };
            part.calls.push(PartCall { id: *id, call, required });
        }
        (ids, local, others)
    }

    fn created(&self, reply: Reply, ids: &[Uuid], next_id: Option<Uuid>) -> Response {
        match (reply, next_id) {
            (Reply::Single { .. }, Some(next)) => created_with_next(&self.config.compatibility, ids[0], next),
            (Reply::Single { .. }, None) => created(&self.config.compatibility, "task_id", ids[0]),
            (Reply::Batch, _) => created_batch(&self.config.compatibility, ids),
        }
    }

    /// Lets a client wait for the result of a task that is durable. Any core may own the task.
    pub(super) fn await_result(
        &mut self,
        id: Uuid,
        requester: Requester,
        wait_ms: u64,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        let owner = store.ownership.owner(id);
        if owner == cx.core() {
            self.respond_or_wait(id, requester, wait_ms, store, cx);
        } else {
            store.send(
                owner,
                Message::TaskRequest { requester, request: TaskRequest::Result(wait_ms), task: id.0 },
                None,
            );
        }
    }

    pub(crate) fn on_submission_message(
        &mut self,
        (from, number): (CoreId, u64),
        message: &ArchivedSubmissionMessage,
        blob: Option<Blob>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        let id = (from, number);
        match message {
            ArchivedSubmissionMessage::Part { calls: packed, is_last, is_whole } => {
                let mut calls = self.submissions.arriving.remove(&id).unwrap_or_default();
                part::unpack(packed, blob, &mut calls);
                if *is_last {
                    self.prepare(id, Part { calls, key: None, is_whole: *is_whole }, store, cx);
                } else {
                    self.submissions.arriving.insert(id, calls);
                }
            }
            ArchivedSubmissionMessage::InputsChecked { coordinator, absent } => {
                let id = (CoreId(coordinator.to_native()), number);
                store.staged.add_check(id, absent.iter().map(|id| Uuid(id.to_native())));
                part::vote(id, store, cx);
            }
            ArchivedSubmissionMessage::Verdict(verdict) => self.on_verdict(number, verdict, store, cx),
            ArchivedSubmissionMessage::Decision { is_accepted } => part::decide(id, *is_accepted, store, cx),
        }
    }

    fn on_verdict(&mut self, number: u64, verdict: &ArchivedVerdict, store: &mut Store, cx: &mut impl Cx) {
        let Some(pending) = self.submissions.pending.get_mut(&number) else { return };
        match verdict {
            ArchivedVerdict::Accepted => {}
            ArchivedVerdict::Crowded => pending.next_id = None,
            ArchivedVerdict::Refused { status, body } => {
                pending.refusal = Some(Response { status: status.to_native(), body: body.to_vec() });
            }
            ArchivedVerdict::MissingData(ids) => pending.missing_data.extend(ids.iter().copied().map(DataId)),
            ArchivedVerdict::MissingInputs(ids) => {
                pending.missing_inputs.extend(ids.iter().map(|id| Uuid(id.to_native())))
            }
        }
        pending.missing_verdicts -= 1;
        if pending.missing_verdicts == 0
            && let Some(pending) = self.submissions.pending.remove(&number)
        {
            self.conclude(number, pending, store, cx);
        }
    }

    /// Acts on a complete round of verdicts: sends the decision to the owners, or the response to the client.
    fn conclude(&mut self, number: u64, mut pending: Pending, store: &mut Store, cx: &mut impl Cx) {
        let refusal = if !pending.missing_data.is_empty() {
            Some(missing_data(&pending.missing_data))
        } else if !pending.missing_inputs.is_empty() {
            let ids: Vec<Uuid> = pending.missing_inputs.iter().copied().collect();
            Some(unknown_input(&self.config.compatibility, &ids))
        } else {
            pending.refusal.take()
        };
        let mut owners = core::mem::take(&mut pending.undecided);
        if refusal.is_none() && pending.key.is_some() && owners.len() > 1 {
            owners.retain(|owner| *owner != cx.core());
            pending.undecided.push(cx.core());
        }
        pending.missing_verdicts = owners.len();
        for owner in owners {
            let message = SubmissionMessage::Decision { is_accepted: refusal.is_none() };
            store.send(owner, Message::Submission { number, message }, None);
        }
        if let Some(refusal) = refusal {
            self.respond(pending.requester, refusal, cx);
        } else if pending.missing_verdicts > 0 {
            self.submissions.pending.insert(number, pending);
        } else if let Reply::Single { wait_ms: wait_ms @ 1.. } = pending.reply {
            self.await_result(pending.ids[0], pending.requester, wait_ms, store, cx);
        } else {
            self.respond(pending.requester, self.created(pending.reply, &pending.ids, pending.next_id), cx);
        }
    }
}
