//! Tracks whether a replicated node is the leader or a follower, and delays the requests that the node can neither execute nor forward at
//! the moment.
//!
//! Such a request stays in its connection's input. It is [routed](super::routing) again when the node's view of the cluster changes, when
//! the leader's lease changes, and on a timer with growing intervals. The request is refused if the client has waited for too long, or if
//! the node has been without a leader for too long.

use super::DhtCore;
use super::dial_queue::DialQueue;
use super::preamble::Token;
use crate::clients::pipe::{Phase, Pipe};
use crate::clients::session::Session;
use crate::membership::view::View;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use machine::{ConnId, Instant};
use std::collections::BTreeSet;

/// Requests wait for this many election timeouts before they are refused, which is enough for two elections.
const PATIENCE_TIMEOUTS: u32 = 6;
/// For this long after start-up, a node that has not yet seen a leader lets requests wait instead of refusing them, because it may still be
/// creating or joining a cluster.
const START_UP_PATIENCE: Duration = Duration::from_secs(4);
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
    /// Whether the requests of the current event must be routed one by one. This is the case if this core has no lease, if the client has a
    /// pipe to the leader, or if the node has not received the cluster's ACL users yet.
    pub(super) needs_routing: bool,
    pub(super) token: Token,
    pub(super) dial_queue: DialQueue,
    /// The clients that wait for a leader or a lease.
    waiting: BTreeSet<ConnId>,
    retry_at: Option<Instant>,
    /// The time at which the leader last changed, or became unknown.
    leader_changed_at: Instant,
}

impl DhtCore {
    /// # Panics
    /// Panics if the node is not replicated.
    pub(super) fn view(&self) -> &View {
        self.engine.role.view()
    }

    pub(super) fn election_timeout(&self) -> Duration {
        self.replication.as_ref().map_or(Duration::ZERO, |config| config.election_timeout)
    }

    pub(super) fn patience(&self) -> Duration {
        self.election_timeout() * PATIENCE_TIMEOUTS
    }

    pub(super) fn is_starting(&self, now: Instant) -> bool {
        now.since(self.started_at) < START_UP_PATIENCE
    }

    /// Whether a client that has waited since `since` may keep waiting. The client gets more time as long as the queue of clients that wait
    /// to open a pipe is advancing.
    pub(super) fn may_wait_for_pipe(&self, since: Instant, now: Instant) -> bool {
        let is_recent = |at: Instant| now.since(at) < self.patience();
        is_recent(since)
            || (self.access.dial_queue.advanced_at.is_some_and(is_recent)
                && now.since(since) < LEADER_PATIENCE)
    }

    /// Must be called before the requests of an event are read.
    #[inline]
    pub(super) fn check_access(&mut self, session: &mut Session, now: Instant) {
        if let Some(state) = self.engine.role.replicated_mut() {
            self.access.needs_routing = !state.may_lead(now) || session.pipe.is_some() || state.lacks_users();
            self.check_routes(session);
            session.unserved_since.take_if(|_| !self.access.needs_routing);
        }
    }

    /// Blocks a session until its next attempt. Returns false if its request must be refused instead.
    pub(super) fn await_access(&mut self, session: &mut Session, cx: &mut impl DhtContext) -> bool {
        let mut since = *session.unserved_since.get_or_insert(cx.now());
        if self.view().leader.is_none() {
            since = since.min(self.access.leader_changed_at.max(self.started_at));
        }
        let (view, waited) = (self.view(), cx.now().since(since));
        let is_patient = self.may_wait_for_pipe(since, cx.now())
            || (view.elections == 0 && self.is_starting(cx.now()))
            || (view.is_leader() && waited < LEADER_PATIENCE);
        if is_patient {
            session.awaits_access = true;
            self.retry_later(session, cx);
        }
        is_patient
    }

    /// Whether this node is the leader, and this core has applied the log entries of all earlier leaders.
    pub(super) fn has_leader_data(&self) -> bool {
        self.engine.role.replicated().is_some_and(|state| state.term() != 0)
    }

    /// On a follower, blocks a session that wants to log in or to read the settings, until this node has applied all acknowledged changes
    /// to the ACL users and the settings. Returns false if the request may proceed. Operators need these requests when there is no leader,
    /// so the session waits for at most one election timeout.
    pub(super) fn await_acknowledged_changes(
        &mut self,
        session: &mut Session,
        cx: &mut impl DhtContext,
    ) -> bool {
        let since = session.unserved_since.take().unwrap_or(cx.now());
        let view = self.view();
        let must_wait = view.leader.is_some()
            && !self.has_leader_data()
            && !view.lacks_data
            && cx.now().since(since) < self.election_timeout()
            && self.engine.role.replicated_mut().is_some_and(|state| !state.has_writes_until(since));
        if must_wait {
            session.unserved_since = Some(since);
            session.awaits_access = true;
            self.retry_later(session, cx);
        }
        must_wait
    }

    pub(super) fn retry_later(&mut self, session: &Session, cx: &mut impl DhtContext) {
        let since = session.unserved_since.or(session.pipe.as_ref().map(|pipe| pipe.unlinked_at));
        self.schedule_retry(session.conn, since.unwrap_or(cx.now()), cx);
    }

    /// Schedules a call of [`retry_client`](Self::retry_client) for a client that has waited since `since`.
    pub(super) fn schedule_retry(&mut self, conn: ConnId, since: Instant, cx: &mut impl DhtContext) {
        let waited = cx.now().since(since.max(self.access.leader_changed_at));
        let at = cx.now() + (waited / 4).clamp(RETRY_MIN, RETRY_MAX);
        self.access.waiting.insert(conn);
        if self.access.retry_at.is_none_or(|earlier| at < earlier) {
            self.access.retry_at = Some(at);
            cx.set_timer_at(Timer::Access.id(), at);
        }
    }

    pub(super) fn retry_waiting(&mut self, cx: &mut impl DhtContext) {
        if self.access.retry_at.take().is_some() {
            cx.cancel_timer(Timer::Access.id());
        }
        self.access.dial_queue.clients.clear();
        for conn in core::mem::take(&mut self.access.waiting) {
            self.retry_client(conn, cx);
        }
    }

    pub(super) fn retry_client(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        let Some(mut session) = self.clients.take(conn) else { return };
        let lacks_link = |pipe: &Pipe| pipe.is_busy() && matches!(pipe.phase(), None | Some(Phase::Opening));
        if session.pipe.as_deref().is_some_and(lacks_link) {
            self.repeat_requests(&mut session, cx);
        }
        if session.routing.relay.is_some() {
            self.review_relay(&mut session, cx);
        }
        self.clients.retry_request(session, cx);
    }

    pub(super) fn on_view(&mut self, view: View, cx: &mut impl DhtContext) {
        self.dismiss_lost_followers(&view, cx);
        let old = self.view();
        if view.leader != old.leader || (view.leader.is_some() && view.term != old.term) {
            self.access.leader_changed_at = cx.now();
            self.access.waiting.extend(self.clients.find(|session| session.awaits_access));
            let tenths = if view.leader.is_some() { HANDOVER_GRACE_TENTHS } else { LEADERLESS_GRACE_TENTHS };
            cx.set_timer(Timer::OutdatedPipes.id(), self.election_timeout() * tenths / 10);
        }
        if let Some(config) = &self.replication {
            self.access.token = Token::new(&config.key, &view);
        }
        if self.engine.on_view(view, cx) {
            self.clients.dismiss_pipes(|_| true, cx);
            let is_undecided = |session: &Session| session.awaits_replies() && !session.awaits_only_relay();
            self.clients.close_matching(|session| is_undecided(session) || session.depends_on_leader(), cx);
        }
        self.update_routes(cx);
    }

    /// Ends the pipes from followers that have become unreachable. Such a follower disconnects its clients, but cannot notify the leader.
    /// If its pipes stayed open, the commands that are blocked on them would pop elements that no client receives.
    fn dismiss_lost_followers(&mut self, new: &View, cx: &mut impl DhtContext) {
        let is_reachable = |view: &View, node| view.member(node).is_some_and(|member| member.is_reachable);
        let Some(state) = self.engine.role.replicated() else { return };
        self.clients.dismiss_pipes(|node| is_reachable(&state.view, node) && !is_reachable(new, node), cx);
    }

    /// Closes the clients that wait for a reply, because it is unknown whether their writes will be committed.
    pub(super) fn close_undecided_clients(&mut self, cx: &mut impl DhtContext) {
        self.clients.close_matching(Session::awaits_replies, cx);
    }

    #[inline]
    pub(super) fn end_access_turn(&mut self, cx: &mut impl DhtContext) {
        let is_applying = self.engine.is_applying_primary_batch();
        let Some(state) = self.engine.role.replicated_mut() else { return };
        if state.must_settle() && !is_applying && !self.clients.have_running_requests() {
            state.settle(cx);
        }
        if state.take_has_changed() {
            self.retry_waiting(cx);
        }
        self.end_moved_subscriptions(cx);
        self.clients.close_abandoned_links(cx);
    }
}
