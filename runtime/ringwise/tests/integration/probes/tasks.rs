//! Spawning, joining, aborting, and fairness between tasks.

use super::rt::task::{spawn, spawn_blocking, yield_now};
use super::rt::time::{Duration, sleep};
use std::future::{pending, poll_fn};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::thread;
use tokio::sync::{mpsc, oneshot};

const MILLISECOND: Duration = Duration::from_millis(1);

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

async fn tasks_start_in_order_once_the_spawner_waits() {
    let log = Arc::new(Mutex::new(Vec::new()));
    let tasks = [1, 2, 3].map(|number| {
        let log = log.clone();
        spawn(async move { log.lock().unwrap().push(number) })
    });
    log.lock().unwrap().push(0);
    for task in tasks {
        task.await.unwrap();
    }
    assert_eq!(*log.lock().unwrap(), [0, 1, 2, 3]);
}

async fn a_task_outlives_its_handle_and_its_parent() {
    let (sender, received) = oneshot::channel();
    spawn(async {
        spawn(async {
            sleep(MILLISECOND).await;
            sender.send(7)
        });
    });
    assert_eq!(received.await, Ok(7));
}

async fn a_panic_reaches_the_handle_with_its_payload() {
    let error = spawn(async { std::panic::resume_unwind(Box::new(7_u8)) }).await.unwrap_err();
    assert!(error.is_panic() && !error.is_cancelled());
    assert_eq!(error.into_panic().downcast_ref(), Some(&7_u8));
}

async fn a_task_that_is_aborted_at_once_never_runs() {
    let (sender, received) = oneshot::channel();
    let task = spawn(async { sender.send(()) });
    task.abort();
    assert!(task.await.unwrap_err().is_cancelled());
    assert!(received.await.is_err());
}

async fn an_aborted_task_is_dropped_before_its_handle_completes() {
    let shared = Arc::new(());
    let held = shared.clone();
    let task = spawn(async move { (held, pending::<()>().await) });
    yield_now().await;
    task.abort();
    assert!(!task.is_finished());
    assert!(task.await.unwrap_err().is_cancelled());
    assert_eq!(Arc::strong_count(&shared), 1);
}

async fn a_late_abort_keeps_the_result() {
    let task = spawn(async { 7 });
    yield_now().await;
    assert!(task.is_finished());
    task.abort();
    assert_eq!(task.await.unwrap(), 7);
}

async fn a_destructor_that_panics_fails_only_its_task() {
    let guard = OnDrop(|| std::panic::resume_unwind(Box::new(())));
    let task = spawn(async move { drop((guard, pending::<()>().await)) });
    yield_now().await;
    task.abort();
    assert!(task.await.unwrap_err().is_panic());
}

async fn a_destructor_can_spawn() {
    let (sender, mut received) = mpsc::unbounded_channel();
    let guard = OnDrop(move || {
        let sender = sender.clone();
        spawn(async move { sender.send(7) });
    });
    spawn(async move { drop(guard) }).abort();
    assert_eq!(received.recv().await, Some(7));
}

async fn a_handle_can_move_to_another_waiter() {
    let (sender, received) = oneshot::channel();
    let mut task = Box::pin(spawn(received));
    assert!(poll_fn(|cx| Poll::Ready(task.as_mut().poll(cx).is_pending())).await);
    let waiter = spawn(task);
    yield_now().await;
    sender.send(7).unwrap();
    assert_eq!(waiter.await.unwrap().unwrap(), Ok(7));
}

async fn a_burst_of_blocking_closures_waits_for_the_pool() {
    let closures: Vec<_> = (0..5000).map(|number| spawn_blocking(move || number)).collect();
    for (number, closure) in closures.into_iter().enumerate() {
        assert_eq!(closure.await.unwrap(), number);
    }
}

async fn a_blocking_closure_runs_without_its_handle() {
    let (sender, received) = oneshot::channel();
    spawn_blocking(|| sender.send(7));
    assert_eq!(received.await, Ok(7));
}

async fn the_panic_of_a_blocking_closure_reaches_its_handle() {
    let error = spawn_blocking(|| std::panic::resume_unwind(Box::new("a bad row"))).await.unwrap_err();
    assert!(error.to_string().contains("a bad row"));
}

/// Checks that a due timer waits for only a few steps of `busy`. Each step takes long enough for tokio's timer to become due soon.
async fn check_fairness<F: Future<Output = ()> + Send + 'static>(
    busy: impl FnOnce(Box<dyn Fn() + Send>) -> F,
) {
    let steps = Arc::new(AtomicU32::new(0));
    let counter = steps.clone();
    spawn(busy(Box::new(move || {
        thread::sleep(MILLISECOND / 20);
        counter.fetch_add(1, Relaxed);
    })));
    sleep(Duration::from_micros(1)).await;
    assert!(steps.load(Relaxed) < 400, "{steps:?}");
}

async fn a_task_that_wakes_itself_does_not_starve_timers() {
    check_fairness(|step| {
        poll_fn(move |cx| {
            step();
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    })
    .await;
}

async fn tasks_that_share_a_channel_do_not_starve_timers() {
    let (sender, mut receiver) = mpsc::channel(1);
    spawn(async move { while sender.send(()).await.is_ok() {} });
    check_fairness(|step| async move {
        while receiver.recv().await.is_some() {
            step();
        }
    })
    .await;
}

async fn a_loop_of_spawns_does_not_starve_timers() {
    check_fairness(|step| async move {
        while spawn(async {}).await.is_ok() {
            step();
        }
    })
    .await;
}

async fn threads_lose_no_wake_up() {
    let (sender, mut receiver) = mpsc::channel(1);
    for sender in [sender.clone(), sender] {
        thread::spawn(move || (0..200).try_for_each(|_| sender.blocking_send(1)));
    }
    let mut sum = 0;
    while let Some(number) = receiver.recv().await {
        sum += number;
    }
    assert_eq!(sum, 400);
}

async fn another_thread_can_abort_a_task() {
    let (sender, dropped) = oneshot::channel::<()>();
    let task = spawn(async move { drop((sender, pending::<()>().await)) });
    yield_now().await;
    thread::spawn(move || task.abort());
    assert!(dropped.await.is_err());
}

probes![
    tasks_start_in_order_once_the_spawner_waits,
    a_task_outlives_its_handle_and_its_parent,
    a_panic_reaches_the_handle_with_its_payload,
    a_task_that_is_aborted_at_once_never_runs,
    an_aborted_task_is_dropped_before_its_handle_completes,
    a_late_abort_keeps_the_result,
    a_destructor_that_panics_fails_only_its_task,
    a_destructor_can_spawn,
    a_handle_can_move_to_another_waiter,
    a_burst_of_blocking_closures_waits_for_the_pool,
    a_blocking_closure_runs_without_its_handle,
    the_panic_of_a_blocking_closure_reaches_its_handle,
    a_task_that_wakes_itself_does_not_starve_timers,
    tasks_that_share_a_channel_do_not_starve_timers,
    a_loop_of_spawns_does_not_starve_timers
];
real_probes![threads_lose_no_wake_up, another_thread_can_abort_a_task];
