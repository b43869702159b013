//! The graceful shutdown of all cores. A core that has no work may still be called by another, so no core closes its sockets until all
//! cores are quiet together.
//!
//! The cores pass through the [phases](Phase) in step. Each core reports on a shared [`Board`] when it has met the condition of the
//! current phase, and the last report begins the next phase. Two rules keep a report from being out of date:
//!
//! - A core does not report while one of its calls is unanswered, and a phase does not end while a task travels between cores.
//! - A core that has run any code may have woken a task elsewhere. It therefore erases the other reports before it adds its own.
//!
//! This module knows the work of a core only through [`Activity`].

use machine::{Context, CoreId, Parcel};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// After the last work, a core allows this many polls for the tasks that the queued ones wake or spawn. Tasks that are always ready delay
/// the shutdown no further.
const EXTRA_POLLS: usize = 256;
/// After the last work, a core erases the other reports at most this often. Tasks that keep calling each other delay the shutdown no
/// further.
const ERASURES_MAX: u32 = 32;
/// In each phase after the last work, a core [probes](super::jobs) for its jobs at most this often. Under a steady load, some job is
/// always on its way.
const PROBES_MAX: u32 = 32;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Serving,
    /// The cores finish their work. Work that starts in one of the next two phases leads back to this one.
    Draining,
    /// Each core waits once for its operations, so that the cores need not be free of operations at the same moment.
    Flushing,
    /// The cores run the tasks that those operations have woken.
    Settling,
    /// The cores close their sockets. The timeout leads here from any phase.
    Closed,
}

/// What keeps one core busy.
pub(super) trait Activity {
    /// Returns whether there is *work*: a task or a client for which the shutdown waits.
    fn has_work(&self) -> bool;
    /// Returns whether a call from this core to any core is unanswered.
    fn has_calls(&self) -> bool;
    /// Called whenever the core enters [`Phase::Flushing`].
    fn begin_flush(&self);
    /// Returns whether there is an *operation*, such as a write to a file. The shutdown waits for it even if no work needs it.
    fn has_operations(&self) -> bool;
    /// Returns the number of woken tasks, including those that other threads have woken.
    fn ready_tasks(&self) -> usize;
    /// Returns whether the core has run all woken tasks.
    fn has_caught_up(&self) -> bool;
}

/// The state that the cores of a process share. They lock it only during a shutdown.
#[derive(Default)]
pub(super) struct Board {
    state: Mutex<Reports>,
    is_closed: AtomicBool,
}

#[derive(Default)]
struct Reports {
    phase: Phase,
    /// The number of reports that have followed work.
    generation: u64,
    /// The cores that have met the condition of the phase, each with its [`Shutdown::tasks_sent`].
    cores: BTreeMap<CoreId, i64>,
}

/// A parcel that makes a core look at the board, because its report has been erased.
pub(super) struct ReportAgain;

/// One core's part of the shutdown.
#[derive(Default)]
pub(super) struct Shutdown {
    board: Arc<Board>,
    /// The phase and the generation that this core has last seen.
    phase: Cell<Phase>,
    generation: Cell<u64>,
    /// Whether the core had work at its last look at the board.
    was_working: Cell<bool>,
    /// Whether the core has had work since its last report.
    has_worked: Cell<bool>,
    /// Whether the core has polled a task or served a call since its last report.
    has_run: Cell<bool>,
    polls_owed: Cell<usize>,
    erasures_left: Cell<u32>,
    probes_left: Cell<u32>,
    /// The number of tasks that this core has sent to other cores, less those that it has received.
    tasks_sent: Cell<i64>,
}

impl Board {
    /// Returns whether any core may have closed its sockets.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }
}

impl Reports {
    fn erase(&mut self, cx: &mut impl Context) {
        let own = cx.core();
        for core in mem::take(&mut self.cores).into_keys().filter(|core| *core != own) {
            cx.send_parcel(core, Parcel::new(ReportAgain, 1));
        }
    }
}

impl Shutdown {
    pub(super) fn new(board: Arc<Board>) -> Self {
        Self { board, ..Self::default() }
    }

    pub(super) fn begin(&self, ready_tasks: usize) {
        self.phase.set(Phase::Draining);
        self.was_working.set(false);
        self.count_work(ready_tasks);
    }

    /// Enters [`Phase::Closed`]. At the timeout, each core does so by itself.
    pub(super) fn close(&self) {
        self.phase.set(Phase::Closed);
        self.board.is_closed.store(true, Ordering::SeqCst);
    }

    #[inline]
    pub(super) fn is_under_way(&self) -> bool {
        !matches!(self.phase.get(), Phase::Serving | Phase::Closed)
    }

    /// Records the end of some work. The tasks that it has woken may still start more.
    #[inline]
    pub(super) fn count_work(&self, ready_tasks: usize) {
        self.has_worked.set(true);
        self.polls_owed.set(ready_tasks + EXTRA_POLLS);
        self.probes_left.set(PROBES_MAX);
    }

    #[inline]
    pub(super) fn may_probe(&self) -> bool {
        self.is_under_way() && self.probes_left.get() > 0
    }

    pub(super) fn count_probe(&self) {
        self.probes_left.update(|left| left - 1);
    }

    #[inline]
    pub(super) fn count_poll(&self) {
        self.has_run.set(true);
        self.polls_owed.update(|polls| polls.saturating_sub(1));
    }

    #[inline]
    pub(super) fn count_call(&self) {
        self.has_run.set(true);
    }

    /// Records work that leaves for another core without a call.
    pub(super) fn count_sent_task(&self) {
        self.has_worked.set(true);
        self.tasks_sent.update(|tasks| tasks + 1);
    }

    pub(super) fn count_received_task(&self) {
        self.tasks_sent.update(|tasks| tasks - 1);
    }

    /// Reports as far as the core's activity allows, and returns whether all cores are quiet. Call it after each event of a shutdown.
    pub(super) fn advance(&self, activity: &impl Activity, cx: &mut impl Context) -> bool {
        let has_work = activity.has_work();
        match (self.was_working.replace(has_work), has_work) {
            (true, true) => return false,
            // The last jobs of this work need a probe, even if it was no task.
            (true, false) => self.probes_left.set(PROBES_MAX),
            (false, _) => {}
        }
        self.has_worked.update(|has_worked| has_worked || has_work);
        // The activity is checked under the lock. Otherwise another core could wake a task and report between the answer and our report.
        let mut reports = self.board.state.lock().expect("nothing panics while the board is locked");
        if self.has_worked.get() {
            reports.cores.remove(&cx.core());
        }
        while reports.phase != Phase::Closed && !has_work && !reports.cores.contains_key(&cx.core()) {
            self.follow(&reports, activity);
            if !self.meets_condition(activity) {
                break;
            }
            self.report(&mut reports, cx);
        }
        reports.phase == Phase::Closed
    }

    fn follow(&self, reports: &Reports, activity: &impl Activity) {
        let phase = if self.has_worked.get() { Phase::Draining } else { reports.phase };
        if self.phase.replace(phase) != phase {
            self.probes_left.set(PROBES_MAX);
            if phase == Phase::Flushing {
                activity.begin_flush();
            }
        }
        if self.generation.replace(reports.generation) != reports.generation {
            self.polls_owed.set(activity.ready_tasks() + EXTRA_POLLS);
            self.erasures_left.set(ERASURES_MAX);
            self.probes_left.set(PROBES_MAX);
        }
    }

    fn meets_condition(&self, activity: &impl Activity) -> bool {
        (self.polls_owed.get() == 0 || activity.has_caught_up())
            && !activity.has_calls()
            && !(self.phase.get() == Phase::Flushing && activity.has_operations())
    }

    fn report(&self, reports: &mut Reports, cx: &mut impl Context) {
        let has_run = self.has_run.take() && reports.phase != Phase::Flushing;
        if self.has_worked.take() {
            reports.phase = Phase::Draining;
            reports.generation += 1;
            self.generation.set(reports.generation);
            self.erasures_left.set(ERASURES_MAX);
            reports.erase(cx);
        } else if has_run && self.erasures_left.get() > 0 {
            self.erasures_left.update(|left| left - u32::from(!reports.cores.is_empty()));
            reports.erase(cx);
        }
        reports.cores.insert(cx.core(), self.tasks_sent.get());
        if reports.cores.len() == usize::from(cx.shard().cores) && reports.cores.values().sum::<i64>() == 0 {
            reports.phase = match reports.phase {
                Phase::Draining => Phase::Flushing,
                Phase::Flushing => Phase::Settling,
                Phase::Settling => Phase::Closed,
                Phase::Serving | Phase::Closed => unreachable!("cores report only during the shutdown"),
            };
            reports.erase(cx);
        }
    }
}
