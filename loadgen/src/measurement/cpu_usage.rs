//! Measures the CPU utilization of loadgen's busiest worker thread.

use machine::Metrics;
use std::collections::BTreeMap;
use std::fs;
use std::time::Instant;

/// The clock ticks per second in /proc (USER_HZ). The value is 100 on every architecture in use.
pub(super) const TICKS_PER_SECOND: f64 = 100.0;
/// If the first and the last sample are less than this many seconds apart, no utilization is reported.
const INTERVAL_MIN: f64 = 0.5;

#[derive(Debug)]
pub(crate) struct BusyMeter {
    spins: bool,
    start: Instant,
    /// The first and the last sample. A sample consists of the time at which it was taken and the cumulative busy time
    /// of each worker. Both are in seconds.
    samples: Option<[(f64, BTreeMap<String, f64>); 2]>,
}

impl BusyMeter {
    pub(crate) fn new(spins: bool) -> Self {
        Self { spins, start: Instant::now(), samples: None }
    }

    /// Takes a sample. Call this regularly with the metrics of all cores, and only during the measurement.
    pub(crate) fn sample(&mut self, cores: &[Metrics]) {
        let now = self.start.elapsed().as_secs_f64();
        let busy = |core: &Metrics| now - core.number("reactor_idle_us_total") as f64 / 1e6;
        let sample = match self.spins {
            // A spinning worker always uses 100 % of its CPU, so use the reactor's idle counter instead.
            true => {
                (now, cores.iter().enumerate().map(|(index, core)| (index.to_string(), busy(core))).collect())
            }
            false => (now, thread_times()),
        };
        match &mut self.samples {
            None => self.samples = Some([sample.clone(), sample]),
            Some([_, last]) => *last = sample,
        }
    }

    /// Returns the fraction of the time for which the busiest worker was busy.
    pub(crate) fn busiest(&self) -> Option<f64> {
        let [(from, before), (to, now)] = self.samples.as_ref()?;
        let busy = now.iter().map(|(worker, now)| now - before.get(worker).unwrap_or(now));
        let most = busy.reduce(f64::max).filter(|_| to - from >= INTERVAL_MIN)?;
        Some((most / (to - from)).max(0.0))
    }
}

fn thread_times() -> BTreeMap<String, f64> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let times = threads.filter_map(|thread| {
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        Some((thread.file_name().to_string_lossy().into_owned(), thread_seconds(&stat)?))
    });
    times.collect()
}

/// Returns the sum of user and system time, which are fields 14 and 15 of a thread's `stat` file. An earlier field is the thread name in
/// parentheses. The name can contain spaces, so the fields are counted from the closing parenthesis.
fn thread_seconds(stat: &str) -> Option<f64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let ticks: u64 = fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?;
    Some(ticks as f64 / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thread_cpu_time_is_parsed() {
        let stat = "7 (a b) c) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0";
        assert_eq!(thread_seconds(stat), Some(2.0));
    }
}
