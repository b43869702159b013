//! Runs a service's blocking [`Work`] on the process's thread pool. The result returns to the core as a command.
//!
//! A request cannot fail, so back-pressure bounds the pool's queue: a core stops reading from sockets while it has
//! [`WORK_PENDING_MAX`] requests without a result.

use crate::context::{CoreContext, PendingEvent};
use crate::lifecycle::commands::CoreCommand;
use crate::thread_pool::ThreadPool;
use crate::timers::RuntimeTimer;
use machine::{Parcel, Ticket, WORK_PENDING_MAX, WORK_THREADS_MAX, Work};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The usual stack size of a main thread on Linux, which interpreters and other C libraries expect.
const STACK_BYTES: usize = 8 << 20;
/// The interval between attempts to start a thread while the system refuses, for example at a limit on processes.
const START_RETRY_EVERY: Duration = Duration::from_millis(100);
/// The amount that a pool thread adds to its nice value. Linux then gives that thread about a ninth of the scheduling
/// weight of a core's thread. With the maximum of 19, a pool thread that shares its CPU with a busy core would hardly
/// run.
const NICE_INCREMENT: i32 = 10;

static KEEPS_PRIORITY: AtomicBool = AtomicBool::new(false);
static POOL: ThreadPool = ThreadPool::new("work", WORK_THREADS_MAX, STACK_BYTES);

/// Runs blocking work at the priority of the cores. Use this if all clients may have to wait for a few jobs, as the
/// clients of `dht` wait for a long script. Call it before the cores start.
pub fn keep_work_priority() {
    KEEPS_PRIORITY.store(true, Ordering::Relaxed);
}

/// Lowers this thread's priority once, so that a pool full of computations does not starve the cores.
fn lower_priority() {
    thread_local!(static IS_LOWERED: Cell<bool> = const { Cell::new(false) });
    if !IS_LOWERED.replace(true) && !KEEPS_PRIORITY.load(Ordering::Relaxed) {
        // SAFETY: `nice` has no preconditions. On Linux, it affects only the calling thread.
        unsafe { libc::nice(NICE_INCREMENT) };
    }
}

impl<M> CoreContext<M> {
    pub(crate) fn queue_work(&mut self, ticket: Ticket, work: Work) {
        let (cores, core) = (self.channels.handles().clone(), self.shard.core);
        self.pending_work += 1;
        POOL.queue(move || {
            lower_priority();
            // Skip the work if its core has exited. That can happen if the program continues after `reactor::run` has
            // returned, because the pool outlives the cores.
            let run = || (!cores.has_exited(core)).then(|| work.run());
            if let Some(result) = catch_unwind(AssertUnwindSafe(run)).transpose() {
                cores.command(core, CoreCommand::WorkDone(ticket, result));
            }
        });
        self.start_work_threads();
    }

    pub(crate) fn start_work_threads(&mut self) {
        if POOL.start_threads().is_err() {
            self.runtime_timers.set(RuntimeTimer::WorkThreads, self.now.at + START_RETRY_EVERY);
        }
    }

    /// Queues the result for the service. If the work panicked, the panic continues on this core.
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
