//! The follower's side of a [pipe](crate::clients::pipe): it opens the pipe's connection to the leader (its *link*), forwards requests and
//! relays replies.
//!
//! Each client has its own link, so transactions, blocking commands and subscriptions need no special treatment on the leader. No request
//! is sent before the leader has accepted the [preamble](super::preamble), which describes the client. A link that fails to open can
//! therefore always be tried again.

use super::Pipes;
use super::encrypted_pipes::UPGRADE;
use super::preamble::{ACCEPTED, Token};
use crate::clients::pipe::{Link, Phase, Pipe};
use crate::clients::session::Session;
use crate::execution::role::Role;
use crate::membership::member_list::Endpoint;
use crate::message::DhtContext;
use crate::service::node::Node;
use dht_data::commands::needs::Change;
use dht_data::protocol::reply_counter::{Farewell, ReplyCounter};
use machine::blob::BLOB_MIN;
use machine::{ConnId, Dial, Input, Piece, TlsRole};

pub(super) enum Handshake {
    Incomplete,
    Refused,
    Accepted,
}

/// Reads the leader's part of the handshake from a link that is opening.
pub(super) fn read_handshake(link: &mut Link, input: &mut Input<'_>, cx: &mut impl DhtContext) -> Handshake {
    if !input.bytes().is_empty()
        && let Some(opening) = link.after_upgrade.take()
    {
        if input.bytes() != UPGRADE {
            return Handshake::Refused;
        }
        input.consume(UPGRADE.len());
        cx.start_link_tls(link.conn, TlsRole::Client, input);
        cx.write(link.conn, &opening);
    }
    if !input.bytes().starts_with(ACCEPTED) {
        return if ACCEPTED.starts_with(input.bytes()) { Handshake::Incomplete } else { Handshake::Refused };
    }
    input.consume(ACCEPTED.len());
    link.phase = Phase::Open;
    Handshake::Accepted
}

impl Pipes<'_> {
    /// Dials the leader. Does nothing if no leader is known, the session already has a link, or the session must wait in the dial queue. A
    /// node that has become the leader may dial itself in order to resend requests.
    pub(super) fn open(&mut self, session: &mut Session, cx: &mut impl DhtContext) {
        let term = self.role.view().term;
        let has_link = session.pipe.as_ref().is_some_and(|pipe| pipe.link.is_some());
        if has_link || !self.access.dial_queue().admit(session.reply_to().conn, term, cx) {
            return;
        }
        let view = self.role.view();
        let Some(leader) = view.leader.and_then(|leader| view.member(leader)) else { return };
        let pipe = session.pipe.get_or_insert_with(|| Box::new(Pipe::new(cx.now())));
        pipe.has_new_settings = false;
        let token = self.access.token();
        let preamble = token.preamble(view.node, session);
        let mut link =
            dial_pipe(&leader.endpoint, leader.is_plain, token, &preamble, session, self.role, self.node, cx);
        link.counter = ReplyCounter::new(session.is_framed());
        self.access.dial_queue().on_dial(link.conn, term);
        self.clients.link(session, link);
    }

    /// Whether a pipe leads to the node that is now known as the leader.
    pub(super) fn is_current(&self, pipe: &Pipe) -> bool {
        let view = self.role.view();
        view.leader.is_some() && pipe.link.as_ref().is_some_and(|link| link.term == view.term)
    }

    /// Returns the connection of a pipe that can take a request now.
    pub(super) fn ready_link(&self, pipe: &Pipe, cx: &impl DhtContext) -> Option<ConnId> {
        let link = pipe.link.as_ref()?;
        (link.phase == Phase::Open && self.is_current(pipe) && cx.writable_bytes(link.conn) > 0)
            .then_some(link.conn)
    }

    /// Forwards the first `length` bytes of the input, which are one request.
    pub(super) fn forward(
        &self,
        session: &mut Session,
        link: ConnId,
        change: Change,
        input: &mut Input<'_>,
        length: usize,
        cx: &mut impl DhtContext,
    ) {
        let pipe = session.pipe.as_mut().expect("a link belongs to a pipe");
        let request = &input.bytes()[..length];
        pipe.on_request(request, change);
        if core::mem::take(&mut pipe.has_new_settings) {
            cx.write(link, &self.access.token().preamble(self.role.view().node, session));
        }
        if length >= BLOB_MIN {
            cx.write_blob(link, input.take(length));
        } else {
            cx.write(link, request);
            input.consume(length);
        }
    }

    /// Asks the leader to end a pipe after its last reply. This is needed if the pipe is *opaque*, which means that its replies cannot be
    /// matched to its requests by counting. Only the end of the pipe then shows that all replies have arrived.
    pub(super) fn request_end(&self, pipe: &mut Pipe, cx: &mut impl DhtContext) {
        let is_current = self.is_current(pipe);
        if let Some(link) = pipe.link.as_mut().filter(|link| is_current && link.phase == Phase::Open) {
            link.phase = Phase::Ending;
            cx.write(link.conn, &self.access.token().end_request());
        }
    }

    pub(super) fn relay(&mut self, session: &mut Session, input: &mut Input<'_>) -> Option<Farewell> {
        let pipe = session.pipe.as_mut()?;
        let scanned = pipe.link.as_mut()?.counter.scan(input.bytes());
        if !pipe.on_replies(scanned.replies) {
            return Some(Farewell::Close);
        }
        self.clients.reply_raw(session, Piece::Bytes(&input.bytes()[..scanned.used]));
        input.consume(scanned.used);
        let pipe = session.pipe.as_mut()?;
        scanned
            .farewell
            .filter(|farewell| *farewell != Farewell::Retry || pipe.adopt_continuation(input.bytes()))
    }

    /// Cleans up the link of a session, whether this node or the leader is ending it, and decides whether the client can stay connected.
    pub(super) fn end_link(
        &mut self,
        mut session: Box<Session>,
        farewell: Option<Farewell>,
        cx: &mut impl DhtContext,
    ) {
        let pipe = session.pipe.as_mut().expect("a link belongs to a pipe");
        let must_repeat = match (pipe.phase(), farewell) {
            (Some(Phase::Opening), _) => pipe.is_busy(),
            (Some(Phase::Open), Some(Farewell::Retry)) => {
                pipe.unlinked_at = cx.now();
                pipe.can_repeat()
            }
            _ => false,
        };
        if must_repeat {
            let was_open = pipe.phase() == Some(Phase::Open);
            self.clients.unlink(&mut session, cx);
            if was_open {
                self.repeat_requests(&mut session, cx);
            }
            return self.clients.release(session, cx);
        }
        // If the pipe failed to open, the session is still among the waiting clients, and is retried together with them.
        let keeps_waiting = pipe.phase() == Some(Phase::Opening);
        let is_expected = farewell == Some(Farewell::Ended);
        session.is_closing |= farewell == Some(Farewell::Close) || !(is_expected || pipe.is_unused());
        self.clients.remove_pipe(&mut session, cx);
        if keeps_waiting {
            self.clients.release(session, cx)
        } else {
            self.clients.retry_request(session, cx)
        }
    }

    /// Dials the current leader in order to resend the requests that the previous leader did not execute. The client is disconnected if no
    /// leader accepts the pipe in time.
    pub(super) fn repeat_requests(&mut self, session: &mut Session, cx: &mut impl DhtContext) {
        let Some(pipe) = &session.pipe else { return };
        if !self.access.may_wait_for_pipe(pipe.unlinked_at, cx.now(), self.node)
            || (session.input.has_left() && pipe.may_block())
        {
            session.is_closing = true;
            return self.clients.remove_pipe(session, cx);
        }
        if !self.is_current(pipe) {
            self.clients.unlink(session, cx);
        }
        self.open(session, cx);
        self.access.retry_later(session, cx);
    }

    /// Ends the open links to former leaders, after they have had time to deliver their last replies.
    pub(crate) fn end_outdated_links(&mut self, cx: &mut impl DhtContext) {
        let is_outdated = |pipe: &Pipe| pipe.link.is_some() && !self.is_current(pipe);
        for conn in self.clients.find(|session| session.pipe.as_deref().is_some_and(is_outdated)) {
            if let Some(session) = self.clients.take(conn) {
                self.end_link(session, None, cx);
            }
        }
    }
}

/// Dials a leader, and begins the handshake of a link that carries RESP.
pub(super) fn dial_pipe(
    leader: &Endpoint,
    is_plain: bool,
    token: &Token,
    preamble: &[u8],
    session: &Session,
    role: &Role,
    node: &Node,
    cx: &mut impl DhtContext,
) -> Link {
    let to = if is_plain { leader.client_address() } else { leader.link_address() };
    let conn = cx.dial(Dial { to, from: None, tls: None, by: cx.now() + node.patience() });
    cx.write(conn, if is_plain { preamble } else { UPGRADE });
    let after_upgrade =
        (!is_plain).then(|| [token.bytes(), &[u8::from(session.info.is_tls)], preamble].concat());
    let counter = ReplyCounter::default();
    Link { conn, term: role.view().term, phase: Phase::Opening, after_upgrade, counter, is_paused: false }
}
