//! Runs a client's [relay](crate::clients::relay): it opens pipes to the leaders of shards, passes replies on, and repeats the requests
//! that were not executed.

use super::Relays;
use super::pipes::{Handshake, dial_pipe, read_handshake};
use super::preamble::shard_token;
use crate::clients::pipe::Phase;
use crate::clients::relay::{Forwarded, Purpose, ShardPipe, WatchState};
use crate::clients::session::Session;
use crate::cluster::shard_protocol::{Control, Decline};
use crate::message::DhtContext;
use core::mem::take;
use dht_data::protocol::errors::Result;
use dht_data::protocol::reply::ReplyFormat;
use dht_data::protocol::reply_counter::Farewell;
use dht_data::sharding::ShardId;
use machine::blob::BLOB_MIN;
use machine::{Input, Instant};
use std::collections::BTreeMap;

impl Relays<'_> {
    /// Fails if a shard has been without a leader for longer than two elections take.
    pub(super) fn check_shard(&self, shard: ShardId, now: Instant) -> Result {
        let routes = self.placement().routes();
        let is_down =
            routes.leaderless_since(shard).is_some_and(|since| now.since(since) >= self.node.patience());
        if is_down && !self.node.is_starting(now) { Err(routes.unavailable(shard)) } else { Ok(()) }
    }

    pub(super) fn is_any_shard_down(&self, now: Instant) -> bool {
        self.placement().routes().topology.states.keys().any(|shard| self.check_shard(*shard, now).is_err())
    }

    /// Adds a request to the session's pipe to a shard. If no pipe can take the request now, it is put in the relay's `returned` list, to
    /// be sent again later.
    pub(super) fn send_to_shard(
        &mut self,
        session: &mut Session,
        shard: ShardId,
        request: Forwarded,
        cx: &mut impl DhtContext,
    ) {
        let is_overdue = cx.now().since(request.since) >= self.node.forwarding_patience();
        if is_overdue || self.check_shard(shard, cx.now()).is_err() {
            let error = self.placement().routes().unavailable(shard);
            return self.finish_forwarded(session, &request, Err(error), cx);
        }
        let relay = session.relay();
        if let Purpose::WatchedExec(link) = request.purpose
            && (request.attempts > 0 || relay.shard_of(link) != Some(shard))
        {
            relay.kept_bytes -= request.bytes.len();
            return self.clients.complete_reply(session, request.reply_to, |reply| {
                reply.resp().null_array();
                Ok(())
            });
        }
        relay.written.extend((!request.is_read).then_some(shard));
        // A pipe is also half-closed for a command that turns out not to block. The requests after that command need a new pipe.
        let is_spent = |pipe: &ShardPipe| pipe.link.phase == Phase::HalfClosed && pipe.requests.is_empty();
        if relay.pipes.get(&shard).is_some_and(is_spent) {
            self.clients.close_shard_pipe(session, shard, false, cx);
        }
        if !session.relay().pipes.contains_key(&shard) {
            self.open(session, shard, &request, cx);
        }
        let routes = self.placement().routes();
        let is_usable =
            |pipe: &&mut ShardPipe| pipe.link.phase != Phase::HalfClosed && routes.may_lead(shard, pipe.node);
        let Some(pipe) = session.relay().pipes.get_mut(&shard).filter(is_usable) else {
            return session.return_request(Forwarded { hint: None, ..request });
        };
        if pipe.requests.is_empty() {
            pipe.active_at = cx.now();
        }
        if !routes.is_leader(shard, pipe.node) {
            pipe.doubted_since.get_or_insert(cx.now());
        }
        if pipe.link.phase == Phase::Open {
            self.write_to(session, shard, request, cx);
        } else {
            pipe.requests.push_back(request);
        }
    }

    fn open(&mut self, session: &mut Session, shard: ShardId, first: &Forwarded, cx: &mut impl DhtContext) {
        let Some(leader) = self.placement().routes().candidate(shard, first.attempts) else { return };
        let token = shard_token(shard, self.placement().routes(), self.node);
        let preamble = token.shard_preamble(self.placement().routes().own_disk, session, first.settings());
        let role = &self.engine.role;
        let link =
            dial_pipe(&leader.endpoint, leader.is_plain, &token, &preamble, session, role, self.node, cx);
        let pipe = ShardPipe::new(link, leader.disk, first.settings(), cx.now());
        self.clients.add_shard_pipe(session, shard, pipe);
    }

    fn write_to(&self, session: &mut Session, shard: ShardId, request: Forwarded, cx: &mut impl DhtContext) {
        let settings = request.settings();
        let mut prefix = Vec::new();
        if pipe_of(session, shard).settings.replace(settings) != Some(settings) {
            let token = shard_token(shard, self.placement().routes(), self.node);
            prefix = token.shard_preamble(self.placement().routes().own_disk, session, settings);
        }
        let pipe = pipe_of(session, shard);
        if take(&mut pipe.must_resume) {
            Control::Resume.write(&mut prefix);
        }
        if !prefix.is_empty() {
            cx.write(pipe.link.conn, &prefix);
        }
        if request.bytes.len() >= BLOB_MIN {
            cx.write_blob(pipe.link.conn, request.bytes.clone());
        } else {
            cx.write(pipe.link.conn, &request.bytes);
        }
        pipe.requests.push_back(request);
    }

    /// Handles the bytes that the leader of a shard has sent for a session.
    pub(super) fn on_shard_bytes(
        &mut self,
        mut session: Box<Session>,
        shard: ShardId,
        input: &mut Input<'_>,
        cx: &mut impl DhtContext,
    ) {
        session.last_request_at = cx.now();
        let pipe = pipe_of(&mut session, shard);
        pipe.active_at = cx.now();
        if pipe.link.phase == Phase::Opening {
            match read_handshake(&mut pipe.link, input, cx) {
                Handshake::Incomplete => return self.clients.release(session, cx),
                Handshake::Refused => return self.end_shard_pipe(session, shard, None, cx),
                Handshake::Accepted => {
                    for request in take(&mut pipe.requests) {
                        self.write_to(&mut session, shard, request, cx);
                    }
                }
            }
        }
        while let unread @ 1.. = input.bytes().len() {
            if let Some(farewell) = self.read_shard_reply(&mut session, shard, input, cx) {
                if farewell == Farewell::Retry && !session.relay().adopt_continuation(shard, input.bytes()) {
                    break;
                }
                return self.end_shard_pipe(session, shard, Some(farewell), cx);
            }
            if input.bytes().len() == unread {
                break;
            }
        }
        self.schedule_relay(&session, cx);
        self.clients.release(session, cx);
    }

    /// Reads one reply, or as much of it as has arrived.
    fn read_shard_reply(
        &mut self,
        session: &mut Session,
        shard: ShardId,
        input: &mut Input<'_>,
        cx: &mut impl DhtContext,
    ) -> Option<Farewell> {
        let pipe = pipe_of(session, shard);
        let bytes = input.bytes();
        if pipe.link.counter.is_between_replies() {
            if bytes[0] == Decline::MARK {
                let (decline, used) = Decline::decode(bytes)?;
                input.consume(used);
                return on_decline(session, shard, decline, cx.now());
            }
            // After NOAUTH, repeat the preamble before the next request, because the shard may not have known the user yet.
            pipe.settings.take_if(|_| bytes.starts_with(b"-NOAUTH"));
        }
        let scanned = pipe.link.counter.scan_up_to(1, bytes);
        let Some(request) = pipe.requests.front() else { return scanned.farewell.or(Some(Farewell::Close)) };
        let bytes = &bytes[..scanned.used];
        let to = request.reply_to;
        let is_last = pipe.replies + 1 == request.replies;
        pipe.replies += scanned.replies as usize;
        if matches!(request.purpose, Purpose::Part | Purpose::Watch(_)) || to.format == ReplyFormat::Framed {
            pipe.collected.extend_from_slice(bytes);
        } else if is_last && to.format != ReplyFormat::Silent {
            self.clients.continue_reply(session, to.ticket, bytes);
        }
        input.consume(scanned.used);
        session.forwarding.expect_bytes(scanned.used);
        if is_last && scanned.replies > 0 {
            session.forwarding.on_reply(scanned.used);
            let pipe = pipe_of(session, shard);
            pipe.replies = 0;
            let request = pipe.requests.pop_front()?;
            let collected = take(&mut pipe.collected);
            let link = pipe.link.conn;
            if let (Purpose::Watch(slot), Some(b'+')) = (request.purpose, collected.first()) {
                session.routing.watch = match session.routing.watch {
                    WatchState::None => WatchState::Remote { slot, link },
                    earlier @ WatchState::Remote { link: same, .. } if same == link => earlier,
                    WatchState::Remote { .. } | WatchState::Broken => WatchState::Broken,
                };
            }
            self.finish_forwarded(session, &request, Ok(&collected), cx);
        }
        scanned.farewell
    }

    pub(super) fn end_shard_pipe(
        &mut self,
        mut session: Box<Session>,
        shard: ShardId,
        farewell: Option<Farewell>,
        cx: &mut impl DhtContext,
    ) {
        self.clients.close_shard_pipe(&mut session, shard, farewell == Some(Farewell::Retry), cx);
        session.is_closing |= farewell == Some(Farewell::Close);
        self.schedule_relay(&session, cx);
        self.clients.release(session, cx);
    }

    /// Schedules [`review_relay`](Self::review_relay) if any request is waiting to be sent again, or is in a doubtful pipe. A pipe is
    /// doubtful if it is still opening, or if its node may have lost the leadership.
    pub(super) fn schedule_relay(&mut self, session: &Session, cx: &mut impl DhtContext) {
        let Some(relay) = &session.routing.relay else { return };
        let is_doubtful =
            |pipe: &&ShardPipe| pipe.link.phase == Phase::Opening || pipe.doubted_since.is_some();
        let doubtful = || relay.pipes.values().filter(is_doubtful).find_map(|pipe| pipe.requests.front());
        if let Some(request) = relay.returned.first().or_else(doubtful) {
            self.access.schedule_retry(session.conn, request.since, cx);
        }
    }

    /// Closes the pipes that do not lead to a leader, and resends the requests in the relay's `returned` list.
    pub(super) fn review_relay(&mut self, session: &mut Session, cx: &mut impl DhtContext) {
        let pipes = session.relay().pipes.iter_mut();
        let lost: Vec<_> = pipes
            .filter_map(|(shard, pipe)| self.is_lost(*shard, pipe, cx.now()).then_some(*shard))
            .collect();
        for shard in lost {
            self.clients.close_shard_pipe(session, shard, false, cx);
        }
        let relay = session.relay();
        if !relay.has_failed && !relay.has_requests_in_pipes() {
            let mut requests = take(&mut relay.returned);
            requests.sort_by_key(|request| request.reply_to.ticket);
            // All requests on one slot must take the same pipe.
            let mut shards = BTreeMap::new();
            for request in requests {
                let hint = request.hint.filter(|shard| self.placement().routes().has_shard(*shard));
                let shard = *shards
                    .entry(request.target)
                    .or_insert(hint.unwrap_or(self.placement().shard_of(request.target)));
                self.send_to_shard(session, shard, request, cx);
            }
        }
        self.schedule_relay(session, cx);
    }

    /// Whether a pipe must be given up. If its node may have lost the leadership, the pipe is kept for a while, so that the node has time
    /// to deliver its last replies.
    fn is_lost(&self, shard: ShardId, pipe: &mut ShardPipe, now: Instant) -> bool {
        let routes = self.placement().routes();
        let is_opening = pipe.link.phase == Phase::Opening;
        if routes.is_leader(shard, pipe.node) {
            pipe.doubted_since = None;
            return is_opening && now.since(pipe.active_at) >= self.node.forwarding_patience();
        }
        let silence = now.since(pipe.active_at.max(*pipe.doubted_since.get_or_insert(now)));
        let is_idle = pipe.requests.is_empty();
        if routes.may_lead(shard, pipe.node) {
            !is_idle && silence >= self.node.patience()
        } else {
            is_idle || is_opening || silence >= self.node.election_timeout()
        }
    }
}

fn pipe_of(session: &mut Session, shard: ShardId) -> &mut ShardPipe {
    session.relay().pipes.get_mut(&shard).expect("the caller has found the pipe")
}

fn on_decline(session: &mut Session, shard: ShardId, decline: Decline<'_>, now: Instant) -> Option<Farewell> {
    session.relay().continue_with(shard, decline.continuation);
    let pipe = pipe_of(session, shard);
    let Some(mut request) = pipe.requests.pop_front() else { return Some(Farewell::Close) };
    pipe.must_resume = true;
    pipe.replies = 0;
    if request.attempts == 0 || !decline.continuation.is_empty() {
        request.since = now;
    }
    session.return_request(Forwarded { hint: Some(decline.owner), ..request });
    None
}
