//! Handles clients that read replies more slowly than they send requests. Most libraries read nothing until they have
//! sent a whole pipeline.
//!
//! The requests of such a client are still executed, and the replies wait in memory. When the waiting replies reach a memory limit, the
//! client is paused until it reads some of them. If the client will not read before it has sent everything, the two sides are deadlocked. A
//! paused client that accepts no bytes for a long time is therefore closed.

use super::Clients;
use super::session::Session;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::config::output_limits::OutputLimit;
use machine::Context;

/// The bytes of replies that one event may write before other clients get a turn. The runtime buffers the same amount
/// per connection.
const REPLIES_PER_EVENT: usize = 256 * 1024;
/// How long a paused client may accept no bytes before it is closed.
const STUCK_MAX: Duration = Duration::from_secs(10);
/// Replaces [`STUCK_MAX`] during a shutdown. It is half of the default drain timeout, which leaves the other half for the rest of the
/// shutdown.
const STUCK_AT_SHUTDOWN_MAX: Duration = Duration::from_secs(5);
/// Replaces [`STUCK_MAX`] for a client that is not paused, but has not finished reading a long reply. Such a reply keeps a copy of a
/// collection in memory.
const STUCK_IN_LONG_REPLY_MAX: Duration = Duration::from_secs(60);

impl Clients {
    /// How many bytes of replies may be written for a client now. If the result is 0, the client must read its waiting replies first.
    #[inline]
    pub(super) fn reply_room(&self, session: &Session, cx: &impl Context) -> usize {
        let room = if session.waiting.is_empty() { cx.writable_bytes(session.conn) } else { 0 };
        if room > 0 { room } else { self.waiting_room(session) }
    }

    /// Returns how many more bytes of replies may wait for this client. A client gets at most three quarters of the memory that the other
    /// clients leave unused, so the clients with the largest backlogs are paused first and a new client always finds room.
    #[cold]
    fn waiting_room(&self, session: &Session) -> usize {
        self.unread_max(session).saturating_sub(session.waiting.bytes()).min(REPLIES_PER_EVENT)
    }

    /// Whether another push message, such as a published message, may be queued for a client.
    pub(super) fn has_room_for_push(&self, session: &Session) -> bool {
        session.waiting.bytes() + session.replies.buffered_bytes() <= self.unread_max(session)
    }

    fn unread_max(&self, session: &Session) -> usize {
        let all = self.limits.clients_memory.of(self.limits.memory_max);
        let others = self.sessions.waiting_bytes() + self.counts.others_waiting();
        let hard = match self.output_limit(session).hard {
            0 => usize::MAX,
            hard => usize::try_from(hard).unwrap_or(usize::MAX),
        };
        hard.min(all.saturating_sub(others) / 4 * 3)
    }

    fn output_limit(&self, session: &Session) -> OutputLimit {
        let limits = &self.limits.output;
        if session.peer.is_static_node {
            limits.replica
        } else if session.is_subscribed() {
            limits.pubsub
        } else {
            limits.normal
        }
    }

    /// Resumes a paused client. If its requests were already read in this turn of the event loop, it is resumed in the next turn. If there
    /// is no room for its replies, it stays paused until it reads.
    pub(super) fn try_resume(&mut self, session: &mut Session, cx: &mut impl Context) {
        if self.reply_room(session, cx) == 0 {
            self.arm_timer(cx);
        } else if !session.pace.had_turn(cx.now()) {
            session.input.is_paused = false;
            session.pace.clear_stuck();
            cx.resume(session.conn);
        } else if !core::mem::replace(&mut session.pace.waits_for_turn, true) {
            self.next_turn.push(session.conn);
            cx.set_timer(Timer::NextTurn.id(), Duration::ZERO);
        }
    }

    /// Handles the next-turn timer by resuming the clients that were waiting for it.
    pub(crate) fn begin_turn(&mut self, cx: &mut impl Context) {
        for conn in core::mem::take(&mut self.next_turn) {
            if let Some(mut session) = self.sessions.take(conn) {
                session.pace.waits_for_turn = false;
                self.release(session, cx);
            }
        }
    }

    /// Closes clients that do not read, and resumes those for which there is room again. Called by the idle timer.
    /// Returns the number of closed clients.
    pub(crate) fn close_stuck(&mut self, cx: &mut impl DhtContext) -> usize {
        let mut closed = Vec::new();
        for conn in self.sessions.conns(|session| session.input.is_paused || !session.waiting.is_empty()) {
            let Some(mut session) = self.sessions.take(conn) else { continue };
            if self.is_stuck(&mut session, cx) {
                closed.push(session.info.address.to_string());
                cx.abort(conn);
                self.sessions.remove(session);
            } else {
                self.release(session, cx);
            }
        }
        if let (Some(warn), Some(first), false) = (self.warn, closed.first(), self.is_shutting_down) {
            let others = match closed.len() - 1 {
                0 => String::new(),
                others => format!(" and {others} others"),
            };
            warn(&format!(
                "closed the client {first}{others}: a client that sends requests and does not read the replies is closed at \
                 the limits client-output-buffer-limit and maxmemory-clients"
            ));
        }
        closed.len()
    }

    fn is_stuck(&self, session: &mut Session, cx: &impl Context) -> bool {
        let (now, limit) = (cx.now(), self.output_limit(session));
        if session.pace.is_over(now, session.waiting.bytes(), limit) {
            return true;
        }
        let must_read = (session.input.is_paused && self.reply_room(session, cx) == 0)
            || (self.is_shutting_down && !session.waiting.is_empty());
        let timeout = match must_read {
            true if self.is_shutting_down => STUCK_AT_SHUTDOWN_MAX,
            true => STUCK_MAX,
            false if session.waiting.has_long_reply() && !session.waiting.is_empty() => {
                STUCK_IN_LONG_REPLY_MAX
            }
            false => {
                session.pace.clear_stuck();
                return false;
            }
        };
        session.pace.is_stuck(now, cx.progress(session.conn).taken, timeout)
    }
}
