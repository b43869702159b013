//! Runs a core on the thread that has started the runtime. A new thread takes over the duties of the main thread.

use crate::unpin::UnpinnedThread;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::{io, thread};

/// Waits for the end of a core's thread, and returns its result or its panic.
pub(crate) type Join<T> = Box<dyn FnOnce() -> thread::Result<T>>;

/// A thread that waits in [`with_caller`].
pub(crate) struct Caller(flume::Sender<Box<dyn FnOnce() + Send>>);

/// Runs `coordinate` on a new thread. Until it returns, this thread executes the closures that it passes to the `Caller`.
pub(crate) fn with_caller<T: Send>(coordinate: impl FnOnce(&Caller) -> T + Send) -> io::Result<T> {
    let (sender, closures) = flume::unbounded();
    thread::scope(|scope| {
        let coordinator = thread::Builder::new().name("ringwise".into()).spawn_scoped(scope, || {
            let _unpinned = UnpinnedThread::register();
            coordinate(&Caller(sender))
        })?;
        closures.iter().for_each(|closure| closure());
        Ok(coordinator.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

impl Caller {
    /// Like `thread::spawn`. Afterwards, the caller has its earlier CPU affinity again.
    pub(crate) fn run<T: Send + 'static>(&self, body: impl FnOnce() -> T + Send + 'static) -> Join<T> {
        let (sender, ended) = flume::bounded(1);
        let closure = move || {
            let _ = sender.send(crate::unpin::keeping_affinity(|| catch_unwind(AssertUnwindSafe(body))));
        };
        self.0.send(Box::new(closure)).expect("the caller waits as long as this handle exists");
        Box::new(move || ended.recv().expect("the closure always sends its result"))
    }
}
