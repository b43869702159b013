//! The handle through which a task uses the executor of its core.

use super::calls::{CallCounts, SlowCall};
use super::entered::{Entered, Variable};
use super::fs::FileQueue;
use super::group::Group;
use super::join_handle::{self, AbortHandle, Completion, JoinHandle};
use super::net::{Requests, TcpStream};
use super::oneshot;
use super::pool::{Closure, ResultSender};
use super::process::Process;
use super::run_queue::RunQueue;
use super::shutdown_watchers::ShutdownWatchers;
use super::signal::Signal;
use super::task::{Name, Role, Task};
use super::timers::Timers;
use super::udp::UdpQueue;
use machine::{ConnId, Context, CoreId, Instant, Now, Rng, RuntimeStatus, ShardInfo, Ticket, WorkError};
use reactor::{clock, fast_clock};
use std::any::{Any, TypeId};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::task::Waker;

/// A request of a task that needs the executor itself, or the service's `Context`.
pub(crate) enum Operation {
    Spawn(Task),
    RunOn(CoreId, Job),
    Block(Closure, ResultSender),
    /// Like `Block`, but waits if the pool is busy.
    QueueBlocking(Closure, AbortHandle),
    Move(TcpStream, CoreId, Continuation),
    /// Returns the result of `Executor::may_end_local_tasks`.
    CheckLocalTasks(Completion<Option<u64>>),
    /// Drops the local tasks unless another task may need them. The completion is dropped once the blocking closures have ended too.
    EndLocalTasks(Completion<()>),
    /// Shuts down all cores.
    ShutDown,
    /// Terminates the program with this message.
    Fail(String),
    /// Stands for the next operation in the queue of the executor's [user](super::User).
    User,
}

/// A closure that runs on another core. It must not panic.
pub(crate) type Job = Box<dyn FnOnce(&LocalCore) + Send>;

/// Passes the jobs that have been collected during a turn to its second argument, each with its core and its size in bytes.
type Collector = fn(&LocalCore, &mut dyn FnMut(CoreId, Job, usize));

/// Creates the task that serves a stream after its move.
pub(super) type Continuation = Box<dyn FnOnce(TcpStream) -> Task + Send>;

/// Makes a core the target of this thread's free functions, such as `spawn`.
pub(crate) struct Scope(
    #[expect(dead_code, reason = "they are guards")] (Entered<LocalCore>, Entered<Rc<RunQueue>>),
);

thread_local! {
    static CURRENT: Variable<LocalCore> = const { Variable::new() };
}

/// Clones are cheap, and refer to the same core.
#[derive(Clone)]
pub(crate) struct LocalCore(Rc<Shared>);

pub(crate) struct Shared {
    pub(crate) shard: ShardInfo,
    pub(crate) is_simulated: bool,
    pub(crate) process: Process,
    pub(crate) shutdown_watchers: ShutdownWatchers,
    pub(crate) rng: RefCell<Rng>,
    pub(super) run_queue: Rc<RunQueue>,
    pub(crate) call_counts: CallCounts,
    pub(super) slow_call: SlowCall,
    /// The number of this core's unanswered calls for which a shutdown waits.
    pub(crate) awaited_calls: Cell<usize>,
    /// Whether the current poll waits for a call of another core.
    pub(crate) awaits_other_core: Cell<bool>,
    /// A task of a group adds the time that it has used outside of the group's turn. The group is charged for it after the poll.
    pub(crate) borrowed_nanos: Cell<u64>,
    pub(super) timers: Timers,
    pub(crate) sockets: Requests,
    pub(crate) files: FileQueue,
    pub(crate) udp: UdpQueue,
    pub(super) shutdown: Signal,
    pub(super) collector: Cell<Option<Collector>>,
    shutdown_deadline: Cell<Instant>,
    operations: RefCell<VecDeque<Operation>>,
    /// The time of the current poll. A real core reads its clocks only on demand.
    now: Cell<Option<Now>>,
    last_serial: Cell<u64>,
    /// The values that higher layers keep on this core, one of each type.
    attachments: RefCell<Vec<(TypeId, Rc<dyn Any>)>>,
}

impl std::ops::Deref for LocalCore {
    type Target = Shared;

    #[inline]
    fn deref(&self) -> &Shared {
        &self.0
    }
}

/// The methods for tasks.
impl LocalCore {
    #[track_caller]
    #[inline]
    pub(crate) fn current() -> Self {
        Self::try_current().expect("this thread is not a core of Ringwise: make the call in a task of `#[ringwise::main]`, `block_on` or an `App`. \
             Within `tokio::spawn` or axum's `on_upgrade`, use tokio's functions")
    }

    #[inline]
    pub(crate) fn try_current() -> Option<Self> {
        Self::with_current(Self::clone)
    }

    /// Like [`try_current`](Self::try_current), but cheaper. `access` must not run any code of the program, which might enter another core.
    #[inline(always)]
    pub(crate) fn with_current<R>(access: impl FnOnce(&Self) -> R) -> Option<R> {
        CURRENT.with(|current| current.read(access))
    }

    /// Returns the virtual time if this thread is a simulated core.
    #[inline]
    pub(crate) fn simulated_time() -> Option<Instant> {
        Self::with_current(|core| core.is_simulated.then(|| core.now().at))?
    }

    /// Wakes a task that yields, once the other tasks have run.
    #[inline]
    pub(super) fn defer(&self, waker: &Waker) {
        // A group has its own rounds, and a shutdown needs all ready tasks in one queue.
        if self.is_simulated || self.is_shutting_down() || Group::current_id().is_some() {
            waker.wake_by_ref();
        } else {
            self.run_queue.defer(waker.clone());
        }
    }

    #[inline(always)]
    pub(crate) fn queue(&self, operation: Operation) {
        self.operations.borrow_mut().push_back(operation);
    }

    /// Starts a local task in the group of the current one.
    #[track_caller]
    #[inline]
    pub(crate) fn spawn<F: Future + 'static>(&self, future: F) -> JoinHandle<F::Output> {
        self.spawn_in(Group::current(), future)
    }

    #[track_caller]
    #[inline]
    pub(crate) fn spawn_in<F: Future + 'static>(
        &self,
        group: Option<Group>,
        future: F,
    ) -> JoinHandle<F::Output> {
        let (completion, handle) = join_handle::channel();
        self.queue(Operation::Spawn(completion.into_task(future).in_group(group)));
        handle
    }

    /// Starts a task for which a shutdown waits.
    #[track_caller]
    pub(crate) fn spawn_work<F: Future + 'static>(&self, future: F) -> JoinHandle<F::Output> {
        let (completion, handle) = join_handle::channel();
        self.queue(Operation::Spawn(completion.into_task(future).into_work()));
        handle
    }

    /// Starts a task without a handle, outside of any group. Its panic is only logged.
    pub(crate) fn start(&self, role: Role, name: Name, future: impl Future<Output = ()> + 'static) {
        self.queue(Operation::Spawn(Task::new(role, name, Box::pin(future))));
    }

    /// Like [`start`](Self::start), in the group of the current task.
    pub(crate) fn start_child(&self, role: Role, name: Name, future: impl Future<Output = ()> + 'static) {
        self.queue(Operation::Spawn(Task::new(role, name, Box::pin(future)).in_group(Group::current())));
    }

    /// Calls a closure on any core, without waiting for it. The closure must not panic.
    #[track_caller]
    pub(crate) fn run_on(&self, core: CoreId, job: impl FnOnce(&Self) + Send + 'static) {
        self.assert_exists(core);
        self.queue(Operation::RunOn(core, Box::new(job)));
    }

    /// Calls `collector` once at the end of this turn, and sends its jobs to other cores. There is room for only one collector.
    pub(crate) fn send_at_turn_end(&self, collector: Collector) {
        assert!(self.collector.replace(Some(collector)).is_none(), "another collector is waiting");
    }

    /// Runs a closure on the thread pool, unless too much work is pending.
    pub(crate) fn try_blocking<R, F>(&self, work: F) -> impl Future<Output = Result<R, WorkError>> + use<R, F>
    where
        F: FnOnce() -> R + Send + 'static,
        R: Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        self.queue(Operation::Block(Box::new(|| Box::new(work())), sender));
        async { result.await.map(|value| *value.downcast().expect("the closure returns this type")) }
    }

    /// Runs a closure on the thread pool as soon as there is room.
    pub(crate) fn spawn_blocking<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> JoinHandle<R> {
        let (completion, handle) = join_handle::channel();
        let closure: Closure = Box::new(|| {
            completion.call_blocking(work);
            Box::new(())
        });
        self.queue(Operation::QueueBlocking(closure, handle.abort_handle()));
        handle
    }

    /// Returns the addresses of a host name, IPv4 first.
    pub(crate) async fn resolve(&self, host: Box<str>) -> io::Result<Vec<IpAddr>> {
        self.sockets.resolve(Ticket(self.next_serial()), host).await
    }

    /// Returns a waker that causes a call of [`User::on_connection_woken`](super::User::on_connection_woken) each time that it is woken.
    pub(crate) fn connection_waker(&self, conn: ConnId) -> Waker {
        self.run_queue.connection_waker(conn)
    }

    #[inline]
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutdown.is_raised()
    }

    /// Waits for the start of the shutdown. From then on, the calling task is work, for which the shutdown waits.
    pub(crate) fn wait_for_shutdown(&self) -> impl Future<Output = ()> {
        self.shutdown.wait()
    }

    /// Like [`wait_for_shutdown`](Self::wait_for_shutdown), and returns the shutdown's deadline.
    pub(crate) async fn shutdown_began(&self) -> Instant {
        self.shutdown.wait().await;
        self.shutdown_deadline.get()
    }

    /// Returns the time of the current poll.
    pub(crate) fn now(&self) -> Now {
        let now = self.now.get().unwrap_or_else(clock::now);
        self.now.set(Some(now));
        now
    }

    /// Unlike [`now`](Self::now), this time includes the work of the current poll. It is exact to a few microseconds.
    #[inline]
    pub(crate) fn read_clock(&self) -> Instant {
        if self.is_simulated { self.now().at + sim::host::timer_lead() } else { fast_clock::estimate() }
    }

    /// Returns a number that is unique on this core.
    pub(crate) fn next_serial(&self) -> u64 {
        self.last_serial.update(|serial| serial + 1);
        self.last_serial.get()
    }

    pub(crate) fn attach<T: Any>(&self, value: Rc<T>) {
        self.attachments.borrow_mut().push((TypeId::of::<T>(), value));
    }

    #[inline(always)]
    pub(crate) fn attachment<T: Any>(&self) -> Option<Rc<T>> {
        self.attachments.borrow().iter().find(|(id, _)| *id == TypeId::of::<T>())?.1.clone().downcast().ok()
    }

    #[track_caller]
    pub(crate) fn assert_exists(&self, core: CoreId) {
        let cores = self.shard.cores;
        assert!(core.0 < cores, "there is no core {}, because the service runs on {cores}", core.0);
    }
}

/// The methods for the executor and its service.
impl LocalCore {
    /// The core is simulated unless it has a `process`. `waker` makes it check its run queue.
    pub(super) fn new(process: Option<Process>, waker: Waker, cx: &impl Context) -> Self {
        let is_simulated = process.is_none();
        Self(Rc::new(Shared {
            shard: cx.shard(),
            is_simulated,
            process: process.unwrap_or_else(|| Process::simulated(cx.core())),
            shutdown_watchers: ShutdownWatchers::default(),
            rng: RefCell::new(cx.seed().stream("handlers")),
            run_queue: RunQueue::new(
                waker,
                cx.runtime_status().varies_order().then(|| cx.seed().stream("order")),
            ),
            timers: Timers::new(cx.now(), is_simulated),
            call_counts: CallCounts::default(),
            slow_call: SlowCall::default(),
            awaited_calls: Cell::new(0),
            awaits_other_core: Cell::new(false),
            borrowed_nanos: Cell::new(0),
            sockets: Requests::default(),
            files: FileQueue::default(),
            udp: UdpQueue::default(),
            shutdown: Signal::default(),
            collector: Cell::new(None),
            shutdown_deadline: Cell::default(),
            operations: RefCell::default(),
            now: Cell::new(Some(cx.clocks())),
            last_serial: Cell::new(0),
            attachments: RefCell::default(),
        }))
    }

    pub(super) fn enter(&self) -> Scope {
        Scope((Entered::new(&CURRENT, Some(self.clone())), self.run_queue.enter()))
    }

    #[inline]
    pub(crate) fn set_time(&self, now: Now) {
        if self.is_simulated { self.now.set(Some(now)) } else { self.now.set(None) }
    }

    #[inline]
    pub(super) fn has_operations(&self) -> bool {
        !self.operations.borrow().is_empty()
    }

    #[inline(always)]
    pub(super) fn next_operation(&self) -> Option<Operation> {
        self.operations.borrow_mut().pop_front()
    }

    /// Removes the latest attachment, which may need the earlier ones.
    pub(super) fn detach_last(&self) -> Option<Rc<dyn Any>> {
        self.attachments.borrow_mut().pop().map(|(_, value)| value)
    }

    pub(super) fn begin_shutdown(&self, deadline: Instant) {
        self.shutdown_deadline.set(deadline);
        self.shutdown.raise();
        self.run_queue.resume(usize::MAX);
    }
}
