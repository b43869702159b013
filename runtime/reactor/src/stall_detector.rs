//! The stall detector times each event and each step of a turn. It records the longest duration, and warns about
//! stalls, which are events or steps that take longer than a threshold. It also measures the latency of messages
//! between cores.
//!
//! Its overhead must be negligible. It reads the CPU's timestamp counter once after each event and once after each step
//! that did work. A reading takes about 10 ns. One event may contain many requests, which then share that cost. The
//! clock is not read when an event begins, so the runtime's work between two events counts as part of the second event.
//!
//! Time during which the thread was preempted counts as a stall too, because clients cannot tell the difference. A
//! warning is logged only if the program itself was slow, because preemption cannot be fixed in the program.

mod run_delay;

use crate::timers::clock;
use crate::timers::tsc_clock::TscClock;
use hdrhistogram::Histogram;
use machine::{CoreId, Event, Instant, Metrics};
use run_delay::RunDelay;
use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The minimum interval between warnings, across all cores. Each warning reports how many warnings were suppressed
/// since the previous one.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// If a message between cores takes longer than this, its latency is recorded as this value.
const HOP_MAX: Duration = Duration::from_secs(10);
/// The histogram's significant digits, for a precision of 1%.
const HOP_DIGITS: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Timers,
    Commands,
    Messages,
    Completions,
    TlsHandshakes,
    PendingEvents,
    /// Flushing messages, log records and output.
    Flush,
    /// The kernel's work during a non-blocking `io_uring_enter`.
    Enter,
}

impl Step {
    const fn name(self) -> &'static str {
        match self {
            Self::Timers => "timers",
            Self::Commands => "commands",
            Self::Messages => "messages",
            Self::Completions => "completions",
            Self::TlsHandshakes => "tls_handshakes",
            Self::PendingEvents => "pending_events",
            Self::Flush => "flush",
            Self::Enter => "io_uring_enter",
        }
    }

    const fn of(event: Event) -> Self {
        match event {
            Event::Timer => Self::Timers,
            Event::Order => Self::Commands,
            Event::Peer => Self::Messages,
            Event::Bytes => Self::Completions,
            Event::Open
            | Event::Room
            | Event::End
            | Event::Link
            | Event::Stored
            | Event::Child
            | Event::Listen
            | Event::Gathered => Self::PendingEvents,
        }
    }
}

/// Rate-limits stall warnings. All cores share it, so they log at most one line a minute.
pub(crate) struct StallWarnings {
    warn: fn(&str),
    /// The time of the last warning, and the number suppressed since then.
    last: Mutex<(Option<Instant>, u64)>,
}

impl StallWarnings {
    pub(crate) fn new(warn: fn(&str)) -> Arc<Self> {
        Arc::new(Self { warn, last: Mutex::new((None, 0)) })
    }

    fn warn(&self, now: Instant, line: &str) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.0.is_some_and(|at| now.since(at) < WARN_EVERY) {
            last.1 += 1;
            return;
        }
        let held_back = std::mem::replace(&mut *last, (Some(now), 0)).1;
        drop(last);
        match held_back {
            0 => (self.warn)(line),
            count => (self.warn)(&format!("{line}; {count} more stalls since the previous warning")),
        }
    }
}

pub(crate) struct StallDetector {
    core: CoreId,
    threshold: Duration,
    warnings: Arc<StallWarnings>,
    run_delay: RunDelay,
    clock: TscClock,
    /// The time of the last clock reading.
    at: Instant,
    /// Whether the core went from the previous turn to this turn without sleeping. The time in between is then recorded
    /// as `Step::Enter`.
    skipped_sleep: bool,
    /// The time at which the service last marked the end of a part of an event.
    part_at: Instant,
    /// The end and the name of the last part that took more than half of the threshold.
    slow_part: Option<(Instant, String)>,
    events: u64,
    stalls: u64,
    longest: (Duration, Step, Option<Event>),
    hops: Histogram<u64>,
}

impl StallDetector {
    /// Creates a detector for the calling thread that warns about anything slower than `threshold`.
    pub(crate) fn new(core: CoreId, threshold: Duration, warnings: Arc<StallWarnings>) -> Self {
        let hop_max = HOP_MAX.as_nanos() as u64;
        Self {
            core,
            threshold,
            warnings,
            run_delay: RunDelay::of_this_thread(),
            clock: TscClock::new(),
            at: clock::instant(),
            skipped_sleep: false,
            part_at: clock::instant(),
            slow_part: None,
            events: 0,
            stalls: 0,
            longest: (Duration::ZERO, Step::Enter, None),
            hops: Histogram::new_with_max(hop_max, HOP_DIGITS).expect("the histogram's bounds are valid"),
        }
    }

    pub(crate) fn last_reading(&self) -> Instant {
        self.at
    }

    /// Returns the time and the value of the last reading of the run delay, which is the total time that the thread has waited for a CPU.
    pub(crate) fn run_delay(&self) -> (Instant, Duration) {
        self.run_delay.last_reading()
    }

    pub(crate) fn begin_turn(&mut self, now: Instant) {
        if std::mem::take(&mut self.skipped_sleep) {
            self.lap(Step::Enter, None, now);
        }
        self.clock.begin(now);
        self.at = now;
        self.run_delay.refresh(now);
    }

    /// Records that the next turn follows without a sleep.
    pub(crate) fn skip_sleep(&mut self) {
        self.skipped_sleep = true;
    }

    /// Records the end of an event and returns its duration.
    pub(crate) fn event(&mut self, event: Event) -> Duration {
        self.events += 1;
        let now = self.clock.now();
        self.lap(Step::of(event), Some(event), now)
    }

    /// Records the end of a named part of an event.
    pub(crate) fn end_part(&mut self, name: &dyn Display) -> Instant {
        let now = self.clock.now();
        if now.since(self.at.max(self.part_at)) > self.threshold / 2 {
            self.slow_part = Some((now, name.to_string()));
        }
        self.part_at = now;
        now
    }

    /// Records the end of a step that did some work.
    pub(crate) fn end_step(&mut self, step: Step) {
        let now = self.clock.now();
        self.lap(step, None, now);
    }

    /// Records the latency of a batch of messages that another core sent at `sent_at`.
    pub(crate) fn received_from_core(&mut self, sent_at: Instant) {
        self.hops.saturating_record(self.at.nanos_since(sent_at));
    }

    fn lap(&mut self, step: Step, event: Option<Event>, now: Instant) -> Duration {
        let took = now.since(self.at);
        self.at = now;
        if took > self.longest.0 {
            self.longest = (took, step, event);
        }
        if took > self.threshold {
            self.stalled(took, step, event);
        }
        took
    }

    #[cold]
    fn stalled(&mut self, took: Duration, step: Step, event: Option<Event>) {
        self.stalls += 1;
        let preempted = self.run_delay.since_last_reading(self.at);
        // Do not warn about startup, when no client is waiting yet, or about time lost to preemption.
        if event == Some(Event::Listen) || took.saturating_sub(preempted) <= self.threshold {
            return;
        }
        let (core, step, threshold) = (self.core.0, step.name(), self.threshold);
        let what = event.map_or_else(String::new, |event| format!(" (event {})", event.name()));
        let part = self.slow_part.take().filter(|(ended, _)| self.at.since(*ended) < took);
        let part = part.map_or_else(String::new, |(_, name)| format!(" in {name}"));
        let line = format!(
            "core {core} stalled{part}: step {step}{what} took {took:.1?}; the threshold is {threshold:?}"
        );
        self.warnings.warn(self.at, &line);
    }

    pub(crate) fn write_metrics(&self, into: &mut Metrics) {
        into.counter(
            "reactor_events_total",
            "events delivered to the service; a batch of messages counts as one event",
            self.events,
        );
        into.counter(
            "reactor_stalls_total",
            "events and event loop steps that took longer than the stall threshold",
            self.stalls,
        );
        let (took, step, event) = self.longest;
        let (step, event) = (step.name(), event.map_or("", Event::name));
        let name = format!("reactor_longest_us{{step=\"{step}\",event=\"{event}\"}}");
        let took = i64::try_from(took.as_micros()).unwrap_or(i64::MAX);
        into.gauge(name, "duration of the longest event or event loop step since startup", took);
        into.histogram("reactor_hop_ns", "latency of messages between cores", &self.hops);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

    fn note(sentence: &str) {
        WARNINGS.lock().unwrap().push(sentence.to_owned());
    }

    #[test]
    fn warning_names_the_slow_part_of_its_own_event() {
        static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());
        let warnings = || StallWarnings::new(|line| LINES.lock().unwrap().push(line.to_owned()));
        let mut detector = StallDetector::new(CoreId(0), Duration::from_secs(100), warnings());
        detector.run_delay = RunDelay::read_from(std::path::Path::new("/dev/null"));
        detector.begin_turn(clock::instant());
        detector.end_part(&"GET /fast");
        assert_eq!(detector.slow_part, None);
        let at = |seconds: u64| Instant::from_nanos(seconds * 1_000_000_000);
        for part_end in [at(1_150), at(900)] {
            detector.warnings = warnings();
            detector.begin_turn(at(1_000));
            detector.slow_part = Some((part_end, "GET /slow/{id}".into()));
            detector.lap(Step::Completions, Some(Event::Bytes), at(1_200));
        }
        let lines = LINES.lock().unwrap();
        assert!(lines[0].starts_with("core 0 stalled in GET /slow/{id}: step"), "{lines:?}");
        assert!(lines[1].starts_with("core 0 stalled: step"), "{lines:?}");
    }

    #[test]
    fn warnings_are_rate_limited_and_all_stalls_are_counted() {
        let delay = std::env::temp_dir().join(format!("ringwise-schedstat-{}", std::process::id()));
        let waited = |millis: u64| std::fs::write(&delay, format!("1 {} 1\n", millis * 1_000_000)).unwrap();
        waited(0);
        let warnings = StallWarnings::new(note);
        let threshold = Duration::from_millis(10);
        let detector = |core| StallDetector {
            run_delay: RunDelay::read_from(&delay),
            ..StallDetector::new(CoreId(core), threshold, warnings.clone())
        };
        let (mut detector, mut other) = (detector(3), detector(4));
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        detector.begin_turn(at(1_000));
        assert_eq!(detector.lap(Step::Messages, Some(Event::Peer), at(1_010)), Duration::from_millis(10));
        detector.lap(Step::PendingEvents, Some(Event::Listen), at(1_030));
        // The thread was preempted for 35 of these 40 ms, and for 5 of the next 40.
        waited(35);
        detector.lap(Step::Completions, Some(Event::Bytes), at(1_070));
        waited(40);
        detector.lap(Step::Completions, Some(Event::Bytes), at(1_110));
        detector.lap(Step::Flush, None, at(1_130));
        other.begin_turn(at(2_000));
        other.lap(Step::Flush, None, at(2_020));
        detector.begin_turn(at(62_000));
        detector.skip_sleep();
        detector.begin_turn(at(62_011));
        let warnings = WARNINGS.lock().unwrap().clone();
        assert_eq!(
            warnings,
            [
                "core 3 stalled: step completions (event bytes) took 40.0ms; the threshold is 10ms",
                "core 3 stalled: step io_uring_enter took 11.0ms; the threshold is 10ms; 2 more stalls since the previous warning",
            ]
        );
        detector.received_from_core(at(62_010));
        let mut metrics = Metrics::new();
        detector.write_metrics(&mut metrics);
        assert_eq!(metrics.number("reactor_stalls_total"), 5);
        assert_eq!(metrics.number("reactor_longest_us{step=\"completions\",event=\"bytes\"}"), 40_000);
        assert_eq!(metrics.distribution("reactor_hop_ns").map(Histogram::len), Some(1));
        std::fs::remove_file(&delay).unwrap();
    }
}
