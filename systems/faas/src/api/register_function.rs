//! `POST /register_function`. Registration completes once the function is durable on this core and known to all others.

use super::responses::{created, too_many_functions};
use super::routes::Endpoint;
use super::{Api, requests};
use crate::message::{Cx, Message, Requester, Response, pack};
use crate::persistence::{AfterCommit, Store};
use crate::uuid::Uuid;
use machine::Peer;
use web::Request;

impl Api {
    pub(super) fn register_function(
        &mut self,
        request: &Request<'_, Endpoint>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let function = requests::registration(request, &self.config, cx.now())?;
        // A program that runs regularly registers the same functions each time, so if the request has an idempotency key, reuse an
        // identical function that is already registered.
        if request.head.fields.get("idempotency-key").is_some()
            && let Some(id) = store.functions.find(&function)
        {
            store.functions.mark_used(id, cx.now());
            let (requester, owner) = (Requester::new(request.id, cx), store.ownership.owner(id));
            if owner == cx.core() {
                self.on_register_again(requester, id, store);
            } else {
                cx.send_to_core(owner, Message::RegisterAgain { requester, id: id.0 });
            }
            return Ok(());
        }
        self.check_writable(store)?;
        if !store.has_room_for_function(function.bytes(), cx) {
            return Err(too_many_functions(&self.config.limits));
        }
        let id = loop {
            let id = request.to.function_kind().id(store.new_id());
            if store.ownership.owner(id) == cx.core() {
                break id;
            }
        };
        let (code, blob) = pack(&function.code);
        let message = Message::AddFunction {
            id: id.0,
            name: function.name.to_string(),
            qualified_name: function.qualified_name.to_string(),
            python: function.python.as_deref().unwrap_or_default().to_owned(),
            settings: function.settings.to_bytes(),
            code,
        };
        for core in cx.shard().other_cores() {
            cx.send_with_blob(Peer::Core(core), &message, blob.clone());
        }
        self.registrations.insert(id, (vec![Requester::new(request.id, cx)], cx.shard().cores));
        store.register_function(id, function, cx);
        Ok(())
    }

    /// Records that one more core has the function, and responds once all cores have it. This core counts as having the
    /// function only when the function's log record is durable.
    pub(crate) fn on_function_added(&mut self, id: Uuid, cx: &mut impl Cx) {
        let Some((_, missing)) = self.registrations.get_mut(&id) else { return };
        *missing -= 1;
        if *missing == 0 {
            let (waiting, _) = self.registrations.remove(&id).unwrap_or_default();
            for requester in waiting {
                self.respond(requester, created(&self.config.compatibility, "function_id", id), cx);
            }
        }
    }

    /// Responds to a repeated registration of a function that this core owns, once the first registration is complete.
    pub(crate) fn on_register_again(&mut self, requester: Requester, id: Uuid, store: &mut Store) {
        match self.registrations.get_mut(&id) {
            Some((waiting, _)) if store.log.takes_records() => waiting.push(requester),
            Some(_) | None => {
                let response = created(&self.config.compatibility, "function_id", id);
                store.log.after_all(AfterCommit::Respond(requester, response));
            }
        }
    }
}
