//! Handles the client commands that control [REPLICAOF](crate::replicaof).

use crate::clients::client_info::Purpose;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::following::Following;
use crate::replicaof::FROM_SENTINEL;
use dht_data::commands::request;
use dht_data::commands::server_command::RoleChange;
use dht_data::protocol::errors::{Error, Result};

const STATIC_NODES: Error = Error::new(
    "ERR nodes that share their keys through --nodes cannot follow a Redis server: use dht export and dht import",
);

pub(super) fn change_role(session: &mut Session, change: RoleChange, engine: &mut Engine) -> Result {
    if matches!(change, RoleChange::Follow(_)) && engine.cluster.has_other_nodes() {
        return Err(STATIC_NODES);
    }
    // After a FAILOVER, the former primary expects this connection to continue its own stream, which this node cannot do. Once the
    // connection is closed, it asks for a snapshot on a new one.
    session.is_closing |= matches!(change, RoleChange::TakeOver { .. });
    session.held.at_barrier = true;
    Following::change_role(
        change,
        session.reserve_reply(),
        session.info.is_redis_sentinel(),
        &mut engine.outbox,
    );
    Ok(())
}

/// Fails if a Sentinel has queued REPLICAOF while this node follows no primary. The whole transaction must then be discarded, because
/// it also disconnects all clients, and the Sentinel keeps repeating it.
///
/// A Sentinel whose CLIENT SETNAME was refused has no name, so it is also recognized by the commands of its transaction.
pub(super) fn check_queued_role_change(session: &mut Session, engine: &Engine) -> Result {
    let Some(multi) = &session.exec.multi else { return Ok(()) };
    let (mut changes_role, mut rewrites, mut kills) = (false, false, false);
    request::for_each(&multi.deferred, |request| match request.command.name {
        "replicaof" | "slaveof" => changes_role = true,
        "config|rewrite" => rewrites = true,
        "client|kill" => kills = true,
        _ => {}
    });
    if changes_role && rewrites && kills {
        session.info.purpose = Purpose::Supervision;
    }
    let is_refused =
        changes_role && session.info.is_redis_sentinel() && engine.common.upstream.primary.as_ref().is_none();
    if is_refused { Err(FROM_SENTINEL) } else { Ok(()) }
}
