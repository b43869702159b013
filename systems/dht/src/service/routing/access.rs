//! Delays the requests that a replicated node can neither execute nor forward at the moment.
//!
//! Such a request stays in its connection's input. It is [routed](super::decisions) again when the node's view of the cluster changes, when
//! the leader's lease changes, and on a timer with growing intervals. The request is refused if the client has waited for too long, or if
//! the node has been without a leader for too long.

use super::dial_queue::DialQueue;
use super::preamble::Token;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::membership::view::View;
use crate::message::DhtContext;
use crate::service::node::Node;
use crate::timer::Timer;
use core::time::Duration;
use machine::{ConnId, Instant};
use std::collections::BTreeSet;

/// On the leader, requests wait this long for a lease before they are refused. The limit is high because core 0 grants the leases, and
/// cannot do so while it runs a long command. If the lease is missing because the leader has lost its majority, the leader steps down well
/// before this limit.
const LEADER_PATIENCE: Duration = Duration::from_secs(30);
/// The bounds of the retry interval. Within them, the interval is a quarter of the time that the client has waited. A change of leader
/// resets that time to zero.
const RETRY_MIN: Duration = Duration::from_millis(1);
const RETRY_MAX: Duration = Duration::from_millis(100);
/// Once a new leader is known, the pipes to the former leader stay open for this long, so that they can deliver their last replies. The
/// unit is a tenth of the election timeout.
const HANDOVER_GRACE_TENTHS: u32 = 4;
/// The grace period that applies instead when the leader becomes unknown. It is longer, because the same leader may become reachable again.
const LEADERLESS_GRACE_TENTHS: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Access {
    token: Token,
    dial_queue: DialQueue,
    /// The clients that wait for a leader or a lease.
    waiting: BTreeSet<ConnId>,
    retry_at: Option<Instant>,
    /// The time at which the leader last changed, or became unknown.
    leader_changed_at: Instant,
}

impl Access {
    /// Returns the token for pipes to the current leader.
    pub(super) fn token(&self) -> &Token {
        &self.token
    }

    pub(super) fn dial_queue(&mut self) -> &mut DialQueue {
        &mut self.dial_queue
    }

    /// Whether a client that has waited since `since` may keep waiting. The client gets more time as long as the queue of clients that wait
    /// to open a pipe is advancing.
    pub(super) fn may_wait_for_pipe(&self, since: Instant, now: Instant, node: &Node) -> bool {
        let is_recent = |at: Instant| now.since(at) < node.patience();
        is_recent(since)
            || (self.dial_queue.advanced_at.is_some_and(is_recent) && now.since(since) < LEADER_PATIENCE)
    }

    /// Blocks a session until its next attempt. Returns false if its request must be refused instead.
    pub(super) fn wait(
        &mut self,
        session: &mut Session,
        view: &View,
        node: &Node,
        cx: &mut impl DhtContext,
    ) -> bool {
        let mut since = *session.held.unserved_since.get_or_insert(cx.now());
        if view.leader.is_none() {
            since = since.min(self.leader_changed_at.max(node.started_at));
        }
        let waited = cx.now().since(since);
        let is_patient = self.may_wait_for_pipe(since, cx.now(), node)
            || (view.elections == 0 && node.is_starting(cx.now()))
            || (view.is_leader() && waited < LEADER_PATIENCE);
        if is_patient {
            session.held.for_access = true;
            self.retry_later(session, cx);
        }
        is_patient
    }

    pub(super) fn retry_later(&mut self, session: &Session, cx: &mut impl DhtContext) {
        let since = session.held.unserved_since.or(session.pipe.as_ref().map(|pipe| pipe.unlinked_at));
        self.schedule_retry(session.conn, since.unwrap_or(cx.now()), cx);
    }

    /// Schedules another attempt for a client that has waited since `since`.
    pub(super) fn schedule_retry(&mut self, conn: ConnId, since: Instant, cx: &mut impl DhtContext) {
        let waited = cx.now().since(since.max(self.leader_changed_at));
        let at = cx.now() + (waited / 4).clamp(RETRY_MIN, RETRY_MAX);
        self.waiting.insert(conn);
        if self.retry_at.is_none_or(|earlier| at < earlier) {
            self.retry_at = Some(at);
            cx.set_timer_at(Timer::Access.id(), at);
        }
    }

    /// Removes and returns the waiting clients, which the caller must retry.
    pub(super) fn take_waiting(&mut self, cx: &mut impl DhtContext) -> BTreeSet<ConnId> {
        if self.retry_at.take().is_some() {
            cx.cancel_timer(Timer::Access.id());
        }
        self.dial_queue.clients.clear();
        core::mem::take(&mut self.waiting)
    }

    /// Must be called before a new view is stored.
    pub(super) fn on_view(
        &mut self,
        view: &View,
        clients: &Clients,
        old: &View,
        node: &Node,
        cx: &mut impl DhtContext,
    ) {
        if view.leader != old.leader || (view.leader.is_some() && view.term != old.term) {
            self.leader_changed_at = cx.now();
            self.waiting.extend(clients.find(|session| session.held.for_access));
            let tenths = if view.leader.is_some() { HANDOVER_GRACE_TENTHS } else { LEADERLESS_GRACE_TENTHS };
            cx.set_timer(Timer::OutdatedPipes.id(), node.election_timeout() * tenths / 10);
        }
        if let Some(config) = &node.config.replication {
            self.token = Token::new(&config.key, view);
        }
    }
}
