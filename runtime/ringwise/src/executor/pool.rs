//! The closures that the tasks of one core pass to the thread pool.

use super::join_handle::{AbortHandle, Completion};
use super::oneshot::Sender;
use machine::{BlockingWork, Context, Parcel, WorkError, catch_panic};
use std::any::Any;
use std::collections::VecDeque;

/// A queued closure waits on its core while this many closures are pending. That is half of the number at which [`Pool::run`] fails, so a
/// long queue does not cause such failures.
const PENDING_MAX: usize = 512;

type AnyValue = Box<dyn Any + Send>;
pub(super) type Closure = Box<dyn FnOnce() -> AnyValue + Send>;
pub(super) type ResultSender = Sender<Result<AnyValue, WorkError>>;

#[derive(Default)]
pub(super) struct Pool {
    started: BlockingWork<Option<ResultSender>, AnyValue>,
    waiting: VecDeque<(Closure, AbortHandle)>,
    /// The length of `waiting` after the aborted closures were last removed from it.
    waiting_after_sweep: usize,
    on_idle: Option<Completion<()>>,
}

impl Pool {
    /// Starts a closure, or reports that too many are pending.
    pub(super) fn run(&mut self, work: Closure, result: ResultSender, cx: &mut impl Context) {
        self.start(work, Some(result), cx);
    }

    /// Starts a closure as soon as there is room. The closure must deliver its own result.
    pub(super) fn queue(&mut self, work: Closure, handle: AbortHandle, cx: &mut impl Context) {
        self.waiting.push_back((work, handle));
        self.start_next(cx);
        if self.waiting.len() > 2 * self.waiting_after_sweep {
            self.drop_aborted();
        }
    }

    pub(super) fn on_work_done(&mut self, result: Parcel, cx: &mut impl Context) {
        if let (Some(sender), result) = self.started.on_work_done(result) {
            sender.send(result);
        }
        self.start_next(cx);
        if self.pending() == 0 {
            self.on_idle = None;
        }
    }

    pub(super) fn drop_when_idle(&mut self, done: Completion<()>) {
        self.on_idle = (self.pending() > 0).then_some(done);
    }

    pub(super) fn pending(&self) -> usize {
        self.started.pending() + self.waiting.len()
    }

    /// Runs whenever the queue has doubled. Closures that time out therefore cannot pile up while all threads are stuck.
    fn drop_aborted(&mut self) {
        let aborted: VecDeque<_>;
        (aborted, self.waiting) = self.waiting.drain(..).partition(|(_, handle)| handle.is_aborted());
        self.waiting_after_sweep = self.waiting.len();
        // The panic hook reports the panic of a destructor, which must not end the core.
        aborted.into_iter().for_each(|closure| _ = catch_panic(|| drop(closure)));
    }

    fn start_next(&mut self, cx: &mut impl Context) {
        if let Some((work, _)) = self.waiting.pop_front_if(|_| self.started.pending() < PENDING_MAX) {
            self.waiting_after_sweep = self.waiting_after_sweep.min(self.waiting.len());
            self.start(work, None, cx);
        }
    }

    fn start(&mut self, work: Closure, result: Option<ResultSender>, cx: &mut impl Context) {
        #[cfg(feature = "tokio-runtime")]
        let work = within_tokio(work);
        self.started.run(result, work, cx);
    }
}

/// Returns a closure that runs `work` within the tokio runtime of this core.
#[cfg(feature = "tokio-runtime")]
fn within_tokio<T>(work: impl FnOnce() -> T + Send) -> impl FnOnce() -> T + Send {
    let handle = tokio::runtime::Handle::current();
    move || {
        let _entered = handle.enter();
        work()
    }
}
