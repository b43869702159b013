//! Requests that wait for their start, in order. A dropped future withdraws its request, so cancelled requests cannot pile up.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

/// An emptied list keeps the memory for this many requests.
const KEPT_MAX: usize = 64;

pub(super) struct WaitList<T> {
    /// The requests, sorted by their serial numbers. A withdrawn request leaves a gap, until gaps are the majority.
    requests: RefCell<VecDeque<(u64, Option<T>)>>,
    /// The number of requests, without the gaps.
    count: Cell<usize>,
    last_serial: Cell<u64>,
}

/// A guard that withdraws its request on drop, unless the request has been taken.
pub(super) struct Place<'a, T>(&'a WaitList<T>, u64);

impl<T> WaitList<T> {
    pub(super) fn push(&self, request: T) {
        self.last_serial.update(|serial| serial + 1);
        self.count.update(|count| count + 1);
        self.requests.borrow_mut().push_back((self.last_serial.get(), Some(request)));
    }

    pub(super) fn push_guarded(&self, request: T) -> Place<'_, T> {
        self.push(request);
        Place(self, self.last_serial.get())
    }

    pub(super) fn pop(&self) -> Option<T> {
        let mut requests = self.requests.borrow_mut();
        let request = std::iter::from_fn(|| requests.pop_front()).find_map(|(_, request)| request)?;
        self.count_removal(&mut requests);
        Some(request)
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.count.get() == 0
    }

    pub(super) fn len(&self) -> usize {
        self.count.get()
    }

    pub(super) fn count(&self, matches: impl Fn(&T) -> bool) -> usize {
        self.requests.borrow().iter().filter(|(_, request)| request.as_ref().is_some_and(&matches)).count()
    }

    fn withdraw(&self, serial: u64) -> Option<T> {
        let mut requests = self.requests.borrow_mut();
        let index = requests.binary_search_by_key(&serial, |(serial, _)| *serial).ok()?;
        let request = requests[index].1.take();
        self.count_removal(&mut requests);
        request
    }

    fn count_removal(&self, requests: &mut VecDeque<(u64, Option<T>)>) {
        self.count.update(|count| count - 1);
        if requests.len() > 2 * self.count.get() {
            requests.retain(|(_, request)| request.is_some());
        }
        if requests.is_empty() {
            requests.shrink_to(KEPT_MAX);
        }
    }
}

impl<T> Default for WaitList<T> {
    fn default() -> Self {
        Self { requests: RefCell::default(), count: Cell::new(0), last_serial: Cell::new(0) }
    }
}

impl<T> Drop for Place<'_, T> {
    fn drop(&mut self) {
        // The borrow ends first, because dropping a request may push another.
        drop(self.0.withdraw(self.1));
    }
}
