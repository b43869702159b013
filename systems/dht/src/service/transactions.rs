//! MULTI, EXEC and WATCH on the client's core.
//!
//! EXEC hands the queued data commands to the engine as one transaction. Queued commands about the connection or the server are
//! carried out here afterwards, in their order, while the reply is put together.

use super::DhtCore;
use crate::clients::relay::WatchState;
use crate::clients::session::{Deferred, Multi, Session};
use crate::execution::transaction::{Transaction, WatchedKeys};
use crate::message::DhtContext;
use dht_data::commands::request::{Decoded, Request, RequestTracking};
use dht_data::commands::row::{DENYOOM, Handler, NO_MULTI, WRITE};
use dht_data::commands::server_command::ServerCommand;
use dht_data::commands::table::{COMMANDS, id_of};
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::{ReplyFormat, ReplyTo};
use machine::{ConnId, Ticket};
use state::Slot;

const EXEC: usize = id_of("exec");
const SELECT: usize = id_of("select");
const WATCH_KEY: usize = id_of("watch-key");
const UNWATCH_KEY: usize = id_of("unwatch-key");
const TRACKING_COMMANDS: [usize; 2] = [id_of("client|caching"), id_of("client|tracking")];
/// These commands are executed immediately instead of being queued, even between MULTI and EXEC.
const NEVER_QUEUED: [usize; 6] =
    [EXEC, id_of("discard"), id_of("multi"), id_of("watch"), id_of("quit"), id_of("reset")];

/// The maximum bytes of requests that one transaction may queue, as in Redis.
const QUEUE_BYTES_MAX: usize = 1 << 30;
/// The capacity with which the queue starts, so that it seldom has to grow.
const QUEUE_BYTES_FIRST: usize = 512;
/// Under a memory limit, a queue of this size reserves the address space for all that it may hold. Growing would copy the queue, which
/// briefly doubles its memory.
const QUEUE_BYTES_LARGE: usize = 8 << 20;
/// The maximum number of keys that one client may watch.
const WATCHED_MAX: usize = 1 << 20;

impl DhtCore {
    /// Queues a request if the client has sent MULTI. Returns whether it did.
    pub(super) fn enqueue(
        &mut self,
        session: &mut Session,
        request: &Request<'_>,
        slots: &[Slot],
    ) -> Result<bool> {
        let command = request.command;
        let before = session.queued_bytes();
        let Some(multi) = session.multi.as_mut().filter(|_| !NEVER_QUEUED.contains(&command.id.into()))
        else {
            return Ok(false);
        };
        if command.has(NO_MULTI) {
            return Err("ERR Command not allowed inside a transaction".into());
        }
        if multi.queued.requests.len() + request.bytes() > QUEUE_BYTES_MAX {
            return Err(format!("ERR a transaction may queue at most {QUEUE_BYTES_MAX} bytes").into());
        }
        self.engine.check_queue_memory(request.bytes() as u64, command.has(DENYOOM))?;
        if !multi.has_failed {
            let queue = &mut multi.queued.requests.bytes;
            if queue.len() >= QUEUE_BYTES_LARGE {
                let bytes_max = (self.clients.limits.memory_max as usize).min(QUEUE_BYTES_MAX);
                if queue.capacity() < bytes_max {
                    // After a failure, the queue grows in the usual way.
                    let _ = queue.try_reserve_exact(bytes_max);
                }
            }
            multi.tracks_all_reads |= TRACKING_COMMANDS.contains(&command.id.into());
            let tracks_reads = request.tracking.tracks_reads || multi.tracks_all_reads;
            let tracking = RequestTracking { home: self.shard.core.0, tracks_reads, ..request.tracking };
            let request = Request { database: multi.database, tracking, ..*request };
            request.encode(&mut multi.queued.requests);
            if matches!(command.handler, Handler::Server(_)) {
                request.encode(&mut multi.deferred);
            }
        }
        multi.needs_transaction |= !matches!(command.handler, Handler::Keys(_))
            || slots.iter().any(|slot| !self.engine.cluster.is_own(*slot));
        multi.queued.count += 1;
        multi.queued.flags |= command.flags;
        if let (SELECT, Handler::Server(parse)) = (command.id.into(), command.handler)
            && let Ok(ServerCommand::Select(database)) = parse(request.args(&self.config.limits, None))
        {
            multi.database = database;
        }
        self.recount_queue(session, before);
        self.clients.reply(session, |reply| reply.resp().simple("QUEUED"));
        Ok(true)
    }

    /// Must be called after every change of a session's queue, which had `before` bytes.
    fn recount_queue(&mut self, session: &Session, before: usize) {
        self.clients.recount_queue(session, before);
        self.engine.set_queued_bytes(self.clients.queued_bytes());
    }

    /// Takes a session's queue. The other cores learn of this before they get the transaction, so they do not count its bytes twice.
    fn take_multi(&mut self, session: &mut Session) -> Option<Box<Multi>> {
        let before = session.queued_bytes();
        let multi = session.multi.take();
        self.recount_queue(session, before);
        multi
    }

    /// Refuses a request that failed a check before it could be executed or queued. Inside MULTI, that makes the whole transaction fail.
    pub(super) fn refuse_unqueued(&mut self, session: &mut Session, error: Error) {
        if session.last_command.is_some_and(|command| usize::from(command.id) == EXEC) {
            self.end_multi(session);
            return self.refuse(session, error.aborts_exec());
        }
        if let Some(mut multi) = self.take_multi(session) {
            multi.has_failed = true;
            multi.queued.requests = Buffer::default();
            multi.deferred = Buffer::default();
            if session.routing.entry_node.is_some() {
                multi.forwarded_abort.get_or_insert_with(|| error.aborts_exec());
            }
            session.multi = Some(multi);
        }
        self.refuse(session, error);
    }

    pub(super) fn multi(&mut self, session: &mut Session) -> Result {
        if session.multi.is_some() {
            return Err("ERR MULTI calls can not be nested".into());
        }
        let multi = session.multi.insert(Box::new(Multi {
            database: session.database,
            epoch: self.engine.cluster.epoch(),
            ..Multi::default()
        }));
        multi.queued.requests.bytes.reserve_exact(QUEUE_BYTES_FIRST);
        Ok(())
    }

    pub(super) fn discard(&mut self, session: &mut Session) -> Result {
        session.multi.as_ref().ok_or("ERR DISCARD without MULTI")?;
        self.end_multi(session);
        Ok(())
    }

    /// Drops the queue and ends the watches.
    pub(super) fn end_multi(&mut self, session: &mut Session) {
        self.take_multi(session);
        self.unwatch(session);
    }

    pub(super) fn exec(&mut self, session: &mut Session, cx: &mut impl DhtContext) -> Result {
        if let Err(error) =
            self.check_queued_permissions(session, cx).and_then(|()| self.check_queued_role_change(session))
        {
            self.end_multi(session);
            return Err(error.aborts_exec());
        }
        let Multi { queued, deferred, needs_transaction, epoch, has_failed, forwarded_abort, .. } =
            *self.take_multi(session).ok_or("ERR EXEC without MULTI")?;
        if has_failed {
            self.unwatch(session);
            return Err(forwarded_abort
                .unwrap_or_else(|| "EXECABORT Transaction discarded because of previous errors.".into()));
        }
        if self.is_routed(session) {
            let is_handled = self.route_transaction(session, &queued.requests, cx);
            if is_handled != Ok(false) {
                self.unwatch(session);
                return is_handled.map(drop);
            }
        }
        let is_pipelined = session.is_pipelining();
        let has_own_keys = !needs_transaction && epoch == self.engine.cluster.epoch();
        if has_own_keys && session.watched.is_empty() && self.engine.can_execute_on(&[]) {
            let buffer = &mut self.clients.writer.buffer;
            let start = buffer.end();
            let must_wait = self.engine.execute_queued(&queued, session.format(), is_pipelined, buffer);
            self.end_reply(session, must_wait, queued.flags & WRITE != 0, start);
            return Ok(());
        }
        let reply_to = if deferred.is_empty() { session.reserve_reply() } else { session.reply_to() };
        session.deferred =
            (!deferred.is_empty()).then(|| Box::new(Deferred { requests: deferred, ..Deferred::default() }));
        let watched = core::mem::take(&mut session.watched);
        let router = self.engine.router(session.port.store());
        self.submit(session, Transaction::for_exec(reply_to, queued, watched, is_pipelined, router));
        Ok(())
    }

    /// Executes the next connection or server command that the client's EXEC has deferred.
    pub(super) fn execute_next_deferred(&mut self, session: &mut Session, cx: &mut impl DhtContext) {
        let Some(mut deferred) = session.deferred.take() else { return };
        let mut words = Vec::new();
        if let Some(decoded) = Decoded::next(&deferred.requests, &mut deferred.position, &mut words) {
            let request = decoded.request(&words);
            // The user's permissions may have changed since EXEC was read.
            match self.check_permission(session, request.command, request.words, cx) {
                Ok(()) => self.execute_server_request(session, &request, cx),
                Err(error) => self.refuse(session, error),
            }
        }
        session.deferred = Some(deferred);
    }

    /// Executes WATCH by sending a request to the owner of each key. A later write cannot overtake these requests, because delivery
    /// between cores is causal.
    pub(super) fn watch(&mut self, session: &mut Session, keys: &[&[u8]]) -> Result {
        if session.multi.is_some() {
            return Err("ERR WATCH inside MULTI is not allowed".into());
        }
        if session.watched.len() + keys.len() > WATCHED_MAX {
            return Err(format!("ERR a client may watch at most {WATCHED_MAX} keys").into());
        }
        for key in keys {
            if session.watched.insert((session.database, (*key).into())) {
                self.tell_owner(
                    WATCH_KEY,
                    session.reserve_reply_as(ReplyFormat::Silent),
                    session.database,
                    key,
                );
            }
        }
        Ok(())
    }

    pub(super) fn unwatch(&mut self, session: &mut Session) {
        session.routing.watch = WatchState::None;
        for (database, key) in core::mem::take(&mut session.watched) {
            self.tell_owner(UNWATCH_KEY, session.reserve_reply_as(ReplyFormat::Silent), database, &key);
        }
    }

    /// Ends the watches of clients that have disconnected.
    #[inline]
    pub(super) fn end_abandoned_watches(&mut self, cx: &mut impl DhtContext) {
        while let Some((conn, watched)) = self.clients.take_abandoned_watches() {
            self.end_watches_of(conn, watched);
            self.deliver_own_shipments(cx);
        }
    }

    fn end_watches_of(&mut self, conn: ConnId, watched: WatchedKeys) {
        for (database, key) in watched {
            self.tell_owner(
                UNWATCH_KEY,
                ReplyTo { conn, ticket: Ticket(0), format: ReplyFormat::Silent },
                database,
                &key,
            );
        }
    }

    /// Sends an internal command to the core that owns a key. It is executed in order with the client's other requests.
    pub(super) fn tell_owner(&mut self, command: usize, reply_to: ReplyTo, database: u8, key: &[u8]) {
        let command = &COMMANDS[command];
        self.engine.forward(&Request {
            command,
            words: &[b"", key],
            blob: None,
            database,
            slot: Slot::of(key),
            reply_to,
            is_pipelined: false,
            tracking: RequestTracking::default(),
        });
    }
}
