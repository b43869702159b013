//! Decides which requests CLIENT PAUSE delays. Requests that were read before the pause began are still executed, and the reply to
//! CLIENT PAUSE waits for them.

use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::generations::Drain;
use crate::message::{DhtContext, Message, QueryResult};
use dht_data::commands::request;
use dht_data::commands::row::{Command, Handler, MAY_REPLICATE, ProgramName};
use dht_data::commands::scripts::parse_sha;
use dht_data::commands::table::id_of;
use machine::CoreId;

const EXEC: usize = id_of("exec");

/// The `Query::Drain`s that this core has yet to answer, each with the asking core and the ID. Each CLIENT PAUSE has at most one.
#[derive(Debug, Default)]
pub(super) struct PauseDrains(Vec<(CoreId, u64, Drain)>);

impl PauseDrains {
    pub(super) fn begin(&mut self, from: CoreId, id: u64, engine: &mut Engine) {
        self.0.push((from, id, engine.generations.begin_drain()));
    }

    #[inline]
    pub(super) fn end_turn(&mut self, cx: &mut impl DhtContext) {
        self.0.retain(|(from, id, drain)| {
            let has_ended = drain.poll(cx);
            if has_ended {
                cx.send_to_core(
                    *from,
                    Message::QueryDone { id: *id, result: QueryResult::Count(0), stamp: None },
                );
            }
            !has_ended
        });
    }
}

/// Returns whether a pause treats a request as a write.
#[cold]
pub(super) fn is_write(session: &Session, command: &Command, words: &[&[u8]], engine: &Engine) -> bool {
    let mut is_write = may_write(command, words, engine);
    if let Some(multi) = session.exec.multi.as_ref().filter(|_| usize::from(command.id) == EXEC) {
        request::for_each(&multi.queued.requests, |queued| {
            is_write |= may_write(queued.command, queued.words, engine)
        });
    }
    is_write
}

/// A script or function counts as a write unless it is known to declare `no-writes`.
fn may_write(command: &Command, words: &[&[u8]], engine: &Engine) -> bool {
    let flags = || {
        let Handler::Script(name) = command.handler else { return None };
        let programs = || engine.data.stores.first().map(|store| &store.programs);
        match name {
            ProgramName::Body => scripting::script_flags(words[1]).ok(),
            ProgramName::Sha => programs()?.script_flags(&parse_sha(words[1])?),
            ProgramName::Function => {
                programs()?.function(words[1]).map(|(library, index)| library.functions[index].flags)
            }
        }
    };
    (command.may_change_keys() || command.has(MAY_REPLICATE)) && !flags().is_some_and(|flags| flags.no_writes)
}
