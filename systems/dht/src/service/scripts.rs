//! Starts scripts on the client's core.
//!
//! A script that cannot run on this core immediately becomes a transaction. The client's next request must wait for that transaction,
//! because the script may use any key. Consecutive scripts share one transaction, so that pipelining them is still faster than sending them
//! one by one.

use super::DhtCore;
use crate::clients::session::Session;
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
    is_pipelined: bool,
    retry: Option<Retry>,
}

impl DhtCore {
    pub(super) fn start_script(
        &mut self,
        session: &mut Session,
        request: Request<'_>,
        name: ProgramName,
        slots: &[Slot],
    ) {
        let batch = &mut self.scripts;
        if batch.count == 0 && self.engine.can_execute_script(&request, slots) {
            // The entry of the first key is loaded into the CPU cache while the interpreter starts.
            let first = slots
                .first()
                .and_then(|slot| self.engine.stores.locate(request.database, *slot, request.words[3]));
            first.into_iter().for_each(|(table, location)| table.prefetch(&[location]));
            let start = self.clients.writer.buffer.end();
            let user = session.restricted_user().map(|user| &**user);
            match self.engine.execute_script(&request, name, user, &mut self.clients.writer.buffer) {
                Ok(must_wait) => {
                    return self.end_reply(session, must_wait, !request.command.has(READONLY), start);
                }
                Err(retry) => batch.retry = Some(retry),
            }
        }
        batch.is_pipelined |= request.is_pipelined;
        batch.count += 1;
        Request { reply_to: session.reserve_reply(), ..request }.encode(&mut batch.requests);
    }

    /// Submits the collected scripts unless the next request can join them. Returns whether that request must wait.
    #[inline]
    pub(super) fn submit_scripts_before(&mut self, session: &mut Session, next: Option<&Command>) -> bool {
        let can_join = || {
            self.scripts.count < BATCH_MAX
                && next.is_some_and(|next| matches!(next.handler, Handler::Script(_)))
        };
        let is_complete = self.scripts.count > 0 && !can_join();
        if is_complete {
            self.submit_scripts(session);
        }
        is_complete
    }

    #[inline(never)]
    fn submit_scripts(&mut self, session: &mut Session) {
        let ScriptBatch { requests, is_pipelined, retry, .. } = core::mem::take(&mut self.scripts);
        let router = self.engine.router(session.port.store());
        self.submit(session, Transaction::for_scripts(requests, is_pipelined, retry, router));
    }
}
