//! Blocking work, which a service hands to the runtime's thread pool so that its core stays responsive.

use crate::parcel::Parcel;
use core::fmt;

/// The maximum number of threads that run [`Work`] in one process. Further work waits for a free thread.
///
/// The bound does not depend on the number of CPUs, because a closure may spend its time waiting rather than computing.
pub const WORK_THREADS_MAX: usize = 64;

/// A core stops reading from its connections while this many of its work requests are pending. This back-pressure
/// bounds the queue of waiting [`Work`]. If a service's work needs more input from a connection in order to finish,
/// the service must stay below this limit, or that input would never be read.
pub const WORK_PENDING_MAX: usize = 4096;

/// A closure for [`Context::run_blocking`](crate::Context::run_blocking). The closure owns the data that it uses. If
/// the service needs that data afterwards, the closure must return the data as part of its result.
pub struct Work(Box<dyn FnOnce() -> Parcel + Send>);

impl Work {
    /// Wraps a closure without running it.
    #[must_use]
    pub fn new(work: impl FnOnce() -> Parcel + Send + 'static) -> Self {
        Self(Box::new(work))
    }

    /// Runs the closure on the calling thread. Only an implementation of [`Context`](crate::Context) needs this.
    #[must_use]
    pub fn run(self) -> Parcel {
        self.0()
    }
}

impl fmt::Debug for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Work")
    }
}
