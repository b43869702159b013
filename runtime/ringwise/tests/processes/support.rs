//! Helpers for tests whose servers run in another process.

use libtest_mimic::Trial;
use ringwise::timeout;
use std::net::SocketAddr;
use std::process::Child;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

/// The timeout of every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A child process that is killed on drop.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        // Errors mean that the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns an address that no other test uses. Its IP address is unique to this process, and its port is outside the range that the kernel
/// assigns automatically.
pub(crate) fn own_address() -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(4400);
    let [.., high, low] = std::process::id().to_be_bytes();
    ([127, 78, high, low], NEXT_PORT.fetch_add(1, Ordering::Relaxed)).into()
}

/// Polls `found` until it returns a value. Panics after [`TIMEOUT`].
#[track_caller]
pub(crate) fn wait_for<T>(mut found: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(Instant::now() < until, "timed out");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Creates a trial that fails if `test` panics.
pub(crate) fn trial(name: &str, test: fn()) -> Trial {
    Trial::test(name, move || {
        test();
        Ok(())
    })
}

/// Drops a future soon after its first request has started.
pub(crate) async fn abandon(future: impl Future) {
    let _ = timeout(Duration::from_micros(1), future).await;
}
