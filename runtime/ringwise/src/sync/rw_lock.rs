//! A lock for many readers or one writer, which a task may hold while it waits.

use super::errors::TryLockError;
use super::formats::{act_as_mutable_value, act_as_value};
use super::permits::{Held, Permits, PermitsOf, take};
use super::waiting::update;
use crate::executor::Lock;
use lock_api::MappedRwLockReadGuard;
use reactor::{OwnedReadGuard, OwnedWriteGuard};
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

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

/// Like [`RwLockReadGuard`], but keeps its lock alive instead of borrowing it, so it can move into a new task.
#[must_use = "dropping the guard releases the lock"]
#[clippy::has_significant_drop]
pub struct OwnedRwLockReadGuard<T: ?Sized> {
    value: OwnedReadGuard<RwLock<T>, Raw, T>,
    _permits: OwnedPermits<T>,
}

/// Like [`RwLockWriteGuard`], but keeps its lock alive instead of borrowing it.
#[must_use = "dropping the guard releases the lock"]
#[clippy::has_significant_drop]
pub struct OwnedRwLockWriteGuard<T: ?Sized> {
    value: OwnedWriteGuard<RwLock<T>, Raw, T>,
    _permits: OwnedPermits<T>,
}

type OwnedPermits<T> = Held<PermitsOf<RwLock<T>>>;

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

    /// Like [`read`](Self::read), for a guard that does not borrow the lock.
    pub async fn read_owned(self: Arc<Self>) -> OwnedRwLockReadGuard<T> {
        OwnedRwLockReadGuard::new(self.take_owned(1).await)
    }

    /// Like [`write`](Self::write), for a guard that does not borrow the lock.
    pub async fn write_owned(self: Arc<Self>) -> OwnedRwLockWriteGuard<T> {
        OwnedRwLockWriteGuard::new(self.take_owned(READERS_MAX).await)
    }

    /// Like [`try_read`](Self::try_read), for a guard that does not borrow the lock.
    pub fn try_read_owned(self: Arc<Self>) -> Result<OwnedRwLockReadGuard<T>, TryLockError> {
        Held::try_take(PermitsOf(self), 1).map(OwnedRwLockReadGuard::new).map_err(|_| TryLockError(()))
    }

    /// Like [`try_write`](Self::try_write), for a guard that does not borrow the lock.
    pub fn try_write_owned(self: Arc<Self>) -> Result<OwnedRwLockWriteGuard<T>, TryLockError> {
        Held::try_take(PermitsOf(self), READERS_MAX)
            .map(OwnedRwLockWriteGuard::new)
            .map_err(|_| TryLockError(()))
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

    async fn take_owned(self: Arc<Self>, count: usize) -> OwnedPermits<T> {
        take(&self.permits, count).await.expect("a lock is never closed");
        Held { pool: PermitsOf(self), count }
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

impl<T: ?Sized> OwnedRwLockReadGuard<T> {
    fn new(permits: OwnedPermits<T>) -> Self {
        Self { value: OwnedReadGuard::new(permits.pool.0.clone(), |lock| &lock.value), _permits: permits }
    }
}

impl<T: ?Sized> OwnedRwLockWriteGuard<T> {
    fn new(permits: OwnedPermits<T>) -> Self {
        Self { value: OwnedWriteGuard::new(permits.pool.0.clone(), |lock| &lock.value), _permits: permits }
    }
}

act_as_value!(
    RwLockReadGuard<'_, T>,
    RwLockWriteGuard<'_, T>,
    OwnedRwLockReadGuard<T>,
    OwnedRwLockWriteGuard<T>
);
act_as_mutable_value!(RwLockWriteGuard<'_, T>, OwnedRwLockWriteGuard<T>);

impl<T: ?Sized> Deref for PermitsOf<RwLock<T>> {
    type Target = Lock<Permits>;

    fn deref(&self) -> &Lock<Permits> {
        &self.0.permits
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
