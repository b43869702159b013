//! Channels, locks and sets of tasks.

use super::rt::spawn;
use super::rt::sync::{
    Mutex, MutexGuard, Notify, RwLock, Semaphore, TryAcquireError, broadcast, mpsc, oneshot, watch,
};
use super::rt::task::{JoinSet, spawn_blocking, yield_now};
use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// Polls a future once. It yields first, so that the runtime does not refuse the operation.
async fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    yield_now().await;
    future.poll(&mut Context::from_waker(Waker::noop()))
}

async fn a_cancelled_sender_passes_its_room_on() {
    let (sender, mut receiver) = mpsc::channel(1);
    sender.send(0).await.unwrap();
    let mut sends = [1, 2, 3].map(|value| Some(Box::pin(sender.send(value))));
    for send in sends.iter_mut().flatten() {
        assert!(poll(send.as_mut()).await.is_pending());
    }
    assert_eq!(receiver.recv().await, Some(0));
    assert_eq!(sender.try_send(4), Err(mpsc::error::TrySendError::Full(4)));
    sends[0] = None;
    assert!(poll(sends[2].as_mut().unwrap().as_mut()).await.is_pending());
    sends[1].take().unwrap().await.unwrap();
    assert_eq!(receiver.recv().await, Some(2));
}

async fn a_closed_channel_waits_for_its_permits() {
    let (sender, mut receiver) = mpsc::channel(2);
    let (used, unused) = (sender.reserve().await.unwrap(), sender.reserve().await.unwrap());
    let mut waiting = pin!(sender.send(1));
    assert!(poll(waiting.as_mut()).await.is_pending());
    receiver.close();
    sender.closed().await;
    assert_eq!(waiting.await, Err(mpsc::error::SendError(1)));
    used.send(2);
    assert_eq!(receiver.recv().await, Some(2));
    assert!(poll(pin!(receiver.recv())).await.is_pending());
    drop(unused);
    assert_eq!(receiver.recv().await, None);
}

async fn a_channel_ends_after_its_last_sender_and_value() {
    let (sender, mut receiver) = mpsc::channel(8);
    let other = sender.clone();
    (0..3).for_each(|value| sender.try_send(value).unwrap());
    drop(sender);
    let mut batch = Vec::new();
    for (limit, count) in [(0, 0), (2, 2), (2, 1)] {
        assert_eq!(receiver.recv_many(&mut batch, limit).await, count);
    }
    assert_eq!((batch, other.capacity()), (vec![0, 1, 2], 8));
    assert_eq!(receiver.try_recv(), Err(mpsc::error::TryRecvError::Empty));
    drop(other);
    assert_eq!(receiver.try_recv(), Err(mpsc::error::TryRecvError::Disconnected));
}

async fn owned_guards_keep_their_locks_alive_and_locked() {
    let mutex = Arc::new(Mutex::new(vec![1]));
    let mut guard = mutex.clone().lock_owned().await;
    assert!(mutex.clone().try_lock_owned().is_err());
    spawn_blocking(move || guard.push(2)).await.unwrap();
    assert_eq!(*mutex.try_lock_owned().unwrap(), [1, 2]);

    let lock: Arc<RwLock<[u8]>> = Arc::new(RwLock::new([1, 2]));
    let readers = [lock.clone().read_owned().await, lock.clone().try_read_owned().unwrap()];
    assert!(lock.clone().try_write_owned().is_err());
    let writer = spawn(lock.clone().write_owned());
    spawn_blocking(move || drop(readers)).await.unwrap();
    let mut writer = writer.await.unwrap();
    writer[0] = 3;
    assert!(lock.clone().try_read_owned().is_err());
    drop(writer);
    assert_eq!(*lock.read_owned().await, [3, 2]);
}

async fn a_dropped_receiver_drops_its_values() {
    struct Request(#[expect(dead_code, reason = "it is only dropped")] mpsc::Sender<Request>, Arc<()>);
    let witness = Arc::new(());
    let (sender, receiver) = mpsc::channel(1);
    let request = Request(sender.clone(), witness.clone());
    let (reply, answer) = oneshot::channel();
    assert!(reply.send(request.1.clone()).is_ok() && sender.try_send(request).is_ok());
    drop((receiver, answer));
    assert_eq!(Arc::strong_count(&witness), 1);
}

async fn a_closed_oneshot_keeps_its_value_and_refuses_a_later_one() {
    let (sender, mut receiver) = oneshot::channel();
    assert_eq!(receiver.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    sender.send(1).unwrap();
    receiver.close();
    assert!(!receiver.is_empty() && !receiver.is_terminated());
    assert_eq!(receiver.try_recv(), Ok(1));
    assert!(receiver.is_empty() && receiver.is_terminated());
    assert_eq!(receiver.try_recv(), Err(oneshot::error::TryRecvError::Closed));

    let (mut sender, mut receiver) = oneshot::channel();
    let sending = spawn(async move {
        sender.closed().await;
        sender.send(2)
    });
    yield_now().await;
    receiver.close();
    assert_eq!(sending.await.unwrap(), Err(2));
    assert!(receiver.await.is_err());
}

async fn a_large_request_for_permits_is_not_overtaken() {
    let semaphore = Semaphore::new(2);
    let (mut large, mut small) = (Box::pin(semaphore.acquire_many(3)), pin!(semaphore.acquire()));
    assert!(poll(large.as_mut()).await.is_pending() && poll(small.as_mut()).await.is_pending());
    assert_eq!(semaphore.available_permits(), 0);
    assert_eq!(semaphore.try_acquire().unwrap_err(), TryAcquireError::NoPermits);
    drop(large);
    let mut permits = small.await.unwrap();
    permits.merge(semaphore.try_acquire().unwrap());
    assert!(permits.split(3).is_none());
    permits.split(1).unwrap().forget();
    drop(permits);
    assert_eq!(semaphore.available_permits(), 1);
}

async fn closing_a_semaphore_fails_its_waiting_tasks() {
    let semaphore = Arc::new(Semaphore::new(0));
    let waiting = spawn(semaphore.clone().acquire_owned());
    yield_now().await;
    semaphore.close();
    assert!(waiting.await.unwrap().is_err());
    assert_eq!(semaphore.try_acquire().unwrap_err(), TryAcquireError::Closed);
}

async fn a_narrowed_guard_keeps_the_mutex() {
    let mutex = Mutex::new((1, None::<u8>));
    let guard = MutexGuard::try_map(mutex.lock().await, |pair| pair.1.as_mut()).unwrap_err();
    let mut first = MutexGuard::map(guard, |pair| &mut pair.0);
    *first += 1;
    assert!(mutex.try_lock().is_err());
    drop(first);
    assert_eq!(*mutex.lock().await, (2, None));
}

async fn readers_wait_behind_a_writer() {
    let lock = RwLock::new(1);
    let readers = (lock.read().await, lock.try_read().unwrap());
    let (mut writer, mut late) = (pin!(lock.write()), pin!(lock.read()));
    assert!(poll(writer.as_mut()).await.is_pending() && poll(late.as_mut()).await.is_pending());
    drop(readers);
    let mut value = writer.await;
    *value = 2;
    assert!(poll(late.as_mut()).await.is_pending());
    let value = value.downgrade();
    assert_eq!(*late.await, 2);
    assert!(lock.try_write().is_err());
    drop(value);
    assert!(lock.try_write().is_ok());
}

async fn one_notification_is_stored_and_passed_on() {
    let notify = Notify::new();
    notify.notify_one();
    notify.notify_one();
    notify.notified().await;
    let (mut first, mut second) = (Box::pin(notify.notified()), pin!(notify.notified()));
    assert!(!first.as_mut().enable() && !second.as_mut().enable());
    notify.notify_one();
    assert!(poll(second.as_mut()).await.is_pending());
    drop(first);
    second.await;
    assert!(poll(pin!(notify.notified())).await.is_pending());
}

async fn notifying_all_reaches_only_existing_futures() {
    let notify = Notify::new();
    let (unpolled, mut polled) = (notify.notified(), Box::pin(notify.notified()));
    assert!(poll(polled.as_mut()).await.is_pending());
    notify.notify_waiters();
    unpolled.await;
    drop(polled);
    assert!(poll(pin!(notify.notified())).await.is_pending());
}

async fn a_watcher_sees_the_latest_value_once() {
    let (sender, mut receiver) = watch::channel(0);
    assert!(!sender.send_if_modified(|_| false));
    assert!(poll(pin!(receiver.changed())).await.is_pending());
    sender.send(1).unwrap();
    assert_eq!(sender.send_replace(2), 1);
    let (mut copy, late) = (receiver.clone(), sender.subscribe());
    assert!(receiver.borrow().has_changed() && !late.has_changed().unwrap());
    assert_eq!(*receiver.borrow_and_update(), 2);
    assert!(!receiver.has_changed().unwrap());
    drop(sender);
    assert!(receiver.changed().await.is_err() && copy.has_changed().is_err());
    copy.changed().await.unwrap();
    assert_eq!(*copy.wait_for(|value| *value == 2).await.unwrap(), 2);
    assert!(copy.wait_for(|value| *value == 3).await.is_err());
    copy.mark_changed();
    copy.changed().await.unwrap();
}

async fn watchers_wait_for_their_conditions() {
    let sender = watch::Sender::new(0);
    assert_eq!(sender.send(9), Err(watch::error::SendError(9)));
    let mut watchers = JoinSet::new();
    for index in 1..=3 {
        let mut receiver = sender.subscribe();
        watchers.spawn(async move { *receiver.wait_for(|value| *value >= index).await.unwrap() });
    }
    for index in 1..=3 {
        sender.send_modify(|value| *value += 1);
        assert_eq!(watchers.join_next().await.unwrap().unwrap(), index);
    }
    sender.closed().await;
}

async fn a_slow_receiver_misses_the_oldest_broadcasts() {
    let (sender, mut slow) = broadcast::channel(3);
    let mut fast = slow.resubscribe();
    for value in 0..6 {
        assert_eq!(sender.send(value).unwrap(), 2);
        assert_eq!(fast.recv().await, Ok(value));
    }
    assert_eq!(fast.try_recv(), Err(broadcast::error::TryRecvError::Empty));
    assert_eq!((slow.len(), sender.len()), (6, 4));
    drop(sender);
    assert_eq!(slow.recv().await, Err(broadcast::error::RecvError::Lagged(2)));
    for value in 2..6 {
        assert_eq!(slow.recv().await, Ok(value));
    }
    assert_eq!(slow.recv().await, Err(broadcast::error::RecvError::Closed));
}

async fn a_broadcast_lives_only_while_a_receiver_needs_it() {
    let witness = Arc::new(());
    let (sender, early) = broadcast::channel(4);
    sender.send(witness.clone()).unwrap();
    let mut late = sender.subscribe();
    sender.send(witness.clone()).unwrap();
    drop(early);
    assert_eq!(Arc::strong_count(&witness), 2);
    late.recv().await.unwrap();
    assert_eq!(Arc::strong_count(&witness), 1);
    drop(late);
    sender.closed().await;
    assert!(sender.send(witness).is_err());
}

async fn a_set_reports_aborted_and_finished_tasks() {
    let mut set = JoinSet::new();
    let stuck = set.spawn(pending());
    set.spawn_blocking(|| 1);
    assert_eq!(set.join_next().await.unwrap().unwrap(), 1);
    assert!(set.try_join_next().is_none() && set.len() == 1 && !stuck.is_finished());
    stuck.abort();
    assert!(set.join_next().await.unwrap().unwrap_err().is_cancelled());
    assert!(set.join_next().await.is_none() && stuck.is_finished());
    let set: JoinSet<_> = (1..=4).map(|number| async move { number }).collect();
    assert_eq!(set.join_all().await.iter().sum::<u32>(), 10);
}

async fn a_dropped_set_aborts_its_tasks_unless_they_are_detached() {
    let (mut set, (alive, ended), (finish, finished)) =
        (JoinSet::new(), oneshot::channel::<()>(), oneshot::channel());
    set.spawn(async { finish.send(()).unwrap() });
    set.detach_all();
    set.spawn(async move {
        let _alive = alive;
        pending().await
    });
    drop(set);
    assert!(ended.await.is_err() && finished.await.is_ok());
}

async fn threads_and_tasks_exchange_values() {
    let (sender, mut receiver) = mpsc::channel::<oneshot::Sender<u32>>(1);
    let asking = spawn_blocking(move || {
        let ask = |_| {
            let (reply, answer) = oneshot::channel();
            sender.try_send(reply).unwrap();
            answer.blocking_recv().unwrap()
        };
        (0..200).map(ask).sum::<u32>()
    });
    while let Some(reply) = receiver.recv().await {
        reply.send(2).unwrap();
    }
    assert_eq!(asking.await.unwrap(), 400);
}

probes![
    a_cancelled_sender_passes_its_room_on,
    a_closed_channel_waits_for_its_permits,
    a_channel_ends_after_its_last_sender_and_value,
    owned_guards_keep_their_locks_alive_and_locked,
    a_dropped_receiver_drops_its_values,
    a_closed_oneshot_keeps_its_value_and_refuses_a_later_one,
    a_large_request_for_permits_is_not_overtaken,
    closing_a_semaphore_fails_its_waiting_tasks,
    a_narrowed_guard_keeps_the_mutex,
    readers_wait_behind_a_writer,
    one_notification_is_stored_and_passed_on,
    notifying_all_reaches_only_existing_futures,
    a_watcher_sees_the_latest_value_once,
    watchers_wait_for_their_conditions,
    a_slow_receiver_misses_the_oldest_broadcasts,
    a_broadcast_lives_only_while_a_receiver_needs_it,
    a_set_reports_aborted_and_finished_tasks,
    a_dropped_set_aborts_its_tasks_unless_they_are_detached
];
real_probes![threads_and_tasks_exchange_values];
