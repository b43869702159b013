//! A limit on the tasks that do something at the same time.

use super::errors::{AcquireError, TryAcquireError};
use super::permits::{Held, PERMITS_MAX, Permits, take};
use super::waiting::update;
use crate::executor::Lock;
use std::fmt;
use std::sync::Arc;

/// A number of permits, which tasks get in the order in which they asked for them. Dropping a permit returns it.
///
/// A cancelled call takes no permit, and loses its place in the queue.
pub struct Semaphore(Arc<Lock<Permits>>);

/// Permits of a [`Semaphore`], which are returned on drop.
#[must_use = "dropping the permit returns it"]
#[clippy::has_significant_drop]
pub struct SemaphorePermit<'a>(Held<&'a Lock<Permits>>);

/// Like [`SemaphorePermit`], but does not borrow the semaphore.
#[must_use = "dropping the permit returns it"]
#[clippy::has_significant_drop]
pub struct OwnedSemaphorePermit(Held<Arc<Lock<Permits>>>);

impl Semaphore {
    /// Creates a semaphore.
    ///
    /// # Panics
    /// Panics if `permits` exceeds `usize::MAX >> 3`.
    #[must_use]
    #[track_caller]
    pub fn new(permits: usize) -> Self {
        Self(Arc::new(Lock::new(Permits::new(permits))))
    }

    /// Waits for a permit.
    ///
    /// # Errors
    /// Fails if the semaphore is [closed](Self::close).
    #[inline]
    pub fn acquire(&self) -> impl Future<Output = Result<SemaphorePermit<'_>, AcquireError>> {
        self.acquire_many(1)
    }

    /// Waits for several permits. Later calls wait behind it, even if they need fewer.
    ///
    /// # Errors
    /// Fails if the semaphore is [closed](Self::close).
    #[inline]
    pub async fn acquire_many(&self, permits: u32) -> Result<SemaphorePermit<'_>, AcquireError> {
        take(&self.0, permits as usize).await?;
        Ok(SemaphorePermit(Held { pool: &self.0, count: permits as usize }))
    }

    /// Waits for a permit that does not borrow the semaphore, so that it can move into a new task.
    ///
    /// # Errors
    /// Fails if the semaphore is [closed](Self::close).
    pub fn acquire_owned(&self) -> impl Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + use<> {
        let pool = self.0.clone();
        async move {
            take(&pool, 1).await?;
            Ok(OwnedSemaphorePermit(Held { pool, count: 1 }))
        }
    }

    /// Takes a permit without waiting.
    ///
    /// # Errors
    /// Fails if no permit is available, or if the semaphore is [closed](Self::close).
    pub fn try_acquire(&self) -> Result<SemaphorePermit<'_>, TryAcquireError> {
        Held::try_take(&*self.0, 1).map(SemaphorePermit)
    }

    /// Like [`try_acquire`](Self::try_acquire), for a permit that does not borrow the semaphore.
    pub fn try_acquire_owned(&self) -> Result<OwnedSemaphorePermit, TryAcquireError> {
        Held::try_take(self.0.clone(), 1).map(OwnedSemaphorePermit)
    }

    /// Returns the number of permits that are not in use.
    #[must_use]
    pub fn available_permits(&self) -> usize {
        self.0.lock().available()
    }

    /// Adds permits.
    ///
    /// # Panics
    /// Panics if their number then exceeds `usize::MAX >> 3`.
    pub fn add_permits(&self, permits: usize) {
        let fits = update(&self.0, |pool, wakers| {
            (pool.free().saturating_add(permits) <= PERMITS_MAX).then(|| pool.release(permits, wakers))
        });
        fits.expect("the number of permits must not exceed `usize::MAX >> 3`");
    }

    /// Makes all waiting and later requests for permits fail.
    pub fn close(&self) {
        update(&self.0, Permits::close);
    }
}

impl fmt::Debug for Semaphore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Semaphore").field("permits", &self.available_permits()).finish()
    }
}

macro_rules! permit_methods {
    ($($permit:ty),*) => {$(
        impl $permit {
            /// Drops the permits without returning them, so the semaphore has fewer from now on.
            pub fn forget(mut self) {
                self.0.count = 0;
            }

            /// Takes over other permits.
            ///
            /// # Panics
            /// Panics if they belong to another semaphore.
            #[track_caller]
            pub fn merge(&mut self, mut other: Self) {
                assert!(std::ptr::eq(&*self.0.pool, &*other.0.pool), "the permits belong to different semaphores");
                self.0.count += std::mem::take(&mut other.0.count);
            }

            /// Splits off some of the permits, or returns `None` if there are too few.
            pub fn split(&mut self, count: usize) -> Option<Self> {
                self.0.count = self.0.count.checked_sub(count)?;
                Some(Self(Held { pool: Clone::clone(&self.0.pool), count }))
            }

            /// Returns the number of permits.
            #[must_use]
            pub fn num_permits(&self) -> usize {
                self.0.count
            }
        }

        impl fmt::Debug for $permit {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple("Permits").field(&self.0.count).finish()
            }
        }
    )*};
}

permit_methods!(SemaphorePermit<'_>, OwnedSemaphorePermit);
