//! The state of CLIENT PAUSE on one core. A paused request stays in its connection's input, and is read again when the pause ends.

use super::Clients;
use crate::clients::session::{Awaited, Session};
use crate::timer::Timer;
use dht_data::commands::server_command::Pause;
use machine::{Context, Instant};

impl Clients {
    /// Begins a pause. If a pause is already in effect, the two are merged by taking the later end time and the stricter mode.
    pub(crate) fn begin_pause(&mut self, new: Pause, cx: &mut impl Context) {
        let old = self.pause.unwrap_or(new);
        let pause = Pause { until_ns: old.until_ns.max(new.until_ns), is_all: old.is_all || new.is_all };
        let until = Instant::from_nanos(pause.until_ns);
        if until > cx.now() {
            self.pause = Some(pause);
            cx.set_timer_at(Timer::Pause.id(), until);
        }
    }

    pub(crate) fn end_pause(&mut self, cx: &mut impl Context) {
        self.pause = None;
        cx.set_timer_at(Timer::Pause.id(), None);
        let is_paused = |session: &Session| session.awaited() == Some(Awaited::EndOfPause);
        // The writer may hold replies for the client that sent CLIENT UNPAUSE. Set them aside while the writer is used for other clients.
        let own_replies = core::mem::take(&mut self.writer.buffer);
        for conn in self.sessions.conns(is_paused) {
            let Some(mut session) = self.sessions.take(conn) else { continue };
            self.end_wait(&mut session, false, cx);
            self.release(session, cx);
        }
        self.writer.buffer = own_replies;
    }

    /// Makes a client wait if the current pause applies to its next request. Returns whether the client must wait.
    #[inline]
    pub(crate) fn wait_if_paused(&mut self, session: &mut Session, is_write: bool) -> bool {
        // A replica goes on acknowledging its offset, which is no write.
        let is_paused = self.pause.is_some_and(|pause| {
            (is_write || (pause.is_all && !session.info.is_replica)) && !session.must_authenticate()
        });
        if is_paused {
            self.begin_wait_for(session, Awaited::EndOfPause, Default::default());
        }
        is_paused
    }
}
