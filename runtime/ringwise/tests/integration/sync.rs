//! Checks that channels and locks are fair, can be cancelled, and leave time for timers and sockets.

use ringwise::net::{TcpListener, TcpStream};
use ringwise::sync::{Mutex, Notify, RwLock, Semaphore, broadcast, mpsc, oneshot, watch};
use ringwise::task::{JoinSet, spawn, spawn_blocking, yield_now};
use ringwise::time::{Instant, sleep_until};
use ringwise::{sleep, timeout};
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

const MOMENT: Duration = Duration::from_micros(20);

/// Polls a future, and cancels it if it is not ready.
fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Repeats an operation that is always ready, until `other` has completed.
async fn check_yields(other: impl Future<Output = ()> + 'static, mut operation: impl AsyncFnMut()) {
    let other = spawn(other);
    for _ in 0..50_000_000 {
        if other.is_finished() {
            return other.await.unwrap();
        }
        operation().await;
    }
    panic!("the loop has stopped its core");
}

async fn check_all_yield<F: Future<Output = ()> + 'static>(other: fn() -> F) {
    let (sender, mut receiver) = mpsc::channel(1);
    check_yields(other(), async || {
        sender.send(()).await.unwrap();
        receiver.try_recv().unwrap();
    })
    .await;
    drop(sender);
    check_yields(other(), async || assert_eq!(receiver.recv().await, None)).await;
    check_yields(other(), async || assert_eq!(receiver.recv_many(&mut Vec::new(), 1).await, 0)).await;
    let mutex = Mutex::new(());
    check_yields(other(), async || drop(mutex.lock().await)).await;
    let semaphore = Semaphore::new(1);
    check_yields(other(), async || drop(semaphore.acquire().await)).await;
    check_yields(other(), async || drop(semaphore.acquire_owned().await)).await;
    let lock = RwLock::new(());
    check_yields(other(), async || drop(lock.read().await)).await;
    let notify = Notify::new();
    check_yields(other(), async || {
        notify.notify_one();
        notify.notified().await;
    })
    .await;
    let mut watcher = watch::channel(()).1;
    check_yields(other(), async || assert!(watcher.wait_for(|()| true).await.is_ok())).await;
    let mut listener = broadcast::channel::<()>(1).1;
    check_yields(other(), async || assert!(listener.recv().await.is_err())).await;
    check_yields(other(), async || yield_now().await).await;
}

#[ringwise::test(seeds = 2)]
async fn busy_loops_let_simulated_timers_fire() {
    check_all_yield(|| sleep(MOMENT)).await;
}

#[ringwise::test]
async fn busy_loops_let_real_timers_and_sockets_run() {
    check_all_yield(|| async {
        sleep(MOMENT).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        client.write_all(b"hello\n").await.unwrap();
        assert_eq!(server.next_line(100).await.unwrap().unwrap(), b"hello");
    })
    .await;
}

#[ringwise::test]
async fn task_that_computes_between_operations_yields_after_each() {
    let mutex = Mutex::new(());
    drop(mutex.lock().await);
    std::thread::sleep(Duration::from_millis(1));
    assert!(poll_once(mutex.lock()).is_pending());
    drop(mutex.lock().await);
}

#[ringwise::test(seeds = 5)]
async fn mutex_serves_waiting_tasks_in_order_and_skips_a_cancelled_one() {
    let order = Rc::new(Mutex::new(Vec::new()));
    let guard = order.lock().await;
    let tasks = [0, 1, 2, 3].map(|number| {
        let order = order.clone();
        spawn(async move { order.lock().await.push(number) })
    });
    yield_now().await;
    tasks[1].abort();
    drop(guard);
    assert_eq!(*order.lock().await, [0, 2, 3]);
}

#[ringwise::test(seeds = 5)]
async fn cancelled_receives_lose_no_value() {
    let (sender, mut receiver) = mpsc::channel(1000);
    (0..1000).for_each(|number| sender.try_send(number).unwrap());
    drop(sender);
    let mut received = Vec::new();
    let mut cancelled = 0;
    loop {
        match poll_once(receiver.recv()) {
            Poll::Ready(Some(number)) => received.push(number),
            Poll::Ready(None) => break,
            Poll::Pending => {
                cancelled += 1;
                yield_now().await;
            }
        }
    }
    assert_eq!(received, Vec::from_iter(0..1000));
    assert_eq!(cancelled, 1000 / 128);
}

#[ringwise::test(seeds = 5)]
async fn full_channel_delays_its_sender_and_closed_one_returns_the_value() {
    let (sender, mut receiver) = mpsc::channel(1);
    let (reply, answer) = oneshot::channel::<()>();
    sender.send(Some(reply)).await.unwrap();
    assert!(timeout(MOMENT, sender.send(None)).await.is_err());
    receiver.close();
    assert!(sender.send(None).await.unwrap_err().0.is_none());
    drop(receiver);
    assert!(answer.await.is_err());
}

#[test]
fn channels_locks_and_their_futures_are_send() {
    fn check<T: Send>(_: T) {}
    let (mutex, lock, semaphore, notify) =
        (Mutex::new(()), RwLock::new(()), Semaphore::new(1), Notify::new());
    let (sender, mut receiver) = mpsc::channel(1);
    check(async {
        let _guards = (mutex.lock().await, lock.read().await, lock.write().await, sender.reserve().await);
        let _permits = (semaphore.acquire().await, semaphore.acquire_owned().await);
        let _results = (sender.send(()).await, receiver.recv().await, oneshot::channel::<()>().1.await);
        let _results = (broadcast::channel::<()>(1).1.recv().await, JoinSet::<()>::new().join_next().await);
        let _is_met = watch::channel(()).1.wait_for(|()| true).await.is_ok();
        timeout(MOMENT, notify.notified()).await
    });
}

#[ringwise::test]
async fn task_that_yields_continues_beside_tasks_that_are_always_ready() {
    let _busy = JoinSet::from_iter((0..3).map(|_| {
        poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        })
    }));
    for _ in 0..100 {
        let other = spawn(async {});
        yield_now().await;
        assert!(other.is_finished());
    }
}

#[ringwise::test]
async fn watchers_are_woken_in_the_order_in_which_they_began_to_wait() {
    let sender = watch::Sender::new(());
    let watchers = JoinSet::from_iter((0..50).map(|number| {
        let mut receiver = sender.subscribe();
        async move { receiver.changed().await.map(|()| number).unwrap() }
    }));
    yield_now().await;
    sender.send_replace(());
    assert_eq!(watchers.join_all().await, Vec::from_iter(0..50));
}

#[ringwise::test]
async fn sleeps_end_in_order_and_never_early_while_others_are_cancelled() {
    let (start, ended) = (Instant::now() + Duration::from_millis(20), Rc::new(RefCell::new(Vec::new())));
    let mut sleeps = Vec::new();
    // Five sleeps share each deadline.
    for number in 0..500 {
        let deadline = start + Duration::from_micros(number * 37 % 100 * 50);
        let mut sleep = sleep_until(deadline);
        assert!(poll_once(&mut sleep).is_pending());
        sleeps.push(sleep);
    }
    let mut tasks = JoinSet::new();
    for (_, sleep) in sleeps.into_iter().enumerate().filter(|(number, _)| number % 3 > 0) {
        let (deadline, ended) = (sleep.deadline(), ended.clone());
        tasks.spawn(async move {
            let mut sleep = sleep;
            // A sleep that has ended before its task's first poll says nothing about the order.
            if poll_once(&mut sleep).is_pending() {
                sleep.await;
                ended.borrow_mut().push(deadline);
            }
            assert!(Instant::now() >= deadline);
        });
    }
    tasks.join_all().await;
    assert!(ended.borrow().is_sorted());
}

#[ringwise::test]
async fn waker_may_outlive_its_task_and_its_runtime() {
    let own_waker = || poll_fn(|cx| Poll::Ready(cx.waker().clone()));
    let of_task = spawn(own_waker()).await.unwrap();
    let (sender, receiver) = oneshot::channel();
    let successor = spawn(receiver);
    let waking = spawn_blocking(move || {
        let of_runtime = std::thread::spawn(move || ringwise::block_on(own_waker()).unwrap()).join().unwrap();
        for _ in 0..1000 {
            of_task.wake_by_ref();
            of_runtime.wake_by_ref();
        }
        sender.send(7)
    });
    assert_eq!((waking.await.unwrap(), successor.await.unwrap()), (Ok(()), Ok(7)));
}

#[ringwise::test]
async fn a_permit_drops_its_value_if_the_receiver_has_gone() {
    let (requests, receiver) = mpsc::channel(1);
    let permit = requests.reserve().await.unwrap();
    drop(receiver);
    let (reply, replied) = oneshot::channel::<()>();
    permit.send(reply);
    assert!(matches!(poll_once(replied), Poll::Ready(Err(_))));
}
