//! `POST /execute_function` and `POST /execute_functions`.
//!
//! A request with an `Idempotency-Key` is submitted by the core that owns the key. That core generates task IDs so that it also owns the
//! tasks, which puts the key and the tasks in the same log. Tasks whose IDs the client chose may belong to other cores, and are stored
//! before the key. After a crash, the key is therefore never recovered without its tasks.

use super::responses::{DISK_FULL, queue_full, refusal, too_large};
use super::routes::Endpoint;
use super::submissions::Reply;
use super::{Api, requests};
use crate::apps::FunctionKind;
use crate::message::{Cx, Message, Requester, Response, pack};
use crate::persistence::Store;
use crate::tasks::Submission;
use crate::uuid::Uuid;
use machine::{Blob, Peer};
use web::Request;

/// The phrase that error messages use for the scope of a limit.
const LIMIT_SCOPE: &str = "for each core";

/// The longest idempotency key, in bytes.
const KEY_MAX: usize = 255;

impl Api {
    pub(super) fn execute(
        &mut self,
        request: &Request<'_, Endpoint>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let single = requests::call(request, &self.config)?;
        let wait_ms = requests::wait_ms(request, &self.config)?;
        let requester = Requester::new(request.id, cx);
        let Some(key) = request.head.fields.get("idempotency-key") else {
            self.submit((requester, Reply::Single { wait_ms }), vec![single], None, store, cx);
            return Ok(());
        };
        check_key(key)?;
        let key = [&key_scope(&single).0.to_be_bytes()[..], key].concat();
        let owner = store.ownership.owner_of_key(&key);
        if owner == cx.core() {
            self.on_execute(requester, single, &key, wait_ms, store, cx);
        } else {
            let (call, blob) = single.call.pack();
            let message = Message::Execute { requester, id: single.id.map(|id| id.0), call, wait_ms, key };
            cx.send_with_blob(Peer::Core(owner), message, blob);
        }
        Ok(())
    }

    /// Submits a call whose idempotency key this core owns.
    pub(crate) fn on_execute(
        &mut self,
        requester: Requester,
        single: Submission,
        key: &[u8],
        wait_ms: u64,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        self.submit((requester, Reply::Single { wait_ms }), vec![single], Some(key), store, cx);
    }

    pub(super) fn execute_batch(
        &mut self,
        request: &Request<'_, Endpoint>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let requester = Requester::new(request.id, cx);
        let kind = request.to.function_kind();
        let Some(key) = request.head.fields.get("idempotency-key") else {
            let calls = requests::batch(&request.body, kind, &self.config)?;
            self.submit((requester, Reply::Batch), calls, None, store, cx);
            return Ok(());
        };
        check_key(key)?;
        let key = [batch_prefix(kind), key].concat();
        let owner = store.ownership.owner_of_key(&key);
        if owner == cx.core() {
            self.on_execute_batch(requester, &request.body, &key, store, cx);
        } else {
            let (body, blob) = pack(&Blob::from(request.body.to_vec()));
            cx.send_with_blob(Peer::Core(owner), Message::ExecuteBatch { requester, key, body }, blob);
        }
        Ok(())
    }

    /// Submits a batch whose idempotency key this core owns. The key begins with a [`batch_prefix`].
    pub(crate) fn on_execute_batch(
        &mut self,
        requester: Requester,
        body: &[u8],
        key: &[u8],
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        let is_app = key.starts_with(batch_prefix(FunctionKind::App));
        let kind = if is_app { FunctionKind::App } else { FunctionKind::Pickled };
        match requests::batch(body, kind, &self.config) {
            Ok(calls) => self.submit((requester, Reply::Batch), calls, Some(key), store, cx),
            Err(response) => self.respond(requester, response, cx),
        }
    }

    /// Checks that this core can store anything new.
    pub(super) fn check_writable(&self, store: &Store) -> Result<(), Response> {
        if self.answer_by.is_some() {
            return Err(refusal(503, "the service is shutting down"));
        }
        if !store.log.takes_records() {
            return Err(refusal(503, DISK_FULL));
        }
        Ok(())
    }

    /// Checks that this core can accept `count` more calls with a total of `bytes` bytes.
    pub(super) fn check_room(&self, count: usize, bytes: usize, store: &Store) -> Result<(), Response> {
        self.check_writable(store)?;
        let limits = &self.config.limits;
        if bytes > limits.bytes_max {
            return Err(too_large(bytes, limits, LIMIT_SCOPE));
        }
        let full = store.tasks.is_full(count + store.staged.count, bytes + store.staged.bytes, limits);
        full.map_or(Ok(()), |full| Err(queue_full(full, limits, LIMIT_SCOPE)))
    }
}

/// Returns the ID that is combined with the idempotency key of a single call. The same key and scope always map to the same task.
///
/// The workers that submit the same occurrence of a periodic task may have different function IDs, for example if a deployment has changed
/// the task's options. The scope of an application's call is therefore the task ID, if the call has one.
pub(super) fn key_scope(single: &Submission) -> Uuid {
    let function = single.call.function;
    single.id.filter(|_| FunctionKind::of(function) == FunctionKind::App).unwrap_or(function)
}

/// Returns the prefix for the idempotency keys of batches, so that they collide neither with the keys of single calls nor with those of the
/// other kind.
pub(super) fn batch_prefix(kind: FunctionKind) -> &'static [u8] {
    match kind {
        FunctionKind::Pickled => b"batch ",
        FunctionKind::App => b"app batch ",
    }
}

/// Checks the length of an idempotency key.
pub(super) fn check_key(key: &[u8]) -> Result<(), Response> {
    let is_valid = (1..=KEY_MAX).contains(&key.len());
    if is_valid { Ok(()) } else { Err(refusal(400, "an Idempotency-Key must have 1 to 255 bytes")) }
}
