//! The handle through which handlers use their core. It adds the app's state, tables and HTTP client to the core's executor.

use super::census::Census;
use super::error::HttpError;
use super::response::Response;
use super::storage::{Access, AnyValue, Outcome};
use crate::executor::join_handle::await_each;
use crate::executor::oneshot::{self, Sender};
use crate::executor::{self, LocalCore};
use crate::shards::call_core;
use machine::{CoreId, Instant, ShardInfo, WallTime};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::future::pending;
use std::marker::PhantomData;
use std::rc::Rc;
use web::client::{ClientError, ClientRequest, ClientResponse};
use web::{Handshake, RequestId};

/// Work for the core that owns the data.
pub(super) enum Job {
    Data(Access),
    /// Lets the core's handlers use the tables.
    Open,
    /// Terminates the program with this message.
    Fail(String),
    /// Passes the leadership to another node.
    Resign,
}

/// The facts about the stored data that every core needs.
#[derive(Clone, Copy, Default)]
pub(super) struct DataInfo {
    pub(super) is_replicated: bool,
    /// The number of the app's last migration.
    pub(super) schema_version: u32,
    /// Whether the data must come from a backup.
    pub(super) is_restored: bool,
}

/// A request of a task that needs the app's service.
pub(super) enum Operation {
    Access(CoreId, Job, Sender<Outcome>),
    Fetch(Box<ClientRequest>, Sender<Result<ClientResponse, ClientError>>),
    /// Sends the result of the handler of this route.
    Respond(Reply, usize),
    /// Ends a live response, whose task has succeeded or failed.
    EndResponse {
        id: RequestId,
        is_complete: bool,
    },
}

/// The result of a handler, and the request that it answers.
pub(super) struct Reply {
    pub(super) id: RequestId,
    pub(super) handshake: Handshake,
    pub(super) result: Result<Response, HttpError>,
}

/// A handler's access to its core: the core's state `S`, the other cores, other servers and the time.
///
/// Clones are cheap, and refer to the same core. Calls and HTTP requests start even if their futures are not awaited yet, so
/// a handler can start several and then await them one after another. Dropping such a future does not cancel the operation. The `async`
/// methods start only when they are awaited.
pub struct Core<S = ()> {
    pub(crate) local: LocalCore,
    app: Rc<Shared>,
    state_type: PhantomData<Rc<RefCell<S>>>,
}

struct Shared {
    state: RefCell<Box<dyn Any>>,
    operations: RefCell<VecDeque<Operation>>,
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
        let local = LocalCore::current();
        if let Some(app) = local.attachment() {
            return Self { local, app, state_type: PhantomData };
        }
        // The program is not an app, so it has no data to prepare.
        let core = Self::new(local, DataInfo::default());
        core.open_tables();
        core
    }
}

impl<S: 'static> Core<S> {
    /// Returns this core's id and the number of cores.
    #[must_use]
    pub fn shard(&self) -> ShardInfo {
        self.local.shard
    }

    /// Returns the core that owns a key, for [`call`](Self::call). Every core returns the same answer.
    #[must_use]
    pub fn core_for(&self, key: impl AsRef<[u8]>) -> CoreId {
        self.local.shard.core_for(key)
    }

    /// Returns the monotonic time, which is virtual in a simulation. The time does not advance between two `await`s of a handler.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.local.now().at
    }

    /// Like [`now`](Self::now), for the wall-clock time.
    #[must_use]
    pub fn wall_time(&self) -> WallTime {
        self.local.now().wall
    }

    /// Returns 32 hexadecimal digits that nobody can guess, for a session or an API key. They come from the operating
    /// system, except in a simulation, which derives them from its seed.
    ///
    /// # Panics
    /// Panics if the operating system provides no random numbers.
    #[must_use]
    pub fn token(&self) -> String {
        let mut bytes = [0; 16];
        if self.local.is_simulated {
            self.local.rng.borrow_mut().fill(&mut bytes);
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
            self.app.state.try_borrow_mut().expect("`Core::state` was called within its own closure");
        // The handle from `current` has the state `()` in every app.
        let state: &mut dyn Any = if state.is::<S>() { &mut **state } else { &mut () };
        access(state.downcast_mut().expect("a handle has the state of its app, or none"))
    }

    /// Runs a closure on the state of any core, and returns its result. Calls with the same source core and the same destination core run
    /// in the order in which they were made.
    ///
    /// # Panics
    /// Panics if there is no such core. The future panics if the closure has panicked.
    #[track_caller]
    pub fn call<R, F>(&self, core: CoreId, access: F) -> impl Future<Output = R> + use<S, R, F>
    where
        F: FnOnce(&mut S) -> R + Send + 'static,
        R: Send + 'static,
    {
        let call = call_core(&self.local, core, || Core::current().cast().state(access));
        async {
            match call.await {
                Ok(result) => result,
                // Only the end of the runtime cancels the call, and it is about to drop this task too.
                Err(_) => pending().await,
            }
        }
    }

    /// [Calls](Self::call) every core, and returns the results in the order of the cores.
    #[track_caller]
    pub fn call_all<R, F>(&self, access: F) -> impl Future<Output = Vec<R>> + use<S, R, F>
    where
        F: FnOnce(&mut S) -> R + Clone + Send + 'static,
        R: Send + 'static,
    {
        let mut calls = Vec::new();
        for core in self.local.shard.all_cores() {
            calls.push(self.call(core, access.clone()));
        }
        await_each(calls)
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

    /// Runs a job whose result is an `R`.
    pub(super) fn submit<R: 'static>(
        &self,
        core: CoreId,
        job: Job,
    ) -> impl Future<Output = Result<R, HttpError>> + use<S, R> {
        self.local.assert_exists(core);
        let (sender, result) = oneshot::channel();
        self.queue(Operation::Access(core, job, sender));
        async { result.await.map(downcast) }
    }

    /// Like [`submit`](Self::submit), but waits until the tables are open.
    pub(super) fn access<R: 'static>(
        &self,
        owner: CoreId,
        access: Access,
    ) -> impl Future<Output = Result<R, HttpError>> + use<S, R> {
        let (sender, result) = oneshot::channel();
        let call = Operation::Access(owner, Job::Data(access), sender);
        match &mut *self.app.held.borrow_mut() {
            Some(held) => {
                // The reads that time out during a long migration are removed before the list grows.
                if held.len() == held.capacity() {
                    held.retain(|call| !call.is_abandoned_read());
                    held.reserve(held.len());
                }
                held.push(call);
            }
            None => self.queue(call),
        }
        async { result.await.map(downcast) }
    }

    pub(super) fn data(&self) -> DataInfo {
        self.app.data
    }

    pub(super) fn census(&self) -> &RefCell<Census> {
        &self.app.census
    }

    /// Returns whether this is core 0 of the leader, and a future that completes when that leadership begins or ends.
    pub(super) fn leadership(&self) -> (bool, impl Future<Output = ()> + Unpin + use<S>) {
        let (sender, changed) = oneshot::channel();
        let mut waiters = self.app.leadership_waiters.borrow_mut();
        waiters.retain(Sender::is_awaited);
        waiters.push(sender);
        (self.app.led_term.get().is_some(), changed)
    }

    pub(super) fn queue(&self, operation: Operation) {
        self.app.operations.borrow_mut().push_back(operation);
        self.local.queue(executor::Operation::User);
    }
}

/// The methods that `AppService` calls. Handlers do not use them.
impl<S: 'static> Core<S> {
    pub(super) fn new(local: LocalCore, data: DataInfo) -> Self {
        let app = Rc::new(Shared {
            state: RefCell::new(Box::new(())),
            operations: RefCell::default(),
            data,
            census: RefCell::default(),
            held: RefCell::new(Some(Vec::new())),
            led_term: Cell::new(None),
            leadership_waiters: RefCell::default(),
        });
        local.attach(app.clone());
        Self { local, app, state_type: PhantomData }
    }

    /// The state is created and dropped while the core is current, so that it can use the free functions.
    pub(super) fn set_state(&self, state: impl Any) {
        drop(self.app.state.replace(Box::new(state)));
    }

    /// Returns a handle of the same core. `T` must be the app's state or `()`.
    pub(super) fn cast<T>(&self) -> Core<T> {
        Core { local: self.local.clone(), app: self.app.clone(), state_type: PhantomData }
    }

    pub(super) fn has_open_tables(&self) -> bool {
        self.app.held.borrow().is_none()
    }

    pub(super) fn open_tables(&self) {
        self.app.held.take().into_iter().flatten().for_each(|operation| self.queue(operation));
    }

    /// Fails the accesses that wait for the tables to open.
    pub(super) fn refuse_held(&self) {
        let held = self.app.held.borrow_mut().as_mut().map(std::mem::take);
        for operation in held.into_iter().flatten() {
            if let Operation::Access(_, _, result) = operation {
                result.send(Err(HttpError::new(503, "the server is shutting down")));
            }
        }
    }

    pub(super) fn set_led_term(&self, term: Option<u64>) {
        if self.app.led_term.replace(term) != term {
            self.app.leadership_waiters.take().into_iter().for_each(|waiter| waiter.send(()));
        }
    }

    pub(super) fn next_operation(&self) -> Option<Operation> {
        self.app.operations.borrow_mut().pop_front()
    }
}

impl Operation {
    fn is_abandoned_read(&self) -> bool {
        matches!(self, Self::Access(_, Job::Data(Access::Read(..)), result) if !result.is_awaited())
    }
}

impl<S> Clone for Core<S> {
    fn clone(&self) -> Self {
        Self { local: self.local.clone(), app: self.app.clone(), state_type: PhantomData }
    }
}

impl<S> fmt::Debug for Core<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Core").field(&self.local.shard.core.0).finish()
    }
}

fn downcast<R: 'static>(value: AnyValue) -> R {
    *value.downcast().expect("a closure returns the type that its future expects")
}
