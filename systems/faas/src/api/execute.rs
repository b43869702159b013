//! `POST /execute_function`: accepts a call as a task that this core owns.

use super::Api;
use super::responses::{DISK_FULL, created, missing_data, refusal};
use super::routes::Endpoint;
use super::{requests, validation};
use crate::data::DataId;
use crate::message::{Cx, Message, Requester, Response, TaskRequest};
use crate::persistence::{AfterCommit, Store};
use crate::tasks::{Call, Full};
use crate::uuid::Uuid;
use machine::Peer;
use std::collections::BTreeSet;
use web::Request;

/// The longest idempotency key, in bytes.
const KEY_MAX: usize = 255;

impl Api {
    pub(super) fn execute(
        &mut self,
        request: &Request<'_, Endpoint>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let call = requests::call(&request.body, &self.config)?.call;
        check_data(call.data.iter().copied(), store)?;
        self.check_function(call.function, store)?;
        let wait_ms = self.wait_ms(request)?;
        let requester = Requester::new(request.id, cx);
        if let Some(key) = request.head.fields.get("idempotency-key") {
            return self.execute_once(requester, call, key, wait_ms, store, cx);
        }
        self.check_room(1, call.payload.len(), store)?;
        self.accept(requester, call, b"", wait_ms, store, cx);
        Ok(())
    }

    pub(super) fn check_function(&self, id: Uuid, store: &Store) -> Result<(), Response> {
        if store.functions.can_be_called(id) {
            return Ok(());
        }
        Err(refusal(self.config.compatibility.unknown_status, &format!("there is no function {id}")))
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
        let (what, option, share) = match store.tasks.is_full(count, bytes, limits) {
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

    /// Accepts a call. Once the task is durable, the client gets its ID or starts to wait for the result.
    fn accept(
        &mut self,
        requester: Requester,
        call: Call,
        key: &[u8],
        wait_ms: u64,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        let id = store.new_id();
        let then = if wait_ms > 0 {
            AfterCommit::Wait(requester, id, wait_ms)
        } else {
            AfterCommit::Respond(requester, created(&self.config.compatibility, "task_id", id))
        };
        store.accept(id, call, key, Some(then), cx);
    }

    /// Routes a call with an idempotency key to the core that owns the key. The same key and function always map to the
    /// same task.
    fn execute_once(
        &mut self,
        requester: Requester,
        call: Call,
        key: &[u8],
        wait_ms: u64,
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        check_key(key)?;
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

    /// Accepts a call with an idempotency key that this core owns, unless the key already maps to a task.
    pub(crate) fn on_execute(
        &mut self,
        requester: Requester,
        call: Call,
        key: &[u8],
        wait_ms: u64,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        let Some(id) = store.task_of_key(key, cx.wall_time()) else {
            // Check the call again. If another core received the request, that core checked it, but the function or
            // data may have been removed from this core since then.
            let checked = self
                .check_function(call.function, store)
                .and_then(|()| check_data(call.data.iter().copied(), store))
                .and_then(|()| self.check_room(1, call.payload.len(), store));
            return match checked {
                Ok(()) => self.accept(requester, call, key, wait_ms, store, cx),
                Err(response) => self.respond(requester, response, cx),
            };
        };
        if wait_ms == 0 {
            let response = created(&self.config.compatibility, "task_id", id);
            return store.log.after_all(AfterCommit::Respond(requester, response));
        }
        // Another core may own the task if the number of cores has changed since it was accepted.
        let owner = store.ownership.owner(id);
        if owner == cx.core() {
            store.log.after_all(AfterCommit::Wait(requester, id, wait_ms));
        } else {
            let request = TaskRequest::Result(wait_ms);
            cx.send_to_core(owner, Message::TaskRequest { requester, request, task: id.0 });
        }
    }
}

/// Checks the length of an idempotency key.
pub(super) fn check_key(key: &[u8]) -> Result<(), Response> {
    let is_valid = (1..=KEY_MAX).contains(&key.len());
    if is_valid { Ok(()) } else { Err(refusal(400, "an Idempotency-Key must have 1 to 255 bytes")) }
}

/// Checks that all data that the calls refer to is stored.
pub(super) fn check_data(named: impl Iterator<Item = DataId>, store: &Store) -> Result<(), Response> {
    let missing: BTreeSet<DataId> = named.filter(|id| !store.data.has(id)).collect();
    if missing.is_empty() { Ok(()) } else { Err(missing_data(&missing)) }
}
