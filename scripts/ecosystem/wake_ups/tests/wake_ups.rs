//! Runs the types of `ringwise::sync` on shuttle's threads, which take the types' locks in many different orders. A lost wake-up leaves a
//! thread waiting forever, which shuttle reports as a deadlock.

// The types import `SplitArc` and the owned guards from this name.
extern crate self as reactor;

#[path = "../../../../runtime/reactor/src/owned_guards.rs"]
mod owned_guards;

#[allow(dead_code, unused_imports, reason = "the tests use only the operations that wait or wake")]
#[path = "../../../../runtime/ringwise/src"]
mod library {
    pub mod sync;

    #[path = "executor/ticket_queue.rs"]
    pub mod ticket_queue;
}

use library::sync;
use owned_guards::{OwnedMutexGuard, OwnedReadGuard, OwnedWriteGuard};
use shuttle::future::block_on;
use shuttle::scheduler::RandomScheduler;
use shuttle::thread::spawn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use sync::{Mutex, Notify, RwLock, Semaphore, broadcast, mpsc, oneshot, watch};

/// The number of orders that each test tries.
const ORDERS: usize = 2000;

/// The parts of the executor that the types use.
mod executor {
    pub use crate::library::ticket_queue;
    use shuttle::sync::{Mutex, MutexGuard};

    #[derive(Default)]
    pub struct Lock<T>(Mutex<T>);

    impl<T> Lock<T> {
        pub const fn new(value: T) -> Self {
            Self(Mutex::new(value))
        }

        pub fn lock(&self) -> MutexGuard<'_, T> {
            self.0.lock().unwrap()
        }

        pub fn get_mut(&mut self) -> &mut T {
            self.0.get_mut().unwrap()
        }
    }

    pub mod cooperation {
        use std::task::Context;

        pub fn poll_cooperatively<T>(cx: &mut Context<'_>, poll: impl FnOnce(&mut Context<'_>) -> T) -> T {
            poll(cx)
        }

        pub fn try_cooperatively(attempt: impl FnOnce() -> bool) -> bool {
            attempt()
        }
    }
}

struct SplitArc<H, B>(Arc<(H, B)>);

impl<H, B> SplitArc<H, B> {
    fn pair(header: H, body: B) -> [Self; 2] {
        let shared = Arc::new((header, body));
        [Self(shared.clone()), Self(shared)]
    }

    fn body(&self) -> &B {
        &self.0.1
    }

    fn body_mut(&mut self) -> Option<&mut B> {
        Arc::get_mut(&mut self.0).map(|(_, body)| body)
    }
}

fn check(model: fn()) {
    shuttle::Runner::new(RandomScheduler::new_from_seed(1, ORDERS), shuttle::Config::new()).run(model);
}

/// Runs a future on its own thread. shuttle waits for all threads.
fn start(task: impl Future<Output = ()> + Send + 'static) {
    spawn(|| block_on(task));
}

/// Polls a future once, and drops it. Returns whether it was ready.
fn cancel(future: impl Future) -> bool {
    pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn channel_delivers_beside_a_cancelled_sender() {
    check(|| {
        let (sender, mut receiver) = mpsc::channel(1);
        for other in [sender.clone(), sender.clone()] {
            start(async move { other.send(1).await.and(other.send(2).await).unwrap() });
        }
        spawn(move || cancel(sender.send(0)));
        assert_eq!(std::iter::from_fn(|| block_on(receiver.recv())).sum::<u32>(), 6);
    });
}

#[test]
fn closed_channel_ends_once_its_permits_are_back() {
    check(|| {
        let (sender, mut receiver) = mpsc::channel::<()>(1);
        for other in [sender.clone(), sender.clone()] {
            start(async move {
                drop(other.reserve().await);
                other.closed().await;
            });
        }
        receiver.close();
        assert_eq!(block_on(receiver.recv()), None);
    });
}

#[test]
fn oneshot_wakes_both_sides() {
    check(|| {
        let (sender, receiver) = oneshot::channel();
        let (mut unused, closing) = oneshot::channel::<()>();
        let (dropped, failing) = oneshot::channel::<()>();
        start(async move {
            sender.send(1).unwrap();
            unused.closed().await;
            drop(dropped);
        });
        assert_eq!(block_on(receiver), Ok(1));
        drop(closing);
        assert!(block_on(failing).is_err());
    });
}

#[test]
fn mutex_passes_over_a_cancelled_task() {
    check(|| {
        let mutex = Arc::new(Mutex::new(()));
        let (borrowed, owned) = (mutex.clone(), mutex.clone());
        start(async move { drop(borrowed.lock().await) });
        start(async move { drop(owned.lock_owned().await) });
        cancel(mutex.lock());
    });
}

#[test]
fn readers_continue_after_a_downgrade_or_a_cancelled_writer() {
    check(|| {
        let lock = Arc::new(RwLock::new(()));
        let guard = block_on(lock.write());
        let (reading, writing) = (lock.clone(), lock.clone());
        let reader = spawn(move || drop(block_on(reading.read())));
        spawn(move || cancel(writing.write()));
        let _guard = guard.downgrade();
        reader.join().unwrap();
    });
}

#[test]
fn semaphore_wakes_for_new_permits_and_for_its_close() {
    check(|| {
        let semaphore = Arc::new(Semaphore::new(0));
        let (small, large, endless) = (semaphore.clone(), semaphore.clone(), semaphore.clone());
        let small = spawn(move || block_on(small.acquire()).unwrap().forget());
        spawn(move || cancel(large.acquire_many(2)));
        semaphore.add_permits(1);
        small.join().unwrap();
        start(async move { assert!(endless.acquire().await.is_err()) });
        semaphore.close();
    });
}

#[test]
fn notification_survives_a_cancelled_task() {
    check(|| {
        let notify = Arc::new(Notify::new());
        let (waiting, cancelled) = (notify.clone(), notify.clone());
        start(async move { waiting.notified().await });
        spawn(move || cancel(cancelled.notified()).then(|| cancelled.notify_one()));
        notify.notify_one();
    });
}

#[test]
fn notifying_all_reaches_a_future_that_is_about_to_wait() {
    check(|| {
        let notify = Arc::new(Notify::new());
        let (notified, other) = (notify.notified(), notify.clone());
        spawn(move || other.notify_waiters());
        block_on(notified);
    });
}

#[test]
fn watchers_see_the_last_value_and_the_close() {
    check(|| {
        let (sender, receiver) = watch::channel(0);
        for mut receiver in [receiver.clone(), receiver] {
            spawn(move || drop(block_on(receiver.wait_for(|value| *value == 2)).unwrap()));
        }
        let other = sender.clone();
        spawn(move || other.send_modify(|value| *value += 1));
        sender.send_modify(|value| *value += 1);
        block_on(sender.closed());
        let mut late = sender.subscribe();
        start(async move { assert!(late.changed().await.is_err()) });
    });
}

#[test]
fn broadcast_reaches_all_receivers() {
    check(|| {
        let (sender, receiver) = broadcast::channel(2);
        for mut receiver in [receiver.resubscribe(), receiver] {
            start(async move { assert_eq!([receiver.recv().await, receiver.recv().await], [Ok(1), Ok(2)]) });
        }
        sender.send(1).and(sender.send(2)).unwrap();
        block_on(sender.closed());
        let mut late = sender.subscribe();
        start(async move { assert!(late.recv().await.is_err()) });
    });
}
