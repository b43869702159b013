//! A group of tasks with a share of the core's time, and a limit on its disk requests.

use super::entered::Entered;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;

/// The share of all tasks outside of groups, together with the core's own work for sockets and messages.
pub(super) const FULL_SHARE: u32 = 100;

thread_local! {
    static CURRENT: RefCell<Option<Group>> = const { RefCell::new(None) };
}

/// Background tasks of one core that have a [lower priority](crate::guide::cooperation#priorities) than the others.
///
/// Clones refer to the same group. A task that a member starts with [`spawn`](crate::spawn) joins the group too.
#[derive(Clone)]
pub struct Group(Rc<State>);

struct State {
    share: u32,
    /// The time on the [scheduler's](super::scheduler) clock until which the group has used up its share.
    served_until: Cell<u64>,
    disk_limit: Cell<Option<usize>>,
}

impl Group {
    /// Creates a group. While the core is busy, the group runs `share` microseconds for every 100 of the tasks outside of groups. It
    /// also gets the time that those do not need.
    ///
    /// # Panics
    /// Panics unless `share` is between 1 and 100.
    #[must_use]
    #[track_caller]
    pub fn new(share: u32) -> Self {
        assert!((1..=FULL_SHARE).contains(&share), "a share must be between 1 and 100, but is {share}");
        Self(Rc::new(State { share, served_until: Cell::new(0), disk_limit: Cell::new(None) }))
    }

    /// Limits the requests for files that the group's tasks have in flight, apart from syncs. Further requests wait in order. By default,
    /// only the limit of the core applies.
    ///
    /// # Panics
    /// Panics if `count` is 0.
    #[must_use]
    #[track_caller]
    pub fn disk_requests_max(self, count: usize) -> Self {
        assert!(count > 0, "a group must be allowed at least one disk request");
        self.0.disk_limit.set(Some(count));
        self
    }

    /// Returns the group of the task that is being polled.
    #[inline]
    pub(crate) fn current() -> Option<Self> {
        CURRENT.try_with(|current| current.borrow().clone()).ok()?
    }

    pub(super) fn enter(&self) -> Entered<Self> {
        Entered::new(&CURRENT, self.clone())
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    pub(super) fn share(&self) -> u32 {
        self.0.share
    }

    pub(super) fn disk_limit(&self) -> Option<usize> {
        self.0.disk_limit.get()
    }

    pub(super) fn served_until(&self) -> &Cell<u64> {
        &self.0.served_until
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("share", &self.0.share).finish_non_exhaustive()
    }
}
