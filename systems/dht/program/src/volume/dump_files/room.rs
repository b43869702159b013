//! Keeps a dump from taking the disk space that the log needs. A log that has no room for its next snapshot fills the disk, and the server
//! then refuses writes.
//!
//! - A dump that is larger than the ones it replaces must leave room for a whole snapshot. Snapshots are not compressed, so their size
//!   follows from the size of the keys, not from that of the dump.
//! - The temporary files may borrow that room while the log does not need it. If a snapshot is being written, the dump waits for it, or
//!   fails if it already has space that the snapshot needs.

use crate::small_disk::segment_bytes_max;
use crate::volume::own_log::OwnLog;
use std::io;
use std::time::Duration;

/// A dump always leaves room for two segments of the log, up to this many bytes.
const RESERVE_MAX: u64 = 64 * 1024 * 1024;
/// One write waits for a snapshot for at most `PAUSES_MAX` pauses. That is less than the time after which the service abandons a dump.
const PAUSE: Duration = Duration::from_millis(10);
const PAUSES_MAX: u32 = 400;

/// The disk space of one dump. All sizes are in bytes.
#[derive(Debug)]
pub(super) struct Room {
    /// The number of files to which the dump is written.
    copies: u64,
    /// The size of the earlier dumps that the commit deletes.
    replaced: u64,
    at_start: LogSizes,
    reserve: u64,
    is_ample: bool,
    /// The size of the temporary files, and that of the uncompressed keys in each.
    written: u64,
    data: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct LogSizes {
    segments: u64,
    snapshot: u64,
    /// The snapshot that is being written.
    unfinished: Option<u64>,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Write,
    Wait,
    Fail,
}

impl Room {
    /// Returns `None` if the file system reports no size.
    pub(super) fn measure(copies: u64, replaced: u64, log: OwnLog<'_>) -> Option<Self> {
        let disk = rustix::fs::statvfs(log.0).ok().filter(|disk| disk.f_blocks > 0)?;
        let reserve = (2 * segment_bytes_max(log.0)).min(RESERVE_MAX);
        let at_start = LogSizes::of(log);
        // The log's files are at least about as large as the keys.
        let is_ample =
            disk.f_bavail * disk.f_frsize >= (copies + 1) * (at_start.snapshot + at_start.segments) + reserve;
        Some(Self { copies, replaced, at_start, reserve, is_ample, written: 0, data: 0 })
    }

    /// Whether there is room for a dump without compression.
    pub(super) fn is_ample(&self) -> bool {
        self.is_ample
    }

    /// The size of the uncompressed keys so far.
    pub(super) fn data_bytes(&self) -> u64 {
        self.data
    }

    /// Returns once `bytes` more bytes, which hold `data` bytes of keys, may be written to each copy.
    pub(super) fn take(&mut self, bytes: u64, data: u64, log: OwnLog<'_>) -> io::Result<()> {
        self.written += self.copies * bytes;
        self.data += data;
        if bytes == 0 {
            return Ok(());
        }
        let mut previous = Verdict::Write;
        for _ in 0..PAUSES_MAX {
            let disk = rustix::fs::statvfs(log.0)?;
            let free = (disk.f_bavail * disk.f_frsize).saturating_sub(self.copies * bytes);
            match self.judge(free, || LogSizes::of(log)) {
                Verdict::Write => return Ok(()),
                // The two measurements disagree if a snapshot is committed between them, so a failure needs a second look.
                Verdict::Fail if previous == Verdict::Fail => break,
                verdict => previous = verdict,
            }
            std::thread::sleep(PAUSE);
        }
        Err(io::Error::other("the disk has no room for the file besides the space that the log needs"))
    }

    /// `free` is the space that the write would leave. The log is measured only if that is short.
    fn judge(&self, free: u64, measure_log: impl FnOnce() -> LogSizes) -> Verdict {
        // The dump has not seen all keys yet, so a running snapshot is expected to be at least as large as the last one.
        let running_snapshot = self.at_start.snapshot.max(self.data);
        if free >= 2 * running_snapshot + self.reserve {
            return Verdict::Write;
        }
        let log = measure_log();
        let is_contested = self.written > self.replaced || log.segments > self.at_start.segments;
        let free_after_commit = free + self.replaced + log.unfinished.unwrap_or(0);
        if is_contested && free_after_commit < self.needed_for_snapshot(log.segments) {
            return Verdict::Fail;
        }
        let still_needed = log.unfinished.map_or(0, |bytes| running_snapshot.saturating_sub(bytes));
        if free >= still_needed + self.reserve {
            Verdict::Write
        } else if log.unfinished.is_some() && free >= still_needed + self.reserve / 2 {
            Verdict::Wait
        } else {
            Verdict::Fail
        }
    }

    /// Returns the free space that the log needs for its next snapshot, if its segments now have this size.
    fn needed_for_snapshot(&self, segments: u64) -> u64 {
        // A snapshot of small keys is larger than their RDB form. If the last one is more than twice as large, the data have shrunk.
        let snapshot = self.at_start.snapshot.clamp(self.data, 2 * self.data);
        // Even on a short disk, the log grows by an eighth of a snapshot before it begins the next one. Under overwrites at full
        // speed, the spares and the records that arrive meanwhile were measured to take up to eight more segments.
        let all_segments = (snapshot / 8 + 4 * self.reserve).min(snapshot);
        snapshot + all_segments.saturating_sub(segments).max(self.reserve)
    }
}

impl LogSizes {
    fn of(log: OwnLog<'_>) -> Self {
        let mut sizes = Self::default();
        for path in log.files() {
            let bytes = path.metadata().map_or(0, |file| file.len());
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("log") => sizes.segments += bytes,
                Some("snapshot") => sizes.snapshot += bytes,
                Some("new") => *sizes.unfinished.get_or_insert(0) += bytes,
                _ => {}
            }
        }
        sizes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: LogSizes = LogSizes { segments: 120, snapshot: 160, unfinished: None };

    /// Checks the least free space with which a dump of 40 bytes is written to its end. Its keys have 160 bytes.
    #[track_caller]
    fn check(replaced: u64, [at_start, now]: [LogSizes; 2], expected: u64, with_less: Verdict) {
        let room =
            Room { copies: 2, replaced, at_start, reserve: 8, is_ample: false, written: 40, data: 160 };
        assert_eq!(
            [expected, expected - 1].map(|free| room.judge(free, || now)),
            [Verdict::Write, with_less]
        );
    }

    #[test]
    fn a_dump_that_grows_leaves_room_for_an_uncompressed_snapshot() {
        check(0, [IDLE; 2], 168, Verdict::Fail);
        check(30, [IDLE; 2], 138, Verdict::Fail);
        check(0, [LogSizes { segments: 6, ..IDLE }; 2], 206, Verdict::Fail);
        check(0, [LogSizes { snapshot: 0, ..IDLE }; 2], 168, Verdict::Fail);
        check(0, [LogSizes { snapshot: 9000, ..IDLE }; 2], 328, Verdict::Fail);
    }

    #[test]
    fn a_dump_that_does_not_grow_borrows_that_room_unless_the_log_grows() {
        check(40, [IDLE; 2], 8, Verdict::Fail);
        check(40, [IDLE, LogSizes { segments: 130, ..IDLE }], 128, Verdict::Fail);
    }

    #[test]
    fn a_dump_waits_for_a_running_snapshot() {
        check(40, [IDLE, LogSizes { unfinished: Some(100), ..IDLE }], 68, Verdict::Wait);
    }
}
