//! `POST /execute_function` and `POST /execute_functions`.
//!
//! A request with an `Idempotency-Key` is submitted by the core that owns the key. The key is therefore in the same log
//! as the tasks whose IDs that core generates, and is never recovered without them.

use super::responses::{DISK_FULL, refusal};
use super::routes::Endpoint;
use super::submissions::Reply;
use super::{Api, requests, validation};
use crate::message::{Cx, Message, Requester, Response, pack};
use crate::persistence::Store;
use crate::tasks::{Call, Full, Submission};
use machine::{Blob, Peer};
use web::Request;

/// Prefixes the keys of batches, so that they cannot collide with the keys of single calls.
const BATCH_PREFIX: &[u8] = b"batch ";

/// The longest idempotency key, in bytes.
const KEY_MAX: usize = 255;

impl Api {
    pub(super) fn execute(
        &mut self,
        request: &Request<'_, Endpoint>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let Submission { id, call } = requests::call(&request.body, &self.config)?;
        let wait_ms = self.wait_ms(request)?;
        let requester = Requester::new(request.id, cx);
        let (Some(key), None) = (request.head.fields.get("idempotency-key"), id) else {
            self.submit(
                (requester, Reply::Single { wait_ms }),
                vec![Submission { id, call }],
                None,
                store,
                cx,
            );
            return Ok(());
        };
        check_key(key)?;
        // The same key and function always map to the same task.
        let key = [&call.function.0.to_be_bytes()[..], key].concat();
        let owner = store.ownership.owner_of_key(&key);
        if owner == cx.core() {
            self.on_execute(requester, call, &key, wait_ms, store, cx);
        } else {
            let (call, blob) = call.pack();
            cx.send_with_blob(Peer::Core(owner), Message::Execute { requester, call, wait_ms, key }, blob);
        }
        Ok(())
    }

    /// Submits a call whose idempotency key this core owns.
    pub(crate) fn on_execute(
        &mut self,
        requester: Requester,
        call: Call,
        key: &[u8],
        wait_ms: u64,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        let calls = vec![Submission { id: None, call }];
        self.submit((requester, Reply::Single { wait_ms }), calls, Some(key), store, cx);
    }

    pub(super) fn execute_batch(
        &mut self,
        request: &Request<'_, Endpoint>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let requester = Requester::new(request.id, cx);
        let Some(key) = request.head.fields.get("idempotency-key") else {
            let calls = requests::batch(&request.body, &self.config)?;
            self.submit((requester, Reply::Batch), calls, None, store, cx);
            return Ok(());
        };
        check_key(key)?;
        let key = [BATCH_PREFIX, key].concat();
        let owner = store.ownership.owner_of_key(&key);
        if owner == cx.core() {
            self.on_execute_batch(requester, &request.body, &key, store, cx);
        } else {
            let (body, blob) = pack(&Blob::from(request.body.to_vec()));
            cx.send_with_blob(Peer::Core(owner), Message::ExecuteBatch { requester, key, body }, blob);
        }
        Ok(())
    }

    /// Submits a batch whose idempotency key this core owns.
    pub(crate) fn on_execute_batch(
        &mut self,
        requester: Requester,
        body: &[u8],
        key: &[u8],
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        match requests::batch(body, &self.config) {
            Ok(calls) => {
                let key = calls.iter().any(|call| call.id.is_none()).then_some(key);
                self.submit((requester, Reply::Batch), calls, key, store, cx);
            }
            Err(response) => self.respond(requester, response, cx),
        }
    }

    /// Returns how long the client wants to wait for a result, in milliseconds, capped at `wait_max`.
    pub(super) fn wait_ms(&self, request: &Request<'_, Endpoint>) -> Result<u64, Response> {
        let seconds = match request.query().get("wait") {
            None => 0.0,
            Some(text) => validation::query_seconds(&text, "wait")?,
        };
        Ok((seconds.min(self.config.limits.wait_max.as_secs_f64()) * 1000.0) as u64)
    }

    /// Checks that this core can accept `count` more calls with a total of `bytes` bytes.
    pub(super) fn check_room(&self, count: usize, bytes: usize, store: &Store) -> Result<(), Response> {
        if self.answer_by.is_some() {
            return Err(refusal(503, "the service is shutting down"));
        }
        if !store.log.takes_records() {
            return Err(refusal(503, DISK_FULL));
        }
        let limits = &self.config.limits;
        if bytes > limits.bytes_max {
            let sentence = format!(
                "the request needs {bytes} bytes, but --bytes-max allows only {} for each core",
                limits.bytes_max
            );
            return Err(refusal(413, &sentence));
        }
        let full = store.tasks.is_full(count + store.staged.count, bytes + store.staged.bytes, limits);
        let (what, option, share) = match full {
            None => return Ok(()),
            Some(Full::Tasks) => ("too many tasks are waiting", "--tasks-max", limits.tasks_max),
            Some(Full::Bytes) => {
                ("the arguments of waiting tasks take too much memory", "--bytes-max", limits.bytes_max)
            }
        };
        let sentence = format!(
            "{what}: try again when some have ended, add workers, or start the service with a larger {option} \
             (now {share} for each core)"
        );
        Err(refusal(429, &sentence))
    }
}

/// Checks the length of an idempotency key.
pub(super) fn check_key(key: &[u8]) -> Result<(), Response> {
    let is_valid = (1..=KEY_MAX).contains(&key.len());
    if is_valid { Ok(()) } else { Err(refusal(400, "an Idempotency-Key must have 1 to 255 bytes")) }
}
