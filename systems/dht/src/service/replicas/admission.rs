//! Decides whether a client may become a replica, and moves it to core 0.

use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::log::SEQUENCER;
use crate::service::shutdown::Shutdown;
use dht_data::commands::row::Command;
use dht_data::commands::table::id_of;
use dht_data::protocol::errors::{Error, Result};
use machine::CoreId;

const PSYNC: usize = id_of("psync");

/// Returns whether the next request is a PSYNC that must wait until its session has moved to core 0.
#[inline]
pub(in crate::service) fn postpone_psync(session: &mut Session, next: &Command, core: CoreId) -> bool {
    let must_move = usize::from(next.id) == PSYNC
        && !session.must_authenticate()
        && !core::mem::replace(&mut session.info.has_sent_psync, true)
        && core != SEQUENCER;
    if must_move {
        (session.placed_in, session.held.at_barrier) = (None, true);
    }
    must_move
}

/// Returns the reason why this node cannot have replicas now. After `NOMASTERLINK`, a replica keeps its position and tries again.
pub(super) fn obstacle(engine: &Engine) -> Option<Error> {
    let has_other_shards = engine.role.topology().is_some_and(|topology| !topology.has_all_slots());
    Some(Error::new(if has_other_shards || engine.cluster.has_other_nodes() {
        "ERR this node has only a part of the cluster's keys, so it serves no replicas: use dht export"
    } else if engine.following.follows_primary() {
        // This also keeps a node from following itself, directly or through other servers.
        "NOMASTERLINK this node follows a primary itself, so it serves no replicas"
    } else if engine.role.replica().is_some_and(|replica| !replica.has_data()) {
        "NOMASTERLINK this node has not received all its data yet"
    } else {
        return None;
    }))
}

pub(super) fn check(session: &Session, shutdown: Shutdown, engine: &Engine, core: CoreId) -> Result {
    let options = &session.info.sync_options;
    let own_cluster = engine.role.optional_view().map(|view| view.cluster);
    if !options.accepts_end_mark {
        Err("ERR this server sends only diskless snapshots: send REPLCONF capa eof before PSYNC".into())
    } else if options.omits_keys || options.is_file_only == Some(true) {
        Err("ERR rdb-only and rdb-filter-only apply only to SYNC".into())
    } else if session.is_pipelining() {
        Err("ERR SYNC and PSYNC are invalid with pending output".into())
    } else if own_cluster.is_some() && options.dht_cluster == own_cluster {
        Err("ERR a cluster cannot follow one of its own nodes".into())
    } else if !shutdown.is_running() {
        Err("NOMASTERLINK the server is shutting down".into())
    } else if core != SEQUENCER {
        Err("NOMASTERLINK this connection has other state, so PSYNC needs a new one".into())
    } else {
        obstacle(engine).map_or(Ok(()), Err)
    }
}
