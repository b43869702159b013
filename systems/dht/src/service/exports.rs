//! Executes SYNC, which sends a client an [RDB file](super::rdb_transfer) of all keys. The cores are asked for parts in turn, and only while
//! the connection has room.

use super::rdb_transfer::{OVERFLOWED, RdbTransfer, TOO_MANY, end_export};
use super::shutdown::Shutdown;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::outbox::ExportPart;
use crate::execution::transaction::Transaction;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::export::ExportId;
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::ReplyTo;
use dht_data::rdb::write::file::version_for;
use machine::{ConnId, Instant};
use std::collections::VecDeque;

/// The interval between checks for clients that have left or do not read.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A client that accepts no bytes for this long is disconnected. The value equals the default of `repl-timeout` in Redis.
const STALL_MAX: Duration = Duration::from_secs(60);

const ONLY_A_FILE: Error = Error::new(
    "ERR SYNC only sends a file, after REPLCONF capa eof rdb-only 1, as in redis-cli --rdb: a replica must use PSYNC",
);
const STALLED: &str = "it has stopped reading";

/// The exports that clients of this core are reading.
#[derive(Debug, Default)]
pub(super) struct Exports {
    running: Vec<Export>,
    last_number: u64,
    warn: Option<fn(&str)>,
}

#[derive(Debug)]
struct Export {
    transfer: RdbTransfer,
    reply_to: ReplyTo,
    omits_keys: bool,
    /// The total bytes that the client has accepted, and the time at which that total last changed. This is set only while the connection
    /// has no room.
    blocked: Option<(u64, Instant)>,
}

impl Exports {
    pub(super) fn new(warn: Option<fn(&str)>) -> Self {
        Self { warn, ..Self::default() }
    }

    pub(super) fn sync(
        &mut self,
        session: &mut Session,
        shutdown: Shutdown,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) -> Result {
        let options = &session.info.sync_options;
        // `redis-cli --cluster backup` sends SYNC to every master right after CLUSTER NODES, without announcing its options.
        let is_cluster_backup = session.routing.follows_cluster_nodes;
        if !(is_cluster_backup || (options.accepts_end_mark && options.is_file_only == Some(true))) {
            return Err(ONLY_A_FILE);
        }
        let has_all_slots = engine.role.topology().is_none_or(|topology| topology.has_all_slots());
        if !(has_all_slots
            || is_cluster_backup
            || options.accepts_one_shard
            || options.omits_keys
            || session.routing.is_cluster_client)
        {
            return Err("ERR this node has only one shard of the cluster: run `dht export --rdb` as a user with @admin".into());
        }
        // `dht export` announces `accepts_one_shard`, and checks for moves on all shards itself.
        let is_moving = engine.role.topology().is_some_and(|topology| topology.map.current_move().is_some());
        if is_moving && !options.accepts_one_shard && !options.omits_keys {
            return Err("ERR slots are moving between shards, so the files of all shards might lack keys: try again afterwards".into());
        }
        if session.is_pipelining() {
            return Err("ERR SYNC and PSYNC are invalid with pending output".into());
        }
        if !shutdown.is_running() {
            return Err("ERR the server is shutting down".into());
        }
        self.last_number += 1;
        let id = ExportId { home: cx.core(), number: self.last_number };
        let omits_keys = options.omits_keys;
        // A cluster client reads the port of every core, so a core's own port exports only the keys of its store.
        engine.submit(Transaction::for_export(id, session.port.store(), &engine.cluster));
        session.held.at_barrier = true;
        let reply_to = session.reserve_reply();
        self.running.push(Export { transfer: RdbTransfer::new(id, cx), reply_to, omits_keys, blocked: None });
        if self.running.len() == 1 {
            cx.set_timer(Timer::ExportCheck.id(), CHECK_INTERVAL);
        }
        Ok(())
    }

    pub(super) fn on_part(
        &mut self,
        id: ExportId,
        part: ExportPart,
        clients: &mut Clients,
        cx: &mut impl DhtContext,
    ) {
        let Some(index) = self.running.iter().position(|export| export.transfer.id == id) else {
            return end_export(id, cx);
        };
        let Export { transfer, reply_to, omits_keys, .. } = &mut self.running[index];
        let reply_to = *reply_to;
        let parts = match part {
            ExportPart::Refused => {
                self.running.swap_remove(index);
                return clients.reply_late(reply_to, |_| Err(format!("ERR {TOO_MANY}").into()), cx);
            }
            ExportPart::Overflowed => return self.abort(index, Some(OVERFLOWED), clients, cx),
            ExportPart::Began { libraries, .. } if *omits_keys => {
                transfer.begin(version_for([]), &libraries, VecDeque::new(), cx)
            }
            ExportPart::Began { version, libraries, holders, .. } => {
                transfer.begin(version, &libraries, holders, cx)
            }
            ExportPart::Keys { chunks, remaining } => transfer.add(chunks, remaining),
        };
        clients.send_parts(reply_to, parts, cx);
        if transfer.is_complete() {
            clients.end_parts(reply_to, cx);
            self.running.swap_remove(index);
            end_export(id, cx);
        } else {
            self.pull_if_room(index, clients, cx);
        }
    }

    /// Continues the export of a client that has become writable, if it has one.
    pub(super) fn resume(&mut self, conn: ConnId, clients: &Clients, cx: &mut impl DhtContext) {
        let is_waiting = |export: &Export| export.reply_to.conn == conn && export.blocked.is_some();
        if let Some(index) = self.running.iter().position(is_waiting) {
            self.pull_if_room(index, clients, cx);
        }
    }

    fn pull_if_room(&mut self, index: usize, clients: &Clients, cx: &mut impl DhtContext) {
        let export = &mut self.running[index];
        if clients.has_room(export.reply_to.conn, cx) {
            export.blocked = None;
            export.transfer.pull(cx);
        } else {
            export.blocked = Some((0, cx.now()));
        }
    }

    /// Ends the exports of clients that have left or do not read.
    pub(super) fn on_timer(&mut self, clients: &mut Clients, cx: &mut impl DhtContext) {
        for index in (0..self.running.len()).rev() {
            let export = &mut self.running[index];
            if !clients.is_connected(export.reply_to.conn) {
                self.abort(index, None, clients, cx);
            } else if let Some((taken_before, since)) = export.blocked {
                let taken = cx.progress(export.reply_to.conn).taken;
                if taken != taken_before {
                    export.blocked = Some((taken, cx.now()));
                } else if cx.now().since(since) >= STALL_MAX {
                    self.abort(index, Some(STALLED), clients, cx);
                }
            }
        }
        if !self.running.is_empty() {
            cx.set_timer(Timer::ExportCheck.id(), CHECK_INTERVAL);
        }
    }

    /// Aborts all exports, so that a slow reader does not delay the shutdown.
    pub(super) fn abort_all(&mut self, clients: &mut Clients, cx: &mut impl DhtContext) {
        (0..self.running.len()).rev().for_each(|index| self.abort(index, None, clients, cx));
    }

    /// Closes the client's connection, and logs a warning if there is a `reason`.
    fn abort(&mut self, index: usize, reason: Option<&str>, clients: &mut Clients, cx: &mut impl DhtContext) {
        let Export { transfer, reply_to, .. } = self.running.swap_remove(index);
        if let Some((warn, reason)) = self.warn.zip(reason) {
            let (address, _) = clients.address_and_name(reply_to.conn);
            warn(&format!("closed the client {address}, which was reading an RDB file: {reason}"));
        }
        clients.abort(reply_to.conn, cx);
        end_export(transfer.id, cx);
    }
}
