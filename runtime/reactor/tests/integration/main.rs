//! Tests that run services on real cores within this process.

mod broadcasts;
mod dials;
mod half_closed_clients;
mod long_events;
mod messages;
mod names;
mod stalls;
mod starved_receives;
mod streaming;
mod work;

use reactor::RuntimeConfig;
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Makes the tests run one at a time. They share the process's thread pool, which one of them fills, and others count turns or wake-ups.
fn run_alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Calls `run` on a new thread, and waits until the cores that it starts are ready.
fn start_server<C: Send + 'static, T: Send + 'static>(
    mut config: RuntimeConfig<C>,
    run: fn(RuntimeConfig<C>) -> T,
) -> JoinHandle<T> {
    let (ready, is_ready) = mpsc::channel();
    config.on_ready = Box::new(move || ready.send(()).unwrap());
    let server = thread::spawn(move || run(config));
    is_ready.recv_timeout(Duration::from_secs(60)).unwrap();
    server
}
