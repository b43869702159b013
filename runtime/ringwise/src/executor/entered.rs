//! Sets a thread-local variable for a scope. A real core has its thread to itself, but simulated cores take turns on one.

use std::cell::RefCell;
use std::thread::LocalKey;

type Variable<T> = LocalKey<RefCell<Option<T>>>;

/// A guard that restores the variable's previous value on drop.
pub(crate) struct Entered<T: 'static> {
    variable: &'static Variable<T>,
    previous: Option<T>,
}

impl<T> Entered<T> {
    pub(crate) fn new(variable: &'static Variable<T>, value: T) -> Self {
        Self { variable, previous: variable.replace(Some(value)) }
    }
}

impl<T> Drop for Entered<T> {
    fn drop(&mut self) {
        drop(self.variable.replace(self.previous.take()));
    }
}
