//! The CPU time of a core, and the idle time of the machine's CPUs. A service can use them to decide how many cores it keeps active.

use crate::unpin::cpus_of;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::time::Duration;

/// The unit of the times in `/proc/stat` (`USER_HZ`).
const TICK_MS: u64 = 10;

pub(crate) fn of_this_thread() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for writes. The call cannot fail for this clock.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns the sum of the idle times of the CPUs on which the main thread may run. The main thread is never pinned.
pub(crate) fn idle() -> Option<Duration> {
    let allowed = cpus_of(std::process::id().cast_signed());
    let file = File::open("/proc/stat").ok()?;
    sum_idle(BufReader::new(file).lines().map_while(Result::ok), |cpu| allowed.contains(&cpu))
}

/// Adds up the columns `idle` and `iowait`. Returns `None` if they are all zero, as they are in some sandboxes.
fn sum_idle(lines: impl Iterator<Item = String>, is_allowed: impl Fn(usize) -> bool) -> Option<Duration> {
    let idle_ticks = |line: String| {
        let mut columns = line.split(' ');
        columns.next()?.strip_prefix("cpu")?.parse().ok().filter(|cpu| is_allowed(*cpu))?;
        columns.skip(3).take(2).map(|ticks| ticks.parse::<u64>().ok()).sum::<Option<u64>>()
    };
    let ticks: u64 = lines.take_while(|line| line.starts_with("cpu")).filter_map(idle_ticks).sum();
    (ticks > 0).then(|| Duration::from_millis(ticks * TICK_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_covers_only_the_allowed_cpus() {
        let text =
            "cpu  9 0 9 700 70 0\ncpu0 1 0 1 100 10 0\ncpu1 1 0 1 200 20 0\ncpu2 1 0 1 0 0 0\nintr 5 5 5 5 5";
        let idle_ms = |allowed: &[usize]| {
            sum_idle(text.lines().map(String::from), |cpu| allowed.contains(&cpu))
                .map(|idle| idle.as_millis())
        };
        assert_eq!([&[0, 1][..], &[1], &[2]].map(idle_ms), [Some(3300), Some(2200), None]);
    }
}
