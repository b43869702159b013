//! Checks that channels and locks are fair, can be cancelled, and leave time for timers and sockets.

use ringwise::net::{TcpListener, TcpStream};
use ringwise::sync::{Mutex, Semaphore, mpsc, oneshot};
use ringwise::task::{spawn, yield_now};
use ringwise::{sleep, timeout};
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
