//! A slot: a process that runs one task at a time, together with the tasks that were sent to it.
//!
//! The process can exit, or be killed by the worker or from outside, at any time. The outcome of its running task is
//! known only once the process is gone and the worker has read everything that the process wrote to its connection.

use super::config::SlotLimits;
use super::function_cache::Environment;
use super::output_stream::OutputStream;
use super::recall::Recall;
use crate::data::DataId;
use crate::dispatch::protocol::{AttemptEnd, FailureKind, Report, ReturnReason, Session};
use crate::pickle::ErrorClass;
use crate::tasks::TaskInput;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Blob, ConnId, Context, Instant};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The exit status of a slot if a task's function has closed the slot's connection to the worker.
const CONNECTION_CLOSED: i32 = 113;

/// The exit status of a slot whose own code has raised an exception, for example because a task's record exceeds the memory limit.
const SLOT_FAILED: i32 = 1;

/// The signals with which the kernel enforces the limits on CPU time and file size.
const SIGXCPU: i32 = 24;
const SIGXFSZ: i32 = 25;

/// A process is killed if it has not sent its first record within this time after it was started.
const START_MAX: Duration = Duration::from_secs(30);

/// When a slot ends, its process exits and its connection closes, in either order. After one of these events, the
/// worker waits this long for the other. The wait is long enough for a process to exit normally on a busy machine.
const LINGER: Duration = Duration::from_secs(1);

/// How long the process of an application may run its shutdown signals, and deliver its logs.
const APP_EXIT_MAX: Duration = Duration::from_secs(10);

/// The initial and maximum backoff before restarting a slot that failed to start.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The maximum number of functions that a slot caches. The cache is cleared when it is full.
const FUNCTIONS_MAX: usize = 1024;

/// A task that waits for other tasks keeps its process, and the worker starts an extra process so that another task can run in the
/// meantime. The worker starts extra processes for at most this many waiting tasks.
pub(super) const BLOCKED_MAX: usize = 256;

/// How the process of a slot ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitStatus {
    /// The process exited with this status.
    Exit(i32),
    /// The process was killed by this signal.
    Signal(i32),
}

/// A task that the service has assigned to this worker.
#[derive(Clone, Debug)]
pub(super) struct AssignedTask {
    pub id: Uuid,
    pub attempt: u32,
    /// Identifies the connection to the service on which the task was received or last resumed.
    pub session: Session,
    pub function: Uuid,
    pub code: Blob,
    pub payload: Blob,
    /// The *large data* that the arguments refer to: values that are transferred separately, and identified by their hashes.
    pub data: Arc<[DataId]>,
    /// The *inputs*: results of other tasks that this task takes as arguments.
    pub inputs: Arc<[TaskInput]>,
    pub env: Environment,
    /// Whether the task's result may refer to large data.
    pub reads_data: bool,
    /// The number of retries so far, if the service has sent it.
    pub retried: Option<u16>,
    /// The timeout. Zero means no timeout.
    pub timeout: Duration,
    pub received: Instant,
    /// The task's position among all tasks that were sent to its slot's process, from 1.
    pub sequence: u64,
    /// The task was cancelled. If it is in a slot, it is recalled, or the slot is killed.
    pub is_cancelled: bool,
}

impl AssignedTask {
    /// Returns the large data of the arguments and of the inputs.
    pub(super) fn all_data(&self) -> impl Iterator<Item = DataId> {
        self.data.iter().chain(self.inputs.iter().flat_map(|input| &*input.data)).copied()
    }

    /// Returns the approximate size of the inputs' records, in bytes.
    pub(super) fn input_bytes(&self) -> usize {
        self.inputs.iter().map(|input| input.value.len() + size_of_val(&*input.data)).sum()
    }

    /// Builds a report with the given queue and run times, and without output or data.
    pub(super) fn report<'a>(&self, (queued_us, run_us): (u64, u64), end: AttemptEnd<'a>) -> Report<'a> {
        let (task, attempt) = (self.id, self.attempt);
        Report { task, attempt, queued_us, run_us, end, printed: b"", traceback: "", data: &[] }
    }
}

/// The state of a slot's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// There is no process. One will be started at this time.
    Absent(Instant),
    /// The process was started at this time.
    Starting(Instant),
    /// The process accepts tasks.
    Ready,
    /// The process is exiting and accepts no more tasks.
    Ending,
}

impl Default for Stage {
    fn default() -> Self {
        Self::Absent(Instant::ZERO)
    }
}

/// Why the worker kills a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KillReason {
    /// Its task ran too long.
    TimedOut,
    /// Its task was cancelled.
    Cancelled,
    /// Its task is waiting for other tasks, and the worker has no room to run them.
    Deadlock,
    /// The worker is shutting down, the process is surplus, or it did not start in time.
    Stopped,
    /// A function wrote invalid bytes to the slot's connection to the worker.
    InvalidRecord,
    /// A function closed the connection.
    ConnectionClosed,
}

/// The outcome of the task that a slot was running when it ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TaskEnd {
    /// The task failed with an exception of this class and message.
    Failed(FailureKind, ErrorClass, String),
    /// The task is returned to the service.
    Returned(ReturnReason, String),
}

#[derive(Debug, Default)]
pub(super) struct Slot {
    pub stage: Stage,
    /// The launch number, which identifies the current process. The worker increments it for each process that it
    /// starts.
    pub launch: u64,
    /// The secret that the process must send in its first record.
    pub secret: [u8; 16],
    pub conn: Option<ConnId>,
    /// The tasks that were sent to the slot. The first is running.
    pub sent: VecDeque<AssignedTask>,
    /// When the running task started. If the slot is idle, this is when it last finished a task or was started.
    pub since: Instant,
    /// The sequence number of the last task that was sent to the process.
    pub last_sequence: u64,
    /// The number of tasks that the process has finished.
    pub finished: usize,
    pub recall: Recall,
    /// How many inputs of the last task in `sent` have yet to be written to the connection.
    pub inputs_left: usize,
    /// The environment variables of the process's first task, or `None` before that task. All later tasks must have the same variables.
    pub env: Option<Environment>,
    /// The output of the running task.
    pub output: OutputStream,
    /// Once the process has ended, the beginning and end of the output of the task that it was running.
    pub printed: Vec<u8>,
    /// Whether the running task is waiting for other tasks.
    pub is_blocked: bool,
    /// Whether the process will exit after the tasks in `sent`, and must therefore not be sent more.
    pub is_last_task: bool,
    /// The tasks that the running task has submitted.
    pub children: VecDeque<Uuid>,
    kill_reason: Option<KillReason>,
    /// The sequence number of the task because of which the process was killed.
    killed_for: Option<u64>,
    /// The sequence number of the last task that an ending process has started. It stays unknown if the zygote dies.
    last_started: Option<u64>,
    /// The exit status of the process, unless the worker killed it.
    exit: Option<ExitStatus>,
    conn_closed: Option<Instant>,
    /// Whether the process belongs to an application, and has been asked to exit.
    is_exiting_app: bool,
    /// When the worker learned that the slot's process is gone, along with any child processes that its tasks started.
    gone: Option<Instant>,
    known_functions: BTreeSet<Uuid>,
    /// The number of consecutive failed starts.
    failures: u32,
}

impl Slot {
    /// Resets the slot for a newly launched process.
    pub(super) fn start(&mut self, launch: u64, secret: [u8; 16], now: Instant) {
        let (failures, sent) = (self.failures, core::mem::take(&mut self.sent));
        let stage = Stage::Starting(now);
        *self = Self { stage, launch, secret, since: now, failures, sent, ..Self::default() };
    }

    pub(super) fn connect(&mut self, conn: ConnId) {
        self.stage = Stage::Ready;
        self.conn = Some(conn);
        self.failures = 0;
    }

    /// Whether the slot's process is ready, or is likely to be ready soon because it has not repeatedly failed to
    /// start.
    pub(super) fn is_reliable(&self) -> bool {
        self.stage == Stage::Ready || self.failures < 3
    }

    /// Whether the process can be sent this task.
    pub(super) fn accepts(&self, task: &AssignedTask) -> bool {
        self.stage == Stage::Ready
            && !self.is_last_task
            && self.inputs_left == 0
            && self.env.as_ref().is_none_or(|env| *env == task.env)
    }

    /// Records that the slot gets a task of `function`. Returns whether the code must be sent, and whether the slot
    /// must first clear its function cache.
    pub(super) fn add_function(&mut self, function: Uuid) -> (bool, bool) {
        if self.known_functions.contains(&function) {
            return (false, false);
        }
        let forgets = self.known_functions.len() >= FUNCTIONS_MAX;
        if forgets {
            self.known_functions.clear();
        }
        self.known_functions.insert(function);
        (true, forgets)
    }

    /// Returns when to recall the unstarted tasks.
    pub(super) fn recall_due(&self) -> Option<Instant> {
        let has_cancelled = self.sent.iter().any(|task| task.is_cancelled);
        self.recall.due(self.sent.front()?.sequence, self.sent.back()?.sequence, has_cancelled, self.since)
    }

    /// Ends a recall, and removes the recalled tasks after `started`. The process also skips their functions' code.
    pub(super) fn take_recalled(&mut self, started: u64) -> VecDeque<AssignedTask> {
        let last = self.recall.on_recalled();
        let skipped: VecDeque<_>;
        (skipped, self.sent) =
            self.sent.drain(..).partition(|task| started < task.sequence && task.sequence <= last);
        if self.sent.is_empty() {
            self.output = OutputStream::default();
        }
        self.known_functions.retain(|id| skipped.iter().all(|task| task.function != *id));
        skipped
    }

    /// Whether a task behind the first one is still wanted. The process may already be running it.
    pub(super) fn has_neighbours(&self) -> bool {
        self.sent.iter().skip(1).any(|task| !task.is_cancelled)
    }

    /// Records that the process ends without starting any task after the sequence number `started`.
    pub(super) fn end_after(&mut self, started: u64) {
        self.last_started = Some(started);
        self.stage = Stage::Ending;
    }

    /// Marks the slot as killed, keeping the first reason. Returns whether the caller must still kill the process.
    pub(super) fn kill(&mut self, reason: KillReason) -> bool {
        let is_first = self.kill_reason.is_none();
        if is_first {
            self.kill_reason = Some(reason);
            self.killed_for = self.sent.front().map(|task| task.sequence);
        }
        self.stage = Stage::Ending;
        is_first && self.gone.is_none()
    }

    /// Closes the connection of an idle process, which then exits. The worker kills it if that takes longer than `LINGER`, or
    /// than `APP_EXIT_MAX` for an application.
    pub(super) fn disconnect(&mut self, is_app: bool, cx: &mut impl Context) {
        self.is_exiting_app = is_app;
        if let Some(conn) = self.conn {
            cx.close(conn);
        }
        self.on_conn_closed(cx.now());
    }

    pub(super) fn on_conn_closed(&mut self, now: Instant) {
        self.conn = None;
        self.conn_closed = Some(now);
        self.stage = Stage::Ending;
    }

    pub(super) fn on_exit(&mut self, exit: ExitStatus) {
        if self.kill_reason.is_none() {
            self.exit = Some(exit);
        }
        self.stage = Stage::Ending;
    }

    /// Records that the slot's process is gone, along with any child processes that its tasks started.
    pub(super) fn on_gone(&mut self, now: Instant) {
        self.gone = Some(now);
        self.stage = Stage::Ending;
    }

    /// Returns when the slot's process must be started or killed.
    pub(super) fn due(&self) -> Option<Instant> {
        match self.stage {
            Stage::Absent(at) => Some(at),
            Stage::Starting(since) => Some(since + START_MAX),
            Stage::Ready => match self.sent.front()? {
                task if self.recall.kill_at(task.sequence).is_some() && self.has_neighbours() => {
                    self.recall.kill_at(task.sequence)
                }
                task if task.is_cancelled => Some(self.since),
                task => (!task.timeout.is_zero()).then(|| self.since + task.timeout),
            },
            Stage::Ending if self.is_exiting_app && self.gone.is_none() => {
                self.conn_closed.map(|since| since + APP_EXIT_MAX)
            }
            Stage::Ending => self.gone.or(self.conn_closed).map(|since| since + LINGER),
        }
    }

    /// Whether the slot can be cleaned up. Its process must be gone. In addition, its connection must have closed, or `LINGER` must have
    /// passed.
    pub(super) fn is_over(&self, now: Instant) -> bool {
        let is_silent = self.conn.is_none() || self.gone.is_some_and(|gone| gone + LINGER <= now);
        self.stage == Stage::Ending && self.gone.is_some() && is_silent
    }

    /// Returns the sequence number of the task that caused the end of the process, if there is such a task.
    fn culprit(&self) -> Option<u64> {
        let first = self.sent.front()?.sequence;
        match self.last_started {
            // A task that a process cannot even receive must fail, or it would end one process after another.
            Some(started) if started < first => {
                let has_failed = self.exit == Some(ExitStatus::Exit(SLOT_FAILED));
                (first == 1 || has_failed).then_some(first)
            }
            _ if self.kill_reason.is_some() => self.killed_for,
            started => started.or(Some(first)),
        }
    }

    /// After the slot has ended, returns the outcome of a task in `sent`, or `None` if the task is known not to have started.
    pub(super) fn task_end(&self, task: &AssignedTask, limits: &SlotLimits) -> Option<TaskEnd> {
        let is_culprit = self.culprit() == Some(task.sequence);
        if !is_culprit && self.last_started.is_some_and(|started| started < task.sequence) {
            return None;
        }
        let cancelled =
            || TaskEnd::Failed(FailureKind::Cancelled, ErrorClass::Runtime, "the task was cancelled".into());
        let died = |why: String| TaskEnd::Failed(FailureKind::Died, ErrorClass::Runtime, why);
        let ended = |why: String| TaskEnd::Failed(FailureKind::Died, ErrorClass::ProcessEnded, why);
        let timed_out = |why: String| TaskEnd::Failed(FailureKind::TimedOut, ErrorClass::Timeout, why);
        let lost = |why: &str| TaskEnd::Returned(ReturnReason::SlotLost, why.into());
        Some(match (self.kill_reason, self.exit) {
            _ if !is_culprit && task.is_cancelled => cancelled(),
            _ if !is_culprit => lost("the process that ran the function was killed"),
            (Some(KillReason::TimedOut), _) => timed_out(format!(
                "the function ran longer than its limit of {:?} (the task's timeout, or else --task-timeout){}",
                task.timeout,
                if self.is_blocked { ", which includes its wait for other tasks" } else { "" }
            )),
            (Some(KillReason::Deadlock), _) => died(format!(
                "the function waited for other tasks, but its worker already had {BLOCKED_MAX} waiting tasks: \
                 set the function's concurrency, add workers, or pass futures as arguments instead of waiting"
            )),
            (Some(KillReason::Cancelled), _) => cancelled(),
            (Some(KillReason::Stopped), _) => lost("its worker was stopped"),
            (Some(KillReason::InvalidRecord), _) => {
                died("the function wrote into its slot's connection, and its process was ended".into())
            }
            (Some(KillReason::ConnectionClosed), None) | (_, Some(ExitStatus::Exit(CONNECTION_CLOSED))) => {
                died("the function closed the descriptors of its slot, so the slot's process ended".into())
            }
            (_, Some(ExitStatus::Exit(status))) => {
                ended(format!("the function ended its process, with exit status {status}"))
            }
            (_, Some(ExitStatus::Signal(SIGXCPU))) if !limits.cpu.is_zero() => timed_out(format!(
                "the function used more CPU time than its worker allows (--slot-cpu {:?})",
                limits.cpu
            )),
            (_, Some(ExitStatus::Signal(SIGXFSZ))) if limits.file_size > 0 => died(format!(
                "the function wrote a larger file than its worker allows (--slot-file-mib {})",
                limits.file_size >> 20
            )),
            (_, Some(ExitStatus::Signal(9 | 15)) | None) => {
                lost("the process that ran the function was killed")
            }
            (_, Some(ExitStatus::Signal(signal))) => ended(crash_message(signal, limits)),
        })
    }

    /// Schedules a new process, with a backoff if the previous process failed to start.
    pub(super) fn restart(&mut self, now: Instant) {
        let has_started = !self.known_functions.is_empty() || self.conn_closed.is_some();
        self.failures = if has_started { 0 } else { self.failures + 1 };
        let pause = match self.failures {
            0 => Duration::ZERO,
            failures => PAUSE.saturating_mul(1 << failures.min(10)).min(PAUSE_MAX),
        };
        self.stage = Stage::Absent(now + pause);
        self.conn = None;
    }
}

/// Describes a crash. Native code often aborts or crashes when an allocation fails, so the message mentions the memory limit.
fn crash_message(signal: i32, limits: &SlotLimits) -> String {
    let memory = match limits.memory >> 20 {
        0 => String::new(),
        mib => format!("native code that exceeds --slot-memory-mib {mib}, or "),
    };
    format!(
        "the function crashed its process: {} (possible cause: {memory}a function whose bytecode is from another Python version)",
        signal_name(signal)
    )
}

fn signal_name(signal: i32) -> String {
    match signal {
        4 => "SIGILL".into(),
        6 => "SIGABRT".into(),
        7 => "SIGBUS".into(),
        8 => "SIGFPE".into(),
        11 => "SIGSEGV".into(),
        14 => "SIGALRM".into(),
        SIGXFSZ => "SIGXFSZ".into(),
        31 => "SIGSYS".into(),
        other => format!("signal {other}"),
    }
}

#[cfg(test)]
mod tests;
