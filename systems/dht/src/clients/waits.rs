//! Clients that wait in a blocking command: timeouts, disconnects and CLIENT UNBLOCK.
//!
//! A waiting client has no place reserved among its replies, because push messages would be held up behind that place.

use super::Clients;
use crate::clients::session::{Awaited, PendingAcknowledgements, Session, Wait};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::waiters::{WaitToken, Waiter};
use dht_data::protocol::errors::Error;
use machine::{ConnId, Context};
use std::sync::Arc;

/// The maximum number of timeouts that are handled in one event.
const TIMEOUTS_PER_EVENT: usize = 1024;

impl Clients {
    /// Records that a client's blocking command is being executed. No further request is read until that command has been answered.
    pub(crate) fn begin_wait(&mut self, session: &mut Session, token: WaitToken) {
        self.begin_wait_for(session, Awaited::Keys, token);
    }

    /// Blocks a client in WAIT or WAITAOF.
    pub(crate) fn await_acknowledgements(
        &mut self,
        session: &mut Session,
        wait: PendingAcknowledgements,
        cx: &mut impl Context,
    ) {
        self.sessions.awaited_batches.extend(wait.batch.map(|batch| (batch, session.conn)));
        self.sessions.awaiting_acknowledgements.insert(session.conn);
        self.begin_wait_for(session, Awaited::Acknowledgements(wait), WaitToken::default());
        let timeout_ms = wait.wanted.timeout_ms;
        self.set_timeout(session, (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms)), cx);
    }

    pub(super) fn begin_wait_for(&mut self, session: &mut Session, awaited: Awaited, token: WaitToken) {
        session.held.by_transaction = true;
        session.wait = Some(Wait { awaited, token, waiter: None, deadline: None, is_cancelled: false });
        if session.input.has_left() || self.is_shutting_down {
            self.cancel_wait(session);
        }
    }

    /// Records that the command of a client has blocked.
    pub(crate) fn on_blocked(&mut self, session: &mut Session, waiter: Arc<Waiter>, cx: &mut impl Context) {
        let wait = session.wait.as_mut().expect("a command blocks before its reply arrives");
        let timeout = waiter.condition.timeout;
        wait.waiter = Some(waiter);
        self.set_timeout(session, timeout, cx);
        self.close_if_cancelled(session);
    }

    fn set_timeout(&mut self, session: &mut Session, timeout: Option<Duration>, cx: &mut impl Context) {
        let Some(wait) = &mut session.wait else { return };
        wait.deadline = timeout.and_then(|timeout| {
            let nanos = cx.now().nanos().checked_add(timeout.as_nanos().try_into().ok()?)?;
            Some(machine::Instant::from_nanos(nanos))
        });
        if let Some(deadline) = wait.deadline {
            self.sessions.deadlines.insert((deadline, session.conn));
            if self.wait_timer.is_none_or(|due| deadline < due) {
                self.wait_timer = Some(deadline);
                cx.set_timer_at(Timer::Waits.id(), deadline);
            }
        }
    }

    /// Like [`on_blocked`](Self::on_blocked), for a command that blocked only after the event in which its request was read.
    pub(crate) fn on_blocked_late(&mut self, conn: ConnId, waiter: Arc<Waiter>, cx: &mut impl Context) {
        let Some(mut session) = self.sessions.take(conn) else {
            return self.sessions.ended_waits.push(waiter);
        };
        self.on_blocked(&mut session, waiter, cx);
        self.release(session, cx);
    }

    /// Lets a client continue after the reply to its blocking command has been written.
    pub(crate) fn end_wait(&mut self, session: &mut Session, is_served: bool, cx: &mut impl Context) {
        self.sessions.end_wait(session, is_served);
        session.last_request_at = cx.now();
        // The runtime delivers unread input again only when a paused connection is resumed. So pause the connection if input arrived during
        // the wait.
        if session.input.has_unread {
            session.pause(cx);
        }
    }

    /// Cancels the wait of a client that has gone or is about to be closed, so that its blocking command consumes no elements. As in Redis,
    /// a client that has only shut down its write side counts as gone.
    pub(super) fn cancel_wait(&mut self, session: &mut Session) {
        if let Some(wait) = &mut session.wait {
            wait.is_cancelled |= wait.token.take();
            self.close_if_cancelled(session);
        }
    }

    fn close_if_cancelled(&mut self, session: &mut Session) {
        if session.wait.as_ref().is_some_and(|wait| wait.is_cancelled && wait.has_blocked()) {
            session.peer.cancelled = session.wait.as_ref().and_then(|wait| wait.waiter.clone());
            self.sessions.end_wait(session, false);
            (session.is_closing, session.input.has_unread) = (true, false);
        }
    }

    /// Ends the wait of a blocked client. The client gets `error`, or the reply for a timeout if `error` is `None`. Returns false if the
    /// client is not blocked, is waiting for the end of CLIENT PAUSE, or is already being served.
    pub(crate) fn interrupt_wait(
        &mut self,
        conn: ConnId,
        error: Option<Error>,
        cx: &mut impl Context,
    ) -> bool {
        let Some(mut session) = self.sessions.take(conn) else { return false };
        let is_ended = session.wait.as_ref().is_some_and(|wait| {
            wait.has_blocked() && wait.awaited != Awaited::EndOfPause && wait.token.take()
        });
        let awaited = session.awaited();
        if is_ended {
            let _ = self.try_reply(&mut session, |reply| {
                match awaited {
                    Some(Awaited::Acknowledgements(wait)) => wait.write_reply(&mut reply.resp()),
                    _ => reply.resp().null_array(),
                }
                error.map_or(Ok(()), Err)
            });
            self.end_wait(&mut session, false, cx);
        }
        self.release(session, cx);
        is_ended
    }

    /// Executes CLIENT UNBLOCK. Returns whether the client was connected to this core and blocked.
    pub(crate) fn unblock(&mut self, id: u64, error: Option<Error>, cx: &mut impl Context) -> bool {
        let conn = self
            .sessions
            .iter()
            .find(|session| session.wait.is_some() && session.info.id == id)
            .map(|session| session.conn);
        // The writer may hold replies for the client that sent CLIENT UNBLOCK. Set them aside while the writer is used for the blocked
        // client.
        let own_replies = core::mem::take(&mut self.writer.buffer);
        let is_ended = conn.is_some_and(|conn| self.interrupt_wait(conn, error, cx));
        self.writer.buffer = own_replies;
        is_ended
    }

    pub(crate) fn on_wait_timer(&mut self, cx: &mut impl Context) {
        for _ in 0..TIMEOUTS_PER_EVENT {
            let Some(&(deadline, conn)) = self.sessions.deadlines.first().filter(|(due, _)| *due <= cx.now())
            else {
                break;
            };
            self.sessions.deadlines.remove(&(deadline, conn));
            self.interrupt_wait(conn, None, cx);
        }
        self.wait_timer = self.sessions.deadlines.first().map(|(due, _)| *due);
        cx.set_timer_at(Timer::Waits.id(), self.wait_timer);
    }

    /// Returns a waiter whose wait has ended, and which is still in the queues of its keys.
    #[inline]
    pub(crate) fn take_ended_wait(&mut self) -> Option<Arc<Waiter>> {
        self.sessions.ended_waits.pop()
    }
}
