//! Starts scripts on the client's core.
//!
//! A script that cannot run on this core immediately becomes a transaction. The client's next request must wait for that transaction,
//! because the script may use any key. Consecutive scripts share one transaction, so that pipelining them is still faster than sending them
//! one by one.

use super::submission::{end_reply, submit};
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::monitoring::Monitored;
use crate::execution::transaction::{Retry, Transaction};
use dht_data::commands::request::Request;
use dht_data::commands::row::{Command, Handler, ProgramName, READONLY};
use dht_data::protocol::buffer::Buffer;
use state::Slot;

/// The maximum number of scripts in one transaction, which bounds the time for which it holds its locks.
const BATCH_MAX: usize = 64;

/// The scripts that were read during the current event and have not been submitted yet.
#[derive(Debug, Default)]
pub(super) struct ScriptBatch {
    requests: Buffer,
    count: usize,
    retry: Option<Retry>,
}

impl ScriptBatch {
    pub(super) fn start(
        &mut self,
        session: &mut Session,
        request: Request<'_>,
        name: ProgramName,
        slots: &[Slot],
        clients: &mut Clients,
        engine: &mut Engine,
    ) {
        let batch = self;
        if batch.count == 0 && !engine.data.is_monitored() && engine.can_execute_script(&request, slots) {
            // The entry of the first key is loaded into the CPU cache while the interpreter starts.
            let first = slots
                .first()
                .and_then(|slot| engine.data.stores.locate(request.database, *slot, request.words[3]));
            first.into_iter().for_each(|(table, location)| table.prefetch(&[location]));
            let start = clients.writer.buffer.end();
            let user = session.restricted_user().map(|user| &**user);
            match engine.execute_script(&request, name, user, &mut clients.writer.buffer) {
                Ok(must_wait) => {
                    let is_write = !request.command.has(READONLY);
                    return end_reply(session, must_wait, is_write, start, clients, engine);
                }
                Err(retry) => batch.retry = Some(retry),
            }
        }
        batch.count += 1;
        Request { reply_to: session.reserve_reply(), ..request }.encode(&mut batch.requests);
    }

    /// Submits the collected scripts unless the next request can join them. Returns whether that request must wait.
    #[inline]
    pub(super) fn submit_before(
        &mut self,
        session: &mut Session,
        next: Option<&Command>,
        engine: &mut Engine,
    ) -> bool {
        let can_join =
            || self.count < BATCH_MAX && next.is_some_and(|next| matches!(next.handler, Handler::Script(_)));
        let is_complete = self.count > 0 && !can_join();
        if is_complete {
            self.submit(session, engine);
        }
        is_complete
    }

    #[inline(never)]
    fn submit(&mut self, session: &mut Session, engine: &mut Engine) {
        let ScriptBatch { requests, retry, .. } = core::mem::take(self);
        let router = engine.router(session.port.store());
        let mut transaction = Transaction::for_scripts(requests, retry, router);
        if engine.data.is_monitored() {
            transaction.monitored =
                Some(Box::new(Monitored { source: session.info.address.to_string(), exec: None }));
        }
        submit(session, transaction, engine);
    }
}
