//! Measures a thread's run delay: the time during which it was runnable but the kernel ran other threads. The program
//! cannot shorten that part of a slow event.
//!
//! The kernel reports only a running total. It is read periodically and again after a slow event, and the difference is
//! the recent delay. In a virtual machine, the total does not include steal time, during which the host ran something
//! else.

use machine::Instant;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

/// While the thread is busy, the total is read again after this long. A reading takes 1 µs, which is 0.001% of this
/// interval. The interval should not be longer: all delay since the last reading is attributed to the next slow event,
/// including the short delays that every ordinary wake-up adds.
const READ_EVERY: Duration = Duration::from_millis(100);

pub(super) struct RunDelay {
    /// `None` if the kernel has no such file. The delay is then always zero.
    file: Option<File>,
    total: Duration,
    read_at: Instant,
}

impl RunDelay {
    pub(super) fn of_this_thread() -> Self {
        Self::read_from(Path::new("/proc/thread-self/schedstat"))
    }

    /// Uses a `schedstat` file, whose fields are run time and run delay (both in ns) and the number of time slices.
    pub(super) fn read_from(path: &Path) -> Self {
        let mut delay =
            Self { file: File::open(path).ok(), total: Duration::ZERO, read_at: Instant::from_nanos(0) };
        delay.total = delay.read().unwrap_or_default();
        delay
    }

    pub(super) fn last_reading(&self) -> (Instant, Duration) {
        (self.read_at, self.total)
    }

    /// Takes a new reading if the last one is older than `READ_EVERY`.
    pub(super) fn refresh(&mut self, now: Instant) {
        if now.since(self.read_at) > READ_EVERY {
            self.since_last_reading(now);
        }
    }

    /// Takes a new reading and returns the delay since the previous one.
    #[cold]
    pub(super) fn since_last_reading(&mut self, now: Instant) -> Duration {
        self.read_at = now;
        let before = self.total;
        self.total = self.read().unwrap_or(before);
        self.total.saturating_sub(before)
    }

    fn read(&self) -> Option<Duration> {
        // The file contains three 64-bit numbers.
        let mut text = [0; 64];
        let length = self.file.as_ref()?.read_at(&mut text, 0).ok()?;
        let waited = std::str::from_utf8(&text[..length]).ok()?.split_whitespace().nth(1)?;
        waited.parse().ok().map(Duration::from_nanos)
    }
}
