//! Sets a thread-local variable for a scope. A real core has its thread to itself, but simulated cores take turns on one.

use std::cell::RefCell;
use std::mem::{ManuallyDrop, replace};
use std::thread::LocalKey;

/// It has no value outside of all scopes, so it needs no destructor. An access then need not check whether the thread is ending.
pub(crate) struct Variable<T>(RefCell<ManuallyDrop<Option<T>>>);

/// A guard that restores the variable's previous value on drop.
pub(crate) struct Entered<T: 'static> {
    variable: &'static LocalKey<Variable<T>>,
    previous: Option<T>,
}

impl<T> Variable<T> {
    pub(crate) const fn new() -> Self {
        Self(RefCell::new(ManuallyDrop::new(None)))
    }

    /// Passes the value to `read`, if there is one. `read` must not enter a scope of this variable.
    #[inline(always)]
    pub(crate) fn read<R>(&self, read: impl FnOnce(&T) -> R) -> Option<R> {
        self.0.borrow().as_ref().map(read)
    }

    fn replace(&self, value: Option<T>) -> Option<T> {
        replace(&mut **self.0.borrow_mut(), value)
    }
}

impl<T> Entered<T> {
    pub(crate) fn new(variable: &'static LocalKey<Variable<T>>, value: Option<T>) -> Self {
        Self { variable, previous: variable.with(|variable| variable.replace(value)) }
    }
}

impl<T> Drop for Entered<T> {
    fn drop(&mut self) {
        drop(self.variable.with(|variable| variable.replace(self.previous.take())));
    }
}
