//! Runs a service's blocking [`Work`] on the process's thread pool. The pool sends the result back to the core as a `CoreCommand`.
//!
//! The pool never rejects work, so its queue is bounded by back-pressure instead. A core stops reading from sockets while it is waiting for
//! the results of [`WORK_PENDING_MAX`] or more jobs.

use crate::context::{CoreContext, PendingEvent};
use crate::lifecycle::commands::CoreCommand;
use crate::lifecycle::signals::with_signals_unblocked;
use crate::thread_pool::ThreadPool;
use crate::timers::RuntimeTimer;
use crate::work_options::STACK_BYTES;
use machine::{Parcel, Ticket, WORK_PENDING_MAX, WORK_THREADS_MAX, Work};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

/// If a pool thread cannot be started, for example because the limit on processes is reached, the core tries again after this interval.
const START_RETRY_EVERY: Duration = Duration::from_millis(100);
/// The amount that a pool thread adds to its nice value. Linux then gives that thread about a ninth of the scheduling
/// weight of a core's thread. With the maximum nice value of 19, a pool thread that shares its CPU with a busy core would hardly
/// run.
const NICE_INCREMENT: i32 = 10;

static POOL: ThreadPool = ThreadPool::new("work", WORK_THREADS_MAX, STACK_BYTES);

/// Lowers this thread's priority once, so that a pool full of computations does not starve the cores.
fn lower_priority() {
    thread_local!(static IS_LOWERED: Cell<bool> = const { Cell::new(false) });
    if !IS_LOWERED.replace(true) {
        // SAFETY: `nice` has no preconditions. On Linux, it affects only the calling thread.
        unsafe { libc::nice(NICE_INCREMENT) };
    }
}

impl<M> CoreContext<M> {
    pub(crate) fn queue_work(&mut self, ticket: Ticket, work: Work) {
        let (cores, core) = (self.channels.handles().clone(), self.shard.core);
        self.pending_work += 1;
        let lowers_priority = self.work_options.lowers_priority;
        POOL.queue(move || {
            if lowers_priority {
                lower_priority();
            }
            // Skip the work if its core has exited. That can happen if the program continues after `reactor::run` has
            // returned, because the pool outlives the cores.
            let run = || (!cores.has_exited(core)).then(|| work.run());
            if let Some(result) = with_signals_unblocked(|| catch_unwind(AssertUnwindSafe(run))).transpose() {
                cores.command(core, CoreCommand::WorkDone(ticket, result));
            }
        });
        self.start_work_threads();
    }

    pub(crate) fn start_work_threads(&mut self) {
        if POOL.start_threads(self.work_options.stack_bytes).is_err() {
            self.runtime_timers.set(RuntimeTimer::WorkThreads, self.now.at + START_RETRY_EVERY);
        }
    }

    /// Queues the result for the service. If the work panicked, the panic is resumed on this core's thread.
    pub(crate) fn work_done(&mut self, ticket: Ticket, result: std::thread::Result<Parcel>) {
        let result = result.unwrap_or_else(|panic| resume_unwind(panic));
        self.pending_work -= 1;
        self.pending.push_back(PendingEvent::WorkDone(ticket, result));
    }

    /// Whether this core must stop reading from sockets until more of its work is done.
    pub(crate) fn has_too_much_work(&self) -> bool {
        self.pending_work >= WORK_PENDING_MAX
    }
}
