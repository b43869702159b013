//! A lock that a task may hold while it waits.

use super::errors::TryLockError;
use super::formats::{act_as_mutable_value, act_as_value};
use super::permits::{Held, Permits, PermitsOf, take};
use crate::executor::Lock;
use lock_api::MappedMutexGuard;
use spin::mutex::SpinMutex;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// A lock that a task may hold across an `await`. Tasks get it in the order in which they asked for it, and a panic does not poison it.
///
/// The tasks of a core share it through an `Rc`. If none of them waits while it uses the value, a `RefCell` is enough.
pub struct Mutex<T: ?Sized> {
    permit: Lock<Permits>,
    /// Only the owner of the permit takes this lock, so it never spins. It gives access to the value without unsafe code.
    value: lock_api::Mutex<SpinMutex<()>, T>,
}

/// Gives access to the value of a [`Mutex`], and unlocks it on drop.
#[must_use = "dropping the guard unlocks the mutex"]
#[clippy::has_significant_drop]
pub struct MutexGuard<'a, T: ?Sized> {
    // The fields are dropped in this order.
    value: MappedMutexGuard<'a, SpinMutex<()>, T>,
    permit: Held<&'a Lock<Permits>>,
}

/// Like [`MutexGuard`], but keeps its mutex alive instead of borrowing it, so it can move into a new task.
#[must_use = "dropping the guard unlocks the mutex"]
#[clippy::has_significant_drop]
pub struct OwnedMutexGuard<T: ?Sized> {
    value: reactor::OwnedMutexGuard<Mutex<T>, SpinMutex<()>, T>,
    _permit: Held<PermitsOf<Mutex<T>>>,
}

impl<T> Mutex<T> {
    /// Creates an unlocked mutex.
    pub const fn new(value: T) -> Self {
        Self { permit: Lock::new(Permits::new(1)), value: lock_api::Mutex::new(value) }
    }

    /// Returns the value.
    pub fn into_inner(self) -> T {
        self.value.into_inner()
    }
}

impl<T: ?Sized> Mutex<T> {
    /// Waits for the lock, which is held until the guard is dropped. A cancelled call loses its place in the queue.
    #[inline]
    pub async fn lock(&self) -> MutexGuard<'_, T> {
        take(&self.permit, 1).await.expect("a mutex is never closed");
        self.guard(Held { pool: &self.permit, count: 1 })
    }

    /// Takes the lock without waiting.
    ///
    /// # Errors
    /// Fails if the mutex is locked.
    pub fn try_lock(&self) -> Result<MutexGuard<'_, T>, TryLockError> {
        Held::try_take(&self.permit, 1).map(|permit| self.guard(permit)).map_err(|_| TryLockError(()))
    }

    /// Like [`lock`](Self::lock), for a guard that does not borrow the mutex.
    pub async fn lock_owned(self: Arc<Self>) -> OwnedMutexGuard<T> {
        take(&self.permit, 1).await.expect("a mutex is never closed");
        OwnedMutexGuard::new(Held { pool: PermitsOf(self), count: 1 })
    }

    /// Like [`try_lock`](Self::try_lock), for a guard that does not borrow the mutex.
    pub fn try_lock_owned(self: Arc<Self>) -> Result<OwnedMutexGuard<T>, TryLockError> {
        Held::try_take(PermitsOf(self), 1).map(OwnedMutexGuard::new).map_err(|_| TryLockError(()))
    }

    /// Returns the value of a mutex that is not shared.
    pub fn get_mut(&mut self) -> &mut T {
        self.value.get_mut()
    }

    #[inline]
    fn guard<'a>(&'a self, permit: Held<&'a Lock<Permits>>) -> MutexGuard<'a, T> {
        MutexGuard { value: lock_api::MutexGuard::map(self.value.lock(), |value| value), permit }
    }
}

impl<'a, T: ?Sized> MutexGuard<'a, T> {
    /// Narrows a guard to a part of the value.
    pub fn map<U: ?Sized>(this: Self, part: impl FnOnce(&mut T) -> &mut U) -> MutexGuard<'a, U> {
        MutexGuard { value: MappedMutexGuard::map(this.value, part), permit: this.permit }
    }

    /// Like [`map`](Self::map), for a part that may be missing.
    ///
    /// # Errors
    /// Returns the original guard if `part` returns `None`.
    pub fn try_map<U: ?Sized>(
        this: Self,
        part: impl FnOnce(&mut T) -> Option<&mut U>,
    ) -> Result<MutexGuard<'a, U>, Self> {
        match MappedMutexGuard::try_map(this.value, part) {
            Ok(value) => Ok(MutexGuard { value, permit: this.permit }),
            Err(value) => Err(Self { value, permit: this.permit }),
        }
    }
}

impl<T: ?Sized> OwnedMutexGuard<T> {
    fn new(permit: Held<PermitsOf<Mutex<T>>>) -> Self {
        Self {
            value: reactor::OwnedMutexGuard::new(permit.pool.0.clone(), |mutex| &mutex.value),
            _permit: permit,
        }
    }
}

act_as_value!(MutexGuard<'_, T>, OwnedMutexGuard<T>);
act_as_mutable_value!(MutexGuard<'_, T>, OwnedMutexGuard<T>);

impl<T: ?Sized> Deref for PermitsOf<Mutex<T>> {
    type Target = Lock<Permits>;

    fn deref(&self) -> &Lock<Permits> {
        &self.0.permit
    }
}

impl<T: Default> Default for Mutex<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> From<T> for Mutex<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

impl<T: ?Sized + fmt::Debug> fmt::Debug for Mutex<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mutex").field("value", &self.try_lock().ok()).finish()
    }
}
