//! Starts and stops a set of shards on all cores.

use super::answer::{pass_on, stopped};
use super::hub::Hub;
use super::layout::{Layout, SetId};
use crate::executor::calls::Place;
use crate::executor::join_handle::{self, JoinError, await_each};
use crate::executor::{LocalCore, Name, Operation, Task};
use crate::task::{JoinHandle, cores};
use machine::CoreId;
use std::convert::identity;
use std::future::poll_fn;
use std::io;
use std::panic::Location;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The tasks that start the partitions.
#[derive(Default)]
struct Starts {
    tasks: Mutex<Vec<JoinHandle<io::Result<()>>>>,
    is_cancelled: AtomicBool,
}

/// A guard that cancels all starts and removes the set, unless it is disarmed. Each start has one, and so does their caller.
struct Rollback(Option<Arc<Starts>>, SetId);

pub(super) async fn start<T: 'static>(
    layout: Layout,
    place: Place,
    start: impl AsyncFnOnce(usize) -> io::Result<T> + Clone + Send + 'static,
) -> io::Result<Arc<Layout>> {
    let set = layout.id;
    let starts = Arc::new(Starts::default());
    let rollback = Rollback(Some(starts.clone()), set);
    on_each_core(async move |hub| hub.members.add(set)).await;
    // No start runs before this task waits, so a failure finds all handles.
    for (partition, owner) in layout.owners.iter().enumerate() {
        let (start, own_starts) = (start.clone(), starts.clone());
        starts.tasks().push(task_on(*owner, place, identity, async move || {
            let rollback = Rollback(Some(own_starts), set);
            let shard = Rc::new(start(partition).await?);
            local_hub().members.add_shard(set, partition, shard);
            rollback.disarm();
            Ok(())
        }));
    }
    let joins = (0..layout.owners.len()).map(|index| {
        let starts = &starts;
        poll_fn(move |cx| Pin::new(&mut starts.tasks()[index]).poll(cx))
    });
    if let Some(failure) = first_failure(await_each(joins.collect()).await) {
        // The caller may retry at once, so the shards must have released their files.
        remove(set).await;
        pass_on(failure)?;
    }
    rollback.disarm();
    Ok(Arc::new(layout))
}

#[track_caller]
pub(super) fn stop<T: 'static>(
    layout: Arc<Layout>,
    finish: impl AsyncFnOnce(&T) -> io::Result<()> + Clone + Send + 'static,
) -> JoinHandle<io::Result<()>> {
    let was_stopping = layout.is_stopping.swap(true, Ordering::Relaxed);
    let place = Location::caller();
    LocalCore::current().spawn_work(async move {
        let set = layout.id;
        if was_stopping || !wait_for_calls(set).await {
            return Err(stopped());
        }
        let stops = layout.owners.iter().enumerate().map(|(partition, owner)| {
            let finish = finish.clone();
            work_on(*owner, place, async move || {
                let shard = local_hub().members.take_shard(set, partition).ok_or_else(stopped)?;
                finish(shard.downcast_ref().expect("a handle has the type of its shards")).await
            })
        });
        let outcomes = await_each(stops.collect()).await;
        remove(set).await;
        first_failure(outcomes).map_or(Ok(()), pass_on)
    })
}

/// Waits until no call is under way on any core. Returns false if the set does not exist in this runtime.
///
/// A call may make further calls from a core that has already been idle. The cores are therefore asked until none has made a call between
/// two rounds.
async fn wait_for_calls(set: SetId) -> bool {
    let mut previous = Vec::new();
    loop {
        let made = on_each_core(async move |hub| hub.members.wait_until_idle(set).await).await;
        if made == previous {
            return made.iter().all(|count| count.flatten().is_some());
        }
        previous = made;
    }
}

/// Drops the set's shards on all cores. That happens even if the future is not awaited.
fn remove(set: SetId) -> impl Future {
    on_each_core(async move |hub| drop(hub.members.remove(set)))
}

/// Starts a task on each core at once. The result of a task that has not completed is `None`.
fn on_each_core<R: Send + 'static>(
    task: impl AsyncFnOnce(Rc<Hub>) -> R + Copy + Send + 'static,
) -> impl Future<Output = Vec<Option<R>>> {
    let tasks = cores()
        .map(|core| work_on(core, Location::caller(), async move || task(local_hub()).await))
        .collect();
    async { await_each(tasks).await.into_iter().map(Result::ok).collect() }
}

/// Like [`task_on`], for a task that the end of `main` does not cancel. That end may reach a core after a stop has begun on another.
fn work_on<R: Send + 'static>(
    core: CoreId,
    place: Place,
    task: impl AsyncFnOnce() -> R + Send + 'static,
) -> JoinHandle<R> {
    task_on(core, place, Task::into_work, task)
}

/// Like `spawn_on`. A warning names the task after `place`.
fn task_on<R: Send + 'static>(
    core: CoreId,
    place: Place,
    adapt: fn(Task) -> Task,
    task: impl AsyncFnOnce() -> R + Send + 'static,
) -> JoinHandle<R> {
    let (completion, handle) = join_handle::channel();
    LocalCore::current().run_on(core, move |there| {
        let task = completion.into_task(async { task().await }).named(Name::CallAt(place));
        there.queue(Operation::Spawn(adapt(task)));
    });
    handle
}

fn local_hub() -> Rc<Hub> {
    Hub::of(&LocalCore::current())
}

/// Returns the first error or panic, or else the first cancellation, which is usually only their consequence.
fn first_failure(
    outcomes: Vec<Result<io::Result<()>, JoinError>>,
) -> Option<Result<io::Result<()>, JoinError>> {
    let failures = outcomes.into_iter().filter(|outcome| !matches!(outcome, Ok(Ok(()))));
    failures.min_by_key(|outcome| outcome.as_ref().is_err_and(JoinError::is_cancelled))
}

impl Starts {
    fn tasks(&self) -> MutexGuard<'_, Vec<JoinHandle<io::Result<()>>>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Rollback {
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for Rollback {
    fn drop(&mut self) {
        if let Some(starts) =
            self.0.take().filter(|starts| !starts.is_cancelled.swap(true, Ordering::Relaxed))
        {
            starts.tasks().iter().for_each(JoinHandle::abort);
            if LocalCore::try_current().is_some() {
                drop(remove(self.1));
            }
        }
    }
}
