//! A lock that a task may hold while it waits.

use super::yielding::cooperate;
use tokio::sync::{MutexGuard, TryLockError};

/// A lock that a task may hold across an `await`. Tasks get it in the order in which they asked for it, and a panic does not poison it.
///
/// The tasks of a core share it through an `Rc`. If none of them waits while it uses the value, a `RefCell` is enough.
#[derive(Debug, Default)]
pub struct Mutex<T: ?Sized>(tokio::sync::Mutex<T>);

impl<T> Mutex<T> {
    /// Creates an unlocked mutex.
    pub fn new(value: T) -> Self {
        Self(tokio::sync::Mutex::new(value))
    }

    /// Returns the value.
    pub fn into_inner(self) -> T {
        self.0.into_inner()
    }
}

impl<T: ?Sized> Mutex<T> {
    /// Waits for the lock, which is held until the guard is dropped. A cancelled call loses its place in the queue.
    pub async fn lock(&self) -> MutexGuard<'_, T> {
        cooperate(self.0.lock()).await
    }

    /// Takes the lock without waiting.
    ///
    /// # Errors
    /// Fails if the mutex is locked.
    pub fn try_lock(&self) -> Result<MutexGuard<'_, T>, TryLockError> {
        self.0.try_lock()
    }

    /// Returns the value of a mutex that is not shared.
    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_mut()
    }
}
