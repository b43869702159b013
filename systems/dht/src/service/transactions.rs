//! MULTI, EXEC and WATCH on the client's core.
//!
//! EXEC hands the queued data commands to the engine as one transaction. Queued commands about the connection or the server are
//! carried out on this core afterwards, in their order, while the reply is put together.

use super::node::Node;
use super::submission::{NO_CLIENT, end_reply, hold_reply, refuse, submit, tell_owner};
use crate::clients::Clients;
use crate::clients::exec::{Deferred, Multi};
use crate::clients::relay::WatchState;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::transaction::{Transaction, WatchedKeys};
use dht_data::commands::request::{Request, RequestTracking};
use dht_data::commands::row::{DENYOOM, Handler, NO_MULTI, WRITE};
use dht_data::commands::server_command::ServerCommand;
use dht_data::commands::table::{COMMANDS, id_of};
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::{ReplyFormat, ReplyTo};
use machine::ConnId;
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

/// Queues a request if the client has sent MULTI. Returns whether it did.
pub(super) fn enqueue(
    session: &mut Session,
    request: &Request<'_>,
    slots: &[Slot],
    clients: &mut Clients,
    engine: &mut Engine,
    node: &Node,
) -> Result<bool> {
    let command = request.command;
    let before = session.exec.queued_bytes();
    let Some(multi) = session.exec.multi.as_mut().filter(|_| !NEVER_QUEUED.contains(&command.id.into()))
    else {
        return Ok(false);
    };
    if command.has(NO_MULTI) {
        return Err("ERR Command not allowed inside a transaction".into());
    }
    if multi.queued.requests.len() + request.bytes() > QUEUE_BYTES_MAX {
        return Err(format!("ERR a transaction may queue at most {QUEUE_BYTES_MAX} bytes").into());
    }
    engine.memory.check_queue(
        &engine.data,
        engine.settings.limits(),
        request.bytes() as u64,
        command.has(DENYOOM),
    )?;
    if !multi.has_failed {
        let queue = &mut multi.queued.requests.bytes;
        if queue.len() >= QUEUE_BYTES_LARGE {
            let bytes_max = (clients.limits.memory_max as usize).min(QUEUE_BYTES_MAX);
            if queue.capacity() < bytes_max {
                // After a failure, the queue grows in the usual way.
                let _ = queue.try_reserve_exact(bytes_max);
            }
        }
        multi.tracks_all_reads |= TRACKING_COMMANDS.contains(&command.id.into());
        let tracks_reads = request.tracking.tracks_reads || multi.tracks_all_reads;
        let tracking = RequestTracking { home: node.shard.core.0, tracks_reads, ..request.tracking };
        let request = Request { database: multi.database, tracking, ..*request };
        request.encode(&mut multi.queued.requests);
        if matches!(command.handler, Handler::Server(_)) {
            request.encode(&mut multi.deferred);
        }
    }
    multi.needs_transaction |= !matches!(command.handler, Handler::Keys(_))
        || slots.iter().any(|slot| !engine.cluster.is_own(*slot));
    multi.queued.count += 1;
    multi.queued.flags |= command.flags;
    if let (SELECT, Handler::Server(parse)) = (command.id.into(), command.handler)
        && let Ok(ServerCommand::Select(database)) = parse(request.args(node.limits(), None))
    {
        multi.database = database;
    }
    recount_queue(session, before, clients, engine);
    clients.reply(session, |reply| reply.resp().simple("QUEUED"));
    Ok(true)
}

/// Must be called after every change of a session's queue, which had `before` bytes.
fn recount_queue(session: &Session, before: usize, clients: &mut Clients, engine: &mut Engine) {
    clients.recount_queue(session, before);
    engine.set_queued_bytes(clients.queued_bytes());
}

/// Takes a session's queue. The other cores learn of this before they get the transaction, so they do not count its bytes twice.
pub(super) fn take(session: &mut Session, clients: &mut Clients, engine: &mut Engine) -> Option<Box<Multi>> {
    let before = session.exec.queued_bytes();
    let multi = session.exec.multi.take();
    recount_queue(session, before, clients, engine);
    multi
}

/// Refuses a request that failed a check before it could be executed or queued. Inside MULTI, that makes the whole transaction fail.
pub(super) fn reject(session: &mut Session, error: Error, clients: &mut Clients, engine: &mut Engine) {
    if session.last_command.is_some_and(|command| usize::from(command.id) == EXEC) {
        end_multi(session, clients, engine);
        return refuse(session, error.aborts_exec(), clients, engine);
    }
    if let Some(mut multi) = take(session, clients, engine) {
        multi.has_failed = true;
        multi.queued.requests = Buffer::default();
        multi.deferred = Buffer::default();
        if session.routing.entry_node.is_some() {
            multi.forwarded_abort.get_or_insert_with(|| error.aborts_exec());
        }
        session.exec.multi = Some(multi);
    }
    refuse(session, error, clients, engine);
}

pub(super) fn multi(session: &mut Session, engine: &Engine) -> Result {
    if session.exec.multi.is_some() {
        return Err("ERR MULTI calls can not be nested".into());
    }
    let multi = session.exec.multi.insert(Box::new(Multi {
        database: session.database,
        epoch: engine.cluster.epoch(),
        ..Multi::default()
    }));
    multi.queued.requests.bytes.reserve_exact(QUEUE_BYTES_FIRST);
    Ok(())
}

pub(super) fn discard(session: &mut Session, clients: &mut Clients, engine: &mut Engine) -> Result {
    session.exec.multi.as_ref().ok_or("ERR DISCARD without MULTI")?;
    end_multi(session, clients, engine);
    Ok(())
}

/// Drops the queue and ends the watches.
pub(super) fn end_multi(session: &mut Session, clients: &mut Clients, engine: &mut Engine) {
    take(session, clients, engine);
    unwatch(session, engine);
}

/// Executes a transaction that has passed the checks of EXEC, and belongs on this node.
#[inline]
pub(super) fn execute(session: &mut Session, multi: Multi, clients: &mut Clients, engine: &mut Engine) {
    let Multi { queued, deferred, needs_transaction, epoch, .. } = multi;
    let has_own_keys = !needs_transaction && epoch == engine.cluster.epoch();
    let watched = core::mem::take(&mut session.exec.watched);
    let is_own = |slot| engine.cluster.is_own(slot) && engine.slots().serves(slot);
    if has_own_keys && engine.can_execute_on(&[]) && watched.iter().all(|(_, key)| is_own(Slot::of(key))) {
        let buffer = &mut clients.writer.buffer;
        let start = buffer.end();
        let must_wait = engine.execute_queued(&queued, &watched, session.reply_to(), buffer);
        return end_reply(session, must_wait, queued.flags & WRITE != 0, start, clients, engine);
    }
    let reply_to = if deferred.is_empty() { session.reserve_reply() } else { session.reply_to() };
    session.exec.deferred =
        (!deferred.is_empty()).then(|| Box::new(Deferred { requests: deferred, ..Deferred::default() }));
    let router = engine.router(session.port.store());
    submit(session, Transaction::for_exec(reply_to, queued, watched, router), engine);
}

/// Executes WATCH by sending a request to the owner of each key. The client's next request waits for them, because it could
/// otherwise read a value that changes before the watch begins.
pub(super) fn watch(session: &mut Session, keys: &[&[u8]], engine: &mut Engine) -> Result {
    if session.exec.multi.is_some() {
        return Err("ERR WATCH inside MULTI is not allowed".into());
    }
    if session.exec.watched.len() + keys.len() > WATCHED_MAX {
        return Err(format!("ERR a client may watch at most {WATCHED_MAX} keys").into());
    }
    for key in keys {
        if session.exec.watched.insert((session.database, (*key).into())) {
            let is_forwarded = change_watch(WATCH_KEY, session, session.database, key, engine);
            session.held.at_barrier |= is_forwarded && !engine.settings.limits().has_parallel_pipelines;
        }
    }
    Ok(())
}

pub(super) fn unwatch(session: &mut Session, engine: &mut Engine) {
    session.routing.watch = WatchState::None;
    for (database, key) in core::mem::take(&mut session.exec.watched) {
        change_watch(UNWATCH_KEY, session, database, &key, engine);
    }
}

/// Executes an internal command on a watched key, at once if this core can. Returns whether the command was forwarded instead.
fn change_watch(
    command: usize,
    session: &mut Session,
    database: u8,
    key: &[u8],
    engine: &mut Engine,
) -> bool {
    let format = ReplyFormat::Silent;
    let words = [b"", key];
    let request = Request::internal(&COMMANDS[command], &words, ReplyTo { format, ..session.reply_to() });
    let request = Request { database, slot: Slot::of(key), ..request };
    let mut no_reply = Buffer::default();
    let must_forward = !engine.can_execute(&request);
    if must_forward {
        engine.forward(&Request { reply_to: session.reserve_reply_as(format), ..request });
    } else if engine.execute(&request, None, &mut no_reply) {
        hold_reply(session, format, false, no_reply.end(), &mut no_reply, engine);
    }
    must_forward
}

/// Ends the watches of a client that has disconnected.
pub(super) fn end_watches_of(conn: ConnId, watched: WatchedKeys, engine: &mut Engine) {
    for (database, key) in watched {
        tell_owner(UNWATCH_KEY, ReplyTo { conn, ..NO_CLIENT }, database, &key, engine);
    }
}
