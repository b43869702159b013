//! Ties a [relay](super::relay) to its session: the order of replies, back-pressure, and the end of the connection.

use super::Clients;
use crate::clients::pipe::{Origin, Phase};
use crate::clients::relay::{Forwarded, Relay, ShardPipe};
use crate::clients::session::Session;
use crate::cluster::topology::Client;
use dht_data::config::tls::TlsSetup;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::Result;
use dht_data::protocol::reply::{Reply, ReplyTo};
use dht_data::sharding::ShardId;
use machine::{Context, Instant, Piece, Ticket};

impl Session {
    /// Returns the properties that determine which node addresses the client receives in redirects and CLUSTER replies.
    pub(crate) fn as_cluster_client<'a>(&self, tls: &'a TlsSetup) -> Client<'a> {
        Client {
            port: self.port.store(),
            host: self.info.listener.map(|at| at.ip()),
            tls: self.info.is_tls.then_some(tls),
            server_name: None,
        }
    }

    /// Returns the time at which the client's blocked command times out.
    pub(crate) fn wait_deadline(&self) -> Option<Instant> {
        self.wait.as_ref()?.deadline
    }

    /// Returns the session's relay, which is created on first use.
    pub(crate) fn relay(&mut self) -> &mut Relay {
        self.routing.relay.get_or_insert_default()
    }

    /// Whether the client's only unanswered request has been forwarded, so that its reply does not depend on this node's role.
    ///
    /// A leader that is handing over its leadership must not wait for such a request. A command on all keys, such as DBSIZE, is forwarded
    /// to every shard, including the leader's own shard. The request may therefore itself be waiting for the handover to finish.
    pub(crate) fn awaits_only_relay(&self) -> bool {
        self.routing.has_forwarded_requests()
            && self.replies.len() == 1
            && !self.held.by_transaction
            && self.peer.origin == Origin::Direct
    }

    /// Keeps a request that was not executed, so that it can be sent again. Reading stops until all requests have their replies.
    pub(crate) fn return_request(&mut self, mut request: Forwarded) {
        request.attempts += 1;
        self.held.at_barrier = true;
        self.relay().returned.push(request);
    }
}

impl Clients {
    pub(crate) fn add_shard_pipe(&mut self, session: &mut Session, shard: ShardId, pipe: ShardPipe) {
        self.sessions.link_owners.insert(pipe.link.conn, session.conn);
        session.relay().pipes.insert(shard, pipe);
    }

    /// Closes a session's pipe to a shard. If the pipe's unanswered requests can safely be sent again, they are kept for another attempt.
    /// Otherwise the client is disconnected. `is_unexecuted` means that the leader has declared that it did not execute those requests.
    pub(crate) fn close_shard_pipe(
        &mut self,
        session: &mut Session,
        shard: ShardId,
        is_unexecuted: bool,
        cx: &mut impl Context,
    ) {
        let Some(ShardPipe { link, requests, .. }) = session.relay().pipes.remove(&shard) else { return };
        self.sessions.link_owners.remove(&link.conn);
        cx.abort(link.conn);
        let may_block = session.relay().may_block;
        let can_repeat = match link.phase {
            Phase::Opening => true,
            Phase::Open => {
                link.counter.is_between_replies()
                    && (is_unexecuted || requests.iter().all(|request| request.is_read))
            }
            Phase::Ending | Phase::HalfClosed => requests.is_empty(),
        };
        session.relay().has_failed |= !can_repeat;
        for request in requests {
            let since = if may_block && link.phase == Phase::Open { cx.now() } else { request.since };
            session.return_request(Forwarded { hint: None, since, ..request });
        }
    }

    /// Appends bytes to a reserved reply.
    pub(crate) fn continue_reply(&mut self, session: &mut Session, ticket: Ticket, bytes: &[u8]) {
        session.replies.part(ticket, Piece::Bytes(bytes), &mut |piece| self.writer.buffer.push(piece));
    }

    /// Completes a reserved reply with the output of `write`.
    pub(crate) fn complete_reply(
        &mut self,
        session: &mut Session,
        to: ReplyTo,
        write: impl FnOnce(&mut Reply<'_>) -> Result,
    ) {
        let mut reply = Buffer::default();
        let _ = Reply::write(&mut reply, to.format, write);
        self.writer.complete(session, to.ticket, &reply, Mark::default(), reply.end());
    }

    /// Passes the client's back-pressure, and the end of its input, on to the shards. Returns false if the client must be disconnected.
    pub(super) fn regulate_relay(&self, session: &mut Session, cx: &mut impl Context) -> bool {
        let has_ended = session.input.has_left() || session.is_closing || self.is_shutting_down;
        // Many clients read nothing until they have sent a whole pipeline, so replies are accepted up to the client's limits.
        let is_full = self.reply_room(session, cx) == 0;
        let is_backlogged = session.replies.buffered_bytes() >= self.limits.buffered_max;
        let is_overfull = is_backlogged && !self.has_room_for_push(session);
        let Some(relay) = &mut session.routing.relay else { return true };
        // Requests that a shard did not execute (`relay.returned`) are sent again only when every pipe is empty. So the pipes must still be
        // read, although the replies to later requests cannot be sent to the client yet and must be buffered.
        let must_drain = !relay.returned.is_empty();
        // If the client has gone, its blocking command must not be sent again, because the command could pop an element that nobody
        // receives.
        let is_abandoned = has_ended && relay.may_block;
        if relay.has_failed || (must_drain && (is_overfull || is_abandoned)) {
            return false;
        }
        let was_blocked = relay.may_block;
        relay.may_block &= !session.replies.is_idle();
        for ShardPipe { link, requests, .. } in relay.pipes.values_mut() {
            // Shutting down the link's write side makes the leader cancel a blocked command.
            if has_ended && relay.may_block && !requests.is_empty() && link.phase == Phase::Open {
                link.phase = Phase::HalfClosed;
                cx.close_write(link.conn);
            }
            let must_wait = |next: &Forwarded| {
                is_full || (is_backlogged && !must_drain && !session.replies.is_first(next.reply_to.ticket))
            };
            link.set_paused(link.phase != Phase::Opening && requests.front().is_some_and(must_wait), cx);
        }
        // Input that arrived during the blocking command is still unread. The runtime delivers it again only when a paused connection is
        // resumed, so pause the connection here. `release` resumes it.
        if was_blocked && !relay.may_block && session.input.has_unread {
            session.pause(cx);
        }
        true
    }
}
