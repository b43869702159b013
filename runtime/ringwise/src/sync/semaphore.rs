//! A limit on the tasks that do something at the same time.

use super::yielding::cooperate;
use std::sync::Arc;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, SemaphorePermit, TryAcquireError};

/// A number of permits, which tasks get in the order in which they asked for them. Dropping a permit returns it.
///
/// A cancelled call takes no permit, and loses its place in the queue.
#[derive(Debug)]
pub struct Semaphore(Arc<tokio::sync::Semaphore>);

impl Semaphore {
    /// Creates a semaphore.
    ///
    /// # Panics
    /// Panics if `permits` exceeds `usize::MAX >> 3`.
    #[must_use]
    #[track_caller]
    pub fn new(permits: usize) -> Self {
        Self(Arc::new(tokio::sync::Semaphore::new(permits)))
    }

    /// Waits for a permit.
    ///
    /// # Errors
    /// Fails if the semaphore is [closed](Self::close).
    pub async fn acquire(&self) -> Result<SemaphorePermit<'_>, AcquireError> {
        self.acquire_many(1).await
    }

    /// Waits for several permits. Later calls wait behind it, even if they need fewer.
    ///
    /// # Errors
    /// Fails if the semaphore is [closed](Self::close).
    pub async fn acquire_many(&self, permits: u32) -> Result<SemaphorePermit<'_>, AcquireError> {
        cooperate(self.0.acquire_many(permits)).await
    }

    /// Waits for a permit that does not borrow the semaphore, so that it can move into a new task.
    ///
    /// # Errors
    /// Fails if the semaphore is [closed](Self::close).
    pub fn acquire_owned(&self) -> impl Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + use<> {
        cooperate(self.0.clone().acquire_owned())
    }

    /// Takes a permit without waiting.
    ///
    /// # Errors
    /// Fails if no permit is available, or if the semaphore is [closed](Self::close).
    pub fn try_acquire(&self) -> Result<SemaphorePermit<'_>, TryAcquireError> {
        self.0.try_acquire()
    }

    /// Returns the number of permits that are not in use.
    #[must_use]
    pub fn available_permits(&self) -> usize {
        self.0.available_permits()
    }

    /// Adds permits.
    ///
    /// # Panics
    /// Panics if their number then exceeds `usize::MAX >> 3`.
    pub fn add_permits(&self, permits: usize) {
        self.0.add_permits(permits);
    }

    /// Makes all waiting and later requests for permits fail.
    pub fn close(&self) {
        self.0.close();
    }
}
