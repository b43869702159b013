//! Channels, a mutex and a semaphore for [tasks that cooperate](crate::guide::cooperation), with the names of `tokio::sync`.
//!
//! They wrap tokio's types, which need no runtime, and have the same fairness and cancel safety. Unlike those, they make a task of Ringwise
//! yield if they are always ready, so a busy loop cannot stop the timers and sockets of its core.

pub mod mpsc;
mod mutex;
mod semaphore;
pub(crate) mod yielding;

pub use mutex::Mutex;
pub use semaphore::Semaphore;
pub use tokio::sync::{
    AcquireError, MutexGuard, OwnedSemaphorePermit, SemaphorePermit, TryAcquireError, TryLockError,
};

/// A channel for one value, such as the reply to a request. Await the receiver itself, which fails if the sender was dropped.
pub mod oneshot {
    pub use tokio::sync::oneshot::{Receiver, Sender, channel, error};
}
