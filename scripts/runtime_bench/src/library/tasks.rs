//! The cases of `task` and `time`.

use super::rt::sync::mpsc;
use super::rt::task::{JoinSet, spawn_blocking, yield_now};
use super::rt::time::{Duration, Instant, interval, sleep, timeout};
use super::sync::ping_pong;
use super::{divide, repeat, spawn, spawn_elsewhere};
use std::future::{pending, poll_fn};
use std::hint::black_box;
use std::pin::pin;
use std::task::Poll;

const MILLISECOND: Duration = Duration::from_millis(1);
const MINUTE: Duration = Duration::from_mins(1);

cases! { count;
    "task-spawn-join" => for number in 0..count {
        assert_eq!(spawn(async move { number }).await?, number);
    },
    "task-spawn-abort" => for _ in 0..count {
        let task = spawn(pending::<()>());
        task.abort();
        assert!(task.await.is_err());
    },
    "task-spawn-10000" => for _ in 0..count / 10_000 {
        divide(10_000, 10_000, async |_| Ok(())).await?;
    },
    "task-join-set" => for _ in 0..count / 100 {
        assert_eq!(JoinSet::from_iter((0..100).map(|number| async move { number })).join_all().await.len(), 100);
    },
    "task-spawn-blocking" => for number in 0..count {
        assert_eq!(spawn_blocking(move || number).await?, number);
    },
    "task-spawn-on" => for number in 0..count {
        assert_eq!(spawn_elsewhere(async move { number }).await?, number);
    },
    "task-yield-1" => repeat(1, count, async |_| Ok(yield_now().await)).await?,
    "task-yield-100" => repeat(100, count, async |_| Ok(yield_now().await)).await?,
    "time-now" => for _ in 0..count {
        black_box(Instant::now());
    },
    "time-sleep-20000" => for _ in 0..count / 20_000 {
        let span = |number: u64| Duration::from_micros(5000 + number * 7919 % 20_000);
        for task in Vec::from_iter((0..20_000).map(|number| spawn(sleep(span(number))))) {
            task.await?;
        }
    },
    "time-sleep-reset" => {
        let mut timer = pin!(sleep(MINUTE));
        for _ in 0..count {
            timer.as_mut().reset(Instant::now() + MINUTE);
            assert!(poll_fn(|cx| Poll::Ready(timer.as_mut().poll(cx))).await.is_pending());
        }
    },
    "time-interval-1000" => divide(1000, count, async |share| {
        let mut ticks = interval(MILLISECOND);
        for _ in 0..share {
            ticks.tick().await;
        }
        Ok(())
    }).await?,
    "time-timeout-ready" => for number in 0..count {
        assert_eq!(black_box(timeout(MINUTE, async { number })).await?, number);
    },
    "time-timeout-waiting" => ping_pong(count, async |from: &mut mpsc::Receiver<u64>| {
        timeout(MINUTE, from.recv()).await.ok()?
    }).await?,
}
