//! State that is divided among the cores, and calls that run where their state is. The [guide](crate::guide::shards) explains both.
//!
//! ```
//! use ringwise::shards::Sharded;
//! use std::cell::Cell;
//!
//! #[ringwise::main]
//! async fn main() -> std::io::Result<()> {
//!     let counters = Sharded::start(16, async |_partition| Ok(Cell::new(0))).await?;
//!     counters.call("apples", async |counter| Ok(counter.set(counter.get() + 3))).await?;
//!     let counts = counters.call_all(async |counter| Ok(counter.get())).await?;
//!     assert_eq!(counts.iter().sum::<u32>(), 3);
//!     counters.stop(async |_counter| Ok(())).await
//! }
//! ```

mod answer;
mod call;
mod hub;
mod lane;
mod layout;
mod lifecycle;
mod members;

pub use answer::Call;
#[cfg(feature = "cluster")]
pub(crate) use layout::cores_of_partitions;

use crate::executor::LocalCore;
use crate::executor::jobs::JOB_BYTES;
use answer::{new_call, stopped};
use call::Address;
use hub::Hub;
use layout::Layout;
use machine::message::Batch;
use machine::{Archived, CoreId, Message};
use std::marker::PhantomData;
use std::panic::Location;
use std::sync::Arc;
use std::{fmt, io};

/// A handle of shards of the type `T`. Each shard holds one *partition* of the data, and stays on one core, so `T` need not be `Send`.
///
/// The handle is cheap to clone, and any core can use it. The shards live until [`stop`](Self::stop), or until the runtime ends. The
/// methods that start, call or stop shards panic outside a task.
pub struct Sharded<T>(Arc<Layout>, PhantomData<fn() -> T>);

impl<T: 'static> Sharded<T> {
    /// Starts a shard for each of the partitions `0..partitions`, which the consistent-hash ring divides evenly among the cores.
    ///
    /// A clone of `start` runs for each partition on its core, and all run concurrently. A key's partition does not depend on the number
    /// of cores, so name files after the partition, and keep the number of partitions for as long as the files exist.
    ///
    /// # Errors
    /// If one start fails, the others are cancelled at their current `await`, all shards are dropped, and the error is returned. A panic
    /// is passed on in the same way. Fails with `InvalidInput` unless there are 1 to 65,536 partitions.
    #[track_caller]
    pub fn start(
        partitions: usize,
        start: impl AsyncFnOnce(usize) -> io::Result<T> + Clone + Send + 'static,
    ) -> impl Future<Output = io::Result<Self>> {
        let place = Location::caller();
        async move {
            let layout = Layout::fixed(partitions, LocalCore::current().shard)?;
            lifecycle::start(layout, place, start).await.map(|layout| Self(layout, PhantomData))
        }
    }

    /// Like [`start`](Self::start), with one partition for each core, whose number is that of its core. The ring places the keys, so some
    /// keys move when the number of cores changes. This suits data that is only in memory.
    #[track_caller]
    pub fn start_on_each_core(
        start: impl AsyncFnOnce(usize) -> io::Result<T> + Clone + Send + 'static,
    ) -> impl Future<Output = io::Result<Self>> {
        let place = Location::caller();
        async move {
            let layout = Layout::for_each_core(LocalCore::current().shard);
            lifecycle::start(layout, place, start).await.map(|layout| Self(layout, PhantomData))
        }
    }

    /// Runs a closure with the shard that owns a key, on that shard's core. The closure may wait, and other calls run meanwhile.
    ///
    /// The call is made at once, even if you await it later. Calls from one core to one shard start in the order in which they were made.
    /// The closure never runs within this method, and it runs in the caller's [group](crate::task::Group).
    /// Dropping the future never interrupts a call that has started, and may or may not prevent one that has not.
    ///
    /// # Errors
    /// Returns the error of the closure. Fails with `NotConnected`, without running it, if the shards are stopping or have stopped.
    /// A call that the end of the runtime cancels fails in the same way, but may have run in part. Fails with `ResourceBusy`, without
    /// running the closure, while [too many calls](crate::guide::shards#calls-whose-callers-have-gone) from this line have lost their callers.
    ///
    /// # Panics
    /// The future passes on a panic of the closure. The shard keeps serving other calls.
    #[track_caller]
    pub fn call<R: Send + 'static>(
        &self,
        key: impl AsRef<[u8]>,
        body: impl AsyncFnOnce(&T) -> io::Result<R> + Send + 'static,
    ) -> Call<R> {
        self.call_partition(self.partition_of(key), body)
    }

    /// Like [`call`](Self::call), for the shard of a partition.
    ///
    /// # Panics
    /// Panics if there is no such partition.
    #[track_caller]
    pub fn call_partition<R: Send + 'static>(
        &self,
        partition: usize,
        body: impl AsyncFnOnce(&T) -> io::Result<R> + Send + 'static,
    ) -> Call<R> {
        self.submit(partition, JOB_BYTES, body)
    }

    /// [Calls](Self::call) all shards at once, and returns the results in the order of the partitions.
    ///
    /// # Errors
    /// Waits for all calls, and returns the error of the lowest partition that has failed.
    #[track_caller]
    pub fn call_all<R, F>(&self, body: F) -> impl Future<Output = io::Result<Vec<R>>> + use<T, R, F>
    where
        F: AsyncFnOnce(&T) -> io::Result<R> + Clone + Send + 'static,
        R: Send + 'static,
    {
        let mut calls = Vec::with_capacity(self.partitions());
        for partition in 0..self.partitions() {
            calls.push(self.call_partition(partition, body.clone()));
        }
        async {
            let mut results = Ok(Vec::with_capacity(calls.len()));
            for call in calls {
                let result = call.await;
                results = results.and_then(|mut values| {
                    values.push(result?);
                    Ok(values)
                });
            }
            results
        }
    }

    /// Like [`call`](Self::call), with a [message](crate::message) that the closure reads in place. The message is only borrowed, and
    /// travels as one buffer however many strings and vectors it has.
    #[track_caller]
    pub fn request<Q: Message + 'static, R: Send + 'static>(
        &self,
        key: impl AsRef<[u8]>,
        message: &Q,
        body: impl AsyncFnOnce(&T, &Archived<Q>) -> io::Result<R> + Send + 'static,
    ) -> Call<R> {
        let mut batch = Batch::default();
        message.write(&mut batch, false);
        self.submit(self.partition_of(key), JOB_BYTES + batch.capacity(), async move |shard| {
            let message = batch.envelopes().find_map(|envelope| Q::access(envelope.archive).ok());
            body(shard, message.expect("the batch was serialized from this type")).await
        })
    }

    /// Refuses further calls, waits for the calls that have been made, and then runs `finish` for all shards concurrently and drops them.
    ///
    /// A call that is under way can still call these shards. The stop begins at once, and continues if you drop the future. A shutdown of
    /// the runtime waits for it. A call that waits forever also delays the stop forever, so release such calls first.
    ///
    /// # Errors
    /// Stops all shards, and returns the error of the lowest partition that has failed. A panic is passed on in the same way. Fails with
    /// `NotConnected` if `stop` has been called before.
    #[track_caller]
    pub fn stop(&self, finish: impl AsyncFnOnce(&T) -> io::Result<()> + Clone + Send + 'static) -> Call<()> {
        Call::of_task(lifecycle::stop(self.0.clone(), finish))
    }

    /// Returns the number of partitions.
    #[must_use]
    pub fn partitions(&self) -> usize {
        self.0.owners.len()
    }

    /// Returns the partition of a key. For a fixed number of partitions, it is the same on every machine and in every release.
    #[must_use]
    pub fn partition_of(&self, key: impl AsRef<[u8]>) -> usize {
        self.0.partition_of(key.as_ref())
    }

    /// Returns the core of a partition. A task on that core reaches the shard without a message.
    ///
    /// # Panics
    /// Panics if there is no such partition.
    #[must_use]
    #[track_caller]
    pub fn core_of(&self, partition: usize) -> CoreId {
        let count = self.partitions();
        assert!(partition < count, "there is no partition {partition}, because there are {count}");
        self.0.owners[partition]
    }

    #[track_caller]
    #[inline]
    fn submit<R: Send + 'static>(
        &self,
        partition: usize,
        bytes: usize,
        body: impl AsyncFnOnce(&T) -> io::Result<R> + Send + 'static,
    ) -> Call<R> {
        let owner = self.core_of(partition);
        let core = LocalCore::current();
        let hub = Hub::of(&core);
        if !hub.members.admit_call(&self.0) {
            return Call::failed(stopped());
        }
        let address = Address::new(self.0.id, partition, bytes);
        let (envelope, call) = new_call(address, owner == core.shard.core, body);
        hub.send(&core, owner, envelope);
        call
    }
}

/// Calls a closure on any core. Unlike a call of a shard, it is never withdrawn, and a shutdown waits for it.
#[cfg(feature = "http")]
#[track_caller]
pub(crate) fn call_core<R: Send + 'static>(
    here: &LocalCore,
    core: CoreId,
    body: impl FnOnce() -> R + Send + 'static,
) -> Call<R> {
    here.assert_exists(core);
    let address = Address::new(layout::SetId::CORES, 0, JOB_BYTES);
    let (envelope, call) = new_call(address, core == here.shard.core, async |(): &()| Ok(body()));
    here.awaited_calls.update(|count| count + 1);
    Hub::of(here).send(here, core, envelope);
    call
}

impl<T> Clone for Sharded<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<T> fmt::Debug for Sharded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sharded").field("partitions", &self.0.owners.len()).finish_non_exhaustive()
    }
}
