//! Measures delays that are caused by the machine and not by the runtime. On each CPU, a thread sleeps for a millisecond at a time and
//! records each sleep that takes too long. A long sleep shows that the CPU was unavailable, for example because a hypervisor took it away.
//! Another thread reads the run delay of the client's and the server's threads from /proc/PID/schedstat. The run delay is the time for
//! which a thread was runnable but had to wait for a CPU, so it shows that other programs used the CPU.

use crate::client::Slow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The interval between readings of the run delays.
const LOOK: Duration = Duration::from_millis(10);
/// A one-millisecond sleep that takes longer than this counts as a pause.
const PAUSE: Duration = Duration::from_millis(20);

/// An interval in which the machine delayed the test's threads by a total of `lost`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pause {
    from: Instant,
    to: Instant,
    lost: Duration,
}

pub(crate) struct Watcher {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Vec<Pause>>>,
}

impl Watcher {
    /// Starts watching this process and the process `other`.
    pub(crate) fn start(other: u32) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut threads = Vec::new();
        for core in reactor::allowed_cores() {
            let stop = stop.clone();
            threads.push(std::thread::spawn(move || sleep_on(core, &stop)));
        }
        let stopped = stop.clone();
        threads.push(std::thread::spawn(move || watch_waits(&[std::process::id(), other], &stopped)));
        Self { stop, threads }
    }

    pub(crate) fn stop(self) -> Vec<Pause> {
        self.stop.store(true, Ordering::Relaxed);
        self.threads.into_iter().flat_map(|thread| thread.join().expect("a watcher does not panic")).collect()
    }
}

fn sleep_on(core: usize, stop: &AtomicBool) -> Vec<Pause> {
    // SAFETY: an all-zero `cpu_set_t` is a valid empty set, and `core` is an allowed CPU.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(core, &mut set);
        libc::sched_setaffinity(0, size_of_val(&set), &raw const set);
    }
    let mut pauses = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let from = Instant::now();
        std::thread::sleep(Duration::from_millis(1));
        let to = Instant::now();
        if to - from > PAUSE {
            pauses.push(Pause { from, to, lost: to - from });
        }
    }
    pauses
}

fn watch_waits(processes: &[u32], stop: &AtomicBool) -> Vec<Pause> {
    let mut pauses = Vec::new();
    let (mut before, mut from) = (waits(processes), Instant::now());
    while !stop.load(Ordering::Relaxed) {
        std::thread::sleep(LOOK);
        let (after, to) = (waits(processes), Instant::now());
        let more = |(thread, wait): (&u64, &u64)| wait - before.get(thread).copied().unwrap_or(0).min(*wait);
        let lost = Duration::from_nanos(after.iter().map(more).sum());
        if lost > Duration::from_millis(1) {
            pauses.push(Pause { from, to, lost });
        }
        (before, from) = (after, to);
    }
    pauses
}

/// Returns each thread's total run delay in nanoseconds.
fn waits(processes: &[u32]) -> BTreeMap<u64, u64> {
    let mut waits = BTreeMap::new();
    for process in processes {
        let tasks = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
        for task in tasks {
            let text = std::fs::read_to_string(task.path().join("schedstat")).unwrap_or_default();
            let wait: Option<u64> = text.split(' ').nth(1).and_then(|wait| wait.parse().ok());
            let name: Option<u64> = task.file_name().to_string_lossy().parse().ok();
            waits.extend(name.zip(wait));
        }
    }
    waits
}

pub(crate) fn longest(pauses: &[Pause]) -> Duration {
    pauses.iter().map(|pause| pause.lost).max().unwrap_or_default()
}

/// Whether the machine's pauses account for a slow response.
pub(crate) fn explain(pauses: &[Pause], slow: &Slow) -> bool {
    let within = pauses.iter().filter(|pause| pause.from < slow.answered && slow.asked < pause.to);
    let lost: Duration = within.map(|pause| pause.lost).sum();
    slow.answered - slow.asked < crate::SLOW + lost
}
