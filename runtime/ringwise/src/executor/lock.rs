//! The lock of the state that tasks share with other threads.

use spin::mutex::{SpinMutex, SpinMutexGuard};
use std::panic::{RefUnwindSafe, UnwindSafe};

/// A thread that has tried this often lets the holder run, in case they share a CPU.
const SPINS_MAX: u32 = 64;

/// It takes half as many atomic instructions as a `Mutex`, but must be held only briefly. A panic does not poison it.
#[derive(Default)]
pub(crate) struct Lock<T: ?Sized>(SpinMutex<T>);

impl<T: ?Sized> UnwindSafe for Lock<T> {}
impl<T: ?Sized> RefUnwindSafe for Lock<T> {}

impl<T> Lock<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(SpinMutex::new(value))
    }
}

impl<T: ?Sized> Lock<T> {
    #[inline(always)]
    pub(crate) fn lock(&self) -> SpinMutexGuard<'_, T> {
        self.0.try_lock().unwrap_or_else(|| self.wait())
    }

    pub(crate) fn get_mut(&mut self) -> &mut T {
        self.0.get_mut()
    }

    #[cold]
    fn wait(&self) -> SpinMutexGuard<'_, T> {
        loop {
            for _ in 0..SPINS_MAX {
                if !self.0.is_locked()
                    && let Some(guard) = self.0.try_lock()
                {
                    return guard;
                }
                std::hint::spin_loop();
            }
            std::thread::yield_now();
        }
    }
}
