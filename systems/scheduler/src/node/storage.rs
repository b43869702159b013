//! A node's persistent state: its Raft records, and the snapshots that periodically replace them.
//!
//! A node with a full disk normally stops, and the other nodes continue without it. A single node must go on, because one of its jobs may
//! be the one that frees the disk. It therefore *defers* its records: it keeps them in memory, treats them as durable, and appends them
//! when there is space. Meanwhile it refuses all changes from clients, so a crash loses nothing that was acknowledged.
//!
//! If the disk stays full for long, the node drops the deferred records. Its log then has a *gap*, and nothing may be appended until a
//! snapshot has replaced the log.

use super::{ADVANCE, Node, RequestOutcome};
use crate::state_machine::{JobStore, SnapshotParts};
use consensus::SnapshotPosition;
use core::time::Duration;
use machine::{Context, Instant, LogPosition, StorageEvent};

/// The tag (first byte) of a record or snapshot part that belongs to the Raft group.
const RAFT: u8 = b'G';
/// The tag of a snapshot part that belongs to the job store. The first such part holds the index of the last applied
/// entry, and the remaining parts come from [`JobStore::snapshot_parts`].
const JOBS: u8 = b'L';

/// How long to wait when the snapshot's write buffer is full.
const SNAPSHOT_PAUSE: Duration = Duration::from_millis(5);

/// A snapshot for another node (an *offer*) is serialized in steps of about this many bytes, with other events handled in between.
const OFFER_STEP_BYTES: usize = 1 << 20;

/// A snapshot is also due when the log has grown by this many bytes, and by more than the size of the jobs.
const SNAPSHOT_AFTER_BYTES: u64 = 8 << 20;

/// The deferred records are dropped when they have this many bytes, or when there are `StorageConfig::snapshot_every` of them.
const DEFERRED_BYTES_MAX: usize = 16 << 20;

/// The pause after a snapshot that should close a gap did not fit on the disk.
const GAP_RETRY_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default, PartialEq, Eq)]
enum Gap {
    #[default]
    None,
    Open,
    /// The snapshot in progress covers all dropped records.
    Closing,
}

#[derive(Debug, Default)]
struct Deferred {
    gap: Gap,
    /// When a snapshot may try to close the gap. It is `None` until the disk has space.
    close_at: Option<Instant>,
    records: Vec<Vec<u8>>,
    bytes: usize,
    /// Whether the Raft group still waits for some record to become durable.
    is_unconfirmed: bool,
}

impl Deferred {
    fn drop_records(&mut self, gap: Gap) {
        self.records.clear();
        self.bytes = 0;
        self.gap = gap;
    }
}

#[derive(Debug, Default)]
enum SnapshotStage {
    #[default]
    None,
    /// The snapshot is being written. The fields are the jobs that remain to be written, the Raft record to write after
    /// them, and the log position that the snapshot covers.
    Writing(SnapshotParts, Vec<u8>, LogPosition),
    /// The snapshot is complete but not durable yet.
    Written,
}

#[derive(Debug, Default)]
pub(super) struct Storage {
    /// Whether any data was recovered at startup.
    pub(super) has_recovered: bool,
    recovered_jobs: Vec<Vec<u8>>,
    /// Why the recovered data cannot be read.
    unreadable: Option<String>,
    log_end: LogPosition,
    /// The size of the records that the latest snapshot does not cover.
    logged_bytes: u64,
    deferred: Option<Deferred>,
    /// The end of the formerly deferred records, until they are durable.
    catching_up_to: Option<LogPosition>,
    /// The index of the last entry in the latest snapshot.
    pub(super) snapshot_index: u64,
    snapshot: SnapshotStage,
    /// Whether a node is so far behind that it needs a snapshot from this node.
    pub(super) is_offer_wanted: bool,
    /// The snapshot that is being serialized for such a node. The fields are its log position, the parts that remain to be serialized, and
    /// the bytes produced so far.
    offer: Option<(SnapshotPosition, SnapshotParts, Vec<u8>)>,
    /// The disk is full, so this node cannot commit anything until there is space.
    pub(super) is_full: bool,
    /// This node has failed permanently and cannot commit anything.
    pub(super) has_failed: bool,
}

impl Storage {
    /// Appends a record of the Raft group to the log.
    pub(super) fn append(&mut self, record: &[u8], cx: &mut impl Context) -> LogPosition {
        if let Some(deferred) = &mut self.deferred {
            deferred.records.push(record.to_vec());
            deferred.bytes += record.len();
            deferred.is_unconfirmed = true;
        } else {
            self.log_end = cx.append_record(&tagged(RAFT, record));
            self.logged_bytes += record.len() as u64;
        }
        self.log_end
    }

    /// Appends the deferred records and stops deferring, if the gap is in this state.
    fn catch_up_if(&mut self, gap: &Gap, cx: &mut impl Context) {
        let Some(deferred) = self.deferred.take_if(|deferred| deferred.gap == *gap) else { return };
        for record in deferred.records {
            self.append(&record, cx);
        }
        self.catching_up_to = Some(self.log_end);
    }

    /// Whether a crash would lose entries that have been applied.
    pub(super) fn has_unlogged(&self) -> bool {
        self.is_deferring() || self.catching_up_to.is_some()
    }

    pub(super) fn is_deferring(&self) -> bool {
        self.deferred.is_some()
    }
}

impl Node {
    /// Replays a record or snapshot part during recovery.
    pub(crate) fn on_recover(&mut self, bytes: &[u8]) {
        self.storage.has_recovered = true;
        let result = match bytes.split_first() {
            Some((&RAFT, record)) => {
                self.storage.logged_bytes += record.len() as u64;
                self.raft.on_replay(record).map_err(|why| why.to_string())
            }
            Some((&JOBS, part)) => {
                self.storage.recovered_jobs.push(part.to_vec());
                Ok(())
            }
            _ => Err("the stored data was not written by a scheduler".to_owned()),
        };
        if let Err(why) = result {
            self.storage.unreadable.get_or_insert(why);
        }
    }

    /// Restores all jobs from the snapshot, if there was one.
    pub(super) fn restore_jobs(&mut self) {
        if let Some((head, parts)) = core::mem::take(&mut self.storage.recovered_jobs).split_first() {
            let applied = head.as_slice().try_into().map(u64::from_le_bytes).unwrap_or_default();
            match JobStore::from_snapshot_parts(applied, parts.iter().map(Vec::as_slice)) {
                Ok(store) => self.store = store,
                Err(why) => self.storage.unreadable = Some(why.to_string()),
            }
        }
        if let Some(why) = &self.storage.unreadable {
            (self.config.process.fail)(why);
        }
    }

    /// Starts a snapshot when one is due, and writes as much as the buffer can take. Writing more would make the
    /// runtime stop reading from all sockets.
    pub(super) fn continue_snapshot(&mut self, cx: &mut impl Context) {
        let applied = self.raft.applied();
        let storage = &mut self.storage;
        let bytes_max =
            SNAPSHOT_AFTER_BYTES.max((self.store.bytes() + self.store.definitions().bytes()) as u64);
        let mut is_due = applied >= storage.snapshot_index + self.config.storage.snapshot_every
            || (applied > storage.snapshot_index
                && (storage.logged_bytes >= bytes_max || cx.is_snapshot_needed()));
        if let Some(deferred) = &mut storage.deferred {
            if deferred.bytes >= DEFERRED_BYTES_MAX
                || deferred.records.len() as u64 >= self.config.storage.snapshot_every
            {
                deferred.drop_records(Gap::Open);
                // This call frees the Raft group's copies of the entries.
                drop(self.raft.keep());
            }
            is_due = deferred.gap == Gap::Open && deferred.close_at.is_some_and(|at| at <= cx.now());
        }
        // The end of the log is known only after the first append.
        if is_due
            && storage.log_end > LogPosition::default()
            && matches!(storage.snapshot, SnapshotStage::None)
            && !storage.has_failed
            && !storage.is_full
        {
            if let Some(deferred) = &mut storage.deferred {
                deferred.drop_records(Gap::Closing);
            }
            cx.write_snapshot(&tagged(JOBS, &applied.to_le_bytes()));
            let (jobs, group) = (self.store.snapshot_parts(), self.raft.keep());
            storage.snapshot = SnapshotStage::Writing(jobs, group, storage.log_end);
            storage.snapshot_index = applied;
            storage.logged_bytes = 0;
        }
        let SnapshotStage::Writing(jobs, group, upto) = &mut storage.snapshot else { return };
        while cx.snapshot_bytes_free() > 0 {
            let Some(part) = jobs.next() else {
                cx.write_snapshot(&tagged(RAFT, group));
                cx.commit_snapshot(*upto);
                storage.snapshot = SnapshotStage::Written;
                return;
            };
            cx.write_snapshot(&tagged(JOBS, &part));
        }
        cx.set_timer(ADVANCE, SNAPSHOT_PAUSE);
    }

    /// Serializes some more of the snapshot that another node needs. The work is split up because the results of a job array can be large.
    /// Serializing them all at once would delay the leader's heartbeats for long enough to cause an election.
    pub(super) fn continue_offer(&mut self, cx: &mut impl Context) {
        let storage = &mut self.storage;
        if core::mem::take(&mut storage.is_offer_wanted) && storage.offer.is_none() {
            storage.offer = Some((self.raft.snapshot_position(), self.store.snapshot_parts(), Vec::new()));
        }
        let is_leader = self.raft.leader() == Some(self.me.node);
        let Some((position, mut parts, mut bytes)) = storage.offer.take().filter(|_| is_leader) else {
            return;
        };
        if parts.append_to(&mut bytes, OFFER_STEP_BYTES) {
            self.raft.offer_snapshot_at(position, bytes);
        } else {
            storage.offer = Some((position, parts, bytes));
            cx.set_timer(ADVANCE, SNAPSHOT_PAUSE);
        }
    }

    pub(crate) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context) {
        match event {
            StorageEvent::LogDurable(upto) => {
                self.storage.is_full = false;
                self.storage.catch_up_if(&Gap::None, cx);
                if let Some(deferred) = &mut self.storage.deferred {
                    deferred.close_at = (upto >= self.storage.log_end).then_some(cx.now());
                }
                self.storage.catching_up_to.take_if(|end| *end <= upto);
                self.raft.on_logged(cx.now(), upto);
            }
            StorageEvent::SnapshotCommitted(_) => {
                self.storage.snapshot = SnapshotStage::None;
                self.storage.catch_up_if(&Gap::Closing, cx);
            }
            StorageEvent::SnapshotAborted => {
                cx.abort_snapshot();
                if let Some(deferred) = self.storage.deferred.as_mut().filter(|it| it.gap == Gap::Closing) {
                    deferred.gap = Gap::Open;
                    deferred.close_at = Some(cx.now() + GAP_RETRY_AFTER);
                }
                self.storage.snapshot = SnapshotStage::None;
            }
            StorageEvent::DiskFull if self.members.len() == 1 => self.begin_deferring(),
            StorageEvent::DiskFull => {
                if !self.storage.is_full {
                    self.storage.is_full = true;
                    self.warn("The disk is full: this node accepts no changes until there is space");
                }
            }
            StorageEvent::DiskFailed => self.on_disk_failed(cx),
        }
    }

    fn begin_deferring(&mut self) {
        if self.storage.is_deferring() {
            return;
        }
        self.storage.deferred = Some(Deferred { is_unconfirmed: true, ..Deferred::default() });
        self.warn(
            "The disk is full: this node accepts no changes until there is space, but still runs its jobs",
        );
        for request in self.proposals.take_requests() {
            let why =
                format!("the disk of {} is full, so the change may or may not take effect", self.me.name);
            self.outcomes.push((request, RequestOutcome::Unavailable(why)));
        }
    }

    /// Reports deferred records as durable. Returns whether there were any.
    pub(super) fn confirm_deferred(&mut self, now: Instant) -> bool {
        let has_any = self
            .storage
            .deferred
            .as_mut()
            .is_some_and(|deferred| core::mem::take(&mut deferred.is_unconfirmed));
        if has_any {
            self.raft.on_logged(now, self.storage.log_end);
        }
        has_any
    }

    /// Handles a failed disk. The node stops sending heartbeats, so the leader will reassign its jobs. To keep those jobs from running
    /// twice at the same time, the node kills their programs.
    pub(super) fn on_disk_failed(&mut self, cx: &mut impl Context) {
        self.halt(cx);
        self.warn("The disk failed: this node stops");
    }

    /// Ends all activity of this node for good.
    pub(super) fn halt(&mut self, cx: &mut impl Context) {
        self.storage.has_failed = true;
        self.storage.snapshot = SnapshotStage::None;
        self.leader = None;
        if let Some(worker) = &mut self.worker {
            worker.crash(self.boot_id, &self.config, cx);
        }
    }
}

fn tagged(tag: u8, bytes: &[u8]) -> Vec<u8> {
    [&[tag][..], bytes].concat()
}
