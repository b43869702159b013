//! A set of tasks whose results are taken in the order in which they end.

use super::{AbortHandle, JoinError, JoinHandle, spawn, spawn_blocking};
use crate::executor::Lock;
use crate::executor::cooperation::poll_cooperatively;
use machine::Slab;
use machine::id::Key;
use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

/// Tasks whose results you take in the order in which they end. Dropping the set aborts them.
///
/// ```
/// # ringwise::block_on(async {
/// let mut squares = ringwise::task::JoinSet::new();
/// for number in 1..=3 {
///     squares.spawn(async move { number * number });
/// }
/// let mut sum = 0;
/// while let Some(square) = squares.join_next().await {
///     sum += square.unwrap();
/// }
/// assert_eq!(sum, 14);
/// # }).unwrap();
/// ```
pub struct JoinSet<T> {
    handles: Slab<JoinHandle<T>>,
    ended: Arc<Lock<Ended>>,
}

#[derive(Default)]
struct Ended {
    tasks: VecDeque<Key>,
    joiner: Option<Waker>,
}

/// The waker with which a set awaits one of its tasks.
struct Member {
    key: Key,
    ended: Arc<Lock<Ended>>,
}

impl<T> JoinSet<T> {
    /// Creates an empty set.
    #[must_use]
    pub fn new() -> Self {
        Self { handles: Slab::new(), ended: Arc::default() }
    }

    /// Returns the number of tasks whose results have not been taken.
    #[must_use]
    pub fn len(&self) -> usize {
        self.handles.len()
    }

    /// Returns whether all results have been taken.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.handles.is_empty()
    }

    /// [Spawns](spawn) a task on this core, and adds it to the set.
    #[track_caller]
    pub fn spawn(&mut self, task: impl Future<Output = T> + 'static) -> AbortHandle {
        self.insert(spawn(task))
    }

    /// Runs a [blocking closure](spawn_blocking), and adds it to the set.
    #[track_caller]
    pub fn spawn_blocking(&mut self, work: impl FnOnce() -> T + Send + 'static) -> AbortHandle
    where
        T: Send + 'static,
    {
        self.insert(spawn_blocking(work))
    }

    /// Adds a task that was started in another way, such as on [another core](super::spawn_on) or in a [group](super::Group). The handle
    /// must not have returned its result yet.
    pub fn insert(&mut self, mut handle: JoinHandle<T>) -> AbortHandle {
        let member = Member { key: self.handles.next_key(), ended: self.ended.clone() };
        handle.wake_when_finished(Arc::new(member).into());
        let abort = handle.abort_handle();
        self.handles.insert(handle);
        abort
    }

    /// Waits until a task has ended, and returns its result. Returns `None` if the set is empty. A cancelled call loses no result.
    pub async fn join_next(&mut self) -> Option<Result<T, JoinError>> {
        poll_fn(|cx| self.poll_join_next(cx)).await
    }

    /// Like [`join_next`](Self::join_next), for the implementation of a future or a stream.
    pub fn poll_join_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T, JoinError>>> {
        if self.is_empty() {
            return Poll::Ready(None);
        }
        poll_cooperatively(cx, |cx| {
            let mut ended = self.ended.lock();
            let Some(key) = ended.tasks.pop_front() else {
                let _earlier = ended.joiner.replace(cx.waker().clone());
                drop(ended);
                return Poll::Pending;
            };
            drop(ended);
            Poll::Ready(self.take_result(key))
        })
    }

    /// Like [`join_next`](Self::join_next), but returns `None` instead of waiting.
    pub fn try_join_next(&mut self) -> Option<Result<T, JoinError>> {
        let key = self.ended.lock().tasks.pop_front()?;
        self.take_result(key)
    }

    /// Waits for all tasks, and returns their outputs in the order in which they have ended.
    ///
    /// # Panics
    /// Passes on the panic of a task, and panics if one was aborted. The other tasks are then aborted.
    pub async fn join_all(mut self) -> Vec<T> {
        let mut outputs = Vec::with_capacity(self.len());
        while let Some(result) = self.join_next().await {
            match result {
                Ok(output) => outputs.push(output),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(error) => panic!("{error}"),
            }
        }
        outputs
    }

    /// Aborts all tasks. They stay in the set until their results are taken.
    pub fn abort_all(&mut self) {
        self.handles.iter().for_each(|(_, handle)| handle.abort());
    }

    /// Aborts all tasks, waits until they have ended, and discards their results.
    pub async fn shutdown(&mut self) {
        self.abort_all();
        while self.join_next().await.is_some() {}
    }

    /// Empties the set, and leaves its tasks running.
    pub fn detach_all(&mut self) {
        self.ended = Arc::default();
        self.handles = Slab::new();
    }

    fn take_result(&mut self, key: Key) -> Option<Result<T, JoinError>> {
        let mut handle = self.handles.remove(key).expect("a task ends only once");
        let Poll::Ready(result) = Pin::new(&mut handle).poll(&mut Context::from_waker(Waker::noop())) else {
            panic!("a handle in a `JoinSet` had already returned its result")
        };
        Some(result)
    }
}

impl Wake for Member {
    fn wake(self: Arc<Self>) {
        let mut ended = self.ended.lock();
        ended.tasks.push_back(self.key);
        let joiner = ended.joiner.take();
        drop(ended);
        joiner.into_iter().for_each(Waker::wake);
    }
}

impl<T> Default for JoinSet<T> {
    fn default() -> Self {
        Self::new()
    }
}

/// Spawns each future.
impl<F: Future + 'static> Extend<F> for JoinSet<F::Output> {
    #[track_caller]
    fn extend<I: IntoIterator<Item = F>>(&mut self, tasks: I) {
        for task in tasks {
            self.spawn(task);
        }
    }
}

/// Spawns each future.
impl<F: Future + 'static> FromIterator<F> for JoinSet<F::Output> {
    #[track_caller]
    fn from_iter<I: IntoIterator<Item = F>>(tasks: I) -> Self {
        let mut set = Self::new();
        set.extend(tasks);
        set
    }
}

impl<T> Drop for JoinSet<T> {
    fn drop(&mut self) {
        self.abort_all();
    }
}

impl<T> fmt::Debug for JoinSet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinSet").field("len", &self.len()).finish()
    }
}
