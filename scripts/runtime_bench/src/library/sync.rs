//! The cases of `sync`.

use super::rt::sync::{Mutex, Notify, RwLock, Semaphore, broadcast, mpsc, oneshot, watch};
use super::rt::task::yield_now;
use super::{Result, divide, repeat, spawn};
use std::rc::Rc;
use std::sync::Arc;

const CAPACITY: usize = 128;
const RECEIVERS: u64 = 10;

cases! { count;
    "sync-channel-ping-pong" => ping_pong(count, mpsc::Receiver::recv).await?,
    "sync-channel-stream" => {
        let mut receiver = stream(1, count);
        for number in 0..count {
            assert_eq!(receiver.recv().await, Some(number));
        }
    },
    "sync-channel-batches" => {
        let (mut receiver, mut batch, mut total) = (stream(100, count), Vec::new(), 0);
        while receiver.recv_many(&mut batch, CAPACITY).await > 0 {
            total += batch.drain(..).count() as u64;
        }
        assert_eq!(total, count);
    },
    "sync-channel-try" => {
        let (sender, mut receiver) = mpsc::channel(CAPACITY);
        for number in 0..count {
            sender.try_send(number)?;
            assert_eq!(receiver.try_recv()?, number);
        }
    },
    "sync-oneshot" => for number in 0..count {
        let (sender, receiver) = oneshot::channel();
        assert!(sender.send(number).is_ok());
        assert_eq!(receiver.await?, number);
    },
    "sync-oneshot-replies" => {
        let (requests, mut arrived) = mpsc::channel::<oneshot::Sender<()>>(CAPACITY);
        spawn(async move {
            while let Some(reply) = arrived.recv().await {
                assert!(reply.send(()).is_ok());
            }
        });
        repeat(100, count, async move |_| {
            let (reply, answer) = oneshot::channel();
            requests.send(reply).await?;
            Ok(answer.await?)
        }).await?
    },
    "sync-mutex-free" => {
        let mutex = Mutex::new(0);
        for _ in 0..count {
            *mutex.lock().await += 1;
        }
        assert_eq!(mutex.into_inner(), count);
    },
    "sync-mutex-contended" => {
        let mutex = Rc::new(Mutex::new(()));
        repeat(50, count, async move |_| Ok(hold(mutex.lock().await).await)).await?
    },
    "sync-rwlock-read" => {
        let lock = RwLock::new(1);
        for _ in 0..count {
            assert_eq!(*lock.read().await, 1);
        }
    },
    "sync-rwlock-contended" => {
        let lock = Rc::new(RwLock::new(()));
        repeat(50, count, async move |number| {
            Ok(if number % 10 == 0 { hold(lock.write().await).await } else { hold(lock.read().await).await })
        }).await?
    },
    "sync-notify" => divide(100, count, async |share| {
        let pair = Rc::new([Notify::new(), Notify::new()]);
        let shared = pair.clone();
        spawn(async move {
            for _ in 0..share {
                shared[0].notified().await;
                shared[1].notify_one();
            }
        });
        for _ in 0..share {
            pair[0].notify_one();
            pair[1].notified().await;
        }
        Ok(())
    }).await?,
    "sync-watch" => {
        let (sender, receiver) = watch::channel(0);
        let watchers = spawn(divide(RECEIVERS, count, async move |share| {
            Ok(receiver.clone().wait_for(|value| *value == share).await.map(drop)?)
        }));
        publish(count, |number| sender.send_replace(number + 1)).await;
        watchers.await??
    },
    "sync-broadcast" => {
        let sender = broadcast::Sender::new(CAPACITY);
        let receivers = Vec::from_iter((0..RECEIVERS).map(|_| sender.subscribe()).map(|mut receiver| spawn(async move {
            for number in 0..count / RECEIVERS {
                assert_eq!(receiver.recv().await, Ok(number));
            }
        })));
        publish(count, |number| sender.send(number)).await;
        for receiver in receivers {
            receiver.await?;
        }
    },
    "sync-semaphore-free" => {
        let semaphore = Semaphore::new(1);
        for _ in 0..count {
            drop(semaphore.acquire().await?);
        }
    },
    "sync-semaphore-contended" => {
        let semaphore = Arc::new(Semaphore::new(10));
        repeat(100, count, async move |_| Ok(hold(semaphore.clone().acquire_owned().await?).await)).await?
    },
}

/// Sends numbers to all receivers, and lets them run after each. An operation is one number for one receiver.
async fn publish<R>(count: u64, send: impl Fn(u64) -> R) {
    for number in 0..count / RECEIVERS {
        send(number);
        yield_now().await;
    }
}

/// Yields while it holds a lock.
async fn hold<G>(_guard: G) {
    yield_now().await;
}

/// Lets 100 pairs of tasks exchange numbers. An operation is a round trip.
pub(super) async fn ping_pong(
    count: u64,
    receive: impl AsyncFn(&mut mpsc::Receiver<u64>) -> Option<u64> + Copy + 'static,
) -> Result {
    divide(100, count, async move |share| {
        let (requests, mut arrived) = mpsc::channel(1);
        let (replies, mut returned) = mpsc::channel(1);
        spawn(async move {
            while let Some(number) = receive(&mut arrived).await {
                assert!(replies.send(number).await.is_ok());
            }
        });
        for number in 0..share {
            requests.send(number).await?;
            assert_eq!(receive(&mut returned).await, Some(number));
        }
        Ok(())
    })
    .await
}

/// Returns a channel to which tasks send `count` numbers in all.
fn stream(senders: u64, count: u64) -> mpsc::Receiver<u64> {
    let (sender, receiver) = mpsc::channel(CAPACITY);
    spawn(repeat(senders, count, async move |number| Ok(sender.send(number).await?)));
    receiver
}
