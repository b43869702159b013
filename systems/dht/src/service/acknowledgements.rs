//! WAIT and WAITAOF. Without replication there are no replicas, so a client that asks for a replica's acknowledgement waits until its
//! timeout.
//!
//! These commands are not read until the client's earlier requests have their replies (except for WAIT without replication). With `sync`
//! durability, the client's writes are durable by then. With `batch` or `write`, their effects have been sent to the log, so it is enough
//! to wait until this core's next batch is durable.

use crate::clients::Clients;
use crate::clients::session::{Awaited, Session};
use crate::config::Config;
use crate::execution::engine::Engine;
use crate::log::SEQUENCER;
use crate::message::{ArchivedProgress, DhtContext, Message, ToReplica};
use core::time::Duration;
use dht_data::commands::row::Command;
use dht_data::commands::server_command::Acknowledgements;
use dht_data::commands::table::id_of;
use dht_data::config::Durability;
use dht_data::protocol::errors::Result;

const WAIT: usize = id_of("wait");
const WAITAOF: usize = id_of("waitaof");

/// Returns whether the next request is a WAIT or a WAITAOF that must wait for earlier replies.
pub(super) fn postpone_wait(session: &mut Session, next: &Command, is_replicated: bool) -> bool {
    let id = usize::from(next.id);
    let must_wait = (id == WAITAOF || (id == WAIT && is_replicated)) && session.is_pipelining();
    session.held.at_barrier |= must_wait;
    must_wait
}

pub(super) fn wait(
    session: &mut Session,
    wanted: Acknowledgements,
    clients: &mut Clients,
    engine: &mut Engine,
    config: &Config,
    cx: &mut impl DhtContext,
) -> Result {
    let durability = config.durability;
    if wanted.timeout_ms > i64::MAX as u64 - cx.wall_time().millis() {
        return Err("ERR timeout is out of range".into());
    }
    if wanted.local == Some(true) && durability == Durability::Memory {
        return Err("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.".into());
    }
    let timeout = (wanted.timeout_ms > 0).then(|| Duration::from_millis(wanted.timeout_ms));
    if let Some(view) = engine.role.optional_view() {
        if !view.is_leader() {
            return Err("ERR WAIT cannot be used with replica instances.".into());
        }
        // The client's writes are committed, so a majority has them. Inside EXEC, the command must not wait for further followers.
        let followers = view.majority() as u64 - 1;
        if session.held.by_transaction {
            return clients.reply_resp(session, |writer| wanted.write_reply(true, followers, writer));
        }
        let awaited = Awaited::Followers { wanted, index: None, count: followers };
        clients.begin_timed_wait(session, awaited, timeout, cx);
        request_progress(None, cx);
        return Ok(());
    }
    let is_durable = durability == Durability::Sync;
    // Inside EXEC, the command must not wait.
    if wanted.is_satisfied(is_durable, 0) || session.held.by_transaction {
        clients.reply(session, |reply| wanted.write_reply(is_durable, 0, &mut reply.resp()));
        return Ok(());
    }
    let batch = (wanted.local.is_some() && durability.syncs_later())
        .then(|| engine.log.request_durability(&mut engine.data));
    let awaited = Awaited::Acknowledgements { wanted, is_durable, batch };
    clients.begin_timed_wait(session, awaited, timeout, cx);
    Ok(())
}

pub(super) fn on_progress(progress: &ArchivedProgress, clients: &mut Clients, cx: &mut impl DhtContext) {
    if clients.on_progress(progress, cx) {
        request_progress(Some(progress.sum()), cx);
    }
}

fn request_progress(known: Option<u64>, cx: &mut impl DhtContext) {
    let request = ToReplica::RequestProgress { core: cx.core().0, known };
    cx.send_to_core(SEQUENCER, Message::ToReplica(request));
}
