//! One attempt to run a job: its process, its output, its time limit and its result.
//!
//! The process and its two output streams can end in any order, and only EOF on a stream proves that its output is
//! complete. The result is therefore built only when all three have ended. If a stream breaks or never ends, the result
//! records the problem.

use super::cron::Proxy;
use super::kept_output::KeptOutput;
use super::mask::Mask;
use super::output::Output;
use crate::job::JobResult;
use crate::job::output::OutputPart;
use crate::state_machine::CANCELLED;
use core::time::Duration;
use machine::{ChildEvent, ChildId, ConnId, Context, DisconnectReason, Instant, PipeKind, Signal, StopCause};

/// After the process has exited, the worker checks its streams for EOF at most this many times.
/// A stream stays open if a background process or an unrelated one has it, or if a descendant cannot be killed. The limit is
/// a number of checks and not a duration, because time also passes while the worker is stalled and cannot read the streams.
const STREAM_CHECKS_MAX: u32 = 20;
/// The minimum interval between two checks.
const STREAM_CHECK_EVERY: Duration = Duration::from_millis(100);

/// The note on a result whose streams were still open at the last check.
const HELD_OPEN: &str =
    "the program exited, but another process kept its output open; later output from that process is missing";

/// The note on a result whose kept output reached its limit.
const CUT: &str = "the kept output lacks its end, because it reached the node's --kept-output-max";

/// The exit status of a program that could not be started, as in shells.
const NOT_STARTED: i32 = 127;

const SIGKILL: i32 = 9;
/// The signal for an exceeded CPU time limit.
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
    /// The output that [`Attempt::take_printed`] has not returned yet.
    printed: Vec<u8>,
    /// `None` unless the job has `keep_output`.
    kept: Option<KeptOutput>,
    mask: Mask,
    /// `None` until the pipe is open.
    conn: Option<ConnId>,
    /// How the stream ended, or `None` if it has not.
    end: Option<DisconnectReason>,
}

impl Stream {
    fn new(name: &'static str, mask: Mask) -> Self {
        Self { name, mask, output: Output::default(), printed: Vec::new(), kept: None, conn: None, end: None }
    }

    fn add(&mut self, bytes: &[u8], is_last: bool) {
        let masked = self.mask.filter(bytes, is_last);
        self.output.add(&masked);
        self.printed.extend_from_slice(&masked);
        if let Some(kept) = &mut self.kept {
            kept.add(&masked);
        }
    }

    /// Returns why the stream's output may be incomplete.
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
    Shutdown,
    Cancelled,
    /// The job is no longer assigned to this worker.
    Unwanted,
}

#[derive(Debug)]
pub(super) struct Attempt {
    /// `None` if the attempt failed before the worker could ask the supervisor for a process.
    process: Option<ChildId>,
    /// Set if the process stands in for an imported job.
    pub(super) proxy: Option<Proxy>,
    /// Whether the program's background processes keep running after it has exited.
    pub(super) leaves_processes: bool,
    phase: Phase,
    stdin: Option<ConnId>,
    stdout: Stream,
    stderr: Stream,
    started_at: Instant,
    timeout: Duration,
    /// The time from SIGTERM to SIGKILL.
    pub(super) grace: Duration,
    pub(super) stop_reason: Option<StopReason>,
    /// When SIGKILL is due. It is `None` before the attempt is stopped, and again after SIGKILL has been sent.
    kill_at: Option<Instant>,
    has_forwarded_sigterm: bool,
    /// A description of the memory usage, if the process was killed for exceeding its limit.
    over_memory: Option<Box<str>>,
    /// When the attempt's start or result was last proposed.
    pub(super) reported_at: Option<Instant>,
    /// The number of times that the result has been proposed.
    pub(super) results_sent: u32,
}

impl Attempt {
    /// An attempt whose process is being started.
    pub(super) fn new(
        process: Option<ChildId>,
        timeout: Duration,
        grace: Duration,
        mask: Mask,
        now: Instant,
    ) -> Self {
        Self {
            process,
            proxy: None,
            leaves_processes: false,
            phase: Phase::Starting,
            stdin: None,
            stdout: Stream::new("standard output", mask.clone()),
            stderr: Stream::new("standard error", mask),
            started_at: now,
            timeout,
            grace,
            stop_reason: None,
            kill_at: None,
            has_forwarded_sigterm: false,
            over_memory: None,
            reported_at: None,
            results_sent: 0,
        }
    }

    /// An attempt that fails without a process.
    pub(super) fn failed(why: &str, now: Instant) -> Self {
        let mut attempt = Self::new(None, Duration::ZERO, Duration::ZERO, Mask::default(), now);
        attempt.on_child(now, &ChildEvent::Unstarted(why.into()));
        attempt
    }

    /// The process id, while it runs.
    pub(super) fn pid(&self) -> Option<u32> {
        match self.phase {
            Phase::Running { pid } => Some(pid),
            Phase::Starting | Phase::Draining { .. } | Phase::Done(_) => None,
        }
    }

    /// Returns the result once it is complete.
    pub(super) fn result(&self) -> Option<&JobResult> {
        match &self.phase {
            Phase::Done(result) => Some(result),
            Phase::Starting | Phase::Running { .. } | Phase::Draining { .. } => None,
        }
    }

    pub(super) fn result_mut(&mut self) -> Option<&mut JobResult> {
        if let Phase::Done(result) = &mut self.phase { Some(result) } else { None }
    }

    /// Keeps up to `limit` bytes of each stream for the job's files.
    pub(super) fn keeping_output(mut self, limit: Option<u64>) -> Self {
        self.stdout.kept = limit.map(KeptOutput::new);
        self.stderr.kept = limit.map(KeptOutput::new);
        self
    }

    /// For a job with `keep_output`, passes the buffered stdout and stderr to `take`, which may empty the buffers. Returns
    /// whether both buffers are empty afterwards.
    pub(super) fn keep_output(
        &mut self,
        take: impl FnOnce([&mut Vec<u8>; 2]),
        cx: &mut impl Context,
    ) -> bool {
        let is_running = self.is_running();
        let (Some(stdout), Some(stderr)) = (&mut self.stdout.kept, &mut self.stderr.kept) else {
            return true;
        };
        take([&mut stdout.bytes, &mut stderr.bytes]);
        stdout.regulate(self.stdout.conn, is_running, cx);
        stderr.regulate(self.stderr.conn, is_running, cx);
        stdout.bytes.is_empty() && stderr.bytes.is_empty()
    }

    /// Whether the process runs or is being started.
    pub(super) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Running { .. })
    }

    pub(super) fn is_over_time(&self, now: Instant) -> bool {
        matches!(self.phase, Phase::Running { .. }) && now.since(self.started_at) >= self.timeout
    }

    pub(super) fn outlives_node(&self) -> bool {
        self.proxy.as_ref().is_some_and(|proxy| proxy.outlives_node)
    }

    /// Sends SIGTERM once. Unlike after [`Self::stop`], the program's exit status still decides the result.
    pub(super) fn forward_sigterm(&mut self, cx: &mut impl Context) {
        if let Some(process) = self.process.filter(|_| self.pid().is_some() && !self.has_forwarded_sigterm) {
            self.has_forwarded_sigterm = true;
            cx.signal(process, Signal::Terminate);
        }
    }

    /// Sends SIGTERM, and SIGKILL once `kill_at` has passed. The caller repeats the call until the process has ended.
    /// The reason from the first call is kept. A later call can bring `kill_at` forward, but cannot postpone it.
    pub(super) fn stop(&mut self, reason: StopReason, kill_at: Instant, cx: &mut impl Context) {
        let Some(process) = self.process.filter(|_| self.is_running()) else { return };
        if self.stop_reason.is_none() {
            self.stop_reason = Some(reason);
            self.kill_at = Some(kill_at);
            if cx.now() < kill_at {
                cx.signal(process, Signal::Terminate);
            }
        }
        if self.kill_at.take_if(|first| kill_at.min(*first) <= cx.now()).is_some() {
            cx.signal(process, Signal::Kill);
        }
    }

    /// Whether the process has ended after being stopped for a reason that is not the program's fault: an expired lease, a
    /// shutdown, or the loss of the assignment. The result of such an attempt must not end the job.
    pub(super) fn was_stopped(&self) -> bool {
        !self.is_running()
            && matches!(
                self.stop_reason,
                Some(StopReason::LeaseExpired | StopReason::Shutdown | StopReason::Unwanted)
            )
    }

    /// Registers one of the process's pipes.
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
        if let Some(proxy) = self.proxy.as_mut().filter(|_| self.stderr.conn == Some(conn)) {
            proxy.add_to_report(bytes);
        } else if let Some(stream) = self.stream(conn) {
            stream.add(bytes, false);
        }
    }

    /// Returns what the program has printed to stdout and stderr since the last call.
    pub(super) fn take_printed(&mut self) -> [Vec<u8>; 2] {
        [&mut self.stdout.printed, &mut self.stderr.printed].map(core::mem::take)
    }

    /// Returns stdout and stderr from these positions on.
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
        if *event == ChildEvent::Stopped(StopCause::LeaseExpired) {
            self.stop_reason.get_or_insert(StopReason::LeaseExpired);
        }
        let unstarted = |why: String| {
            Phase::Done(Box::new(JobResult { exit: NOT_STARTED, why: Some(why), ..JobResult::default() }))
        };
        self.phase = match event {
            ChildEvent::Started { pid } => {
                self.started_at = now;
                Phase::Running { pid: *pid }
            }
            ChildEvent::Stopped(cause) if matches!(self.phase, Phase::Running { .. }) => {
                if let StopCause::OutOfMemory(usage) = cause {
                    self.over_memory = Some(usage.clone());
                }
                draining(128 + SIGKILL, Some(SIGKILL))
            }
            ChildEvent::Stopped(cause) => unstarted(cause.to_string()),
            ChildEvent::Unstarted(why) => unstarted(why.to_string()),
            ChildEvent::Exited(status) => draining(*status, None),
            ChildEvent::Killed(signal) => draining(128 + *signal, Some(*signal)),
        };
    }

    /// Builds the result once the output is complete or `STREAM_CHECKS_MAX` checks have passed. Returns the pipes that are
    /// still open.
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
        self.stdout.add(&[], true);
        self.stderr.add(&[], true);
        let report = self.proxy.as_ref().map(Proxy::report).unwrap_or_default();
        let signal = signal.or(report.signal);
        let why = self.stop_sentence().or_else(|| signal.map(|signal| self.signal_reason(signal)));
        let why = why.or_else(|| self.stdout.incomplete_reason()).or_else(|| self.stderr.incomplete_reason());
        let is_cut = [&self.stdout, &self.stderr]
            .iter()
            .any(|stream| stream.kept.as_ref().is_some_and(|kept| kept.is_cut));
        let note = (!is_complete).then_some(HELD_OPEN).or(is_cut.then_some(CUT)).map(str::to_owned);
        let note = report.note.or(note);
        let (stdout, stdout_left_out) = self.stdout.output.to_text();
        let (stderr, stderr_left_out) = self.stderr.output.to_text();
        let took_ms = now.since(self.started_at).as_millis() as u64;
        let result =
            JobResult { exit, signal, why, note, stdout, stderr, stdout_left_out, stderr_left_out, took_ms };
        self.phase = Phase::Done(Box::new(result));
        let open = [&self.stdout, &self.stderr].into_iter().filter(|stream| stream.end.is_none());
        open.filter_map(|stream| stream.conn).chain(self.stdin.take()).collect()
    }

    /// Returns why the worker stopped the program. A stopped attempt has failed even if the program exited with status 0, because
    /// a program that exits cleanly on SIGTERM has still not finished its work.
    fn stop_sentence(&self) -> Option<String> {
        Some(match self.stop_reason? {
            StopReason::TimedOut => {
                format!("its time limit of {} s was exceeded", self.timeout.as_secs_f64())
            }
            StopReason::Cancelled => CANCELLED.into(),
            StopReason::LeaseExpired => {
                "it was stopped, because its worker had lost contact with the leader".into()
            }
            StopReason::Shutdown | StopReason::Unwanted => return None,
        })
    }

    fn signal_reason(&self, signal: i32) -> String {
        if let Some(used) = &self.over_memory {
            return format!("{used} (memory_mb)");
        }
        match signal {
            SIGXCPU => "it used more CPU time than it declared".into(),
            _ => format!("it was killed by signal {signal}"),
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

    fn starting() -> Attempt {
        Attempt::new(Some(ChildId(1)), Duration::from_secs(60), Duration::ZERO, Mask::default(), at(0))
    }

    /// A program that has printed half of a word and exited with status 0.
    fn exited() -> Attempt {
        let mut attempt = starting();
        attempt.on_child(at(1), &ChildEvent::Started { pid: 7 });
        attempt.on_open(PipeKind::Output, OUT);
        attempt.on_open(PipeKind::Error, ERR);
        attempt.on_bytes(OUT, b"ha");
        attempt.on_child(at(2), &ChildEvent::Exited(0));
        attempt
    }

    fn result(attempt: &Attempt) -> &JobResult {
        attempt.result().expect("the attempt should have a result")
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
    fn stalled_worker_still_waits_for_output() {
        let mut attempt = exited();
        attempt.try_finish(at(2));
        // After a stall of hours, the timers fire before the output is read.
        attempt.try_finish(at(10_000_000));
        assert!(attempt.result().is_none(), "the output was wrongly considered complete");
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
            assert!(now < at(60_000), "the wait must be bounded");
        }
        assert_eq!(closed, [OUT]);
        assert!(now >= at(2) + STREAM_CHECK_EVERY * STREAM_CHECKS_MAX);
        assert_eq!(result(&attempt).note.as_deref(), Some(HELD_OPEN));
        assert!(result(&attempt).is_success(), "the program itself succeeded");
    }

    #[test]
    fn result_reports_exceeded_memory_limit() {
        let mut attempt = starting();
        attempt.on_child(at(1), &ChildEvent::Started { pid: 7 });
        attempt.on_open(PipeKind::Output, OUT);
        attempt.on_open(PipeKind::Error, ERR);
        attempt.on_bytes(OUT, b"half");
        attempt.on_child(
            at(2),
            &ChildEvent::Stopped(StopCause::OutOfMemory(
                "used 143 MiB, but its memory limit is 128 MiB".into(),
            )),
        );
        attempt.on_close(OUT, DisconnectReason::Closed);
        attempt.on_close(ERR, DisconnectReason::Closed);
        attempt.try_finish(at(3));
        let result = result(&attempt);
        assert_eq!((result.exit, result.signal, result.stdout.as_str()), (137, Some(SIGKILL), "half"));
        assert_eq!(result.why.as_deref(), Some("used 143 MiB, but its memory limit is 128 MiB (memory_mb)"));
    }

    #[test]
    fn broken_stream_fails_the_attempt() {
        let mut attempt = exited();
        attempt.on_close(ERR, DisconnectReason::Closed);
        attempt.on_close(OUT, DisconnectReason::Broken);
        attempt.try_finish(at(3));
        assert!(!result(&attempt).is_success());
        let why = result(&attempt).why.as_deref().unwrap_or_default();
        assert!(why.contains("standard output could not be read"), "{why}");
    }
}
