//! The one writer of a node's log. It orders the batches of all cores, appends them in groups, and reports which are durable.
//!
//! The sequencer parses nothing, and passes the buffers of the cores to the runtime. It makes all cores stop reading requests while the disk is slow, and makes them refuse
//! writes while the disk is full. This bounds the amount of effects that wait here.

use crate::config::Config;
use crate::config::dumps::LogMark;
use crate::log::record::{PIECE_MAX, write_pieces};
use crate::log::recovery::Summary;
use crate::log::snapshots::Snapshots;
use crate::log::unwritten::Unwritten;
use crate::message::{DhtContext, FromSequencer, LogState, Message, ToSequencer};
use crate::stats::core_stats::{CoreStats, LOG_GROUPS};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::config::{Durability, Limits};
use dht_data::keyspace::effect::buffers::EffectBuffers;
use dht_data::protocol::errors::StorageError;
use machine::{CoreId, Instant, LogPosition, RuntimeRequests, StorageEvent};
use std::collections::VecDeque;

/// How long effects may wait to be appended if they are synced after their replies. They become durable once the disk has written
/// them.
const BATCH_TIME: Duration = Duration::from_millis(5);
/// Once this many bytes of effects have accumulated, they are appended without waiting for `BATCH_TIME`.
const BATCH_BYTES: usize = 1024 * 1024;
/// Writes wait while an acknowledged write has been unsynced for this long, which bounds the loss in a power cut. Redis has the same limit.
const LAG_MAX: Duration = Duration::from_secs(2);
/// The log becomes congested when this many bytes are not yet durable. It stays congested until the backlog is below half of this.
pub(crate) const CONGESTED_BYTES: usize = 16 * 1024 * 1024;
/// With a memory limit, `1 / BACKLOG_SHARE` of that limit is enough, because several buffers grow to the size of the backlog.
const BACKLOG_SHARE: u64 = 64;
/// Two batches fit into the smallest backlog, so that the cores can fill one while the disk writes the other.
const BACKLOG_MIN: usize = 2 * BATCH_BYTES;

/// The inputs of the sequencer that must be processed in the order in which they were sent.
#[derive(Debug)]
pub(crate) enum LogInput {
    /// The effects that the sending core has produced in one turn. `changes` is the number of changes in the batch.
    Batch {
        number: u64,
        effects: EffectBuffers,
        changes: u64,
        /// Whether the sender must be notified when this batch is durable, even under `Durability::Batch` and `Write`.
        is_awaited: bool,
        /// The Raft term in which the sender has executed the commands, or 0 if it was not serving as a leader.
        term: u64,
    },
    /// The snapshot with this number includes the effects of all earlier batches, and of no later batch.
    SnapshotPoint(u64),
    SnapshotChunk {
        number: u64,
        effects: Vec<u8>,
        is_last: bool,
    },
}

/// The event after which a state survives a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// The log is durable up to this position.
    Log(LogPosition),
    /// The snapshot with this number is committed.
    Snapshot(u64),
}

#[derive(Debug)]
pub(crate) struct Sequencer {
    durability: Durability,
    record: EffectBuffers,
    /// Describes the contents of `record`.
    pending: Group,
    /// The records that are not durable yet, each with the position after it.
    appended: VecDeque<(LogPosition, Group)>,
    /// The total size in bytes of the records in `appended`.
    appended_bytes: usize,
    /// The bytes of records and snapshot chunks at which the log becomes congested.
    backlog_max: usize,
    /// The position after the last record.
    end: LogPosition,
    /// Present with `write` durability, in which case `durability` is `Batch`.
    unwritten: Option<Unwritten>,
    /// The time for which `Timer::Log` is set.
    timer: Option<Instant>,
    state: LogState,
    snapshots: Snapshots,
    /// The end of the appended records.
    mark: LogMark,
    records: u64,
    /// A histogram of the number of changes that became durable together, with logarithmic buckets.
    groups: [u64; LOG_GROUPS],
}

#[derive(Debug, Default)]
struct Group {
    /// For each waiting core, the number of the last batch in this group that the core waits for.
    batches: Vec<(CoreId, u64)>,
    changes: u64,
    bytes: usize,
    appended_at: Instant,
}

impl Sequencer {
    pub(crate) fn new(config: &Config, recovered: &Summary) -> Self {
        Self {
            durability: config.durability,
            record: EffectBuffers::default(),
            pending: Group::default(),
            appended: VecDeque::new(),
            appended_bytes: 0,
            backlog_max: backlog_max(&config.settings.limits),
            end: LogPosition::default(),
            unwritten: None,
            timer: None,
            state: LogState::Open,
            snapshots: Snapshots::new(config, recovered),
            mark: recovered.end.mark,
            records: 0,
            groups: [0; LOG_GROUPS],
        }
    }

    /// Begins `write` durability, unless it is in effect.
    pub(crate) fn acknowledge_writes(&mut self, cx: &mut impl DhtContext) {
        if self.unwritten.is_none() {
            self.unwritten = Some(Unwritten::default());
            cx.send_to_all_cores(Message::FromSequencer(FromSequencer::HoldReplies));
        }
    }

    pub(crate) fn on_input(&mut self, from: CoreId, input: LogInput, cx: &mut impl DhtContext) {
        match input {
            LogInput::Batch { .. } if self.state == LogState::Refusing(StorageError::DiskFailed) => {}
            LogInput::Batch { number, effects, changes, is_awaited, .. } => {
                self.record.append(effects);
                self.pending.changes += changes;
                if let Some(unwritten) = &mut self.unwritten {
                    unwritten.add(from, number);
                }
                if is_awaited || self.durability == Durability::Sync {
                    self.pending.batches.retain(|(core, _)| *core != from);
                    self.pending.batches.push((from, number));
                }
            }
            LogInput::SnapshotPoint(number) => {
                let point = match self.state {
                    LogState::Refusing(error) => Err(error),
                    LogState::Open | LogState::Behind | LogState::Congested => Ok(self.append_and_sync(cx)),
                };
                self.mark = LogMark { snapshot: number, bytes: 0 };
                self.snapshots.on_point(number, point, cx);
            }
            LogInput::SnapshotChunk { number, effects, is_last } => {
                self.snapshots.on_chunk(from, number, &effects, is_last, cx);
            }
        }
    }

    pub(crate) fn on_message(&mut self, from: CoreId, message: ToSequencer, cx: &mut impl DhtContext) {
        self.snapshots.on_message(from, message, cx);
    }

    /// Appends the effects of this turn, or holds them back so that they can be appended together with later effects.
    #[inline]
    pub(crate) fn on_turn_end(&mut self, limits: &Limits, cx: &mut impl DhtContext) {
        self.backlog_max = backlog_max(limits);
        self.check_congestion(cx);
        self.snapshots.begin_if_due(limits.snapshot_after, cx);
        if matches!(self.state, LogState::Refusing(_)) {
            return;
        }
        let is_awaited = !self.pending.batches.is_empty();
        if is_awaited || !self.record.is_empty() {
            self.submit_pending(cx);
        }
        if let Some(unwritten) = &mut self.unwritten {
            unwritten.write(self.end, cx);
            if is_awaited {
                cx.runtime_requests().sync_log();
            }
        }
        if let Some(at) = self.behind_at().filter(|_| self.state == LogState::Open) {
            self.wake_by(at, cx);
        }
    }

    fn submit_pending(&mut self, cx: &mut impl DhtContext) {
        if self.record.is_empty() {
            // These batches have no effects; their cores sent them only to wait for earlier writes. The batches count as durable once all
            // earlier records are durable.
            let batches = core::mem::take(&mut self.pending.batches);
            match self.appended.back_mut() {
                Some((_, group)) => group.batches.extend(batches),
                None => acknowledge(batches, cx),
            }
        } else if !self.pending.batches.is_empty()
            || self.unwritten.is_some()
            || self.record.len() >= BATCH_BYTES
            || self.snapshots.is_stopping()
        {
            self.append(cx);
        } else {
            self.wake_by(cx.now() + BATCH_TIME, cx);
        }
    }

    fn wake_by(&mut self, at: Instant, cx: &mut impl DhtContext) {
        if self.timer.is_none_or(|set| at < set) {
            self.timer = Some(at);
            cx.set_timer_at(Timer::Log.id(), at);
        }
    }

    /// Returns the time from which writes must wait, unless the disk makes progress.
    #[inline]
    fn behind_at(&self) -> Option<Instant> {
        let (_, oldest) = self.appended.front()?;
        self.durability.syncs_later().then(|| oldest.appended_at + LAG_MAX)
    }

    pub(crate) fn on_log_timer(&mut self, cx: &mut impl DhtContext) {
        self.timer = None;
        if !self.record.is_empty() && !matches!(self.state, LogState::Refusing(_)) {
            self.append(cx);
        }
    }

    /// Begins to make the current state durable. Returns its mark, and the event to wait for, if the node stores anything.
    pub(crate) fn persist(
        &mut self,
        cx: &mut impl DhtContext,
    ) -> Result<(LogMark, Option<Awaited>), StorageError> {
        let awaited = match (self.state, self.durability) {
            (LogState::Refusing(error), _) => return Err(error),
            (_, Durability::Memory) => self.snapshots.begin_without_log(cx).map(Awaited::Snapshot),
            (_, Durability::Batch | Durability::Write | Durability::Sync) => {
                Some(Awaited::Log(self.append_and_sync(cx)))
            }
        };
        Ok((self.mark, awaited))
    }

    pub(crate) fn on_credit_timer(&mut self, cx: &mut impl DhtContext) {
        self.snapshots.grant_credit(cx);
    }

    pub(crate) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl DhtContext) {
        match event {
            StorageEvent::LogDurable(position) => self.on_durable(position, cx),
            // Under `Durability::Batch` and `Write`, effects that still arrive may belong to writes that are already acknowledged.
            // These effects must be kept until the disk has room, because dropping them would leave a gap in the log.
            StorageEvent::DiskFull => self.set_state(LogState::Refusing(StorageError::DiskFull), cx),
            StorageEvent::DiskFailed => self.set_state(LogState::Refusing(StorageError::DiskFailed), cx),
            StorageEvent::SnapshotCommitted(_) | StorageEvent::SnapshotAborted => {}
        }
        self.snapshots.on_storage(event, cx);
    }

    /// Like `append`, for a snapshot or a dump that cannot be committed before the returned position is durable.
    fn append_and_sync(&mut self, cx: &mut impl DhtContext) -> LogPosition {
        let end = self.append(cx);
        if self.unwritten.is_some() {
            cx.runtime_requests().write_log();
            cx.runtime_requests().sync_log();
        }
        end
    }

    /// Appends the pending effects, even if there are none. Returns the position after them.
    fn append(&mut self, cx: &mut impl DhtContext) -> LogPosition {
        let group =
            Group { bytes: self.record.len(), appended_at: cx.now(), ..core::mem::take(&mut self.pending) };
        write_pieces(core::mem::take(&mut self.record).buffers(), PIECE_MAX, |parts| {
            self.end = cx.runtime_requests().append_record_parts(parts)
        });
        self.records += 1;
        self.mark.bytes += group.bytes as u64;
        self.appended_bytes += group.bytes;
        self.snapshots.log_bytes += group.bytes as u64;
        self.appended.push_back((self.end, group));
        self.check_congestion(cx);
        self.end
    }

    fn on_durable(&mut self, durable: LogPosition, cx: &mut impl DhtContext) {
        let mut changes = 0;
        let mut batches = Vec::new();
        while let Some((_, group)) = self.appended.pop_front_if(|(position, _)| *position <= durable) {
            changes += group.changes;
            self.appended_bytes -= group.bytes;
            batches.extend(group.batches);
        }
        acknowledge(batches, cx);
        if changes > 0 {
            self.groups[(changes.ilog2() as usize).min(LOG_GROUPS - 1)] += 1;
        }
        if matches!(self.state, LogState::Congested | LogState::Refusing(StorageError::DiskFull)) {
            self.set_congested_at(self.backlog_max / 2, cx);
        }
    }

    #[inline]
    fn check_congestion(&mut self, cx: &mut impl DhtContext) {
        match self.state {
            LogState::Open | LogState::Behind => self.set_congested_at(self.backlog_max, cx),
            LogState::Congested => self.set_congested_at(self.backlog_max / 2, cx),
            LogState::Refusing(_) => {}
        }
    }

    #[inline]
    fn set_congested_at(&mut self, backlog: usize, cx: &mut impl DhtContext) {
        let state = if self.appended_bytes + self.snapshots.backlog() >= backlog {
            LogState::Congested
        } else if self.behind_at().is_some_and(|at| at <= cx.now()) {
            LogState::Behind
        } else {
            LogState::Open
        };
        self.set_state(state, cx);
    }

    fn set_state(&mut self, state: LogState, cx: &mut impl DhtContext) {
        if core::mem::replace(&mut self.state, state) != state {
            cx.send_to_all_cores(Message::FromSequencer(FromSequencer::State(state)));
        }
    }

    pub(crate) fn report(&self, stats: &mut CoreStats) {
        stats.log_runs = self.records;
        stats.log_groups = self.groups.to_vec();
        self.snapshots.report(stats);
    }
}

#[inline]
fn backlog_max(limits: &Limits) -> usize {
    match limits.memory_max {
        0 => CONGESTED_BYTES,
        bytes => ((bytes / BACKLOG_SHARE) as usize).clamp(BACKLOG_MIN, CONGESTED_BYTES),
    }
}

/// Sends each core the number of its last durable batch.
pub(crate) fn acknowledge(mut batches: Vec<(CoreId, u64)>, cx: &mut impl DhtContext) {
    batches.sort_unstable_by(|one, other| other.cmp(one));
    batches.dedup_by_key(|(core, _)| *core);
    for (core, batch) in batches {
        cx.send_to_core(core, Message::FromSequencer(FromSequencer::Durable(batch)));
    }
}
