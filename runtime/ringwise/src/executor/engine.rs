//! The loop that polls the tasks of a core after each [event](events), and starts their operations.

mod events;
mod poll_clock;
mod polls;
mod rounds;
mod stopping;
#[cfg(feature = "tokio-runtime")]
mod virtual_tokio;

use super::budget::Budget;
use super::cooperation;
use super::jobs::{JOB_BYTES, Jobs};
use super::local_core::{LocalCore, Operation, Scope};
use super::net::Sockets;
use super::pool::Pool;
use super::scheduler::Scheduler;
use super::setup::Setup;
use super::shutdown::Shutdown;
use super::task::Task;
use super::tasks::Tasks;
use super::udp::UdpSockets;
use super::user::User;
use machine::{Context, Instant, RuntimeRequests, RuntimeStatus as _, TimerId, catch_panic};
use poll_clock::PollClock;
use std::time::Duration;

/// When a turn has used its [`Budget`], a timer continues the remaining work after this delay. The delay must not be zero, because the timer
/// would then fire in the same turn.
const CONTINUE_DELAY: Duration = Duration::from_micros(1);

const WAKE_TIMER: TimerId = TimerId(0);
const SHUTDOWN_TIMER: TimerId = TimerId(1);
/// Fires when another thread has woken a task, so that this core polls the task.
const THREAD_TIMER: TimerId = TimerId(2);
const RELEASE_TIMER: TimerId = TimerId(3);
/// Causes a turn in which the tokio runtime of a simulated process has work.
#[cfg(feature = "tokio-runtime")]
const TOKIO_TIMER: TimerId = TimerId(4);

/// A stream holds back output for at most this long while its task waits for another core.
const HOLD_TIME_MAX: Duration = Duration::from_millis(1);

/// The service passes an event to the method of the same name, and then calls [`advance`](Self::advance).
pub(crate) struct Executor {
    core: LocalCore,
    tasks: Tasks,
    pub(crate) sockets: Sockets,
    udp: UdpSockets,
    pool: Pool,
    jobs: Jobs,
    /// The time for which [`WAKE_TIMER`] is set.
    wake_at: Option<Instant>,
    /// Whether [`WAKE_TIMER`] has fired in this turn.
    is_wake_due: bool,
    /// The time of this turn's first event.
    turn_began: Option<Instant>,
    budget: Budget,
    clock: PollClock,
    scheduler: Scheduler,
    /// The number of polls so far, and its value at the end of the last turn.
    polls: u64,
    polls_before_turn: u64,
    /// The number of tasks that had yielded at the end of the last turn.
    yielded_before_turn: usize,
    shutdown: Shutdown,
    #[cfg(feature = "tokio-runtime")]
    tokio: Option<virtual_tokio::VirtualTokio>,
    /// A real core is entered for its whole life. This field is the last, because the destructors of the others may use the core.
    entered: Option<Scope>,
}

impl Executor {
    pub(crate) fn new(setup: &Setup, cx: &mut impl Context) -> Self {
        #[cfg(feature = "tokio-runtime")]
        sim::host::outside(|| super::tokio_runtime::enter(setup));
        if setup.process.is_none() {
            super::simulated::adopt_core();
        }
        if let Some(bytes) = setup.buffer_budget {
            cx.runtime_requests().set_buffer_budget(bytes);
        }
        let core = LocalCore::new(setup.process.clone(), cx.runtime_status().timer_waker(THREAD_TIMER), cx);
        Self {
            tasks: Tasks::new(core.run_queue.clone()),
            sockets: Sockets::new(
                core.sockets.clone(),
                core.run_queue.clone(),
                setup.buffer_budget.is_some(),
            ),
            udp: UdpSockets::default(),
            pool: Pool::default(),
            jobs: Jobs::default(),
            wake_at: None,
            is_wake_due: false,
            turn_began: None,
            budget: Budget::FULL,
            clock: PollClock::default(),
            scheduler: Scheduler::default(),
            polls: 0,
            polls_before_turn: 0,
            yielded_before_turn: 0,
            shutdown: Shutdown::new(core.process.board().clone()),
            #[cfg(feature = "tokio-runtime")]
            tokio: virtual_tokio::VirtualTokio::new(cx),
            entered: (!core.is_simulated).then(|| core.enter()),
            core,
        }
    }

    pub(crate) fn core(&self) -> &LocalCore {
        &self.core
    }

    /// Enters a simulated core. Call it before any code of the program runs.
    #[inline]
    pub(crate) fn enter(&self) -> Option<impl Sized + use<>> {
        let scope = self.entered.is_none().then(|| self.core.enter());
        #[cfg(feature = "tokio-runtime")]
        let scope = scope.map(|scope| (scope, self.tokio.as_ref().map(|tokio| tokio.enter())));
        scope
    }

    #[inline]
    pub(crate) fn spawn(&mut self, task: Task) {
        self.tasks.spawn(task);
    }

    #[cfg(feature = "test")]
    pub(crate) fn task_names(&self) -> impl Iterator<Item = String> {
        self.tasks.names().map(ToString::to_string)
    }

    /// Returns the number of running tasks that delay a shutdown.
    pub(crate) fn unfinished(&self) -> usize {
        self.tasks.unfinished()
    }

    /// Continues all work that an event has made possible.
    pub(crate) fn advance(&mut self, user: &mut impl User, cx: &mut impl Context) {
        let _scope = self.enter();
        self.begin_event(cx);
        self.run_steps(user, cx);
        self.end_event(user, cx);
    }

    #[inline]
    fn begin_event(&mut self, cx: &impl Context) {
        self.turn_began.get_or_insert(cx.now());
        self.core.set_time(cx.clocks());
        self.core.timers.begin_event(cx.now());
        self.budget.begin_event();
    }

    /// Starts the remaining requests of the tasks, and sets the timer for their next work.
    #[inline]
    fn end_event(&mut self, user: &mut impl User, cx: &mut impl Context) {
        self.sockets.execute_requests(cx);
        self.core.files.start_waiting(cx);
        self.udp.start_waiting(&self.core.udp, cx);
        let wake_at = if self.schedule_groups() || self.core.run_queue.yielded() > 0 {
            // These tasks run only when the timer fires, so frequent events must not postpone it.
            let soon = cx.now() + CONTINUE_DELAY;
            Some(self.wake_at.map_or(soon, |wake_at| wake_at.min(soon)))
        } else if self.budget.has_polls() {
            self.core.timers.wake_at()
        } else {
            Some(cx.now() + CONTINUE_DELAY)
        };
        if wake_at != self.wake_at {
            self.wake_at = wake_at;
            cx.set_timer_at(WAKE_TIMER, wake_at);
        }
        if self.shutdown.is_under_way() && self.budget.has_steps() {
            self.advance_shutdown(user, cx);
        }
    }

    #[inline(never)]
    fn start_next_operation(&mut self, user: &mut impl User, cx: &mut impl Context) {
        let Some(operation) = self.core.next_operation() else { return };
        cooperation::begin_poll();
        match operation {
            Operation::Spawn(task) => self.tasks.spawn(task),
            Operation::RunOn(to, job) if to == cx.core() => job(&self.core),
            Operation::RunOn(to, job) => self.jobs.send(to, job, JOB_BYTES, cx),
            Operation::Block(work, result) => self.pool.run(work, result, cx),
            Operation::QueueBlocking(work, handle) => self.pool.queue(work, handle, cx),
            Operation::Move(stream, to, serve) if to == cx.core() => self.tasks.spawn(serve(stream)),
            Operation::Move(stream, to, serve) => {
                self.shutdown.count_sent_task();
                self.sockets.send(&stream, to, serve, cx);
            }
            Operation::CheckLocalTasks(done) => done.call(|| self.may_end_local_tasks()),
            Operation::EndLocalTasks(done) => self.end_local_tasks(done),
            Operation::ShutDown => cx.runtime_requests().begin_shutdown(),
            Operation::Fail(why) => cx.fail(&why),
            Operation::User => user.start_operation(cx),
        }
    }

    /// Drops the tasks while their destructors can still use the core. Operations may refer to the core, and would otherwise leak it.
    pub(crate) fn drop_tasks(&mut self) {
        let _scope = self.enter();
        self.tasks.cancel_if(|_| true);
        while catch_panic(|| self.core.next_operation().is_some()) != Ok(false) {}
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        let _scope = self.enter();
        self.drop_tasks();
        while let Some(attachment) = self.core.detach_last() {
            let _ = catch_panic(|| drop(attachment));
            self.drop_tasks();
        }
        // Handles may outlive the runtime. From now on, their operations fail.
        self.sockets.end();
        self.udp.end();
        self.core.files.end();
    }
}
