//! Decides which requests CLIENT PAUSE delays. Requests that were read before the pause began are still executed.

use super::DhtCore;
use crate::clients::session::Session;
use crate::message::DhtContext;
use dht_data::commands::request;
use dht_data::commands::row::{Command, Handler, MAY_REPLICATE, ProgramName};
use dht_data::commands::scripts::parse_sha;
use dht_data::commands::server_command::Pause;
use dht_data::commands::table::{self, id_of};

const EXEC: usize = id_of("exec");

impl DhtCore {
    /// Begins a pause on this core. If `pause` is `None`, ends the current pause instead.
    pub(super) fn set_pause(&mut self, pause: Option<Pause>, cx: &mut impl DhtContext) {
        match pause {
            Some(pause) => self.clients.begin_pause(pause, cx),
            None => self.clients.end_pause(cx),
        }
        self.engine.suspend_removals(self.clients.pause.is_some());
    }

    /// Returns whether the current pause delays a request. An invalid request gets its error at once.
    #[cold]
    pub(super) fn postpone_in_pause(
        &mut self,
        session: &mut Session,
        command: Option<&'static Command>,
        words: &[&[u8]],
    ) -> bool {
        let Some(command) = command.and_then(|command| table::resolve(command, words).ok()) else {
            return false;
        };
        let mut is_write = self.may_write(command, words);
        if let Some(multi) = session.multi.as_ref().filter(|_| usize::from(command.id) == EXEC) {
            request::for_each(&multi.queued.requests, |queued| {
                is_write |= self.may_write(queued.command, queued.words)
            });
        }
        // A client cannot wait for its scripts and for the end of the pause at the same time. If it has a batch of scripts pending, submit
        // the batch, and delay this request until those scripts have finished.
        self.submit_scripts_before(session, None) || self.clients.wait_if_paused(session, is_write)
    }

    /// A script or function counts as a write unless it is known to declare `no-writes`.
    fn may_write(&self, command: &Command, words: &[&[u8]]) -> bool {
        let flags = || {
            let Handler::Script(name) = command.handler else { return None };
            let programs = || self.engine.stores.first().map(|store| &store.programs);
            match name {
                ProgramName::Body => scripting::script_flags(words[1]).ok(),
                ProgramName::Sha => programs()?.script_flags(&parse_sha(words[1])?),
                ProgramName::Function => {
                    programs()?.function(words[1]).map(|(library, index)| library.functions[index].flags)
                }
            }
        };
        (command.may_change_keys() || command.has(MAY_REPLICATE))
            && !flags().is_some_and(|flags| flags.no_writes)
    }
}
