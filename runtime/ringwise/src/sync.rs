//! Channels and locks for [tasks that cooperate](crate::guide::cooperation), with the names of `tokio::sync`.
//!
//! They have the fairness and the cancel safety of tokio's types, and likewise work across cores and threads. They also make a task of
//! Ringwise yield if they are always ready, so a busy loop cannot stop the timers and sockets of its core. They always wake tasks in the
//! order in which those began to wait, so a simulation can repeat a run.

// Each type keeps its state behind one lock. scripts/ecosystem/wake_ups compiles these files with the lock of a model checker, so they
// use only the parts of the executor that it provides.

pub mod broadcast;
mod errors;
mod formats;
pub mod mpsc;
mod mutex;
mod notify;
pub mod oneshot;
mod permits;
mod rw_lock;
mod semaphore;
mod waiting;
pub mod watch;

pub use errors::{AcquireError, TryAcquireError, TryLockError};
pub use mutex::{Mutex, MutexGuard, OwnedMutexGuard};
pub use notify::Notify;
pub use rw_lock::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
pub use semaphore::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The futures of this module that have names.
pub mod futures {
    pub use super::notify::Notified;
}
