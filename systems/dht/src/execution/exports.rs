//! This core's part in exports: point-in-time copies of all keys, which clients read as RDB files, or which become dumps.
//!
//! As with a snapshot, a transaction that holds all stores begins the copy on every core at the same moment. After that, the client's core
//! requests one part at a time from the cores, whenever the connection has room for more output. Keys that a core has copied but not yet
//! sent wait in its *backlog*. An export shares nothing with the server's own snapshots, so neither waits for the other. The stores do not
//! move between cores during an export.

use crate::execution::dataset::Dataset;
use crate::execution::outbox::{ExportPart, Outbox, Remaining, Shipment};
use crate::execution::transaction::Transaction;
use crate::message::{DhtContext, ExportRequest};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::config::Limits;
use dht_data::keyspace::export::{Backlog, BacklogLimits, Chunk, ExportId, Pressure};
use dht_data::keyspace::snapshot::Output as _;
use dht_data::keyspace::snapshot::Snapshot;
use dht_data::keyspace::store::Store;
use dht_data::keyspace::stores::Stores;
use dht_data::rdb::write::file::version_for;
use dht_data::rdb::write::{LargeKeyWriter, encode_libraries, write_entry};
use std::sync::Arc;

/// The maximum number of exports that run at once. Each running export must copy a key before the first write to that key.
const EXPORTS_MAX: usize = 4;
/// One step scans at most this many entries and `STEP_BYTES` bytes.
const STEP_ENTRIES: usize = 512;
const STEP_BYTES: usize = 64 * 1024;
/// The maximum number of backlog bytes in one part. Sending a part is cheap for this core, but the client's core must compute the part's
/// checksum.
const PART_BYTES: usize = 512 * 1024;
/// The backlogs of a download share the hard `client-output-buffer-limit` for the client class `replica`, but may always hold this many
/// bytes for each store. The value must be high enough that the scan alone, without concurrent writes, never fills the backlogs.
const BACKLOG_LIMIT_MIN: usize = 8 * 1024 * 1024;
/// Clients wait while the backlogs of a dump exceed this fraction of `maxmemory`, or `DUMP_BACKLOG` bytes without a limit. Each store may
/// hold at least `DUMP_BACKLOG_MIN` bytes.
const DUMP_BACKLOG_DIVISOR: usize = 32;
const DUMP_BACKLOG: usize = 256 * 1024 * 1024;
const DUMP_BACKLOG_MIN: usize = 2 * 1024 * 1024;
/// The interval at which requests are retried while a transaction has borrowed the stores.
const RETRY_INTERVAL: Duration = Duration::from_micros(250);

#[derive(Debug, Default)]
pub(crate) struct Exports {
    /// The requests that the next step will handle. Each export has at most one request of each kind.
    requests: Vec<(ExportId, ExportRequest)>,
    /// The large keys that have been only partly sent.
    writers: Vec<(ExportId, LargeKeyWriter)>,
}

impl Exports {
    /// Begins an export of the collected stores, or of the one that the transaction selects, and returns the first part.
    pub(super) fn begin(
        id: ExportId,
        transaction: &Transaction,
        stores: &mut Stores,
        limits: &Limits,
    ) -> ExportPart {
        let libraries = encode_libraries(&stores[0].programs.libraries);
        let only = transaction.extent.only();
        let mut stores =
            Vec::from_iter(stores.iter_mut().filter(|store| only.is_none_or(|only| only == store.id)));
        let downloads =
            |store: &Store| store.exports.iter().filter(|export| !export.output.id.is_dump()).count();
        if !id.is_dump() && stores.iter().any(|store| downloads(store) >= EXPORTS_MAX) {
            return ExportPart::Refused;
        }
        let limits = backlog_limits(id, limits, stores.len());
        let pressure = Pressure::default();
        for store in &mut stores {
            store.exports.push(Snapshot::new(Backlog::new(
                id,
                write_entry,
                limits.clone(),
                pressure.clone(),
            )));
        }
        ExportPart::Began {
            version: version_for(stores.iter().map(|store| &**store)),
            libraries,
            holders: transaction.stops.iter().map(|stop| stop.core).collect(),
            pressure,
        }
    }

    /// Queues a request for the next turn, so that clients are served between two steps.
    pub(crate) fn on_request(&mut self, id: ExportId, request: ExportRequest, cx: &mut impl DhtContext) {
        self.requests.push((id, request));
        cx.set_timer(Timer::ExportStep.id(), Duration::ZERO);
    }

    pub(super) fn on_timer(&mut self, data: &mut Dataset, outbox: &mut Outbox, cx: &mut impl DhtContext) {
        if data.has_lent_stores() {
            return cx.set_timer(Timer::ExportStep.id(), RETRY_INTERVAL);
        }
        for (id, request) in core::mem::take(&mut self.requests) {
            match request {
                ExportRequest::Pull => {
                    if let Some(part) = self.next_part(id, &mut data.stores) {
                        outbox.ship(id.home, Shipment::Export(id, part));
                    }
                }
                ExportRequest::End => {
                    for store in data.stores.iter_mut() {
                        self.end_large_key(id, store);
                        store.end_export(id);
                    }
                }
            }
        }
    }

    /// Runs one step on the store with the largest backlog. Returns `None` if the export has ended.
    fn next_part(&mut self, id: ExportId, stores: &mut Stores) -> Option<ExportPart> {
        let urgency = |store: &Store| {
            let backlog = &store.exports.iter().find(|export| export.output.id == id)?.output;
            Some((backlog.has_overflowed, backlog.bytes()))
        };
        let store = stores.iter_mut().max_by_key(|store| urgency(store))?;
        let mut part = self.next_part_of(id, store)?;
        if let ExportPart::Keys { remaining: remaining @ Remaining::Nothing, .. } = &mut part {
            store.end_export(id);
            if stores.iter().any(|store| urgency(store).is_some()) {
                *remaining = Remaining::Keys;
            }
        }
        Some(part)
    }

    fn next_part_of(&mut self, id: ExportId, store: &mut Store) -> Option<ExportPart> {
        let export = store.exports.iter_mut().find(|export| export.output.id == id)?;
        if export.output.has_overflowed {
            return Some(ExportPart::Overflowed);
        }
        if let Some((_, writer)) = self.writers.iter_mut().find(|(owner, _)| *owner == id) {
            let (bytes, is_complete) = writer.step();
            let chunks = vec![Chunk { database: writer.database(), bytes }];
            if is_complete {
                self.end_large_key(id, store);
            }
            let remaining = if is_complete { Remaining::Keys } else { Remaining::RestOfKey };
            return Some(ExportPart::Keys { chunks, remaining });
        }
        if export.output.bytes() < PART_BYTES && export.output.large.is_empty() {
            export.output.is_scanning = true;
            export.scan_some(&store.databases, STEP_ENTRIES, STEP_BYTES);
            export.output.is_scanning = false;
        }
        let chunks = export.output.take(PART_BYTES);
        // The parts of a large key must not be interleaved with other keys, so the backlog is sent before a large key begins.
        let remaining = if export.output.bytes() > 0 || export.output.has_overflowed {
            Remaining::Keys
        } else if let Some(key) = export.output.take_large() {
            self.writers.push((id, LargeKeyWriter::new(key, id.encodings())));
            Remaining::RestOfKey
        } else if export.has_scanned_all() {
            Remaining::Nothing
        } else {
            Remaining::Keys
        };
        Some(ExportPart::Keys { chunks, remaining })
    }

    fn end_large_key(&mut self, id: ExportId, store: &mut Store) {
        let ended = self.writers.extract_if(.., |(owner, _)| *owner == id);
        ended
            .filter_map(|(_, writer)| writer.into_key().into_object())
            .for_each(|object| store.discard(object));
    }
}

/// Returns the limits for one of `stores` stores.
fn backlog_limits(id: ExportId, limits: &Limits, stores: usize) -> BacklogLimits {
    if id.is_dump() {
        let total = match limits.memory_max {
            0 => DUMP_BACKLOG,
            limit => limit as usize / DUMP_BACKLOG_DIVISOR,
        };
        let soft = (total / stores).max(DUMP_BACKLOG_MIN);
        // Scripts, a leader and a primary can go on changing keys while the clients wait.
        return BacklogLimits { soft, hard: soft + DUMP_BACKLOG, total: None };
    }
    let hard = match limits.output.replica.hard {
        0 => usize::MAX,
        limit => (limit as usize).max(BACKLOG_LIMIT_MIN * stores),
    };
    BacklogLimits { soft: usize::MAX, hard, total: Some(Arc::default()) }
}
