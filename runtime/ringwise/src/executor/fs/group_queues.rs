//! The requests that wait for the limit of their [`Group`] on disk requests.
//!
//! A request needs a *permit* of its group, which then waits in the core's queue, and starts the group's first request. Permits never
//! belong to a future, because a future that nobody polls, such as the cancelled read that a file keeps, would block its whole group.

use crate::executor::group::Group;
use crate::executor::wait_list::WaitList;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The queues of the groups that have requests. They are few, so they are searched linearly.
pub(super) struct GroupQueues<T>(RefCell<Vec<Weak<GroupQueue<T>>>>);

pub(super) struct GroupQueue<T> {
    group: Group,
    pub(super) waiting: WaitList<T>,
    permits_taken: Cell<usize>,
}

/// Allows a group one request in flight. Its holder must [`release`](Self::release) it.
pub(super) struct Permit<T>(Rc<GroupQueue<T>>);

impl<T> GroupQueues<T> {
    /// Returns the queue of the current task's group, if that has a limit.
    pub(super) fn current(&self) -> Option<Rc<GroupQueue<T>>> {
        let group = Group::current().filter(|group| group.disk_limit().is_some())?;
        let mut queues = self.0.borrow_mut();
        queues.retain(|queue| queue.strong_count() > 0);
        queues.iter().filter_map(Weak::upgrade).find(|queue| queue.group.is(&group)).or_else(|| {
            let waiting = WaitList::default();
            let queue = Rc::new(GroupQueue { group, waiting, permits_taken: Cell::new(0) });
            queues.push(Rc::downgrade(&queue));
            Some(queue)
        })
    }

    /// Removes a request of any group, regardless of the limits.
    pub(super) fn pop_any(&self) -> Option<T> {
        self.0.borrow().iter().find_map(|queue| queue.upgrade()?.waiting.pop())
    }
}

impl<T> Default for GroupQueues<T> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<T> GroupQueue<T> {
    pub(super) fn take_permit(self: &Rc<Self>) -> Option<Permit<T>> {
        (self.permits_taken.get() < self.group.disk_limit()?).then(|| {
            self.permits_taken.update(|count| count + 1);
            Permit(self.clone())
        })
    }
}

impl<T> Permit<T> {
    /// Returns `None` if the group's requests have been withdrawn.
    pub(super) fn next_request(&self) -> Option<T> {
        self.0.waiting.pop()
    }

    /// Returns the permit again if another request of the group needs it.
    pub(super) fn release(self) -> Option<Self> {
        self.0.permits_taken.update(|count| count - 1);
        if self.0.waiting.is_empty() { None } else { self.0.take_permit() }
    }
}
