//! Requests that wait for their start, in order. A dropped future withdraws its request, so cancelled requests cannot pile up.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

pub(super) struct WaitList<T> {
    requests: RefCell<BTreeMap<u64, T>>,
    last_serial: Cell<u64>,
}

/// A guard that withdraws its request on drop, unless the request has been taken.
pub(super) struct Place<'a, T>(&'a WaitList<T>, u64);

impl<T> WaitList<T> {
    pub(super) fn push(&self, request: T) {
        self.last_serial.update(|serial| serial + 1);
        self.requests.borrow_mut().insert(self.last_serial.get(), request);
    }

    pub(super) fn push_guarded(&self, request: T) -> Place<'_, T> {
        self.push(request);
        Place(self, self.last_serial.get())
    }

    pub(super) fn pop(&self) -> Option<T> {
        self.requests.borrow_mut().pop_first().map(|(_, request)| request)
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.requests.borrow().is_empty()
    }
}

impl<T> Default for WaitList<T> {
    fn default() -> Self {
        Self { requests: RefCell::default(), last_serial: Cell::new(0) }
    }
}

impl<T> Drop for Place<'_, T> {
    fn drop(&mut self) {
        // The borrow ends first, because dropping a request may push another.
        let request = self.0.requests.borrow_mut().remove(&self.1);
        drop(request);
    }
}
