//! WAIT and WAITAOF. They count both the followers of a replicated shard and the [replicas](super::replicas) of this node.
//!
//! These commands are not read until the client's earlier requests have their replies. With `sync` durability, the client's writes are
//! durable by then. With `batch` or `write`, their effects have been sent to the log, so it is enough to wait until this core's next batch
//! is durable.

use crate::clients::Clients;
use crate::clients::session::{PendingAcknowledgements, Session};
use crate::config::Config;
use crate::execution::engine::Engine;
use crate::execution::outbox::Shipment;
use crate::log::SEQUENCER;
use crate::message::{ArchivedProgress, DhtContext, Message, ReplicaProgress, ToReplica};
use dht_data::commands::row::Command;
use dht_data::commands::server_command::Acknowledgements;
use dht_data::commands::table::id_of;
use dht_data::config::Durability;
use dht_data::protocol::errors::Result;

const WAIT: usize = id_of("wait");
const WAITAOF: usize = id_of("waitaof");

/// Returns whether the next request is a WAIT or a WAITAOF that must wait for earlier replies.
pub(super) fn postpone_wait(session: &mut Session, next: &Command) -> bool {
    let must_wait = matches!(usize::from(next.id), WAIT | WAITAOF) && session.is_pipelining();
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
    let view = engine.role.optional_view();
    if view.is_some_and(|view| !view.is_leader()) {
        return Err("ERR WAIT cannot be used with replica instances.".into());
    }
    let is_replicated = view.is_some();
    let mut wait = PendingAcknowledgements {
        wanted,
        is_durable: durability == Durability::Sync,
        batch: None,
        // On a shard, the reply waits for the first report, so that it counts all followers.
        index: (!is_replicated).then_some(0),
        // The client's writes are committed, so a majority has them.
        followers: view.map_or(0, |view| view.majority() as u64 - 1),
        number: clients.next_wait_number(),
        offset: None,
        replicas: 0,
    };
    // Inside EXEC, the command must not wait.
    if session.held.by_transaction || (wait.is_satisfied() && !is_replicated && !engine.is_followed()) {
        return clients.reply_resp(session, |writer| wait.write_reply(writer));
    }
    if wanted.local.is_some() && durability.syncs_later() {
        wait.batch = Some(engine.log.request_durability(&mut engine.data));
    }
    clients.await_acknowledgements(session, wait, cx);
    if is_replicated {
        request_progress(None, cx);
    }
    engine.ship_after_effects(Shipment::AwaitReplicas(Some(wait.number)));
    Ok(())
}

pub(super) fn on_replica_progress(
    progress: &ReplicaProgress,
    clients: &mut Clients,
    engine: &mut Engine,
    cx: &mut impl DhtContext,
) {
    if !clients.on_replica_progress(progress, cx) {
        engine.outbox.ship(SEQUENCER, Shipment::AwaitReplicas(None));
    }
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
