//! Requests that wait for their start, in order. A dropped future withdraws its request, so cancelled requests cannot pile up.

use super::ticket_queue::{Ticket, TicketQueue};
use std::cell::RefCell;

pub(super) struct WaitList<T>(RefCell<TicketQueue<T>>);

/// A guard that withdraws its request on drop, unless the request has been taken.
pub(super) struct Place<'a, T>(&'a WaitList<T>, Ticket);

impl<T> WaitList<T> {
    pub(super) fn push(&self, request: T) {
        self.0.borrow_mut().push(request);
    }

    pub(super) fn push_guarded(&self, request: T) -> Place<'_, T> {
        Place(self, self.0.borrow_mut().push(request))
    }

    pub(super) fn pop(&self) -> Option<T> {
        self.0.borrow_mut().pop_front().map(|(_, request)| request)
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.borrow().len()
    }

    pub(super) fn count(&self, matches: impl Fn(&T) -> bool) -> usize {
        self.0.borrow().iter().filter(|request| matches(request)).count()
    }
}

impl<T> Default for WaitList<T> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<T> Drop for Place<'_, T> {
    fn drop(&mut self) {
        // The borrow ends first, because dropping a request may push another.
        let _request = self.0.0.borrow_mut().withdraw(self.1);
    }
}
