//! One call: its closure on the way to the shard, its result on the way back, and the future that awaits it.

use super::layout::SetId;
use crate::executor::BoxFuture;
use crate::executor::join_handle::{self, Completion, JoinError, JoinHandle, catch};
use prefetch_index::prefetch_index;
use std::any::Any;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::panic::resume_unwind;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::{fmt, slice};

/// The result of a call or a stop of [shards](super::Sharded). It borrows nothing, so a task can make several calls before it awaits them.
#[must_use = "await the call: a dropped one may be withdrawn, and its error is lost"]
pub struct Call<R>(pub(super) JoinHandle<io::Result<R>>);

/// A call on its way to the shard or back.
pub(super) struct Envelope {
    pub(super) set: SetId,
    pub(super) partition: usize,
    /// The weight of the call in the bound of its lane.
    pub(super) bytes: usize,
    pub(super) content: Box<dyn Content>,
}

/// The closure, and later its result. The same allocation travels both ways, so only the caller's core allocates and frees it.
pub(super) trait Content: Send {
    /// Returns the future that runs the closure, and stores its result.
    fn start(self: Box<Self>, shard: Rc<dyn Any>) -> BoxFuture<Box<dyn Content>>;
    /// Passes the result to the caller. If there is none, the caller learns that the shards have stopped.
    fn finish(self: Box<Self>);
    /// Returns whether the caller has dropped its future.
    fn is_abandoned(&self) -> bool;
    /// Starts to fetch the allocation from the cache of the other core. Waiting for one after the other would take most of a call's time.
    fn prefetch(&self) {}
}

/// Neighbours may be on different cores at the same time, so each has its own cache lines.
#[repr(align(64))]
struct Invocation<T, F, R> {
    body: Option<F>,
    result: Option<Result<io::Result<R>, JoinError>>,
    completion: Completion<io::Result<R>>,
    shard_type: PhantomData<fn(T)>,
}

/// The reply to a call that was dropped while it ran. Its caller has already learned that from the dropped completion.
pub(super) struct Cancelled;

pub(super) fn new<T: 'static, R: Send + 'static>(
    set: SetId,
    partition: usize,
    bytes: usize,
    body: impl AsyncFnOnce(&T) -> io::Result<R> + Send + 'static,
) -> (Envelope, Call<R>) {
    let (completion, handle) = join_handle::channel();
    let content =
        Box::new(Invocation { body: Some(body), result: None, completion, shard_type: PhantomData });
    (Envelope { set, partition, bytes, content }, Call(handle))
}

impl<T: 'static, F, R: Send + 'static> Content for Invocation<T, F, R>
where
    F: AsyncFnOnce(&T) -> io::Result<R> + Send + 'static,
{
    fn start(mut self: Box<Self>, shard: Rc<dyn Any>) -> BoxFuture<Box<dyn Content>> {
        Box::pin(async move {
            let shard = shard.downcast_ref().expect("a handle has the type of its shards");
            let body = &mut self.body;
            let result = {
                // The closure is called within the future, because it may panic before it returns its own future.
                let mut future = pin!(async { body.take().expect("a call starts only once")(shard).await });
                poll_fn(|cx| catch(|| future.as_mut().poll(cx))?.map(Ok)).await
            };
            self.result = Some(result);
            self as Box<dyn Content>
        })
    }

    fn finish(self: Box<Self>) {
        let Self { result, mut completion, .. } = *self;
        result.into_iter().for_each(|result| completion.finish(result));
    }

    fn is_abandoned(&self) -> bool {
        self.completion.is_abandoned()
    }

    fn prefetch(&self) {
        prefetch_index(slice::from_ref(&self.body), 0);
        prefetch_index(slice::from_ref(&self.result), 0);
        prefetch_index(slice::from_ref(&self.completion), 0);
    }
}

impl Content for Cancelled {
    fn start(self: Box<Self>, _: Rc<dyn Any>) -> BoxFuture<Box<dyn Content>> {
        unreachable!("a reply is not started")
    }

    fn finish(self: Box<Self>) {}

    fn is_abandoned(&self) -> bool {
        true
    }
}

impl<R> Call<R> {
    pub(super) fn failed(error: io::Error) -> Self {
        let (completion, handle) = join_handle::channel();
        completion.call(|| Err(error));
        Self(handle)
    }
}

impl<R> Future for Call<R> {
    type Output = io::Result<R>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(pass_on)
    }
}

impl<R> fmt::Debug for Call<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").finish_non_exhaustive()
    }
}

/// Returns the result of work on a shard, or resumes its panic.
pub(super) fn pass_on<R>(outcome: Result<io::Result<R>, JoinError>) -> io::Result<R> {
    match outcome {
        Ok(result) => result,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => Err(stopped()),
    }
}

pub(super) fn stopped() -> io::Error {
    io::Error::new(ErrorKind::NotConnected, "the shards have been stopped")
}
