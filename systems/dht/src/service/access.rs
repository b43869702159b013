//! Decides whether a core of a replicated node may execute a client's request.
//!
//! The leader executes a request only if it holds a lease when it reads the request. Otherwise the request stays in the connection's input until
//! the role or the lease changes. If the node has been unable to serve for a while, requests are refused instead.

use super::Dht;
use crate::clients::session::Session;
use crate::commands::row::{Command, Handler};
use crate::commands::table;
use crate::membership::view::View;
use crate::message::DhtContext;
use crate::protocol::errors::Error;
use crate::timer::Timer;
use machine::{ConnId, Instant};

/// Requests wait for this many election timeouts before they are refused, which is enough for two elections.
const PATIENCE_TIMEOUTS: u32 = 6;

const NO_LEADER: Error = Error::new(
    "CLUSTERDOWN this node cannot reach a majority of the cluster, and has not executed the command",
);

#[derive(Debug, Default)]
pub(super) struct Access {
    /// The requests of the current event need the checks of this module.
    pub(super) is_restricted: bool,
    /// The clients whose next request is postponed.
    waiting: Vec<ConnId>,
    patience: Patience,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Patience {
    /// No request has had to wait since this core last served one.
    #[default]
    Unused,
    /// The timer must be set at the end of the turn.
    Begun,
    Running,
    Exhausted,
}

impl Dht {
    /// Must be called before the requests of an event are read.
    #[inline]
    pub(super) fn check_access(&mut self, now: Instant) {
        if let Some(state) = &mut self.engine.replicated {
            self.access.is_restricted = !state.may_lead(now);
            if !self.access.is_restricted {
                self.access.patience = Patience::Unused;
            }
        }
    }

    /// Whether a request is answered by this node, whatever its role.
    fn is_local(session: &Session, command: Option<&'static Command>, words: &[&[u8]]) -> bool {
        let command = command.and_then(|command| table::resolve(command, words).ok());
        session.must_authenticate
            || command.is_none_or(|command| {
                matches!(command.handler, Handler::Server(_))
                    && session.multi.is_none()
                    && !matches!(command.name, "multi" | "watch")
            })
    }

    /// Returns true if the next request must wait.
    #[cold]
    pub(super) fn postpone_for_access(
        &mut self,
        session: &mut Session,
        command: Option<&'static Command>,
        words: &[&[u8]],
    ) -> bool {
        if self.access.patience == Patience::Exhausted || Self::is_local(session, command, words) {
            return false;
        }
        if self.access.patience == Patience::Unused {
            self.access.patience = Patience::Begun;
        }
        session.awaits_access = true;
        self.access.waiting.push(session.reply_to().conn);
        true
    }

    /// Refuses a request that was not postponed, unless it is local. Returns whether it did.
    #[cold]
    pub(super) fn refuse_without_access(
        &mut self,
        session: &mut Session,
        command: Option<&'static Command>,
        words: &[&[u8]],
    ) -> bool {
        let is_refused = !Self::is_local(session, command, words);
        if is_refused {
            self.refuse_unqueued(session, NO_LEADER);
        }
        is_refused
    }

    pub(super) fn on_leaderless_timer(&mut self, cx: &mut impl DhtContext) {
        if self.access.patience == Patience::Running {
            self.access.patience = Patience::Exhausted;
            self.resume_waiting(cx);
        }
    }

    pub(super) fn on_view(&mut self, view: View, cx: &mut impl DhtContext) {
        if view.leader.is_some() && self.access.patience == Patience::Exhausted {
            self.access.patience = Patience::Unused;
        }
        if self.engine.on_view(view, cx) {
            self.clients
                .close_matching(|session| session.awaits_replies() || session.depends_on_leader(), cx);
        }
    }

    /// Closes the clients that wait for a reply, because it is unknown whether their writes will be committed.
    pub(super) fn close_undecided_clients(&mut self, cx: &mut impl DhtContext) {
        self.clients.close_matching(Session::awaits_replies, cx);
    }

    #[inline]
    pub(super) fn end_access_turn(&mut self, cx: &mut impl DhtContext) {
        let (Some(state), Some(replication)) = (&mut self.engine.replicated, &self.replication) else {
            return;
        };
        if self.access.patience == Patience::Begun {
            self.access.patience = Patience::Running;
            cx.set_timer(Timer::Leaderless.id(), replication.election_timeout * PATIENCE_TIMEOUTS);
        }
        if state.must_settle() && !self.clients.have_running_requests() {
            state.settle(cx);
        }
        if state.take_has_changed() {
            self.resume_waiting(cx);
        }
    }

    fn resume_waiting(&mut self, cx: &mut impl DhtContext) {
        for conn in core::mem::take(&mut self.access.waiting) {
            if let Some(mut session) = self.clients.take(conn) {
                session.awaits_access = false;
                self.clients.release(session, cx);
            }
        }
    }
}
