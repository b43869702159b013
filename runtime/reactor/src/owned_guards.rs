//! Guards that own an `Arc` of the struct that contains their lock. Those of `lock_api` need an `Arc` of the lock itself.

use lock_api::{GuardSend, Mutex, RawMutex, RawRwLock, RwLock};
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use std::sync::Arc;

macro_rules! owned_guard {
    ($(#[$doc:meta])* $guard:ident, $lock:ident, $raw:ident, $take:ident, $release:ident) => {
        $(#[$doc])*
        pub struct $guard<O: ?Sized, R: $raw, T: ?Sized> {
            lock: NonNull<$lock<R, T>>,
            _owner: Arc<O>,
            /// The guard must be invariant in `T`, as `&mut T` is.
            _value: PhantomData<*mut T>,
        }

        impl<O: ?Sized, R: $raw, T: ?Sized> $guard<O, R, T> {
            /// Takes the lock that `find` returns.
            pub fn new(owner: Arc<O>, find: fn(&O) -> &$lock<R, T>) -> Self {
                let lock = find(&owner);
                std::mem::forget(lock.$take());
                Self { lock: lock.into(), _owner: owner, _value: PhantomData }
            }

            fn lock(&self) -> &$lock<R, T> {
                // SAFETY: the lock is borrowed from the owner, which the `Arc` keeps alive, in place, and free of mutable borrows.
                unsafe { self.lock.as_ref() }
            }
        }

        impl<O: ?Sized, R: $raw, T: ?Sized> Deref for $guard<O, R, T> {
            type Target = T;

            fn deref(&self) -> &T {
                // SAFETY: this guard holds the lock.
                unsafe { &*self.lock().data_ptr() }
            }
        }

        impl<O: ?Sized, R: $raw, T: ?Sized> Drop for $guard<O, R, T> {
            fn drop(&mut self) {
                // SAFETY: `new` has taken the lock in this mode, and has forgotten its guard.
                unsafe { self.lock().$release() };
            }
        }

        // SAFETY: the guard is like an `Arc<O>` and a reference to a lock that any thread may release.
        unsafe impl<O: ?Sized + Send + Sync, R: $raw<GuardMarker = GuardSend>, T: ?Sized> Send for $guard<O, R, T> where
            $lock<R, T>: Sync
        {
        }

        // SAFETY: a shared guard gives access only to a `&T`.
        unsafe impl<O: ?Sized, R: $raw + Sync, T: ?Sized + Sync> Sync for $guard<O, R, T> {}
    };
}

owned_guard! {
    /// Holds a mutex within an `Arc<O>`.
    OwnedMutexGuard, Mutex, RawMutex, lock, force_unlock
}

owned_guard! {
    /// Holds a lock within an `Arc<O>` for reading.
    OwnedReadGuard, RwLock, RawRwLock, read, force_unlock_read
}

owned_guard! {
    /// Holds a lock within an `Arc<O>` for writing.
    OwnedWriteGuard, RwLock, RawRwLock, write, force_unlock_write
}

impl<O: ?Sized, R: RawMutex, T: ?Sized> DerefMut for OwnedMutexGuard<O, R, T> {
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: this guard holds the lock alone.
        unsafe { &mut *self.lock().data_ptr() }
    }
}

impl<O: ?Sized, R: RawRwLock, T: ?Sized> DerefMut for OwnedWriteGuard<O, R, T> {
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: this guard holds the lock alone.
        unsafe { &mut *self.lock().data_ptr() }
    }
}
