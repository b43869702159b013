//! One attempt to run a job: its process, its output, its time limit and its result.
//!
//! The hard thing is to know when all output is here. The process ends at one moment and each of its streams at another, in any
//! order, and only the end of a stream shows that nothing of it is missing. So a result waits for all three; where a stream
//! does not end, or breaks, the result tells.

use super::output::Output;
use crate::job::JobResult;
use crate::job::output::OutputPart;
use crate::state_machine::CANCELLED;
use core::time::Duration;
use machine::{ChildEvent, ChildId, ConnId, Context, DisconnectReason, Instant, PipeKind, Signal};

/// How often the streams are checked after the process has ended, before they are closed. All that it has started is ended with it,
/// so only who was given a stream by it, or cannot die, holds them open. Checks are counted and not time, because a worker that
/// stood still meanwhile has read nothing.
const STREAM_CHECKS_MAX: u32 = 50;
/// The least time between two checks.
const STREAM_CHECK_EVERY: Duration = Duration::from_millis(100);

/// What a result notes when streams were held open until the last check.
const HELD_OPEN: &str =
    "a process that it left behind held its output open; what that printed later is not here";

/// The exit status of a program that could not be started, as in shells.
const NOT_STARTED: i32 = 127;

const SIGKILL: i32 = 9;
/// The processor time was used up.
const SIGXCPU: i32 = 24;

#[derive(Clone, Debug)]
enum Phase {
    Starting,
    Running {
        pid: u32,
    },
    /// The process has ended; its streams may not have.
    Draining {
        exit: i32,
        signal: Option<i32>,
        checks: u32,
        next_check: Instant,
    },
    Done(Box<JobResult>),
}

/// A stream that the program prints to.
#[derive(Debug)]
struct Stream {
    name: &'static str,
    output: Output,
    /// None before it is open.
    conn: Option<ConnId>,
    /// How it ended, if it has.
    end: Option<DisconnectReason>,
}

impl Stream {
    fn new(name: &'static str) -> Self {
        Self { name, output: Output::default(), conn: None, end: None }
    }

    /// Why something of it may be missing.
    fn incomplete_reason(&self) -> Option<String> {
        match self.end {
            None | Some(DisconnectReason::Closed) => None,
            Some(why) => Some(format!("its {} could not be read to its end ({why:?})", self.name)),
        }
    }
}

/// Why the worker ended a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopReason {
    TimedOut,
    LeaseExpired,
    Cancelled,
    /// The job is another worker's, or nobody's.
    Unwanted,
}

#[derive(Debug)]
pub(super) struct Attempt {
    process: ChildId,
    phase: Phase,
    stdin: Option<ConnId>,
    stdout: Stream,
    stderr: Stream,
    started_at: Instant,
    timeout: Duration,
    stop_reason: Option<StopReason>,
    /// What it had, if it was ended because that was more memory than it may have.
    over_memory: Option<Box<str>>,
    /// When its start or its result was proposed last.
    pub(super) reported_at: Option<Instant>,
    /// How often its result was proposed.
    pub(super) results_sent: u32,
}

impl Attempt {
    /// An attempt whose process is being started.
    pub(super) fn new(process: ChildId, timeout: Duration, now: Instant) -> Self {
        Self {
            process,
            phase: Phase::Starting,
            stdin: None,
            stdout: Stream::new("standard output"),
            stderr: Stream::new("standard error"),
            started_at: now,
            timeout,
            stop_reason: None,
            over_memory: None,
            reported_at: None,
            results_sent: 0,
        }
    }

    /// The process id, while it runs.
    pub(super) fn pid(&self) -> Option<u32> {
        match self.phase {
            Phase::Running { pid } => Some(pid),
            Phase::Starting | Phase::Draining { .. } | Phase::Done(_) => None,
        }
    }

    /// The result, once all of it is here.
    pub(super) fn result(&self) -> Option<&JobResult> {
        match &self.phase {
            Phase::Done(result) => Some(result),
            Phase::Starting | Phase::Running { .. } | Phase::Draining { .. } => None,
        }
    }

    /// Whether the process runs or is being started.
    pub(super) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Running { .. })
    }

    pub(super) fn is_over_time(&self, now: Instant) -> bool {
        matches!(self.phase, Phase::Running { .. }) && now.since(self.started_at) >= self.timeout
    }

    /// Ends the process, if it runs and is not being ended already. Whether it did.
    pub(super) fn stop(&mut self, reason: StopReason, cx: &mut impl Context) -> bool {
        let is_to_end = self.is_running() && self.stop_reason.is_none();
        if is_to_end {
            self.stop_reason = Some(reason);
            cx.signal(self.process, Signal::Kill);
        }
        is_to_end
    }

    /// Whether the worker ended the process for a reason of its own: then the result tells nothing about the program.
    pub(super) fn was_stopped(&self) -> bool {
        matches!(self.stop_reason, Some(StopReason::LeaseExpired | StopReason::Unwanted))
            && self.result().is_some_and(|result| result.signal == Some(SIGKILL))
    }

    /// A pipe of the process is open.
    pub(super) fn on_open(&mut self, kind: PipeKind, conn: ConnId) {
        match kind {
            PipeKind::Input => self.stdin = Some(conn),
            PipeKind::Output => self.stdout.conn = Some(conn),
            PipeKind::Error => self.stderr.conn = Some(conn),
        }
    }

    fn stream(&mut self, conn: ConnId) -> Option<&mut Stream> {
        [&mut self.stdout, &mut self.stderr].into_iter().find(|stream| stream.conn == Some(conn))
    }

    pub(super) fn on_bytes(&mut self, conn: ConnId, bytes: &[u8]) {
        if let Some(stream) = self.stream(conn) {
            stream.output.add(bytes);
        }
    }

    /// What it has printed from these positions on, and the positions after that: of standard output, then of standard error.
    pub(super) fn output_since(&self, [stdout, stderr]: [u64; 2]) -> [OutputPart; 2] {
        [self.stdout.output.since(stdout), self.stderr.output.since(stderr)]
    }

    pub(super) fn on_close(&mut self, conn: ConnId, reason: DisconnectReason) {
        if let Some(stream) = self.stream(conn) {
            stream.end = Some(reason);
        } else if self.stdin == Some(conn) {
            self.stdin = None;
        }
    }

    pub(super) fn on_child(&mut self, now: Instant, event: &ChildEvent) {
        let draining = |exit, signal| Phase::Draining { exit, signal, checks: 0, next_check: now };
        self.phase = match event {
            ChildEvent::Started { pid } => {
                self.started_at = now;
                Phase::Running { pid: *pid }
            }
            // After its start.
            ChildEvent::Unstarted(why) if matches!(self.phase, Phase::Running { .. }) => {
                self.over_memory = Some(why.clone());
                draining(128 + SIGKILL, Some(SIGKILL))
            }
            ChildEvent::Unstarted(why) => Phase::Done(Box::new(JobResult {
                exit: NOT_STARTED,
                why: Some(why.to_string()),
                ..JobResult::default()
            })),
            ChildEvent::Exited(status) => draining(*status, None),
            ChildEvent::Killed(signal) => draining(128 + *signal, Some(*signal)),
        };
    }

    /// Makes the result if all of it is here. Returns the pipes to close, because they do not end.
    pub(super) fn try_finish(&mut self, now: Instant) -> Vec<ConnId> {
        let Phase::Draining { exit, signal, checks, next_check } = self.phase else { return Vec::new() };
        let is_complete = self.stdout.end.is_some() && self.stderr.end.is_some();
        if !is_complete && checks < STREAM_CHECKS_MAX {
            if now >= next_check {
                let next_check = now + STREAM_CHECK_EVERY;
                self.phase = Phase::Draining { exit, signal, checks: checks + 1, next_check };
            }
            return Vec::new();
        }
        let why = signal.map(|signal| self.signal_reason(signal));
        let why = why.or_else(|| self.stdout.incomplete_reason()).or_else(|| self.stderr.incomplete_reason());
        let note = (!is_complete).then(|| HELD_OPEN.to_owned());
        let (stdout, stdout_left_out) = self.stdout.output.to_text();
        let (stderr, stderr_left_out) = self.stderr.output.to_text();
        let took_ms = now.since(self.started_at).as_millis() as u64;
        let result =
            JobResult { exit, signal, why, note, stdout, stderr, stdout_left_out, stderr_left_out, took_ms };
        self.phase = Phase::Done(Box::new(result));
        let open = [&self.stdout, &self.stderr].into_iter().filter(|stream| stream.end.is_none());
        open.filter_map(|stream| stream.conn).chain(self.stdin.take()).collect()
    }

    fn signal_reason(&self, signal: i32) -> String {
        if let Some(used) = &self.over_memory {
            return format!("{used} (memory_mb)");
        }
        match signal {
            _ if self.stop_reason == Some(StopReason::TimedOut) => {
                format!("its time limit of {} s was over", self.timeout.as_secs_f64())
            }
            _ if self.stop_reason == Some(StopReason::Cancelled) => CANCELLED.into(),
            SIGXCPU => "it used more processor time than it declared".into(),
            _ => format!("signal {signal} ended it"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::id::Key;

    const OUT: ConnId = ConnId(Key { index: 1, generation: 1 });
    const ERR: ConnId = ConnId(Key { index: 2, generation: 1 });

    fn at(millis: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(millis)
    }

    /// A program that has printed half of a word and exited with status 0.
    fn exited() -> Attempt {
        let mut attempt = Attempt::new(ChildId(1), Duration::from_secs(60), at(0));
        attempt.on_child(at(1), &ChildEvent::Started { pid: 7 });
        attempt.on_open(PipeKind::Output, OUT);
        attempt.on_open(PipeKind::Error, ERR);
        attempt.on_bytes(OUT, b"ha");
        attempt.on_child(at(2), &ChildEvent::Exited(0));
        attempt
    }

    fn result(attempt: &Attempt) -> &JobResult {
        attempt.result().expect("all is known")
    }

    #[test]
    fn a_result_waits_for_the_end_of_both_streams() {
        let mut attempt = exited();
        attempt.on_close(ERR, DisconnectReason::Closed);
        assert!(attempt.try_finish(at(3)).is_empty() && attempt.result().is_none());
        attempt.on_bytes(OUT, b"lf");
        attempt.on_close(OUT, DisconnectReason::Closed);
        assert!(attempt.try_finish(at(4)).is_empty());
        assert_eq!((result(&attempt).stdout.as_str(), result(&attempt).is_success()), ("half", true));
        assert_eq!(result(&attempt).note, None);
    }

    #[test]
    fn a_worker_that_stood_still_has_not_read_all_output() {
        let mut attempt = exited();
        attempt.try_finish(at(2));
        // Hours later the timers come first, and the output after them.
        attempt.try_finish(at(10_000_000));
        assert!(attempt.result().is_none(), "it was taken for complete");
        attempt.on_bytes(OUT, b"lf");
        attempt.on_close(OUT, DisconnectReason::Closed);
        attempt.on_close(ERR, DisconnectReason::Closed);
        attempt.try_finish(at(10_000_001));
        assert_eq!(result(&attempt).stdout, "half");
    }

    #[test]
    fn a_stream_that_is_held_open_is_closed_and_the_result_notes_it() {
        let mut attempt = exited();
        attempt.on_close(ERR, DisconnectReason::Closed);
        let mut now = at(2);
        let mut closed = Vec::new();
        while attempt.result().is_none() {
            closed = attempt.try_finish(now);
            now += STREAM_CHECK_EVERY;
            assert!(now < at(60_000), "it waits without end");
        }
        assert_eq!(closed, [OUT]);
        assert!(now >= at(2) + STREAM_CHECK_EVERY * STREAM_CHECKS_MAX);
        assert_eq!(result(&attempt).note.as_deref(), Some(HELD_OPEN));
        assert!(result(&attempt).is_success(), "the program itself succeeded");
    }

    #[test]
    fn a_program_that_had_too_much_memory_is_told_so() {
        let mut attempt = Attempt::new(ChildId(1), Duration::from_secs(60), at(0));
        attempt.on_child(at(1), &ChildEvent::Started { pid: 7 });
        attempt.on_open(PipeKind::Output, OUT);
        attempt.on_open(PipeKind::Error, ERR);
        attempt.on_bytes(OUT, b"half");
        attempt.on_child(at(2), &ChildEvent::Unstarted("used 143 MiB of the 128 MiB it may".into()));
        attempt.on_close(OUT, DisconnectReason::Closed);
        attempt.on_close(ERR, DisconnectReason::Closed);
        attempt.try_finish(at(3));
        let result = result(&attempt);
        assert_eq!((result.exit, result.signal, result.stdout.as_str()), (137, Some(SIGKILL), "half"));
        assert_eq!(result.why.as_deref(), Some("used 143 MiB of the 128 MiB it may (memory_mb)"));
    }

    #[test]
    fn a_stream_that_broke_makes_a_failure() {
        let mut attempt = exited();
        attempt.on_close(ERR, DisconnectReason::Closed);
        attempt.on_close(OUT, DisconnectReason::Broken);
        attempt.try_finish(at(3));
        assert!(!result(&attempt).is_success());
        let why = result(&attempt).why.as_deref().unwrap_or_default();
        assert!(why.contains("standard output could not be read"), "{why}");
    }
}
