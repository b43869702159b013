//! A lock for many readers or one writer, which a task may hold while it waits.

use super::errors::TryLockError;
use super::formats::act_as_value;
use super::permits::{Held, Permits, take};
use super::waiting::update;
use crate::executor::Lock;
use lock_api::MappedRwLockReadGuard;
use std::fmt;
use std::ops::DerefMut;

/// A reader takes one permit, and a writer takes all. tokio has the same limit.
const READERS_MAX: usize = u32::MAX as usize >> 3;

type Raw = spin::RwLock<()>;

/// A lock for many readers or one writer, which a task may hold across an `await`. A panic does not poison it.
///
/// Tasks get it in the order in which they asked for it. A reader therefore waits behind a waiting writer, even if it already holds the
/// lock. A cancelled call loses its place in the queue.
pub struct RwLock<T: ?Sized> {
    permits: Lock<Permits>,
    /// Only the owners of permits take this lock, so it never spins. It gives access to the value without unsafe code.
    value: lock_api::RwLock<Raw, T>,
}

/// Gives shared access to the value of a [`RwLock`], until it is dropped.
#[must_use = "dropping the guard releases the lock"]
#[clippy::has_significant_drop]
pub struct RwLockReadGuard<'a, T: ?Sized> {
    // The fields of both guards are dropped in this order.
    value: MappedRwLockReadGuard<'a, Raw, T>,
    permits: Held<&'a Lock<Permits>>,
}

/// Gives exclusive access to the value of a [`RwLock`], until it is dropped.
#[must_use = "dropping the guard releases the lock"]
#[clippy::has_significant_drop]
pub struct RwLockWriteGuard<'a, T: ?Sized> {
    value: lock_api::RwLockWriteGuard<'a, Raw, T>,
    permits: Held<&'a Lock<Permits>>,
}

impl<T> RwLock<T> {
    /// Creates a lock that nobody holds.
    pub const fn new(value: T) -> Self {
        Self { permits: Lock::new(Permits::new(READERS_MAX)), value: lock_api::RwLock::new(value) }
    }

    /// Returns the value.
    pub fn into_inner(self) -> T {
        self.value.into_inner()
    }
}

impl<T: ?Sized> RwLock<T> {
    /// Waits for shared access.
    #[inline]
    pub async fn read(&self) -> RwLockReadGuard<'_, T> {
        let permits = self.take(1).await;
        RwLockReadGuard::new(self.value.read(), permits)
    }

    /// Waits for exclusive access.
    #[inline]
    pub async fn write(&self) -> RwLockWriteGuard<'_, T> {
        let permits = self.take(READERS_MAX).await;
        RwLockWriteGuard { value: self.value.write(), permits }
    }

    /// Takes shared access without waiting.
    ///
    /// # Errors
    /// Fails if a writer holds the lock, or waits for it.
    pub fn try_read(&self) -> Result<RwLockReadGuard<'_, T>, TryLockError> {
        let permits = Held::try_take(&self.permits, 1).map_err(|_| TryLockError(()))?;
        Ok(RwLockReadGuard::new(self.value.read(), permits))
    }

    /// Takes exclusive access without waiting.
    ///
    /// # Errors
    /// Fails if anybody holds the lock.
    pub fn try_write(&self) -> Result<RwLockWriteGuard<'_, T>, TryLockError> {
        let permits = Held::try_take(&self.permits, READERS_MAX).map_err(|_| TryLockError(()))?;
        Ok(RwLockWriteGuard { value: self.value.write(), permits })
    }

    /// Returns the value of a lock that is not shared.
    pub fn get_mut(&mut self) -> &mut T {
        self.value.get_mut()
    }

    #[inline]
    async fn take(&self, count: usize) -> Held<&Lock<Permits>> {
        take(&self.permits, count).await.expect("a lock is never closed");
        Held { pool: &self.permits, count }
    }
}

impl<'a, T: ?Sized> RwLockReadGuard<'a, T> {
    /// Narrows a guard to a part of the value.
    pub fn map<U: ?Sized>(this: Self, part: impl FnOnce(&T) -> &U) -> RwLockReadGuard<'a, U> {
        RwLockReadGuard { value: MappedRwLockReadGuard::map(this.value, part), permits: this.permits }
    }

    #[inline]
    fn new(value: lock_api::RwLockReadGuard<'a, Raw, T>, permits: Held<&'a Lock<Permits>>) -> Self {
        Self { value: lock_api::RwLockReadGuard::map(value, |value| value), permits }
    }
}

impl<'a, T: ?Sized> RwLockWriteGuard<'a, T> {
    /// Turns exclusive access into shared access, without letting a writer in between.
    pub fn downgrade(self) -> RwLockReadGuard<'a, T> {
        let mut guard = RwLockReadGuard::new(lock_api::RwLockWriteGuard::downgrade(self.value), self.permits);
        guard.permits.count = 1;
        update(guard.permits.pool, |permits, wakers| permits.release(READERS_MAX - 1, wakers));
        guard
    }
}

act_as_value!(RwLockReadGuard, RwLockWriteGuard);

impl<T: ?Sized> DerefMut for RwLockWriteGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T: Default> Default for RwLock<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> From<T> for RwLock<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

impl<T: ?Sized + fmt::Debug> fmt::Debug for RwLock<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RwLock").field("value", &self.try_read().ok()).finish()
    }
}
