//! Reacts to the events that change where requests can go: a new view or topology, the bytes and the end of a link, and retries.

use super::Gateway;
use super::pipes::{Handshake, read_handshake};
use crate::clients::pipe::{Phase, Pipe};
use crate::clients::session::Session;
use crate::membership::view::View;
use crate::message::DhtContext;
use machine::{ConnId, Input};

impl Gateway<'_> {
    pub(crate) fn on_view(&mut self, view: View, cx: &mut impl DhtContext) {
        self.dismiss_lost_followers(&view, cx);
        self.state.access.on_view(&view, self.clients, self.engine.role.view(), self.node, cx);
        if self.engine.on_view(view, cx) {
            self.clients.dismiss_pipes(|_| true, cx);
            let is_undecided = |session: &Session| session.awaits_replies() && !session.awaits_only_relay();
            self.clients.close_matching(|session| is_undecided(session) || session.depends_on_leader(), cx);
        }
    }

    /// Ends the pipes from followers that have become unreachable. Such a follower disconnects its clients, but cannot notify the leader.
    /// If its pipes stayed open, the commands that are blocked on them would pop elements that no client receives.
    fn dismiss_lost_followers(&mut self, new: &View, cx: &mut impl DhtContext) {
        let is_reachable = |view: &View, node| view.member(node).is_some_and(|member| member.is_reachable);
        let Some(state) = self.engine.role.replicated() else { return };
        self.clients.dismiss_pipes(|node| is_reachable(&state.view, node) && !is_reachable(new, node), cx);
    }

    #[inline]
    pub(crate) fn end_turn(&mut self, cx: &mut impl DhtContext) {
        let is_applying = self.engine.following.is_applying_primary_batch();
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

    pub(crate) fn retry_waiting(&mut self, cx: &mut impl DhtContext) {
        for conn in self.state.access.take_waiting(cx) {
            self.retry_client(conn, cx);
        }
    }

    fn retry_client(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        let Some(mut session) = self.clients.take(conn) else { return };
        let lacks_link = |pipe: &Pipe| pipe.is_busy() && matches!(pipe.phase(), None | Some(Phase::Opening));
        if session.pipe.as_deref().is_some_and(lacks_link) {
            self.pipes().repeat_requests(&mut session, cx);
        }
        if session.routing.relay.is_some() {
            self.relays().review_relay(&mut session, cx);
        }
        self.clients.retry_request(session, cx);
    }

    /// Handles the bytes that the leader has sent for a session.
    pub(crate) fn on_link_bytes(
        &mut self,
        mut session: Box<Session>,
        conn: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl DhtContext,
    ) {
        if let Some(shard) = session.routing.shard_of_link(conn) {
            return self.relays().on_shard_bytes(session, shard, input, cx);
        }
        let pipe = session.pipe.as_mut().expect("a link belongs to a pipe");
        let link = pipe.link.as_mut().expect("the session was found by its link");
        let was_opening = link.phase == Phase::Opening;
        if was_opening {
            match read_handshake(link, input, cx) {
                Handshake::Incomplete => return self.clients.release(session, cx),
                Handshake::Refused => return self.pipes().end_link(session, None, cx),
                Handshake::Accepted => {}
            }
            if pipe.is_busy() {
                cx.write_blob(conn, pipe.unanswered_requests().into());
            }
            if let Some(next) = self.state.access.dial_queue().on_accepted(conn, cx.now()) {
                self.retry_client(next, cx);
            }
        }
        let farewell = self.pipes().relay(&mut session, input);
        session.last_request_at = cx.now();
        if farewell.is_some() {
            self.pipes().end_link(session, farewell, cx);
        } else if was_opening || session.pipe.as_ref().is_some_and(|pipe| !pipe.is_busy()) {
            self.clients.retry_request(session, cx);
        } else {
            self.clients.release(session, cx);
        }
    }

    pub(crate) fn on_link_closed(&mut self, session: Box<Session>, conn: ConnId, cx: &mut impl DhtContext) {
        match session.routing.shard_of_link(conn) {
            Some(shard) => self.relays().end_shard_pipe(session, shard, None, cx),
            None => self.pipes().end_link(session, None, cx),
        }
    }
}
