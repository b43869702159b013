//! This core's part of a snapshot: it copies its stores in small steps, and sends the chunks to the sequencer. To limit the chunks in
//! flight, the core spends one credit for each chunk, and pauses until the sequencer grants more credit.

use super::Engine;
use super::role::Role;
use crate::execution::outbox::Shipment;
use crate::execution::transaction::{Purpose, SnapshotStart, Transaction};
use crate::log::SEQUENCER;
use crate::log::sequencer::LogInput;
use crate::message::DhtContext;
use crate::stats::core_stats::CoreStats;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::effect::{Effect, users, write_library};
use dht_data::keyspace::snapshot::{Effects, Snapshot};
use dht_data::keyspace::store::Store;
use dht_data::keyspace::store::StoreId;
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::archive;
use machine::{LogPosition, StorageEvent};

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

impl Engine {
    pub(crate) fn begin_snapshot(&mut self, number: u64, is_urgent: bool) {
        if self.role.replica_mut().is_none_or(|replica| replica.begin_snapshot(number, is_urgent)) {
            self.submit(Transaction::for_stores(
                Purpose::BeginSnapshot(SnapshotStart { number, is_urgent }),
                &self.cluster,
            ));
        }
    }

    /// On a follower, begins the copy in this core's stores. All cores do this at the same position in the log.
    pub(super) fn begin_follower_snapshot(&mut self, start: SnapshotStart, cx: &mut impl DhtContext) {
        self.stores.iter_mut().for_each(begin_copy);
        self.snapshot.begin(start, self.journal.changes);
        cx.set_timer(Timer::SnapshotStep.id(), Duration::ZERO);
    }

    /// Begins the copy in the stores of all cores, and marks this moment in the log.
    pub(super) fn begin_snapshot_on(&mut self, stores: &mut Stores, start: SnapshotStart) {
        stores.iter_mut().for_each(begin_copy);
        self.send_effects();
        self.outbox.ship(SEQUENCER, Shipment::Log(LogInput::SnapshotPoint(start.number)));
        self.snapshot.begin(start, self.journal.changes);
    }

    /// At the end of a turn, sends the copied data, and sets the timer for the next step.
    #[inline]
    pub(super) fn schedule_snapshot_step(&mut self, cx: &mut impl DhtContext) {
        let Some(start) = self.snapshot.current.filter(|_| !self.stores.is_empty()) else { return };
        let copy = &mut self.snapshot;
        let mut memory = 0;
        for store in self.stores.iter_mut() {
            let is_copying_import = store.is_copying_import();
            let Some(snapshot) = store.snapshot.as_mut().filter(|_| start.number > copy.ended) else {
                store.end_snapshot();
                continue;
            };
            copy.keys += core::mem::take(&mut snapshot.output.keys);
            copy.keys_ahead += core::mem::take(&mut snapshot.keys_ahead);
            memory += snapshot.memory() as u64;
            let is_last = snapshot.is_complete() && !is_copying_import;
            if is_last || snapshot.output.effects.len() >= STEP_BYTES {
                let effects = core::mem::take(&mut snapshot.output.effects);
                self.outbox.ship(
                    SEQUENCER,
                    Shipment::Log(LogInput::SnapshotChunk { number: start.number, effects, is_last }),
                );
                // The sequencer returns no credit for the last chunk of a store.
                copy.credit -= i64::from(!is_last);
            }
            if is_last {
                store.end_snapshot();
            }
        }
        copy.memory_peak = copy.memory_peak.max(memory);
        if self.stores.iter().all(|store| store.snapshot.is_none()) {
            copy.current = None;
        } else if copy.credit > 0 && !core::mem::replace(&mut copy.has_timer, true) {
            cx.set_timer(
                Timer::SnapshotStep.id(),
                if start.is_urgent { Duration::ZERO } else { STEP_INTERVAL },
            );
        }
    }

    pub(crate) fn on_snapshot_timer(&mut self) {
        self.snapshot.has_timer = false;
        let Some(store) = self.stores.find_mut(|store| store.snapshot.is_some()) else { return };
        if store.is_copying_import() {
            store.copy_import(STEP_ENTRIES, STEP_BYTES);
        } else if let Some(snapshot) = &mut store.snapshot
            && let Some(written) = snapshot.copy_some(&store.databases, STEP_ENTRIES, STEP_BYTES)
        {
            store.discard(written);
        }
    }

    pub(crate) fn on_snapshot_credit_timer(&mut self, cx: &mut impl DhtContext) {
        match &mut self.role {
            Role::Replica { replica, .. } => replica.on_credit_timer(cx),
            role => role.sequencer().on_credit_timer(cx),
        }
    }

    /// A core without stores takes no part in a snapshot, but the snapshot includes the changes that the core has made earlier.
    pub(crate) fn on_snapshot_began(&mut self) {
        if !self.cluster.arrangement().is_holder(self.shard.core) {
            self.snapshot.mark_start(self.journal.changes);
        }
    }

    pub(crate) fn on_snapshot_credit(&mut self, number: u64) {
        self.snapshot.credit += i64::from(self.snapshot.current.is_some_and(|start| start.number == number));
    }

    pub(crate) fn on_snapshot_ended(&mut self, number: u64, is_committed: bool, cx: &mut impl DhtContext) {
        self.snapshot.ended = number;
        if !is_committed {
            return;
        }
        self.snapshot.changes_saved = self.snapshot.changes_at_start;
        // Old logs may have been written with another number of cores, or in an older format. The runtime removes them only after every
        // core's log has a snapshot, so each core commits one empty snapshot.
        if self.shard.core != SEQUENCER && !core::mem::replace(&mut self.snapshot.has_own_snapshot, true) {
            cx.commit_snapshot(LogPosition::default());
        }
    }

    pub(crate) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl DhtContext) {
        match &mut self.role {
            Role::Replica { replica, .. } => replica.on_storage(event, cx),
            Role::Sequencer(sequencer) => sequencer.on_storage(event, cx),
            Role::Worker | Role::ReplicatedWorker(_) if event == StorageEvent::SnapshotAborted => {
                cx.abort_snapshot();
                self.snapshot.has_own_snapshot = false;
            }
            Role::Worker | Role::ReplicatedWorker(_) => {}
        }
    }
}
