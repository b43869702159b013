//! The sequencer's side of snapshots. Only one snapshot is written at a time.
//!
//! A snapshot begins with a transaction on all stores, which makes every core start copying its data. The transaction also sends the
//! sequencer a marker that fixes the snapshot's point, which is the position in the log up to which the snapshot includes all writes. The
//! cores then send their data in chunks, which are written to one file. Each chunk uses up one unit of the core's credit, and the sequencer
//! grants new credit when the disk can accept more. When all chunks have arrived and the log is durable up to the point, the snapshot is
//! committed and replaces the log up to that point. If anything fails, the previous snapshot stays.

use crate::config::Config;
use crate::log::SEQUENCER;
use crate::log::record;
use crate::log::recovery::Summary;
use crate::message::{DhtContext, FromSequencer, Message, RequestOutcome, ToSequencer};
use crate::stats::core_stats::CoreStats;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::config::Durability;
use dht_data::protocol::errors::{Error, StorageError};
use machine::{CoreId, Instant, LogPosition, StorageEvent};

/// After a failure, no snapshot starts automatically for this long. A client can still request a snapshot.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);
/// After replication has interrupted a snapshot, no snapshot starts automatically for this long.
const INTERRUPTION_PAUSE: Duration = Duration::from_secs(1);
/// While the disk cannot accept more snapshot data, the sequencer checks again at this interval.
const DISK_INTERVAL: Duration = Duration::from_millis(1);

pub(crate) const LAST_SNAPSHOT_LOST: &str = "the last snapshot could not be written, or not within --drain-timeout: the changes since the previous snapshot are lost";

#[derive(Debug)]
pub(crate) struct Snapshots {
    current: Option<Current>,
    /// Whether another snapshot must start when the current one ends.
    is_scheduled: bool,
    last_number: u64,
    /// No snapshot starts automatically before this time, unless the disk is running out of space.
    not_before: Instant,
    /// Whether the latest snapshot has failed for lack of disk space.
    lacked_space: bool,
    /// The number of bytes logged since the last committed snapshot. `bytes` is the size of that snapshot.
    pub(crate) log_bytes: u64,
    bytes: u64,
    committed: u64,
    /// During shutdown, the number of cores that have drained, which means that their clients have no more requests.
    drained: u16,
    /// Whether a graceful shutdown must write a snapshot. That is necessary if the node has a data directory but does not log its writes.
    saves_at_stop: bool,
    warn: Option<fn(&str)>,
}

#[derive(Debug, Default)]
struct Current {
    began_at: Instant,
    /// The client that requested the snapshot, given as its core and an ID on that core. The reply is sent only after the snapshot's point
    /// is fixed, so the snapshot contains none of the client's later writes.
    requested_by: Option<(CoreId, u64)>,
    /// The process exits after this snapshot.
    is_last: bool,
    /// The snapshot's position in the log, and the value of `log_bytes` at that position. It is `None` until the point has arrived.
    point: Option<(LogPosition, u64)>,
    is_point_durable: bool,
    /// The snapshot includes writes that a majority of the cluster may not have yet.
    is_point_unconfirmed: bool,
    /// Whether the copy is paused because another node, to which this snapshot is being sent, cannot accept more data yet.
    is_throttled: bool,
    /// The number of stores whose last chunk has arrived. A node has one store for each core.
    complete_stores: u16,
    is_committing: bool,
    bytes: u64,
    /// The cores that have sent a chunk, and that get new credit once the disk can accept more.
    owed_credit: Vec<CoreId>,
    /// The bytes of those chunks.
    backlog: usize,
}

impl Snapshots {
    pub(crate) fn new(config: &Config, recovered: &Summary) -> Self {
        Self {
            current: None,
            is_scheduled: false,
            last_number: recovered.last_snapshot,
            not_before: Instant::ZERO,
            lacked_space: false,
            log_bytes: recovered.log_bytes,
            bytes: recovered.snapshot_bytes,
            committed: 0,
            drained: 0,
            saves_at_stop: config.has_data && config.durability == Durability::Memory,
            warn: config.hooks.warn,
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.drained > 0
    }

    /// Begins a snapshot if the log has grown by `after` bytes and by at least the size of the last snapshot, or sooner on a small disk.
    /// If `after` is 0, no snapshot starts automatically.
    #[inline]
    pub(crate) fn begin_if_due(&mut self, after: u64, cx: &mut impl DhtContext) {
        if after > 0 && (self.log_bytes >= after.max(self.bytes) || cx.is_snapshot_needed()) {
            self.begin_if_idle(cx);
        }
    }

    /// Begins a snapshot, unless one is in progress or has failed recently.
    pub(crate) fn begin_if_idle(&mut self, cx: &mut impl DhtContext) {
        let is_urgent = cx.is_snapshot_needed();
        // The runtime paces the attempts on a small disk, which could fill up during the pause.
        let may_retry = cx.now() >= self.not_before || (is_urgent && self.lacked_space);
        if self.current.is_none() && !self.is_stopping() && may_retry {
            self.begin(is_urgent, cx);
        }
    }

    /// Begins or schedules a snapshot if snapshots are the node's only storage, and returns its number. A shutdown has its own snapshot.
    pub(super) fn begin_without_log(&mut self, cx: &mut impl DhtContext) -> Option<u64> {
        let number =
            (self.saves_at_stop && self.drained < cx.shard().cores).then_some(self.last_number + 1)?;
        match self.current {
            Some(_) => self.is_scheduled = true,
            None => _ = self.begin(true, cx),
        }
        Some(number)
    }

    pub(crate) fn on_message(&mut self, from: CoreId, message: ToSequencer, cx: &mut impl DhtContext) {
        match message {
            ToSequencer::RequestSnapshot { waiter, is_urgent, is_scheduled } => {
                if self.current.is_none() {
                    self.begin(is_urgent, cx).requested_by = Some((from, waiter));
                } else {
                    self.is_scheduled |= is_scheduled;
                    let outcome = if is_scheduled { RequestOutcome::Scheduled } else { RequestOutcome::Busy };
                    cx.send_to_core(
                        from,
                        Message::FromSequencer(FromSequencer::SnapshotRequested { waiter, outcome }),
                    );
                }
            }
            ToSequencer::NoDataDirectory => {
                self.current = Some(Current { began_at: cx.now(), ..Current::default() });
                self.end(Some(StorageError::NoDataDirectory), cx);
            }
            ToSequencer::Drained { saves } => {
                self.drained += 1;
                self.saves_at_stop &= saves;
                if self.drained == cx.shard().cores {
                    self.stop(cx);
                }
            }
        }
    }

    /// Called when all cores have drained. If a final snapshot is needed, a snapshot in progress cannot serve as the final one, because it
    /// would miss the latest writes. If the snapshot in progress is already being committed, the final snapshot follows it. Otherwise the
    /// final snapshot replaces it.
    fn stop(&mut self, cx: &mut impl DhtContext) {
        match &self.current {
            _ if !self.saves_at_stop => cx.send_to_all_cores(Message::FromSequencer(FromSequencer::Stopped)),
            Some(current) if current.is_committing => self.is_scheduled = true,
            Some(_) | None => _ = self.begin(true, cx),
        }
    }

    fn begin(&mut self, is_urgent: bool, cx: &mut impl DhtContext) -> &mut Current {
        self.report_start(cx);
        let is_last = self.saves_at_stop && self.drained == cx.shard().cores;
        self.last_number += 1;
        self.is_scheduled = false;
        let begin =
            FromSequencer::BeginSnapshot { number: self.last_number, is_urgent: is_urgent || is_last };
        cx.send_to_core(SEQUENCER, Message::FromSequencer(begin));
        cx.send_to_all_cores(Message::FromSequencer(FromSequencer::SnapshotBegan));
        self.current.insert(Current { began_at: cx.now(), is_last, ..Current::default() })
    }

    fn report_start(&mut self, cx: &mut impl DhtContext) {
        if let Some((core, waiter)) = self.current.as_mut().and_then(|current| current.requested_by.take()) {
            let started = FromSequencer::SnapshotRequested { waiter, outcome: RequestOutcome::Started };
            cx.send_to_core(core, Message::FromSequencer(started));
        }
    }

    pub(crate) fn on_point(
        &mut self,
        number: u64,
        point: Result<LogPosition, StorageError>,
        cx: &mut impl DhtContext,
    ) {
        let Some(current) = self.current.as_mut().filter(|_| number == self.last_number) else { return };
        match point {
            Ok(position) => {
                current.point = Some((position, self.log_bytes));
                // If this snapshot replaces an unfinished one (see `stop`), discard the parts that were already written.
                cx.abort_snapshot();
                cx.write_snapshot(&record::snapshot_start(number));
                self.report_start(cx);
            }
            Err(error) => self.end(Some(error), cx),
        }
    }

    pub(crate) fn on_chunk(
        &mut self,
        from: CoreId,
        number: u64,
        effects: &[u8],
        is_last: bool,
        cx: &mut impl DhtContext,
    ) {
        let Some(current) = self.current.as_mut().filter(|_| number == self.last_number) else { return };
        if !effects.is_empty() {
            current.bytes += effects.len() as u64;
            record::write_pieces(&[effects], record::PIECE_MAX, |parts| cx.write_snapshot(&parts.concat()));
        }
        if is_last {
            current.complete_stores += 1;
            self.commit_if_ready(cx);
        } else {
            current.owed_credit.push(from);
            current.backlog += effects.len();
            self.grant_credit(cx);
        }
    }

    pub(crate) fn grant_credit(&mut self, cx: &mut impl DhtContext) {
        let Some(current) = self.current.as_mut().filter(|current| !current.is_throttled) else { return };
        if cx.snapshot_bytes_free() == 0 {
            return cx.set_timer(Timer::SnapshotCredit.id(), DISK_INTERVAL);
        }
        current.backlog = 0;
        for core in current.owed_credit.drain(..) {
            cx.send_to_core(core, Message::FromSequencer(FromSequencer::SnapshotCredit(self.last_number)));
        }
    }

    pub(crate) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl DhtContext) {
        let Some(current) = &mut self.current else { return };
        let Some((point, log_bytes_before)) = current.point else { return };
        match event {
            StorageEvent::LogDurable(position) => {
                current.is_point_durable |= point <= position;
                self.commit_if_ready(cx);
            }
            StorageEvent::SnapshotCommitted(position) if current.is_committing && position == point => {
                self.bytes = current.bytes;
                self.log_bytes -= log_bytes_before;
                self.committed += 1;
                self.not_before = Instant::ZERO;
                self.end(None, cx);
            }
            // The snapshot cannot be committed until the log is durable up to its point, which cannot happen while the disk is full.
            StorageEvent::DiskFull if !current.is_point_durable => {
                self.end(Some(StorageError::NoSpaceForSnapshot), cx)
            }
            StorageEvent::SnapshotAborted => self.end(Some(StorageError::NoSpaceForSnapshot), cx),
            StorageEvent::DiskFailed => self.end(Some(StorageError::DiskFailed), cx),
            StorageEvent::SnapshotCommitted(_) | StorageEvent::DiskFull => {}
        }
    }

    fn commit_if_ready(&mut self, cx: &mut impl DhtContext) {
        if let Some(current) = &mut self.current
            && let Some((point, _)) = current.point
            && current.is_point_durable
            && !current.is_point_unconfirmed
            && current.complete_stores == cx.shard().cores
            && !core::mem::replace(&mut current.is_committing, true)
        {
            cx.commit_snapshot(point);
        }
    }

    fn end(&mut self, error: Option<StorageError>, cx: &mut impl DhtContext) {
        self.report_start(cx);
        let Some(current) = self.current.take() else { return };
        let lacks_space = matches!(error, Some(StorageError::NoSpaceForSnapshot | StorageError::DiskFull));
        let is_repeated = core::mem::replace(&mut self.lacked_space, lacks_space) && lacks_space;
        if let Some(error) = error {
            // Until this snapshot's point is fixed, the runtime may be writing another snapshot, which this node is receiving from its
            // leader. That snapshot must not be aborted.
            if current.point.is_some() {
                cx.abort_snapshot();
            }
            let is_failure = error != StorageError::SnapshotInterrupted;
            self.not_before = cx.now() + if is_failure { FAILURE_PAUSE } else { INTERRUPTION_PAUSE };
            if let Some(warn) = self.warn.filter(|_| is_failure && !is_repeated) {
                warn(&format!("a snapshot failed: {}", Error::from(error).text()));
            }
        }
        let took_ms = cx.now().since(current.began_at).as_millis() as u64;
        cx.send_to_all_cores(Message::FromSequencer(FromSequencer::SnapshotEnded {
            number: self.last_number,
            error,
            took_ms,
        }));
        match (current.is_last, error) {
            (true, Some(_)) => cx.fail(LAST_SNAPSHOT_LOST),
            (true, None) => cx.send_to_all_cores(Message::FromSequencer(FromSequencer::Stopped)),
            (false, _) if self.is_scheduled => _ = self.begin(false, cx),
            (false, _) => {}
        }
    }

    /// The bytes of the chunks that have arrived while the disk was busy. Credit does not limit the chunks that writes force.
    pub(crate) fn backlog(&self) -> usize {
        self.current.as_ref().map_or(0, |current| current.backlog)
    }

    /// Returns the number of the snapshot in progress.
    pub(crate) fn current(&self) -> Option<u64> {
        self.current.as_ref().map(|_| self.last_number)
    }

    /// The size in bytes of the last snapshot, or of the snapshot in progress if that is larger.
    pub(crate) fn size(&self) -> u64 {
        self.current.as_ref().map_or(0, |current| current.bytes).max(self.bytes)
    }

    /// Whether the snapshot in progress is complete, and only has to become durable.
    pub(crate) fn is_committing(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.is_committing)
    }

    /// Cancels any scheduled snapshot. Also abandons the snapshot in progress, unless it is already being committed.
    pub(crate) fn interrupt(&mut self, cx: &mut impl DhtContext) {
        self.is_scheduled = false;
        if !self.is_committing() {
            self.end(Some(StorageError::SnapshotInterrupted), cx);
        }
    }

    /// Sets whether a majority of the cluster has all writes that the snapshot in progress includes. The snapshot is not committed until a
    /// majority has them.
    pub(crate) fn set_confirmed(&mut self, is_confirmed: bool, cx: &mut impl DhtContext) {
        self.current.iter_mut().for_each(|current| current.is_point_unconfirmed = !is_confirmed);
        self.commit_if_ready(cx);
    }

    /// Stops or resumes granting the cores credit to send more chunks.
    pub(crate) fn set_throttled(&mut self, is_throttled: bool, cx: &mut impl DhtContext) {
        if self
            .current
            .as_mut()
            .is_some_and(|current| core::mem::replace(&mut current.is_throttled, is_throttled))
        {
            self.grant_credit(cx);
        }
    }

    /// Records that a snapshot of `bytes` bytes from the leader has replaced the log.
    pub(crate) fn on_installed(&mut self, bytes: u64) {
        (self.log_bytes, self.bytes) = (0, bytes);
    }

    /// Allocates a local number for a snapshot that is received from the leader.
    pub(crate) fn take_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(crate) fn report(&self, stats: &mut CoreStats) {
        stats.log_bytes = self.log_bytes;
        stats.snapshots = self.committed;
        stats.snapshot_bytes = self.bytes;
    }
}
