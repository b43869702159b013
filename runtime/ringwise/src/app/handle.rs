//! The handle through which handlers use their core.
//!
//! All I/O goes through the service's `Context`. That context is borrowed for only one event, so a future cannot keep it. The handle
//! therefore queues operations, and the service starts them as soon as the future has been polled.

use super::error::HttpError;
use super::fs::FileQueue;
use super::net::{Requests, TcpStream};
use super::oneshot::{self, Sender};
use super::signal::Signal;
use super::storage::{Access, AnyValue, Outcome};
use super::tasks::BoxFuture;
use super::udp::UdpQueue;
use machine::message::Batch;
use machine::{Context, CoreId, Instant, NodeId, Now, Rng, ShardInfo, WallTime, WorkError};
use state::ring::Ring;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use std::{fmt, io};
use web::client::{ClientError, ClientRequest, ClientResponse};

/// Work for the core that owns the data.
pub(super) enum Job<S> {
    State(Box<dyn FnOnce(&mut S) -> AnyValue + Send>),
    /// A serialized request, and the closure that returns the serialized reply.
    Message(Batch, Box<dyn FnOnce(&mut S, &Batch) -> Batch + Send>),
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

pub(super) enum Operation<S> {
    Call(CoreId, Job<S>, Sender<Outcome>),
    Block(Box<dyn FnOnce() -> AnyValue + Send>, Sender<Result<AnyValue, WorkError>>),
    Fetch(Box<ClientRequest>, Sender<Result<ClientResponse, ClientError>>),
    Spawn(BoxFuture<Result<(), HttpError>>),
    SpawnLocal(BoxFuture<Result<(), HttpError>>),
    Move(TcpStream, CoreId, Continuation<S>),
    /// Shuts down all cores.
    ShutDown,
}

/// Creates the task that serves a stream after its move.
pub(super) type Continuation<S> = Box<dyn FnOnce(TcpStream, Core<S>) -> BoxFuture<io::Result<()>> + Send>;

/// The deadline of a sleeping task, and a serial number that distinguishes equal deadlines.
type SleepKey = (Instant, u64);

/// A handler's access to its core: the core's state `S`, the other cores, the thread pool, other servers and the time.
///
/// Clones are cheap, and refer to the same core. Calls, blocking work and HTTP requests start even if their futures are not awaited yet, so
/// a handler can start several and then await them one after another. Dropping such a future does not cancel the operation. The `async`
/// methods start only when they are awaited.
pub struct Core<S = ()>(Rc<Shared<S>>);

struct Shared<S> {
    shard: ShardInfo,
    state: RefCell<S>,
    now: Cell<Now>,
    rng: RefCell<Rng>,
    is_simulated: bool,
    operations: RefCell<VecDeque<Operation<S>>>,
    sleepers: RefCell<BTreeMap<SleepKey, Sender<()>>>,
    sockets: Requests,
    files: FileQueue,
    udp: UdpQueue,
    shutdown: Signal,
    ring: OnceCell<Ring>,
    last_serial: Cell<u64>,
    data: DataInfo,
    /// The accesses that wait until the data has been restored and migrated. `None` means that the tables are open.
    held: RefCell<Option<Vec<Operation<S>>>>,
    /// On core 0 of the leader, the term of its leadership.
    led_term: Cell<Option<u64>>,
    leadership_waiters: RefCell<Vec<Sender<()>>>,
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
        self.0.now.get().at
    }

    /// Like [`now`](Self::now), for the wall-clock time.
    #[must_use]
    pub fn wall_time(&self) -> WallTime {
        self.0.now.get().wall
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
        access(&mut self.0.state.try_borrow_mut().expect("`Core::state` was called within its own closure"))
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
        let result = self.submit(core, Job::State(Box::new(|state| Box::new(access(state)))));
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

    /// Waits for at least this long. Dropping the future releases its timer.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + use<S> {
        self.sleep_until(self.now() + duration)
    }

    /// Like [`sleep`](Self::sleep), until a [time](Self::now). A loop that adds a period to its last deadline does not drift.
    pub fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + use<S> {
        let (sender, elapsed) = oneshot::channel();
        let timer = Sleep { core: self.clone(), key: (deadline, self.next_serial()) };
        self.0.sleepers.borrow_mut().insert(timer.key, sender);
        async move {
            elapsed.await;
            drop(timer);
        }
    }

    /// Runs a task on this core. The task keeps running after the handler has responded. If it returns an error, the error is logged.
    ///
    /// After SIGTERM, the task is allowed to run until the [shutdown timeout](crate::Runtime::shutdown_timeout). Tasks are not persisted,
    /// so an unfinished task is lost if the process crashes.
    pub fn spawn(&self, task: impl Future<Output = Result<(), HttpError>> + 'static) {
        self.queue(Operation::Spawn(Box::pin(task)));
    }

    /// Runs a job whose result is an `R`.
    pub(super) fn submit<R: 'static>(
        &self,
        core: CoreId,
        job: Job<S>,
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

    pub(super) fn queue(&self, operation: Operation<S>) {
        self.0.operations.borrow_mut().push_back(operation);
    }
}

/// The methods that `AppService` calls. Handlers do not use them.
impl<S> Core<S> {
    pub(super) fn new(state: S, is_simulated: bool, data: DataInfo, cx: &impl Context) -> Self {
        Self(Rc::new(Shared {
            shard: cx.shard(),
            state: RefCell::new(state),
            now: Cell::new(cx.clocks()),
            rng: RefCell::new(cx.seed().stream("handlers")),
            is_simulated,
            operations: RefCell::default(),
            sleepers: RefCell::default(),
            sockets: Requests::default(),
            files: FileQueue::default(),
            udp: UdpQueue::default(),
            shutdown: Signal::default(),
            ring: OnceCell::new(),
            last_serial: Cell::new(0),
            data,
            held: RefCell::new(Some(Vec::new())),
            led_term: Cell::new(None),
            leadership_waiters: RefCell::default(),
        }))
    }

    pub(super) fn is_simulated(&self) -> bool {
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
        self.0.now.set(now);
    }

    pub(super) fn next_operation(&self) -> Option<Operation<S>> {
        self.0.operations.borrow_mut().pop_front()
    }

    pub(super) fn earliest_deadline(&self) -> Option<Instant> {
        self.0.sleepers.borrow().first_key_value().map(|((deadline, _), _)| *deadline)
    }

    pub(super) fn next_due_sleeper(&self, now: Instant) -> Option<Sender<()>> {
        let mut sleepers = self.0.sleepers.borrow_mut();
        sleepers.first_entry().filter(|first| first.key().0 <= now).map(|first| first.remove())
    }
}

impl<S> Clone for Core<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S> fmt::Debug for Core<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Core").field(&self.0.shard.core.0).finish()
    }
}

/// A guard that cancels its timer on drop.
struct Sleep<S> {
    core: Core<S>,
    key: SleepKey,
}

impl<S> Drop for Sleep<S> {
    fn drop(&mut self) {
        self.core.0.sleepers.borrow_mut().remove(&self.key);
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
