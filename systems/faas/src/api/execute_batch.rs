//! `POST /execute_functions`: accepts either all calls of a batch or none of them.
//!
//! Like a single call, a batch with an `Idempotency-Key` is accepted by the core that owns the key. The key is
//! therefore in the same log as its tasks, and is never recovered without them.

use super::Api;
use super::execute::{check_data, check_key};
use super::requests;
use super::responses::created_batch;
use super::routes::Endpoint;
use crate::message::{Cx, Message, Requester, Response, pack};
use crate::persistence::{AfterCommit, Store};
use crate::tasks::Call;
use machine::{Blob, Peer};
use web::Request;

/// Prefixes the keys of batches, so that they cannot collide with the keys of single calls.
const KEY_PREFIX: &[u8] = b"batch ";

impl Api {
    pub(super) fn execute_batch(
        &self,
        request: &Request<'_, Endpoint>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let requester = Requester::new(request.id, cx);
        let Some(key) = request.head.fields.get("idempotency-key") else {
            return self.accept_batch(requester, &request.body, b"", store, cx);
        };
        check_key(key)?;
        let key = [KEY_PREFIX, key].concat();
        let owner = store.ownership.owner_of_key(&key);
        if owner == cx.core() {
            return self.accept_batch(requester, &request.body, &key, store, cx);
        }
        let (body, blob) = pack(&Blob::from(request.body.to_vec()));
        cx.send_with_blob(Peer::Core(owner), Message::ExecuteBatch { requester, key, body }, blob);
        Ok(())
    }

    /// Accepts a batch whose idempotency key this core owns.
    pub(crate) fn on_execute_batch(
        &mut self,
        requester: Requester,
        body: &[u8],
        key: &[u8],
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        if let Err(response) = self.accept_batch(requester, body, key, store, cx) {
            self.respond(requester, response, cx);
        }
    }

    /// Accepts the calls of a request, unless `key` already maps to a batch. An empty `key` means that the request has
    /// no idempotency key.
    fn accept_batch(
        &self,
        requester: Requester,
        body: &[u8],
        key: &[u8],
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let forms = requests::batch(body, &self.config)?;
        let known = if key.is_empty() { None } else { store.task_of_key(key, cx.wall_time()) };
        let ids = if let Some(first) = known {
            store.ownership.batch(first, forms.len())
        } else {
            check_data(forms.iter().flat_map(|form| form.call.data.iter().copied()), store)?;
            let calls: Vec<Call> = forms.into_iter().map(|form| form.call).collect();
            calls.iter().try_for_each(|call| self.check_function(call.function, store))?;
            let bytes = calls.iter().map(|call| call.payload.len()).sum();
            self.check_room(calls.len(), bytes, store)?;
            store.accept_batch(calls, key, cx)
        };
        let response = created_batch(&self.config.compatibility, &ids);
        store.log.after_all(AfterCommit::Respond(requester, response));
        Ok(())
    }
}
