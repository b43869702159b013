//! This core's part of a snapshot: it copies its stores in small steps, and sends the chunks to the sequencer. To limit the chunks in
//! flight, the core spends one credit for each chunk, and pauses until the sequencer grants more credit.

use crate::execution::dataset::Dataset;
use crate::execution::outbox::{Outbox, Shipment};
use crate::execution::transaction::SnapshotStart;
use crate::log::SEQUENCER;
use crate::log::sequencer::LogInput;
use crate::message::DhtContext;
use crate::stats::core_stats::CoreStats;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::effect::{Effect, users, write_library};
use dht_data::keyspace::snapshot::{Effects, Snapshot};
use dht_data::keyspace::store::{Store, StoreId};
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::archive;
use machine::{CoreId, LogPosition, StorageEvent};

/// One step copies at most this many entries and `STEP_BYTES` bytes. A step takes some tens of microseconds, so that requests behind it
/// hardly wait.
pub(super) const STEP_ENTRIES: usize = 128;
pub(super) const STEP_BYTES: usize = 32 * 1024;
/// The pause between steps, which leaves clients nearly all of the core's time and copies some 500,000 keys per second.
const STEP_INTERVAL: Duration = Duration::from_micros(250);
/// The initial credit: a core may send this many chunks before the sequencer has granted any more.
const CREDIT: i64 = 4;

#[derive(Debug, Default)]
pub(super) struct SnapshotCopy {
    current: Option<SnapshotStart>,
    /// The number of the last snapshot that has ended. The end may be reported while the store is still lent to the transaction that
    /// began the snapshot.
    ended: u64,
    /// The number of chunks that this core may still send. It can become negative: a write forces its key to be copied first, and the
    /// resulting chunks are sent even without credit.
    credit: i64,
    has_timer: bool,
    /// The stores take turns after each chunk, so that every stretch of the snapshot has work for all cores of a recovery.
    next_store: StoreId,
    /// The journal's change counter at the start of the latest snapshot, and at the start of the last committed snapshot.
    changes_at_start: u64,
    changes_saved: u64,
    /// Whether a snapshot has been committed for this core's own log. The runtime gives every core a log, but only the sequencer on core 0
    /// writes records, so the other logs are empty.
    has_own_snapshot: bool,
    keys: u64,
    keys_ahead: u64,
    memory_peak: u64,
}

impl SnapshotCopy {
    pub(super) fn begin(&mut self, start: SnapshotStart, changes: u64) {
        self.continue_with(Some(start));
        self.mark_start(changes);
    }

    fn mark_start(&mut self, changes: u64) {
        self.changes_at_start = changes;
        (self.keys, self.keys_ahead, self.memory_peak) = (0, 0, 0);
    }

    pub(super) fn current(&self) -> Option<SnapshotStart> {
        self.current
    }

    /// Takes over the copying of the stores that have moved to this core.
    pub(super) fn continue_with(&mut self, start: Option<SnapshotStart>) {
        self.current = start;
        self.credit = CREDIT;
    }

    pub(super) fn report(&self, changes: u64, stats: &mut CoreStats) {
        stats.unsaved = changes - self.changes_saved;
        stats.snapshot_keys = self.keys;
        stats.snapshot_keys_ahead = self.keys_ahead;
        stats.snapshot_memory = self.memory_peak;
    }

    /// Begins the copy in `stores`. `changes` is the journal's change counter.
    pub(super) fn begin_on(&mut self, stores: &mut Stores, start: SnapshotStart, changes: u64) {
        stores.iter_mut().for_each(begin_copy);
        self.begin(start, changes);
    }

    /// At the end of a turn, sends the copied data, and sets the timer for the next step.
    #[inline]
    pub(super) fn end_turn(&mut self, stores: &mut Stores, outbox: &mut Outbox, cx: &mut impl DhtContext) {
        let Some(start) = self.current.filter(|_| !stores.is_empty()) else { return };
        let mut memory = 0;
        for store in stores.iter_mut() {
            let is_copying_import = store.is_copying_import();
            let Some(snapshot) = store.snapshot.as_mut().filter(|_| start.number > self.ended) else {
                store.end_snapshot();
                continue;
            };
            snapshot.catch_up();
            self.keys += core::mem::take(&mut snapshot.output.keys);
            self.keys_ahead += core::mem::take(&mut snapshot.keys_ahead);
            memory += snapshot.memory() as u64;
            let is_last = snapshot.is_complete() && !is_copying_import;
            if is_last || snapshot.output.effects.len() >= STEP_BYTES {
                let effects = core::mem::take(&mut snapshot.output.effects);
                outbox.ship(
                    SEQUENCER,
                    Shipment::Log(LogInput::SnapshotChunk { number: start.number, effects, is_last }),
                );
                // The sequencer returns no credit for the last chunk of a store.
                self.credit -= i64::from(!is_last);
                self.next_store = StoreId(store.id.0 + 1);
            }
            if is_last {
                store.end_snapshot();
            }
        }
        self.memory_peak = self.memory_peak.max(memory);
        if stores.iter().all(|store| store.snapshot.is_none()) {
            self.current = None;
        } else if self.credit > 0 && !core::mem::replace(&mut self.has_timer, true) {
            cx.set_timer(
                Timer::SnapshotStep.id(),
                if start.is_urgent { Duration::ZERO } else { STEP_INTERVAL },
            );
        }
    }

    pub(super) fn on_timer(&mut self, stores: &mut Stores) {
        self.has_timer = false;
        let find_from = |first| stores.iter().position(|store| store.id >= first && store.snapshot.is_some());
        let Some(index) = find_from(self.next_store).or_else(|| find_from(StoreId(0))) else { return };
        let store = &mut stores[index];
        if store.is_copying_import() {
            store.copy_import(STEP_ENTRIES, STEP_BYTES);
        } else if let Some(snapshot) = &mut store.snapshot
            && let Some(written) = snapshot.copy_some(&store.databases, STEP_ENTRIES, STEP_BYTES)
        {
            store.discard(written);
        }
    }

    /// A core without stores takes no part in a snapshot, but the snapshot includes the changes that the core has made earlier.
    pub(super) fn on_began(&mut self, data: &Dataset) {
        if !data.is_holder() {
            self.mark_start(data.journal.changes);
        }
    }

    pub(super) fn on_credit(&mut self, number: u64) {
        self.credit += i64::from(self.current.is_some_and(|start| start.number == number));
    }

    pub(super) fn on_ended(
        &mut self,
        number: u64,
        is_committed: bool,
        core: CoreId,
        cx: &mut impl DhtContext,
    ) {
        self.ended = number;
        if !is_committed {
            return;
        }
        self.changes_saved = self.changes_at_start;
        // Old logs may have been written with another number of cores, or in an older format. The runtime removes them only after every
        // core's log has a snapshot, so each core commits one empty snapshot.
        if core != SEQUENCER && !core::mem::replace(&mut self.has_own_snapshot, true) {
            cx.commit_snapshot(LogPosition::default());
        }
    }

    /// Handles an event of the empty log of a core other than core 0.
    pub(super) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl DhtContext) {
        if event == StorageEvent::SnapshotAborted {
            cx.abort_snapshot();
            self.has_own_snapshot = false;
        }
    }
}

fn begin_copy(store: &mut Store) {
    let mut output = Effects::default();
    store.end_snapshot();
    store.begin_ownership_copy(&mut output.effects);
    store.pending_jobs.write(|_| true, &mut output.effects);
    // All stores have the same users, libraries and scripts, so only the first one copies them.
    if store.id == StoreId(0) {
        if let Some(changes) = store.users.snapshot() {
            Effect::ChangeUsers(&users::encode(&changes)).write(&mut output.effects);
        }
        store.upstream.write(&mut output.effects);
        if let Some(settings) = store.settings.as_deref() {
            Effect::Settings(&archive::encode(settings)).write(&mut output.effects);
        }
        if store.programs.version != Default::default() {
            Effect::DefinitionsVersion(store.programs.version).write(&mut output.effects);
        }
        store.programs.libraries.iter().for_each(|library| write_library(library, &mut output.effects));
        store
            .programs
            .replicated_scripts()
            .for_each(|script| Effect::AddScript(&script.body).write(&mut output.effects));
    }
    store.snapshot = Some(Box::new(Snapshot::new(output)));
}
