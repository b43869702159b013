//! The future that awaits a call, and that starts it if the shard is on the same core.

use super::call::{self, Address, Envelope, Outcome, Slot};
use super::hub::Hub;
use crate::executor::cooperation::poll_cooperatively;
use crate::executor::join_handle::{self, JoinHandle};
use crate::executor::{LocalCore, Lock};
use std::io::{self, ErrorKind};
use std::panic::{RefUnwindSafe, UnwindSafe, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::{fmt, mem};

/// The result of a call or a stop of [shards](super::Sharded). It borrows nothing, so a task can make several calls before it awaits them.
#[must_use = "await the call: a dropped one may be withdrawn, and its error is lost"]
pub struct Call<R>(Source<R>);

enum Source<R> {
    Shard(Answer<R>),
    Task(JoinHandle<io::Result<R>>),
}

/// The caller's side of a slot. Dropping it before the answer abandons the call.
struct Answer<R> {
    slot: Arc<Lock<Slot<R, dyn Send>>>,
    is_local: bool,
    /// Whether the next poll may be able to start the call itself.
    may_start: bool,
    is_taken: bool,
}

#[inline(always)]
pub(super) fn new_call<T: 'static, R: Send + 'static>(
    address: Address,
    is_local: bool,
    body: impl AsyncFnOnce(&T) -> io::Result<R> + Send + 'static,
) -> (Envelope, Call<R>) {
    let (envelope, slot) = call::new(address, body);
    (envelope, Call(Source::Shard(Answer { slot, is_local, may_start: is_local, is_taken: false })))
}

impl<R> Answer<R> {
    #[inline]
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<R>> {
        // A loop of calls that end at once must still yield.
        let has_run =
            mem::take(&mut self.may_start) && ready!(poll_cooperatively(cx, |_| Poll::Ready(self.run())));
        let mut slot = self.slot.lock();
        if !has_run && !slot.is_answered {
            match &mut slot.caller {
                Some(caller) => caller.clone_from(cx.waker()),
                None => slot.caller = Some(cx.waker().clone()),
            }
            if !self.is_local {
                LocalCore::with_current(|core| core.awaits_other_core.set(true));
            }
            return Poll::Pending;
        }
        let outcome = slot.outcome.take();
        drop(slot);
        self.is_taken = true;
        Poll::Ready(outcome.map_or_else(|| Err(stopped()), pass_on))
    }

    /// Starts the call if it is the next one of this core. Returns whether it has ended.
    #[inline]
    fn run(&self) -> bool {
        let slot = Arc::as_ptr(&self.slot).cast();
        LocalCore::try_current().is_some_and(|core| Hub::of(&core).run_for_caller(&core, slot))
    }
}

impl<R> Drop for Answer<R> {
    #[inline]
    fn drop(&mut self) {
        if !self.is_taken {
            let mut slot = self.slot.lock();
            slot.is_abandoned = true;
            let (runner, _caller) = (slot.runner.take(), slot.caller.take());
            drop(slot);
            runner.into_iter().for_each(Waker::wake);
        }
    }
}

impl<R> Call<R> {
    pub(super) fn of_task(task: JoinHandle<io::Result<R>>) -> Self {
        Self(Source::Task(task))
    }

    #[cold]
    pub(super) fn failed(error: io::Error) -> Self {
        let (completion, handle) = join_handle::channel();
        completion.call(|| Err(error));
        Self::of_task(handle)
    }
}

impl<R> Future for Call<R> {
    type Output = io::Result<R>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Source::Shard(answer) => answer.poll(cx),
            Source::Task(task) => Pin::new(task).poll(cx).map(pass_on),
        }
    }
}

// A panic cannot leave a slot half changed.
impl<R> UnwindSafe for Call<R> {}
impl<R> RefUnwindSafe for Call<R> {}

impl<R> fmt::Debug for Call<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").finish_non_exhaustive()
    }
}

/// Returns the result of work on a shard, or resumes its panic.
#[inline]
pub(super) fn pass_on<R>(outcome: Outcome<R>) -> io::Result<R> {
    match outcome {
        Ok(result) => result,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => Err(stopped()),
    }
}

pub(super) fn stopped() -> io::Error {
    io::Error::new(ErrorKind::NotConnected, "the shards have been stopped")
}
