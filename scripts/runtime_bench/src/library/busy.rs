//! The cases that let the client measure latencies beside busy tasks.

use super::rt::sync::{Mutex, mpsc};
use super::rt::task::yield_now;
use super::rt::time::sleep;
use super::{Result, spawn};
use std::cell::Cell;
use std::time::{Duration, Instant};

thread_local! {
    static IS_BUSY: Cell<bool> = const { Cell::new(false) };
}

// The cases that begin with `start` leave `count` tasks running until `stop`.
cases! { count;
    "start-yields" => start(count, async || Ok(yield_now().await)),
    "start-work" => start(count, async || {
        let end = Instant::now() + Duration::from_micros(20);
        while Instant::now() < end {}
        Ok(yield_now().await)
    }),
    "start-locks" => start(count, async || Ok(drop(Mutex::new(()).lock().await))),
    "start-messages" => start(count, async || {
        let (sender, mut receiver) = mpsc::channel(1);
        spawn(async move { sender.send(()).await });
        Ok(receiver.recv().await.ok_or("no message")?)
    }),
    "stop" => IS_BUSY.set(false),
    "echo" => {},
    "sleep-micros" => sleep(Duration::from_micros(count)).await,
}

fn start(tasks: u64, step: impl AsyncFn() -> Result + Copy + 'static) {
    IS_BUSY.set(true);
    for _ in 0..tasks {
        spawn(async move {
            while IS_BUSY.get() {
                step().await.expect("a busy task failed");
            }
        });
    }
}
