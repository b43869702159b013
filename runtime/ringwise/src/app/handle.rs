//! The handle through which handlers use their core.
//!
//! All I/O goes through the service's `Context`. That context is borrowed for only one event, so a future cannot keep it. The handle
//! therefore queues operations, and the service starts them as soon as the future has been polled.

use super::census::Census;
use super::entered::Entered;
use super::error::HttpError;
use super::fs::FileQueue;
use super::net::{Requests, TcpStream};
use super::oneshot::{self, Sender};
use super::pool::{Closure, ResultSender};
use super::process::Process;
use super::shutdown_watchers::ShutdownWatchers;
use super::signal::Signal;
use super::storage::{Access, AnyValue, Outcome};
use super::tasks::BoxFuture;
use super::timers::Timers;
use super::udp::UdpQueue;
use crate::join_handle::Completion;
use machine::message::Batch;
use machine::{Context, CoreId, Instant, NodeId, Now, Rng, ShardInfo, WallTime, WorkError};
use reactor::clock;
use state::ring::Ring;
use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::rc::Rc;
use std::{fmt, io};
use web::client::{ClientError, ClientRequest, ClientResponse};

/// Work for the core that owns the data.
pub(super) enum Job {
    State(Box<dyn FnOnce(&Core) -> AnyValue + Send>),
    /// A serialized request, and the closure that returns the serialized reply.
    Message(Batch, Box<dyn FnOnce(&Core, &Batch) -> Batch + Send>),
    Data(Access),
    /// Lets the core's handlers use the tables.
    Open,
    /// Terminates the program with this message.
    Fail(String),
    /// Passes the leadership to another node.
    Resign,
}

/// The facts about the stored data that every core needs.
#[derive(Clone, Copy)]
pub(super) struct DataInfo {
    pub(super) is_replicated: bool,
    /// The number of the app's last migration.
    pub(super) schema_version: u32,
    /// Whether the data must come from a backup.
    pub(super) is_restored: bool,
}

pub(super) enum Operation {
    Call(CoreId, Job, Sender<Outcome>),
    Block(Closure, ResultSender),
    /// Like `Block`, but waits if the pool is busy.
    QueueBlocking(Closure),
    Fetch(Box<ClientRequest>, Sender<Result<ClientResponse, ClientError>>),
    Spawn(BoxFuture<Result<(), HttpError>>),
    SpawnLocal(BoxFuture<()>),
    /// Returns the result of `AppService::may_end_local_tasks`.
    CheckLocalTasks(Completion<Option<u64>>),
    /// Drops the local tasks unless another task may need them. The completion is dropped once the blocking closures have ended too.
    EndLocalTasks(Completion<()>),
    WriteFile(BoxFuture<Result<(), HttpError>>),
    #[cfg_attr(not(feature = "axum"), allow(dead_code))]
    Relay(BoxFuture<Result<(), HttpError>>),
    Move(TcpStream, CoreId, Continuation),
    /// Shuts down all cores.
    ShutDown,
}

/// Creates the task that serves a stream after its move.
pub(super) type Continuation = Box<dyn FnOnce(TcpStream, Core) -> BoxFuture<io::Result<()>> + Send>;

thread_local! {
    static CURRENT: RefCell<Option<Core>> = const { RefCell::new(None) };
}

/// A handler's access to its core: the core's state `S`, the other cores, the thread pool, other servers and the time.
///
/// Clones are cheap, and refer to the same core. Calls, blocking work and HTTP requests start even if their futures are not awaited yet, so
/// a handler can start several and then await them one after another. Dropping such a future does not cancel the operation. The `async`
/// methods start only when they are awaited.
pub struct Core<S = ()>(Rc<Shared>, PhantomData<Rc<RefCell<S>>>);

struct Shared {
    shard: ShardInfo,
    state: RefCell<Box<dyn Any>>,
    /// The time of the current poll. A real core reads its clocks only on demand.
    now: Cell<Option<Now>>,
    rng: RefCell<Rng>,
    is_simulated: bool,
    operations: RefCell<VecDeque<Operation>>,
    timers: Timers,
    sockets: Requests,
    files: FileQueue,
    udp: UdpQueue,
    shutdown: Signal,
    shutdown_deadline: Cell<Instant>,
    shutdown_watchers: ShutdownWatchers,
    process: Process,
    ring: OnceCell<Ring>,
    last_serial: Cell<u64>,
    data: DataInfo,
    census: RefCell<Census>,
    /// The accesses that wait until the data has been restored and migrated. `None` means that the tables are open.
    held: RefCell<Option<Vec<Operation>>>,
    /// On core 0 of the leader, the term of its leadership.
    led_term: Cell<Option<u64>>,
    leadership_waiters: RefCell<Vec<Sender<()>>>,
}

impl Core {
    /// Returns the core of the calling task. This handle has all methods of a handler's core, but no access to the app's state.
    ///
    /// # Panics
    /// Panics if the calling thread is not a core.
    #[must_use]
    #[track_caller]
    pub fn current() -> Self {
        Self::try_current().expect("this thread is not a core of Ringwise: make the call in a task of `#[ringwise::main]`, `block_on` or an `App`. \
             Within `tokio::spawn` or axum's `on_upgrade`, use tokio's functions")
    }

    #[inline]
    pub(crate) fn try_current() -> Option<Self> {
        CURRENT.try_with(|current| current.borrow().clone()).ok()?
    }
}

impl<S: 'static> Core<S> {
    /// Returns this core's id and the number of cores.
    #[must_use]
    pub fn shard(&self) -> ShardInfo {
        self.0.shard
    }

    /// Returns the core that owns a key. Every core returns the same answer.
    #[must_use]
    pub fn core_for(&self, key: impl AsRef<[u8]>) -> CoreId {
        self.0.shard.core_for(key)
    }

    /// Returns the monotonic time, which is virtual in a simulation. The time does not advance between two `await`s of a handler.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.poll_time().at
    }

    /// Like [`now`](Self::now), for the wall-clock time.
    #[must_use]
    pub fn wall_time(&self) -> WallTime {
        self.poll_time().wall
    }

    /// Returns 64 pseudo-random bits, which a simulation derives from its seed. They are predictable from earlier
    /// results, so use [`token`](Self::token) for secrets.
    #[must_use]
    pub fn random(&self) -> u64 {
        self.0.rng.borrow_mut().next_u64()
    }

    /// Returns 32 hexadecimal digits that nobody can guess, for a session or an API key. They come from the operating
    /// system, except in a simulation, which derives them from its seed.
    ///
    /// # Panics
    /// Panics if the operating system provides no random numbers.
    #[must_use]
    pub fn token(&self) -> String {
        let mut bytes = [0; 16];
        if self.0.is_simulated {
            self.0.rng.borrow_mut().fill(&mut bytes);
        } else {
            getrandom::fill(&mut bytes).expect("the operating system provides no random numbers");
        }
        format!("{:032x}", u128::from_le_bytes(bytes))
    }

    /// Runs a closure on the state of this core. Other cores have their own states.
    ///
    /// # Panics
    /// Panics if the closure calls `state` again.
    pub fn state<R>(&self, access: impl FnOnce(&mut S) -> R) -> R {
        let mut state =
            self.0.state.try_borrow_mut().expect("`Core::state` was called within its own closure");
        // The handle from `current` has the state `()` in every app.
        let state: &mut dyn Any = if state.is::<S>() { &mut **state } else { &mut () };
        access(state.downcast_mut().expect("a handle has the state of its app, or none"))
    }

    /// Runs a closure on the state of any core, and returns its result. Calls with the same source core and the same destination core run
    /// in the order in which they were made.
    ///
    /// # Panics
    /// Panics if there is no such core. The future panics if the closure has panicked.
    pub fn call<R, F>(&self, core: CoreId, access: F) -> impl Future<Output = R> + use<S, R, F>
    where
        F: FnOnce(&mut S) -> R + Send + 'static,
        R: Send + 'static,
    {
        let result = self.submit(core, Job::State(Box::new(|owner| Box::new(owner.cast().state(access)))));
        async move { result.await.unwrap_or_else(|error| panic!("a call to core {} failed: {error}", core.0)) }
    }

    /// [Calls](Self::call) every core, and returns the results in the order of the cores.
    pub fn call_all<R, F>(&self, access: F) -> impl Future<Output = Vec<R>> + use<S, R, F>
    where
        F: FnOnce(&mut S) -> R + Clone + Send + 'static,
        R: Send + 'static,
    {
        await_each(self.0.shard.all_cores().map(|core| self.call(core, access.clone())).collect())
    }

    /// Runs a closure on the thread pool, where it may [block](crate::guide::blocking) or compute for a long time.
    ///
    /// # Errors
    /// Fails if too much work is pending, or if the closure panics.
    pub fn blocking<R, F>(&self, work: F) -> impl Future<Output = Result<R, WorkError>> + use<S, R, F>
    where
        F: FnOnce() -> R + Send + 'static,
        R: Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        self.queue(Operation::Block(Box::new(|| Box::new(work())), sender));
        async { result.await.map(downcast) }
    }

    /// Sends an HTTP request through this core's [pool of connections](crate::guide::outgoing).
    ///
    /// # Errors
    /// Fails if no complete response arrives. A response with an error status is not a failure, unless you call
    /// [`error_for_status`](ClientResponse::error_for_status).
    pub fn fetch(
        &self,
        request: ClientRequest,
    ) -> impl Future<Output = Result<ClientResponse, ClientError>> + use<S> {
        let (sender, response) = oneshot::channel();
        self.queue(Operation::Fetch(Box::new(request), sender));
        response
    }

    /// Runs a task on this core. The task keeps running after the handler has responded. If it returns an error, the error is logged.
    ///
    /// After SIGTERM, the task is allowed to run until the [shutdown timeout](crate::Runtime::shutdown_timeout). Tasks are not persisted,
    /// so an unfinished task is lost if the process crashes.
    pub fn spawn(&self, task: impl Future<Output = Result<(), HttpError>> + 'static) {
        self.queue(Operation::Spawn(Box::pin(task)));
    }

    /// Starts a local task. Its panic is only logged.
    pub(crate) fn start_task(&self, task: impl Future<Output = ()> + 'static) {
        self.queue(Operation::SpawnLocal(Box::pin(task)));
    }

    /// Starts a task that does not delay a shutdown. It is dropped just before the streams close, so its destructor can still write.
    #[cfg(feature = "axum")]
    pub(crate) fn start_relay(&self, task: impl Future<Output = ()> + 'static) {
        self.queue(Operation::Relay(Box::pin(futures_util::FutureExt::map(task, Ok))));
    }

    pub(crate) fn queue_blocking(&self, work: impl FnOnce() + Send + 'static) {
        self.queue(Operation::QueueBlocking(Box::new(|| {
            work();
            Box::new(())
        })));
    }

    /// Calls a closure on any core, without waiting for it.
    pub(crate) fn run_on(&self, core: CoreId, job: impl FnOnce(&Core) + Send + 'static) {
        drop(self.submit::<()>(
            core,
            Job::State(Box::new(|there| {
                job(there);
                Box::new(())
            })),
        ));
    }

    pub(crate) fn process(&self) -> &Process {
        &self.0.process
    }

    pub(crate) fn request_shutdown(&self) {
        self.queue(Operation::ShutDown);
    }

    /// Terminates the program with this message.
    pub(crate) fn fail(&self, why: String) {
        drop(self.submit::<()>(CoreId(0), Job::Fail(why)));
    }

    pub(crate) fn shutdown_watchers(&self) -> &ShutdownWatchers {
        &self.0.shutdown_watchers
    }

    /// Waits for the start of the shutdown, and returns its deadline.
    pub(crate) async fn shutdown_began(&self) -> Instant {
        self.0.shutdown.wait().await;
        self.0.shutdown_deadline.get()
    }

    /// Returns the time from which a new timer counts. Unlike [`now`](Self::now), it includes the work of the current poll.
    pub(super) fn read_clock(&self) -> Instant {
        if self.0.is_simulated { self.now() } else { clock::instant() }
    }

    fn poll_time(&self) -> Now {
        let now = self.0.now.get().unwrap_or_else(clock::now);
        self.0.now.set(Some(now));
        now
    }

    /// Runs a job whose result is an `R`.
    pub(super) fn submit<R: 'static>(
        &self,
        core: CoreId,
        job: Job,
    ) -> impl Future<Output = Result<R, HttpError>> + use<S, R> {
        self.assert_exists(core);
        let (sender, result) = oneshot::channel();
        self.queue(Operation::Call(core, job, sender));
        async { result.await.map(downcast) }
    }

    /// Like [`submit`](Self::submit), but waits until the tables are open.
    pub(super) fn access<R: 'static>(
        &self,
        owner: CoreId,
        access: Access,
    ) -> impl Future<Output = Result<R, HttpError>> + use<S, R> {
        let (sender, result) = oneshot::channel();
        let call = Operation::Call(owner, Job::Data(access), sender);
        match &mut *self.0.held.borrow_mut() {
            Some(held) => held.push(call),
            None => self.queue(call),
        }
        async { result.await.map(downcast) }
    }

    pub(super) fn data(&self) -> DataInfo {
        self.0.data
    }

    pub(super) fn census(&self) -> &RefCell<Census> {
        &self.0.census
    }

    /// Returns whether this is core 0 of the leader, and a future that completes when that leadership begins or ends.
    pub(super) fn leadership(&self) -> (bool, impl Future<Output = ()> + Unpin + use<S>) {
        let (sender, changed) = oneshot::channel();
        let mut waiters = self.0.leadership_waiters.borrow_mut();
        waiters.retain(Sender::is_awaited);
        waiters.push(sender);
        (self.0.led_term.get().is_some(), changed)
    }

    /// Returns a number that is unique on this core.
    pub(super) fn next_serial(&self) -> u64 {
        self.0.last_serial.update(|serial| serial + 1);
        self.0.last_serial.get()
    }

    pub(super) fn assert_exists(&self, core: CoreId) {
        let cores = self.0.shard.cores;
        assert!(core.0 < cores, "there is no core {}, because the service runs on {cores}", core.0);
    }

    /// Returns the ring of this node's cores. It is the same on every node.
    pub(super) fn ring(&self) -> &Ring {
        let members = || self.0.shard.all_cores().map(|core| (NodeId(0), core)).collect::<Vec<_>>();
        self.0.ring.get_or_init(|| Ring::new(&members()))
    }

    pub(super) fn socket_requests(&self) -> &Requests {
        &self.0.sockets
    }

    pub(super) fn file_queue(&self) -> &FileQueue {
        &self.0.files
    }

    pub(super) fn udp_queue(&self) -> &UdpQueue {
        &self.0.udp
    }

    pub(super) fn shutdown_signal(&self) -> &Signal {
        &self.0.shutdown
    }

    pub(super) fn queue(&self, operation: Operation) {
        self.0.operations.borrow_mut().push_back(operation);
    }
}

/// The methods that `AppService` calls. Handlers do not use them.
impl<S> Core<S> {
    /// The core is simulated unless it has a `process`.
    pub(super) fn new(process: Option<Process>, data: DataInfo, cx: &impl Context) -> Self {
        let shared = Shared {
            shard: cx.shard(),
            state: RefCell::new(Box::new(())),
            now: Cell::new(Some(cx.clocks())),
            rng: RefCell::new(cx.seed().stream("handlers")),
            is_simulated: process.is_none(),
            operations: RefCell::default(),
            timers: Timers::new(cx.now()),
            sockets: Requests::default(),
            files: FileQueue::default(),
            udp: UdpQueue::default(),
            shutdown: Signal::default(),
            shutdown_deadline: Cell::default(),
            shutdown_watchers: ShutdownWatchers::default(),
            process: process.unwrap_or_else(|| Process::simulated(cx.core())),
            ring: OnceCell::new(),
            last_serial: Cell::new(0),
            data,
            census: RefCell::default(),
            held: RefCell::new(Some(Vec::new())),
            led_term: Cell::new(None),
            leadership_waiters: RefCell::default(),
        };
        Self(Rc::new(shared), PhantomData)
    }

    /// The state is created and dropped while the core is current, so that it can use the free functions.
    pub(super) fn set_state(&self, state: impl Any) {
        drop(self.0.state.replace(Box::new(state)));
    }

    /// Returns a handle of the same core. `T` must be the app's state or `()`.
    pub(super) fn cast<T>(&self) -> Core<T> {
        Core(self.0.clone(), PhantomData)
    }

    /// Makes this core the [current](Core::current) one.
    pub(super) fn enter(&self) -> Entered<Core> {
        Entered::new(&CURRENT, self.cast())
    }

    pub(crate) fn is_simulated(&self) -> bool {
        self.0.is_simulated
    }

    pub(super) fn has_open_tables(&self) -> bool {
        self.0.held.borrow().is_none()
    }

    pub(super) fn open_tables(&self) {
        self.0.operations.borrow_mut().extend(self.0.held.take().into_iter().flatten());
    }

    /// Fails the accesses that wait for the tables to open.
    pub(super) fn refuse_held(&self) {
        let held = self.0.held.borrow_mut().as_mut().map(std::mem::take);
        for operation in held.into_iter().flatten() {
            if let Operation::Call(_, _, result) = operation {
                result.send(Err(HttpError::new(503, "the server is shutting down")));
            }
        }
    }

    pub(super) fn set_led_term(&self, term: Option<u64>) {
        if self.0.led_term.replace(term) != term {
            self.0.leadership_waiters.take().into_iter().for_each(|waiter| waiter.send(()));
        }
    }

    pub(super) fn set_time(&self, now: Now) {
        self.0.now.set(self.0.is_simulated.then_some(now));
    }

    pub(super) fn next_operation(&self) -> Option<Operation> {
        self.0.operations.borrow_mut().pop_front()
    }

    pub(super) fn timers(&self) -> &Timers {
        &self.0.timers
    }

    pub(super) fn begin_shutdown(&self, deadline: Instant) {
        self.0.shutdown_deadline.set(deadline);
        self.0.shutdown.raise();
    }
}

impl<S> Clone for Core<S> {
    fn clone(&self) -> Self {
        self.cast()
    }
}

impl<S> fmt::Debug for Core<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Core").field(&self.0.shard.core.0).finish()
    }
}

/// Collects the results of operations that have already been started.
pub(super) async fn await_each<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut results = Vec::with_capacity(futures.len());
    for future in futures {
        results.push(future.await);
    }
    results
}

fn downcast<R: 'static>(value: AnyValue) -> R {
    *value.downcast().expect("a closure returns the type that its future expects")
}
