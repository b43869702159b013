//! Ties the life of a [pipe](super::pipe) to the life of its session, on the follower and on the leader.

use super::Clients;
use crate::clients::pipe::{Link, Origin, Phase};
use crate::clients::session::Session;
use dht_data::commands::request;
use dht_data::protocol::reply_counter::Farewell;
use machine::{ConnId, Context};
use wire::resp::write_request;

impl Session {
    /// Closes the leader's end of a pipe, so that the node at the other end routes the client's next request again.
    pub(crate) fn dismiss_pipe(&mut self) {
        (self.peer.origin, self.is_closing) = (Origin::EndingPipe(Farewell::Retry), true);
    }
}

impl Clients {
    /// Gives a session's pipe a new link, which is the pipe's connection to the leader.
    pub(crate) fn link(&mut self, session: &mut Session, link: Link) {
        self.sessions.link_owners.insert(link.conn, session.conn);
        session.pipe.as_mut().expect("a link belongs to a pipe").link = Some(link);
    }

    /// Closes the link of a session's pipe, if it has one.
    pub(crate) fn unlink(&mut self, session: &mut Session, cx: &mut impl Context) {
        if let Some(link) = session.pipe.as_mut().and_then(|pipe| pipe.link.take()) {
            self.sessions.link_owners.remove(&link.conn);
            cx.abort(link.conn);
        }
    }

    pub(crate) fn remove_pipe(&mut self, session: &mut Session, cx: &mut impl Context) {
        self.unlink(session, cx);
        session.pipe = None;
    }

    /// Like [`take`](Self::take), for the session whose pipe uses the connection `link`.
    pub(crate) fn take_by_link(&mut self, link: ConnId) -> Option<Box<Session>> {
        self.sessions.take(*self.sessions.link_owners.get(&link)?)
    }

    /// Closes the links of clients that have disconnected.
    pub(crate) fn close_abandoned_links(&mut self, cx: &mut impl Context) {
        self.sessions.abandoned_links.drain(..).for_each(|link| cx.abort(link));
    }

    /// Passes the client's back-pressure, and the end of its input, on to the leader.
    pub(super) fn regulate_pipe(&self, session: &mut Session, cx: &mut impl Context) {
        let has_ended = session.input.is_read_closed || self.is_shutting_down;
        // Many clients read nothing until they have sent a whole pipeline. So while a request of the client is waiting to be forwarded, the
        // follower must keep reading the leader's replies, or neither side could continue.
        let is_full = if session.held.for_access {
            self.reply_room(session, cx) == 0
        } else {
            !session.waiting.is_empty()
        };
        let is_backlogged = is_full || session.replies.buffered_bytes() >= self.limits.buffered_max;
        let Some(pipe) = &mut session.pipe else { return };
        // Shutting down the link's write side makes the leader cancel a blocked command. Requests that wait behind such a command are never
        // executed, so they need not be forwarded first.
        let is_last_request_sent = pipe.is_busy()
            && if session.input.has_unread {
                (has_ended || session.input.is_reset) && pipe.may_block()
            } else {
                has_ended
            };
        let Some(link) = &mut pipe.link else { return };
        if is_last_request_sent && matches!(link.phase, Phase::Open | Phase::Ending) {
            link.phase = Phase::HalfClosed;
            cx.close_write(link.conn);
        }
        link.set_paused(is_backlogged, cx);
    }

    /// Ends the pipes from the nodes whose numbers `is_dismissed` selects, and cancels their blocked commands.
    pub(crate) fn dismiss_pipes(&mut self, is_dismissed: impl Fn(u16) -> bool, cx: &mut impl Context) {
        self.dismiss_pipes_if(
            |session| matches!(session.peer.origin, Origin::Pipe(from) if is_dismissed(from)),
            cx,
        );
    }

    /// Like [`dismiss_pipes`](Self::dismiss_pipes), with a predicate that must select only pipes.
    pub(crate) fn dismiss_pipes_if(
        &mut self,
        is_dismissed: impl Fn(&Session) -> bool,
        cx: &mut impl Context,
    ) {
        for conn in self.sessions.conns(is_dismissed) {
            let Some(mut session) = self.sessions.take(conn) else { continue };
            session.dismiss_pipe();
            self.cancel_wait(&mut session);
            self.release(session, cx);
        }
    }

    /// If a finished session is a pipe, sends the follower the reason why the pipe ends.
    pub(super) fn send_farewell(&self, session: &Session, cx: &mut impl Context) {
        let farewell = match session.peer.origin {
            Origin::Direct => return,
            Origin::EndingPipe(farewell) => farewell,
            Origin::Pipe(_) if self.is_shutting_down => Farewell::Retry,
            Origin::Pipe(_) if session.input.is_read_closed => return,
            Origin::Pipe(_) => Farewell::Close,
        };
        let mut continuation = Vec::new();
        if let Some(waiter) = &session.peer.cancelled {
            request::for_each(&waiter.request, |request| write_request(&mut continuation, request.words));
        }
        cx.write(session.conn, &farewell.encode(&continuation));
    }

    /// When CLIENT KILL closes a pipe on the leader, this function asks the follower to disconnect the pipe's client. If replies are still
    /// outstanding, nothing is sent, because the follower then disconnects the client anyway.
    pub(super) fn announce_kill(&self, conn: ConnId, cx: &mut impl Context) {
        if self
            .sessions
            .get(conn)
            .is_some_and(|session| session.peer.origin != Origin::Direct && session.has_sent_all_replies())
        {
            cx.write(conn, &[Farewell::Close as u8]);
        }
    }

    /// Puts a session back into `Sessions`. If the client's next request was waiting until this node could serve or forward it, that
    /// request is read again.
    pub(crate) fn retry_request(&mut self, mut session: Box<Session>, cx: &mut impl Context) {
        // The runtime delivers unread input again only when a paused connection is resumed. So the connection is paused here, and `release`
        // resumes it.
        if core::mem::take(&mut session.held.for_access) && session.input.has_unread {
            session.pause(cx);
        }
        self.release(session, cx);
    }
}
