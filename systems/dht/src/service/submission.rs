//! Hands a checked request to the engine, and gives the reply its place among the client's other replies.

use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::transaction::Transaction;
use dht_data::commands::request::Request;
use dht_data::commands::table::COMMANDS;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::Error;
use dht_data::protocol::reply::{ReplyFormat, ReplyTo};
use machine::{ConnId, ShardInfo, Ticket};
use state::Slot;

/// The reply address of an internal command for which no client waits.
pub(super) const NO_CLIENT: ReplyTo =
    ReplyTo { conn: ConnId::from_bits(u64::MAX), ticket: Ticket(0), format: ReplyFormat::Silent };

/// Sends the reply that was just written, which begins at `start`, after the client's earlier replies. With `must_wait`, the reply is
/// held until the log is durable.
pub(super) fn end_reply(
    session: &mut Session,
    must_wait: bool,
    is_write: bool,
    start: Mark,
    clients: &mut Clients,
    engine: &mut Engine,
) {
    if must_wait {
        hold_reply(session, session.format(), is_write, start, &mut clients.writer.buffer, engine);
    } else {
        clients.writer.keep_order(session, start);
    }
}

/// Holds back the reply that was just written, which begins at `start`, until the log is durable.
pub(super) fn hold_reply(
    session: &mut Session,
    format: ReplyFormat,
    is_write: bool,
    start: Mark,
    buffer: &mut Buffer,
    engine: &mut Engine,
) {
    session.forwarding.expect_bytes(buffer.end().bytes - start.bytes);
    engine.hold(session.reserve_reply_as(format), is_write, buffer, start);
}

pub(super) fn submit(session: &mut Session, mut transaction: Box<Transaction>, engine: &mut Engine) {
    session.held.by_transaction = engine.mark_blocks_client(&mut transaction);
    transaction.is_from_cluster_client |= session.routing.is_cluster_client;
    transaction.began_at = session.last_request_at;
    if let Some(user) = session.restricted_user() {
        transaction.user = Some(user.clone());
    }
    engine.stops().shorten_route(&mut transaction);
    engine.submit(transaction);
}

/// Executes a command that changes the users or the stored settings.
pub(super) fn submit_shard_change(
    session: &mut Session,
    command: usize,
    words: &[&[u8]],
    reply_to: ReplyTo,
    engine: &mut Engine,
    shard: ShardInfo,
) {
    let request = Request::internal(&COMMANDS[command], words, reply_to);
    // The client's next request must wait for this change. `submit` blocks the client, but if this command is part of an EXEC, the end
    // of the EXEC unblocks it too early. `held.at_barrier` holds back the next request until all replies have arrived.
    session.held.at_barrier = true;
    submit(session, Transaction::for_command(&request, shard.core, engine.router(None)), engine);
}

/// Sends an internal command to the core that owns a key. It is executed in order with the client's other requests on that key.
pub(super) fn tell_owner(command: usize, reply_to: ReplyTo, database: u8, key: &[u8], engine: &mut Engine) {
    let words = [b"", key];
    let request = Request::internal(&COMMANDS[command], &words, reply_to);
    engine.forward(&Request { database, slot: Slot::of(key), ..request });
}

/// Replies with an error to a request that was not executed.
pub(super) fn refuse(session: &mut Session, error: Error, clients: &mut Clients, engine: &mut Engine) {
    engine.stats.refused(session.last_command, &error);
    let _ = clients.try_reply(session, |_| Err(error));
}
