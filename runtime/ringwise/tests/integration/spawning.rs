//! Checks what a task costs, and when its result is dropped.

use crate::allocator::ALLOCATED;
use ringwise::task::{JoinHandle, spawn, spawn_on, yield_now};
use ringwise::{CoreId, sleep};
use std::future::{pending, poll_fn};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

const TASKS: usize = 1000;

/// Makes the task wait once, so that it needs its waker.
async fn wake_self() {
    let mut has_waited = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[ringwise::test]
async fn spawning_and_joining_takes_two_allocations() {
    let mut handles = Vec::with_capacity(TASKS);
    // The minimum leaves out the first round, which grows the queues.
    let mut least = usize::MAX;
    for _ in 0..5 {
        ALLOCATED.take();
        handles.extend((0..TASKS).map(|number| {
            spawn(async move {
                wake_self().await;
                number
            })
        }));
        for (number, handle) in handles.drain(..).enumerate() {
            assert_eq!(handle.await.unwrap(), number);
        }
        least = least.min(ALLOCATED.get().0);
    }
    // On a busy machine, every round may stall, and the warning about that takes a few allocations.
    assert!((2 * TASKS..2 * TASKS + TASKS / 10).contains(&least), "{least} allocations");
}

#[ringwise::test]
async fn result_is_dropped_although_a_waker_outlives_the_task() {
    let result = Rc::new(());
    for drops_handle_first in [false, true] {
        let (sender, wakers) = std::sync::mpsc::channel();
        let own = result.clone();
        let handle = spawn(poll_fn(move |cx| Poll::Ready((sender.send(cx.waker().clone()), own.clone()))));
        let handle = (!drops_handle_first).then_some(handle);
        yield_now().await;
        assert_eq!(Rc::strong_count(&result), if drops_handle_first { 1 } else { 2 });
        drop(handle);
        assert_eq!(Rc::strong_count(&result), 1);
        let waker = wakers.try_recv().unwrap();
        std::thread::spawn(|| waker.wake()).join().unwrap();
    }
}

#[ringwise::test(seeds = 20, cores = 2)]
async fn abort_reaches_a_task_on_another_core_before_and_after_its_start() {
    for delay_ms in [0, 100] {
        let handle: JoinHandle<()> = spawn_on(CoreId(1), pending);
        if delay_ms > 0 {
            sleep(Duration::from_millis(delay_ms)).await;
        }
        handle.abort();
        assert!(handle.await.unwrap_err().is_cancelled());
    }
}
