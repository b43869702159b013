//! Runs closures on the thread pool and returns typed results. Overload and panics are reported as ordinary errors.

use crate::context::Context;
use crate::id::Key;
use crate::panics::catch_panic;
use crate::parcel::Parcel;
use crate::reply_queue::Ticket;
use crate::runtime::{RuntimeRequests as _, RuntimeStatus as _};
use crate::slab::Slab;
use crate::work::{WORK_PENDING_MAX, Work};
use core::fmt;
use core::marker::PhantomData;

/// The default for [`BlockingWork::pending_max`].
const PENDING_MAX_DEFAULT: usize = 1024;

/// The reason why blocking work has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WorkError {
    /// The closure did not run, because [too much work](BlockingWork::pending_max) was pending.
    Busy,
    /// The closure panicked with this message.
    Panicked(String),
}

impl fmt::Display for WorkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy => f.write_str("too much blocking work is pending"),
            Self::Panicked(message) => write!(f, "the blocking work panicked: {message}"),
        }
    }
}

impl std::error::Error for WorkError {}

impl From<WorkError> for std::io::Error {
    fn from(error: WorkError) -> Self {
        Self::other(error)
    }
}

/// Runs closures that return an `R` on the runtime's thread pool.
///
/// Each closure has a tag of type `T`, such as the id of the request that needs the result. The tag stays on this core.
/// The service must pass its `on_work_done` events to [`on_work_done`](Self::on_work_done).
#[derive(Debug)]
pub struct BlockingWork<T, R> {
    tags: Slab<T>,
    /// The number of closures that were passed to the pool and have no result yet. `tags` may have more entries than
    /// this, because refused work keeps its tag until its [`WorkError::Busy`] has been delivered.
    accepted: usize,
    pending_max: usize,
    ticket: Ticket,
    result: PhantomData<fn() -> R>,
}

/// The content of the parcel that `on_work_done` receives.
struct Outcome<R>(Key, Result<R, WorkError>);

impl<T, R> Default for BlockingWork<T, R> {
    fn default() -> Self {
        Self {
            tags: Slab::new(),
            accepted: 0,
            pending_max: PENDING_MAX_DEFAULT,
            ticket: Ticket(0),
            result: PhantomData,
        }
    }
}

impl<T, R: Send + 'static> BlockingWork<T, R> {
    /// Creates an instance with no pending work.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets how many closures may be running or waiting for a thread. The default is 1,024. Further work fails with
    /// [`WorkError::Busy`].
    ///
    /// Work is also refused if the whole core would then have [`WORK_PENDING_MAX`] pending work requests. At that
    /// number, the core would stop reading from its connections.
    #[must_use]
    pub fn pending_max(self, pending_max: usize) -> Self {
        Self { pending_max, ..self }
    }

    /// Sets the ticket, a number that identifies this instance in its `on_work_done` events. The default is `Ticket(0)`. A service with
    /// several instances must give each instance its own ticket, and pass each event to the instance with the matching ticket.
    #[must_use]
    pub fn ticket(self, ticket: Ticket) -> Self {
        Self { ticket, ..self }
    }

    /// Returns the number of calls of [`run`](Self::run) whose outcome has not arrived yet.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.tags.len()
    }

    /// Runs `work` on the pool. Exactly one `on_work_done` event follows, even if the work is refused or panics. A
    /// refusal is reported without waiting for earlier work to finish.
    pub fn run(&mut self, tag: T, work: impl FnOnce() -> R + Send + 'static, cx: &mut impl Context) {
        let key = self.tags.insert(tag);
        let parcel = move |result| Parcel::new(Outcome::<R>(key, result), size_of::<Outcome<R>>());
        if self.accepted >= self.pending_max || cx.runtime_status().pending_work() + 1 >= WORK_PENDING_MAX {
            return cx.runtime_requests().refuse_work(self.ticket, parcel(Err(WorkError::Busy)));
        }
        self.accepted += 1;
        cx.run_blocking(
            self.ticket,
            Work::new(move || parcel(catch_panic(work).map_err(WorkError::Panicked))),
        );
    }

    /// Returns the tag and the outcome of the work that has ended.
    ///
    /// # Panics
    /// May panic if this instance did not start the work. See [`ticket`](Self::ticket).
    pub fn on_work_done(&mut self, result: Parcel) -> (T, Result<R, WorkError>) {
        const FOREIGN: &str =
            "this `BlockingWork` did not start the work: route `on_work_done` by its ticket";
        let Outcome(key, result) = result.open().expect(FOREIGN);
        let tag = self.tags.remove(key).expect(FOREIGN);
        if !matches!(result, Err(WorkError::Busy)) {
            self.accepted -= 1;
        }
        (tag, result)
    }
}
