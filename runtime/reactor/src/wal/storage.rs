//! The service's interface to its core's log. The log exists only if the program has a data directory.

use super::generations::Generations;
use super::sync_times::SyncTimes;
use super::{DiskQueue, Log, disk_format};
use crate::missing_settings::no_data;
use crate::timers::clock;
use machine::{CoreId, LogPosition, StorageEvent};
use std::sync::Arc;

/// The core stops reading from sockets while more than this many bytes of records are waiting for the disk.
const RECORD_BYTES_MAX: usize = 16 * 1024 * 1024;
/// On a small disk, that limit is `Space::quota`, but at least this many bytes.
const RECORD_BYTES_MIN: usize = 256 * 1024;
/// The core also stops reading while more than this many bytes of snapshot parts are waiting. A service that respects
/// `snapshot_bytes_free` comes near this limit only if much of its data changes during a snapshot.
const SNAPSHOT_BYTES_MAX: usize = 256 * 1024 * 1024;
/// A service should pause its snapshot once this many bytes are waiting.
const SNAPSHOT_BYTES_HIGH: usize = 512 * 1024;

pub(crate) struct Storage {
    pub(super) log: Option<Log>,
    /// For each [`DiskQueue`] and then for the watermark, whether one of its operations is in flight.
    pub(super) in_flight: [bool; DiskQueue::ALL.len() + 1],
    pub(super) is_exiting: bool,
    pub(crate) syncs: SyncTimes,
    /// The bytes of records appended since the last `DiskFull` event.
    appended_while_full: usize,
    /// Whether the timer for `Log::tick` is running.
    pub(super) is_retrying: bool,
    /// Whether the service tried to store data without a log.
    has_refused: bool,
    /// Whether the warning about the missing data directory has been issued.
    is_missing_reported: bool,
    /// Logs that were written with a different number of cores or an older version are removed once every core has a new snapshot.
    /// `Generations` must therefore be notified when this core commits its first snapshot. This is `None` if there are no such logs.
    pub(super) generations: Option<Arc<Generations>>,
    is_full_reported: bool,
    /// Why the last snapshot failed, if it did.
    snapshot_failure: Option<String>,
    warn: fn(&str),
}

impl Storage {
    /// Creates the storage without a log. `open` adds the log after recovery. `warn` is called when the disk is full or fails.
    pub(crate) fn new(core: CoreId, generations: Option<Arc<Generations>>, warn: fn(&str)) -> Self {
        Self {
            log: None,
            in_flight: [false; _],
            is_exiting: false,
            syncs: SyncTimes::new(core, warn),
            appended_while_full: 0,
            is_retrying: false,
            has_refused: false,
            is_missing_reported: false,
            generations: generations.filter(|generations| generations.has_earlier()),
            is_full_reported: false,
            snapshot_failure: None,
            warn,
        }
    }

    pub(crate) fn open(&mut self, log: Log) {
        assert!(
            !self.has_refused,
            "records cannot be appended before `on_ready`, because recovery must finish first"
        );
        self.log = Some(log);
    }

    pub(crate) fn append_record(&mut self, parts: &[&[u8]]) -> LogPosition {
        self.has_refused |= self.log.is_none();
        if self.is_full_reported {
            self.appended_while_full +=
                disk_format::PREFIX + parts.iter().map(|part| part.len()).sum::<usize>();
        }
        self.log.as_mut().map_or_else(LogPosition::default, |log| log.append_parts(parts))
    }

    pub(crate) fn write_log(&mut self) -> LogPosition {
        let began = clock::instant();
        let position = self.log.as_mut().map_or_else(LogPosition::default, Log::write_to_cache);
        self.syncs.count_if_slow(began, clock::instant());
        position
    }

    pub(crate) fn sync_log(&mut self) {
        if let Some(log) = &mut self.log {
            log.groups.request_sync();
        }
    }

    pub(crate) fn write_snapshot(&mut self, part: &[u8]) {
        self.has_refused |= self.log.is_none();
        if let Some(log) = &mut self.log {
            log.write_snapshot(part);
        }
    }

    pub(crate) fn commit_snapshot(&mut self, upto: LogPosition) {
        self.has_refused |= self.log.is_none();
        if let Some(log) = &mut self.log {
            log.commit_snapshot(upto);
        }
    }

    pub(crate) fn abort_snapshot(&mut self) {
        if let Some(log) = &mut self.log {
            log.abort_snapshot();
        }
    }

    #[inline]
    pub(crate) fn is_snapshot_needed(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.space.needs_snapshot && !log.is_full() && !log.has_failed)
    }

    pub(crate) fn snapshot_bytes_free(&self) -> usize {
        SNAPSHOT_BYTES_HIGH.saturating_sub(self.log.as_ref().map_or(0, Log::waiting_snapshot_bytes))
    }

    /// Whether the core must stop reading input because too much data is queued for the disk. While the disk is full,
    /// the limit applies only to the records that were appended after the disk filled up. A service that refuses writes
    /// can then keep serving reads, and memory use stays bounded for a service that keeps writing.
    pub(crate) fn is_full(&self) -> bool {
        let Some(log) = &self.log else { return false };
        let has_too_many_records = if log.is_full() {
            self.appended_while_full > RECORD_BYTES_MAX
        } else {
            log.waiting_record_bytes()
                > (log.space.quota() as usize).clamp(RECORD_BYTES_MIN, RECORD_BYTES_MAX)
        };
        has_too_many_records || log.waiting_snapshot_bytes() > SNAPSHOT_BYTES_MAX
    }

    /// Whether there is no disk work left to wait for, because everything is durable, the disk is full, or the disk has failed.
    pub(crate) fn is_done(&self) -> bool {
        let Some(log) = &self.log else { return true };
        !self.is_in_flight() && (log.wants_retry() || log.is_idle())
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight.contains(&true)
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.log.as_ref().map_or(0, |log| log.waiting_record_bytes() + log.waiting_snapshot_bytes())
    }

    /// Returns whether, since the last call, the service has tried to store data although this core has no log. The first such attempt
    /// causes a warning.
    pub(super) fn take_refusal(&mut self) -> bool {
        if self.has_refused && !std::mem::replace(&mut self.is_missing_reported, true) {
            (self.warn)(&no_data());
        }
        std::mem::take(&mut self.has_refused)
    }

    /// Returns the exit message for a service that has failed. `why` is the service's own reason. It can be misleading, because a missing
    /// data directory looks like a failed disk to the service. If the service tried to store data without a data directory, the message
    /// therefore reports the missing directory first.
    pub(crate) fn explain_failure(&self, why: &str) -> String {
        if self.is_missing_reported {
            format!("{} (the service then failed with: {why})", no_data())
        } else {
            why.to_owned()
        }
    }

    /// Logs a warning if the event shows that the disk is full, has room again or has failed, or that a snapshot was aborted.
    pub(super) fn warn_of(&mut self, core: CoreId, event: StorageEvent) {
        let sentence = match event {
            StorageEvent::DiskFull => "the disk is full: log records are queued until there is room",
            // The service has stopped, so it can no longer append the records that it has held back.
            StorageEvent::LogDurable(_) if self.is_exiting => return,
            StorageEvent::LogDurable(_) if self.is_full_reported => "the disk has room again",
            StorageEvent::DiskFailed => "the disk failed: no more data is stored until a restart",
            StorageEvent::SnapshotAborted => {
                return self.warn_of_snapshot(core, "the disk has no room for a snapshot".to_owned());
            }
            StorageEvent::SnapshotCommitted(_) => {
                self.snapshot_failure = None;
                return;
            }
            StorageEvent::LogDurable(_) => return,
        };
        if event != StorageEvent::DiskFailed {
            self.is_full_reported = event == StorageEvent::DiskFull;
            self.appended_while_full = 0;
        }
        (self.warn)(&format!("core {}: {sentence}", core.0));
    }

    /// Logs why a snapshot was aborted, unless the previous snapshot failed for the same reason.
    pub(super) fn warn_of_snapshot(&mut self, core: CoreId, cause: String) {
        if self.snapshot_failure.as_ref() != Some(&cause) {
            (self.warn)(&format!("core {}: {cause}", core.0));
        }
        self.snapshot_failure = Some(cause);
    }

    /// Prepares for the exit: no record waits for a snapshot any more, and the watermark is synced.
    pub(crate) fn begin_exit(&mut self) {
        self.is_exiting = true;
    }

    /// At exit, returns a message if some records have not become durable. Unless the service `acknowledges_early`, the message is only
    /// logged, because no client relies on those records.
    pub(crate) fn report_loss(&self, core: CoreId, acknowledges_early: bool) -> Option<String> {
        let log = self.log.as_ref()?;
        let cause = if log.has_failed {
            "the disk has failed"
        } else if self.is_full_reported {
            "the disk is still full"
        } else if log.waiting_record_bytes() > 0 {
            "the disk is too slow"
        } else {
            return None;
        };
        let queued = log.end().0 - log.durable().0;
        let message =
            format!("core {}: {cause}: the latest changes are lost ({queued} bytes were queued)", core.0);
        if !acknowledges_early {
            (self.warn)(&message);
        }
        acknowledges_early.then_some(message)
    }
}
