//! The clients of this core: their connections, the order of their replies, authentication and limits. The state of one connection is
//! called a *session*.

mod acknowledgements;
pub(crate) mod client_info;
mod client_limits;
pub(crate) mod exec;
mod forwarding;
mod input;
mod logins;
mod mobility;
mod pace;
mod pause;
pub(crate) mod pipe;
mod piping;
mod pubsub;
pub(crate) mod relay;
mod relaying;
mod reply_order;
pub(crate) mod session;
mod sessions;
mod slow_disk;
mod slow_readers;
mod streamed_reply;
mod subscribers;
pub(crate) mod tracking;
mod waiting_replies;
mod waits;

use crate::arrangement::Arrangement;
use crate::config::Config;
use crate::execution::transaction::WatchedKeys;
use crate::message::{ClientLoad, DhtContext, LogState};
use crate::stats::core_stats::CoreStats;
use crate::timer::Timer;
use client_info::ClientInfo;
use client_limits::{ClientCounts, IDLE_INTERVAL, TOO_MANY_CLIENTS, reject};
use core::time::Duration;
use dht_data::acl::table::UserTable;
use dht_data::commands::server_command::{ClientFilter, Pause};
use dht_data::config::Limits;
use dht_data::keyspace::store::StoreId;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::Result;
use dht_data::protocol::reply::{Reply, ReplyTo};
use machine::{Address, ConnId, Context, Input, Instant, Piece, ShardInfo};
use reply_order::ReplyWriter;
use session::Session;
use sessions::Sessions;
use state::table::Object;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use tracking::Tracking;
use wire::resp::Writer;

/// While a client waits in a blocking command, its connection is still read, so that a disconnect is noticed at once. The connection is
/// paused once this many bytes of further requests have accumulated.
const INPUT_DURING_WAIT_MAX: usize = 1024 * 1024;

/// The port that a client has connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    /// The RESP port that all cores share.
    Resp,
    /// A core's own RESP port, which serves only the keys of one store.
    Core(StoreId),
    /// The port for clients that use the Redis Cluster protocol. On this port, a replicated node redirects clients instead of forwarding
    /// their requests.
    ClusterClient,
    /// The port on which a replicated node acts only as a Sentinel.
    Sentinel,
    FramedText,
}

impl Port {
    #[inline]
    pub(crate) fn store(self) -> Option<StoreId> {
        if let Self::Core(store) = self { Some(store) } else { None }
    }
}

/// The clients of a core.
#[derive(Debug)]
pub(crate) struct Clients {
    shard: ShardInfo,
    pub(crate) limits: Limits,
    /// The users that the sessions refer to.
    pub(crate) users: Arc<UserTable>,
    sessions: Sessions,
    pub(crate) writer: ReplyWriter,
    pub(crate) counts: ClientCounts,
    accepted: u64,
    /// Clients that sent SHUTDOWN. They get no reply, and their connections are closed when the shutdown begins.
    shutdown_requested_by: Vec<ReplyTo>,
    /// The output buffer of a connection to another node is full. While this is set, no framed text requests are read, because they might
    /// have to be forwarded.
    pub(crate) is_forwarding_blocked: bool,
    log_state: LogState,
    /// The clients whose next request is a write that waits for the disk to catch up.
    delayed_writers: BTreeSet<ConnId>,
    is_dump_congested: bool,
    pub(crate) pause: Option<Pause>,
    /// The arrangement is about to change. A client's next request is read only after its previous request has been answered.
    pub(crate) is_parking: bool,
    /// Clients that are resumed in the next turn of the event loop.
    next_turn: Vec<ConnId>,
    is_shutting_down: bool,
    has_idle_timer: bool,
    /// When `Timer::Waits` fires, if it is set. That timer handles the timeouts of blocked clients.
    wait_timer: Option<Instant>,
    warn: Option<fn(&str)>,
}

impl Clients {
    pub(crate) fn new(shard: ShardInfo, config: &Config) -> Self {
        Self {
            shard,
            limits: config.settings.limits,
            users: config.acl.users.clone().into(),
            sessions: Sessions::default(),
            writer: ReplyWriter::default(),
            counts: ClientCounts::new(shard),
            accepted: 0,
            shutdown_requested_by: Vec::new(),
            is_forwarding_blocked: false,
            log_state: LogState::Open,
            delayed_writers: BTreeSet::new(),
            is_dump_congested: false,
            pause: None,
            is_parking: false,
            next_turn: Vec::new(),
            is_shutting_down: false,
            has_idle_timer: false,
            wait_timer: None,
            warn: config.hooks.warn,
        }
    }

    /// Whether no client remains that a shutdown must wait for.
    pub(crate) fn have_left(&self) -> bool {
        self.sessions.iter().all(|session| session.awaits_exit)
    }

    /// Accepts a client. Returns `false` if it was rejected because there are too many.
    pub(crate) fn on_open(
        &mut self,
        conn: ConnId,
        address: Address,
        port: Port,
        listener: Option<SocketAddr>,
        placed_in: Option<Arrangement>,
        cx: &mut impl DhtContext,
    ) -> bool {
        if self.counts.is_full(self.sessions.len(), self.limits.clients_max) {
            reject(conn, port == Port::FramedText, TOO_MANY_CLIENTS, cx);
            return false;
        }
        let cores = u64::from(self.shard.cores);
        let id = self.accepted * cores + u64::from(self.shard.core.0) + 1;
        let info = ClientInfo::new(
            id,
            address,
            listener,
            self.users.default_user().clone(),
            cx.is_tls(conn),
            cx.now(),
        );
        self.accepted += 1;
        cx.keep_input_after_reset(conn);
        let mut session = Session::new(conn, info, port, &self.limits);
        session.log_out(&self.users);
        session.placed_in = placed_in;
        self.sessions.insert(Box::new(session));
        true
    }

    /// Records that the session which was taken out for this event has left for another core.
    pub(crate) fn on_departure(&mut self) {
        self.sessions.forget_taken();
    }

    /// Accepts a session from another core. `must_recheck` closes it if its password is no longer valid.
    pub(crate) fn on_arrival(&mut self, session: Box<Session>, must_recheck: bool, cx: &mut impl Context) {
        let conn = session.conn;
        self.sessions.insert(session);
        self.refresh_user(conn, must_recheck, cx);
    }

    /// Begins to read the requests of a session that has been [taken](Self::take). `input` is the number of available bytes. The caller
    /// must then call [`end_reading`](Self::end_reading).
    #[inline]
    pub(crate) fn begin_reading(&mut self, session: &mut Session, input: usize, cx: &impl Context) {
        session.begin_reading(input, cx.now());
        self.writer.begin_event(self.reply_room(session, cx));
    }

    /// Puts a session back after reading. The event had `before` bytes of input, of which `unread` remain.
    #[inline]
    pub(crate) fn end_reading(
        &mut self,
        mut session: Box<Session>,
        before: usize,
        unread: usize,
        cx: &mut impl Context,
    ) {
        session.end_reading(before, unread);
        self.release(session, cx);
    }

    /// Returns whether another request may be read. Discards the input of a closing client, and pauses a client that has to wait.
    #[inline]
    pub(crate) fn may_read(
        &self,
        session: &mut Session,
        input: &mut Input<'_>,
        cx: &mut impl Context,
    ) -> bool {
        if input.bytes().is_empty() {
            return false;
        }
        if session.ignores_input(self.is_shutting_down) {
            input.consume(input.bytes().len());
            return false;
        }
        let has_to_wait = self.is_blocked(session) || session.pace.has_read_enough(input.bytes().len());
        if has_to_wait && session.may_wait_long() && input.bytes().len() < INPUT_DURING_WAIT_MAX {
            session.input.has_unread = true;
        } else if has_to_wait {
            session.pause(cx);
        }
        !has_to_wait
    }

    /// Whether reading from this client must stop, for example because it has too many unanswered requests or unsent replies.
    #[inline]
    pub(crate) fn is_blocked(&self, session: &Session) -> bool {
        session.is_blocked(&self.limits) || self.writer.is_full() || self.is_held_up(session)
    }

    /// Whether a client must wait for the disk, for its previous request or for other nodes. A client that is itself a node never waits for
    /// other nodes, because two nodes could deadlock.
    #[inline]
    fn is_held_up(&self, session: &Session) -> bool {
        (self.log_state != LogState::Open && self.waits_for_log(session))
            || self.is_dump_congested
            || (self.is_parking && session.is_pipelining())
            || (self.is_forwarding_blocked && session.is_framed() && !session.peer.is_static_node)
    }

    /// Replies to the request that was just read.
    #[inline]
    pub(crate) fn reply(&mut self, session: &mut Session, write: impl FnOnce(&mut Reply<'_>)) {
        let _ = self.try_reply(session, |reply| {
            write(reply);
            Ok(())
        });
    }

    /// Like [`reply`](Self::reply), but `write` may fail. Its error is sent as the reply and also returned.
    #[inline]
    pub(crate) fn try_reply(
        &mut self,
        session: &mut Session,
        write: impl FnOnce(&mut Reply<'_>) -> Result,
    ) -> Result {
        let start = self.writer.buffer.end();
        let result = Reply::write(&mut self.writer.buffer, session.format(), write);
        self.writer.keep_order(session, start);
        result
    }

    /// Writes a RESP reply. Always returns `Ok`, so that a command can return the result directly.
    pub(crate) fn reply_resp(
        &mut self,
        session: &mut Session,
        write: impl FnOnce(&mut Writer<'_>),
    ) -> Result {
        self.reply(session, |reply| write(&mut reply.resp()));
        Ok(())
    }

    /// Appends already encoded bytes after all earlier replies.
    pub(crate) fn reply_raw(&mut self, session: &mut Session, piece: Piece<'_>) {
        let start = self.writer.buffer.end();
        self.writer.buffer.push(piece);
        self.writer.keep_order(session, start);
    }

    /// Like [`reply_raw`](Self::reply_raw), for everything between two marks of `source`.
    pub(crate) fn reply_from(&mut self, session: &mut Session, source: &Buffer, from: Mark, to: Mark) {
        let start = self.writer.buffer.end();
        source.copy(from, to, &mut self.writer.buffer);
        self.writer.keep_order(session, start);
    }

    /// Writes a reply into its reserved place in the reply queue, unless the client has disconnected.
    pub(crate) fn reply_late(
        &mut self,
        to: ReplyTo,
        write: impl FnOnce(&mut Reply<'_>) -> Result,
        cx: &mut impl Context,
    ) {
        let Some(mut session) = self.sessions.take(to.conn) else { return };
        self.complete_reply(&mut session, to, write);
        self.release(session, cx);
    }

    /// Takes a session out of [`Sessions`] for the current event. The caller must return it with [`release`](Self::release).
    #[inline]
    pub(crate) fn take(&mut self, conn: ConnId) -> Option<Box<Session>> {
        self.sessions.take(conn)
    }

    pub(crate) fn get(&self, conn: ConnId) -> Option<&Session> {
        self.sessions.get(conn)
    }

    /// Returns the connections of the sessions that match `predicate`. A session that is currently taken out of `Sessions` is omitted.
    pub(crate) fn find(&self, predicate: impl Fn(&Session) -> bool) -> Vec<ConnId> {
        self.sessions.conns(predicate)
    }

    /// Removes and returns the CLIENT TRACKING state of a client that has disconnected.
    #[inline]
    pub(crate) fn take_abandoned_tracking(&mut self) -> Option<(ConnId, Box<Tracking>)> {
        self.sessions.abandoned_tracking.pop()
    }

    /// Removes and returns the watches of a client that has disconnected.
    #[inline]
    pub(crate) fn take_abandoned_watches(&mut self) -> Option<(ConnId, WatchedKeys)> {
        self.sessions.abandoned_watches.pop()
    }

    /// Discards the replies between two marks of `source`, because their client has disconnected. A long reply may hold a copy of a
    /// collection. Such copies are set aside, and are freed later through `take_unused_copy`.
    pub(crate) fn discard_replies(&mut self, source: &Buffer, from: Mark, to: Mark) {
        self.sessions
            .unused_copies
            .extend(source.continuations(from, to).map(|marked| marked.continuation.into_value()));
    }

    pub(crate) fn add_unused_copy(&mut self, copy: Box<dyn Object>) {
        self.sessions.unused_copies.push(copy);
    }

    /// Returns a collection that was copied for a long reply and is no longer needed.
    #[inline]
    pub(crate) fn take_unused_copy(&mut self) -> Option<Box<dyn Object>> {
        self.sessions.unused_copies.pop()
    }

    /// Stops or resumes reading. No request is read while a dump holds too many old values.
    pub(crate) fn set_dump_congested(&mut self, is_congested: bool, cx: &mut impl Context) {
        if core::mem::replace(&mut self.is_dump_congested, is_congested) && !is_congested {
            self.resume_all(cx);
        }
    }

    /// Resumes a paused client, unless it is still blocked.
    pub(crate) fn resume(&mut self, conn: ConnId, cx: &mut impl Context) {
        if let Some(session) = self.sessions.take(conn) {
            self.release(session, cx);
        }
    }

    /// Resumes all paused clients that are no longer blocked.
    pub(crate) fn resume_all(&mut self, cx: &mut impl Context) {
        for conn in self.sessions.conns(|session| session.input.is_paused) {
            self.resume(conn, cx);
        }
    }

    /// Sends waiting replies when a connection becomes writable. Returns whether the connection is a client's.
    pub(crate) fn on_writable(&mut self, conn: ConnId, cx: &mut impl DhtContext) -> bool {
        let Some(mut session) = self.sessions.take(conn) else { return false };
        session.waiting.flush(conn, cx);
        self.release(session, cx);
        true
    }

    /// Records that the peer has shut down its write side. Returns whether the connection is a client's.
    pub(crate) fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl DhtContext) -> bool {
        let Some(mut session) = self.sessions.take(conn) else { return false };
        session.input.is_read_closed = true;
        self.cancel_wait(&mut session);
        self.release(session, cx);
        true
    }

    /// Records that the peer has reset its connection. A client's remaining requests are still executed, unless one of them blocks.
    pub(crate) fn on_reset(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        let Some(mut session) = self.sessions.take(conn) else { return };
        // Another node resets a connection only to give up its requests.
        let is_node = session.peer.is_node();
        let has_only_replies =
            session.is_closing && session.pipe.is_none() && session.routing.relay.is_none();
        if is_node || has_only_replies {
            cx.abort(conn);
            return self.sessions.remove(session);
        }
        session.input.is_reset = true;
        self.cancel_wait(&mut session);
        self.release(session, cx);
    }

    /// Removes the session of a closed connection. Returns whether the connection was a client's.
    pub(crate) fn on_close(&mut self, conn: ConnId) -> bool {
        let Some(session) = self.sessions.take(conn) else { return false };
        self.sessions.remove(session);
        true
    }

    /// Puts a session back into `Sessions` at the end of an event, and sends its replies. If the session is finished, its connection is
    /// closed instead. A paused connection is resumed if the client is no longer blocked.
    pub(crate) fn release(&mut self, mut session: Box<Session>, cx: &mut impl Context) {
        self.writer.end_event(&mut session, cx);
        session.held.at_barrier &= session.is_pipelining();
        if session.is_finished(self.is_shutting_down) && !(self.is_shutting_down && session.awaits_exit) {
            self.send_farewell(&session, cx);
            cx.close(session.conn);
            return self.sessions.remove(session);
        }
        if session.routing.relay.is_some() && !self.regulate_relay(&mut session, cx) {
            cx.close(session.conn);
            return self.sessions.remove(session);
        }
        if session.pipe.is_some() {
            self.regulate_pipe(&mut session, cx);
        }
        if session.input.is_paused && session.can_resume(&self.limits) && !self.is_held_up(&session) {
            self.try_resume(&mut session, cx);
        }
        if !session.waiting.is_empty() {
            self.arm_timer(cx);
        }
        self.sessions.put_back(session);
    }

    /// If this core's number of clients or bytes of unsent replies have changed significantly, returns both numbers, which the caller sends
    /// to the other cores.
    #[inline]
    pub(crate) fn take_changed_load(&mut self) -> Option<ClientLoad> {
        let (clients, waiting) = (self.sessions.len(), self.sessions.waiting_bytes());
        self.counts.take_unpublished(clients, waiting, &self.limits).filter(|_| !self.is_shutting_down)
    }

    /// Returns the bytes of the commands that this core's clients have queued after MULTI.
    #[inline]
    pub(crate) fn queued_bytes(&self) -> usize {
        self.sessions.queued_bytes
    }

    /// Records that a session's [`queued_bytes`](exec::ExecState::queued_bytes) have changed from `before`.
    pub(crate) fn recount_queue(&mut self, session: &Session, before: usize) {
        self.sessions.queued_bytes = self.sessions.queued_bytes + session.exec.queued_bytes() - before;
    }

    /// Sets the timer for closing idle clients, if there is a limit.
    pub(crate) fn arm_idle_timer(&mut self, cx: &mut impl Context) {
        if self.limits.idle_max_s > 0 {
            self.arm_timer(cx);
        }
    }

    fn arm_timer(&mut self, cx: &mut impl Context) {
        if !core::mem::replace(&mut self.has_idle_timer, true) {
            cx.set_timer(Timer::IdleClients.id(), IDLE_INTERVAL);
        }
    }

    /// Handles the idle timer by closing idle clients. Returns their number.
    pub(crate) fn close_idle(&mut self, cx: &mut impl DhtContext) -> usize {
        self.has_idle_timer = false;
        self.arm_idle_timer(cx);
        let idle_max = Duration::from_secs(u64::from(self.limits.idle_max_s));
        if idle_max.is_zero() {
            return 0;
        }
        let now = cx.now();
        let idle = self.sessions.conns(|session| {
            let is_idle =
                !session.awaits_replies() && session.waiting.is_empty() && !self.is_held_up(session);
            is_idle
                && !session.peer.is_node()
                && !session.is_subscribed()
                && !session.info.is_replica
                && now.since(session.last_request_at) > idle_max
        });
        idle.iter().for_each(|conn| self.disconnect(*conn, cx));
        idle.len()
    }

    fn disconnect(&mut self, conn: ConnId, cx: &mut impl Context) {
        if let Some(session) = self.sessions.take(conn) {
            cx.close(conn);
            self.sessions.remove(session);
        }
    }

    /// Returns the lines of CLIENT LIST. A session that is currently taken out of [`Sessions`] is omitted.
    pub(crate) fn list(&self, filter: &ClientFilter, now: Instant) -> String {
        let selected = self.sessions.iter().filter(|session| session.matches(filter));
        selected.map(|session| session.describe(now, self.shard.core.0)).collect()
    }

    /// Executes CLIENT KILL, and returns the number of closed sessions. A session that is currently taken out of [`Sessions`] is skipped.
    pub(crate) fn kill(&mut self, filter: &ClientFilter, cx: &mut impl Context) -> usize {
        let killed = self
            .sessions
            .conns(|session| session.info.is_old_enough(filter, cx.now()) && session.matches(filter));
        for conn in &killed {
            self.announce_kill(*conn, cx);
            self.disconnect(*conn, cx);
        }
        killed.len()
    }

    /// Closes the sessions that match `predicate`. Their outstanding replies are never sent.
    pub(crate) fn close_matching(&mut self, predicate: impl Fn(&Session) -> bool, cx: &mut impl Context) {
        self.sessions.conns(predicate).into_iter().for_each(|conn| self.disconnect(conn, cx));
    }

    /// Whether any client has a request that is being executed or waits for the log. Blocked commands do not count.
    pub(crate) fn have_running_requests(&self) -> bool {
        self.sessions
            .iter()
            .filter(|session| !session.routing.may_block() && !session.awaits_only_relay())
            .any(|session| session.is_pipelining() || (session.held.by_transaction && !session.is_waiting()))
    }

    /// The address and the name of a client.
    pub(crate) fn address_and_name(&self, conn: ConnId) -> (String, Vec<u8>) {
        let info = self.sessions.get(conn).map(|session| &session.info);
        info.map(|info| (info.address.to_string(), info.name.to_vec())).unwrap_or_default()
    }

    /// Records that a client has requested the shutdown. Its connection is closed without a reply when the shutdown
    /// begins.
    pub(crate) fn shutdown_requested(&mut self, session: &mut Session, by: ReplyTo) {
        session.is_closing = true;
        if self.is_shutting_down {
            self.writer.complete(session, by.ticket, &Buffer::default(), Mark::default(), Mark::default());
        } else {
            self.shutdown_requested_by.push(by);
        }
    }

    /// Like [`shutdown_requested`](Self::shutdown_requested), for a request that completes in a later event.
    pub(crate) fn shutdown_requested_late(&mut self, by: ReplyTo, cx: &mut impl Context) {
        let Some(mut session) = self.sessions.take(by.conn) else { return };
        self.shutdown_requested(&mut session, by);
        self.release(session, cx);
    }

    /// Begins the shutdown. Requests that were already received are answered, and then their connections are closed.
    pub(crate) fn shut_down(&mut self, cx: &mut impl Context) {
        self.is_shutting_down = true;
        for by in core::mem::take(&mut self.shutdown_requested_by) {
            self.reply_late(by, |_| Ok(()), cx);
        }
        for conn in self.sessions.conns(|_| true) {
            if let Some(mut session) = self.sessions.take(conn) {
                self.cancel_wait(&mut session);
                session.input.begin_shutdown();
                self.release(session, cx);
            }
        }
    }

    /// Whether requests from before the shutdown are still being read or executed.
    pub(crate) fn have_requests(&self) -> bool {
        self.sessions.iter().any(Session::has_requests_at_shutdown)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.len() == 0
    }

    pub(crate) fn report(&self, stats: &mut CoreStats) {
        stats.connections = self.sessions.len() as u64;
        stats.blocked_with_timeout = self.sessions.deadlines.len() as u64;
        for session in self.sessions.iter() {
            stats.blocked += u64::from(session.is_waiting());
            stats.subscribers += u64::from(session.is_subscriber());
            stats.tracking_clients += u64::from(session.tracking.is_on());
            stats.client_bytes += session.memory() as u64;
        }
    }
}
