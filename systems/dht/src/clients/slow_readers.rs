//! Clients that read more slowly than they ask, or not before they have asked everything, as most libraries do with a
//! pipeline.
//!
//! Their requests are read and carried out all the same, and the replies wait in memory. At the limits a client is read
//! no further until it reads. If it only would after its last request, each side waits for the other for good; so a
//! client that then takes nothing for long is closed.

use super::Clients;
use super::session::Session;
use crate::config::output_limits::OutputLimit;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use machine::Context;

/// Bytes of replies that one event writes before others have their turn; as many as the runtime takes for a connection.
const REPLIES_PER_EVENT: usize = 256 * 1024;
/// How long a client may take nothing while its requests wait for that.
const STUCK_MAX: Duration = Duration::from_secs(10);
/// The same for whose replies the end of the process waits. It leaves half of the usual time for what follows.
const STUCK_AT_SHUTDOWN_MAX: Duration = Duration::from_secs(5);

impl Clients {
    /// How many bytes of replies may be written for a client now. At 0 it has to read first.
    #[inline]
    pub(super) fn reply_room(&self, session: &Session, cx: &impl Context) -> usize {
        let room = if session.waiting.is_empty() { cx.writable_bytes(session.conn) } else { 0 };
        if room > 0 { room } else { self.waiting_room(session) }
    }

    /// How many bytes more may wait here for a client. It gets at most three quarters of what all others leave, so those
    /// for which most waits stop first, and one that is new always finds room.
    #[cold]
    fn waiting_room(&self, session: &Session) -> usize {
        let all = self.limits.clients_memory.of(self.limits.memory_max);
        let others = self.sessions.waiting_bytes() + self.counts.others_waiting();
        let hard = match self.output_limit(session).hard {
            0 => usize::MAX,
            hard => usize::try_from(hard).unwrap_or(usize::MAX),
        };
        let most = hard.min(all.saturating_sub(others) / 4 * 3);
        most.saturating_sub(session.waiting.bytes()).min(REPLIES_PER_EVENT)
    }

    fn output_limit(&self, session: &Session) -> OutputLimit {
        let limits = &self.limits.output;
        if session.is_node { limits.replica } else { limits.normal }
    }

    /// Reads a paused client on: now, in the next turn if it had this one, or when it has read.
    pub(super) fn read_on(&mut self, session: &mut Session, cx: &mut impl Context) {
        if self.reply_room(session, cx) == 0 {
            self.watch(cx);
        } else if !session.pace.had_turn(cx.now()) {
            session.is_paused = false;
            session.pace.goes_on();
            cx.resume(session.conn);
        } else if !core::mem::replace(&mut session.pace.waits_for_turn, true) {
            self.next_turn.push(session.conn);
            cx.set_timer(Timer::NextTurn.id(), Duration::ZERO);
        }
    }

    /// The timer: a new turn has begun.
    pub(crate) fn begin_turn(&mut self, cx: &mut impl Context) {
        for conn in core::mem::take(&mut self.next_turn) {
            if let Some(mut session) = self.sessions.take(conn) {
                session.pace.waits_for_turn = false;
                self.settle(session, cx);
            }
        }
    }

    /// The timer: closes clients that do not read, and reads on those for which others have made room. Returns how many
    /// were closed.
    pub(crate) fn close_stuck(&mut self, cx: &mut impl DhtContext) -> usize {
        let mut closed = Vec::new();
        for conn in self.sessions.conns(|session| session.is_paused || !session.waiting.is_empty()) {
            let Some(mut session) = self.sessions.take(conn) else { continue };
            if self.is_stuck(&mut session, cx) {
                closed.push(session.info.address.to_string());
                cx.abort(conn);
                self.sessions.remove(session);
            } else {
                self.settle(session, cx);
            }
        }
        if let (Some(warn), Some(first), false) = (self.warn, closed.first(), self.is_shutting_down) {
            let others = match closed.len() - 1 {
                0 => String::new(),
                others => format!(" and {others} others"),
            };
            warn(&format!(
                "closed the client {first}{others}: who sends requests and does not read the replies is closed at the \
                 limits client-output-buffer-limit and maxmemory-clients"
            ));
        }
        closed.len()
    }

    fn is_stuck(&self, session: &mut Session, cx: &impl Context) -> bool {
        let (now, limit) = (cx.now(), self.output_limit(session));
        if session.pace.is_over(now, session.waiting.bytes(), limit) {
            return true;
        }
        let must_read = (session.is_paused && self.reply_room(session, cx) == 0)
            || (self.is_shutting_down && !session.waiting.is_empty());
        if !must_read {
            session.pace.goes_on();
            return false;
        }
        let patience = if self.is_shutting_down { STUCK_AT_SHUTDOWN_MAX } else { STUCK_MAX };
        session.pace.is_stuck(now, cx.progress(session.conn).taken, patience)
    }
}
