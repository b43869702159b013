//! Executes SYNC on the client's core. Each core encodes its keys in parts (see `execution/exports.rs`), and this module joins the parts
//! into one RDB file.
//!
//! The length of the file is not known in advance, so the reply has the form of Redis's diskless replication: `$EOF:`, a random mark and
//! CRLF, then the file, and then the mark again. The cores are asked for parts in turn, and only while the connection has room.

use super::shutdown::Shutdown;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::outbox::ExportPart;
use crate::execution::transaction::Transaction;
use crate::message::{DhtContext, ExportRequest, Message};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::server_replication::NO_REPLICAS;
use dht_data::keyspace::export::{Chunk, ExportId};
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::ReplyTo;
use dht_data::rdb::write::file::{FileWriter, version_for};
use machine::{ConnId, CoreId, Instant};
use std::collections::VecDeque;

/// The interval between checks for clients that have left or do not read.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A client that accepts no bytes for this long is disconnected. The value equals the default of `repl-timeout` in Redis.
const STALL_MAX: Duration = Duration::from_secs(60);

const TOO_MANY: Error = Error::new("ERR too many clients are reading an RDB file, try again later");
const STALLED: &str = "it has stopped reading";
const OVERFLOWED: &str = "keys changed faster than it read them, and its backlog exceeded the hard `replica` limit of client-output-buffer-limit";

/// The exports that clients of this core are reading.
#[derive(Debug, Default)]
pub(super) struct Exports {
    running: Vec<Export>,
    last_number: u64,
    warn: Option<fn(&str)>,
}

#[derive(Debug)]
struct Export {
    number: u64,
    reply_to: ReplyTo,
    end_mark: String,
    file: FileWriter,
    omits_keys: bool,
    /// The cores that still have keys to export. The next part is requested from the first core in the queue.
    cores: VecDeque<CoreId>,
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
        let options = session.sync_options;
        // `redis-cli --cluster backup` sends SYNC to every master right after CLUSTER NODES, without announcing its options.
        let is_cluster_backup = session.routing.follows_cluster_nodes;
        if !(is_cluster_backup || (options.accepts_end_mark && options.is_file_only == Some(true))) {
            return Err(NO_REPLICAS);
        }
        let has_all_slots = engine.role.topology().is_none_or(|topology| {
            !topology.map.is_partitioned() && topology.owner(Default::default()) == topology.own
        });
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
        let number = self.last_number;
        let id = ExportId { home: cx.core(), number };
        let mut random = cx.seed().stream(&format!("export {}", id.number));
        let end_mark = (0..40).map(|_| char::from(b'a' + random.below(26) as u8)).collect();
        // A cluster client reads the port of every core, so a core's own port exports only the keys of its store.
        engine.submit(Transaction::for_export(id, session.port.store(), &engine.cluster));
        session.held.at_barrier = true;
        let reply_to = session.reserve_reply();
        let file = FileWriter::default();
        let omits_keys = options.omits_keys;
        let cores = VecDeque::new();
        self.running.push(Export { number, reply_to, end_mark, file, omits_keys, cores, blocked: None });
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
        let Some(index) = self.running.iter().position(|export| export.number == id.number) else {
            // The client has left, and the request to end the export may have reached the cores before the export began there. So the
            // request is sent again.
            return end_on_cores(id.number, cx);
        };
        let export = &mut self.running[index];
        let reply_to = export.reply_to;
        let mut parts = Vec::new();
        match part {
            ExportPart::Refused => {
                self.running.swap_remove(index);
                return clients.reply_late(reply_to, |_| Err(TOO_MANY), cx);
            }
            ExportPart::Overflowed => return self.abort(index, Some(OVERFLOWED), clients, cx),
            ExportPart::Began { version, libraries, holders, .. } => {
                if !export.omits_keys {
                    export.cores = holders;
                }
                parts.push(format!("$EOF:{}\r\n", export.end_mark).into_bytes());
                let version = if export.cores.is_empty() { version_for([]) } else { version };
                parts.push(export.file.begin(version, &libraries, cx.wall_time()));
            }
            ExportPart::Keys { chunks, remaining } => {
                for Chunk { database, bytes } in chunks {
                    parts.extend([export.file.add(database, &bytes), bytes]);
                }
                remaining.advance(&mut export.cores);
            }
        }
        if export.cores.is_empty() {
            parts.extend([export.file.end(), export.end_mark.clone().into_bytes()]);
            clients.send_parts(reply_to, parts, cx);
            clients.end_parts(reply_to, cx);
            self.running.swap_remove(index);
            end_on_cores(id.number, cx);
        } else {
            clients.send_parts(reply_to, parts, cx);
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
            let pull = Message::Export { number: export.number, request: ExportRequest::Pull };
            cx.send_to_core(export.cores[0], pull);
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
        let Export { number, reply_to, .. } = self.running.swap_remove(index);
        if let Some((warn, reason)) = self.warn.zip(reason) {
            let (address, _) = clients.address_and_name(reply_to.conn);
            warn(&format!("closed the client {address}, which was reading an RDB file: {reason}"));
        }
        clients.abort(reply_to.conn, cx);
        end_on_cores(number, cx);
    }
}

fn end_on_cores(number: u64, cx: &mut impl DhtContext) {
    cx.send_to_all_cores(Message::Export { number, request: ExportRequest::End });
}
