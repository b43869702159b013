//! The requests that wait for the limit of their [`Group`] on disk requests.
//!
//! A request needs a *permit* of its group, which then waits in the core's queue, and starts the group's first request. Permits never
//! belong to a future, because a future that nobody polls, such as the cancelled read that a file keeps, would block its whole group.

use crate::executor::group::{Group, GroupId};
use crate::executor::wait_list::WaitList;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

/// The queues of the groups that have requests.
pub(super) struct GroupQueues<T>(Rc<Queues<T>>);

type Queues<T> = RefCell<BTreeMap<GroupId, Weak<GroupQueue<T>>>>;

pub(super) struct GroupQueue<T> {
    group: Group,
    /// A queue removes itself from this map on drop.
    all: Rc<Queues<T>>,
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
        queues.get(&group.id()).and_then(Weak::upgrade).or_else(|| {
            let all = self.0.clone();
            let queue =
                Rc::new(GroupQueue { group, all, waiting: WaitList::default(), permits_taken: Cell::new(0) });
            queues.insert(queue.group.id(), Rc::downgrade(&queue));
            Some(queue)
        })
    }

    pub(super) fn all(&self) -> Vec<Rc<GroupQueue<T>>> {
        self.0.borrow().values().filter_map(Weak::upgrade).collect()
    }
}

impl<T> Default for GroupQueues<T> {
    fn default() -> Self {
        Self(Rc::default())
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

impl<T> Drop for GroupQueue<T> {
    fn drop(&mut self) {
        self.all.borrow_mut().remove(&self.group.id());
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
