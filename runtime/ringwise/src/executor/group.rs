//! A group of tasks with a share of the core's time, and a limit on its disk requests.

use super::entered::{Entered, Variable};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// The share of all tasks outside of groups, together with the core's own work for sockets and messages.
pub(super) const FULL_SHARE: u32 = 100;

thread_local! {
    static CURRENT: Variable<Group> = const { Variable::new() };
}

/// Background tasks that have a [lower priority](crate::guide::cooperation#priorities) than the others.
///
/// Clones refer to the same group. A task that a member starts with [`spawn`](crate::spawn) joins the group too, and so do its calls of
/// shards. The group's share and its limit apply to each core separately.
#[derive(Clone)]
pub struct Group(Arc<State>);

struct State {
    id: GroupId,
    share: u32,
    /// It is 0 if there is no limit.
    disk_limit: AtomicUsize,
}

/// A later group has a greater ID, so the order of IDs is the same in every run of a simulation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupId(u64);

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
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = GroupId(NEXT_ID.fetch_add(1, Relaxed));
        Self(Arc::new(State { id, share, disk_limit: AtomicUsize::new(0) }))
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
        self.0.disk_limit.store(count, Relaxed);
        self
    }

    /// Returns the group of the task that is being polled.
    #[inline]
    pub(crate) fn current() -> Option<Self> {
        CURRENT.with(|current| current.read(Self::clone))
    }

    #[inline]
    pub(crate) fn current_id() -> Option<GroupId> {
        CURRENT.with(|current| current.read(Self::id))
    }

    pub(super) fn enter(&self) -> Entered<Self> {
        Entered::new(&CURRENT, Some(self.clone()))
    }

    /// Runs a closure in a group or outside of all groups.
    pub(crate) fn within<R>(group: Option<Self>, work: impl FnOnce() -> R) -> R {
        let _entered = Entered::new(&CURRENT, group);
        work()
    }

    #[inline]
    pub(crate) fn id(&self) -> GroupId {
        self.0.id
    }

    pub(super) fn share(&self) -> u32 {
        self.0.share
    }

    pub(super) fn disk_limit(&self) -> Option<usize> {
        let limit = self.0.disk_limit.load(Relaxed);
        (limit > 0).then_some(limit)
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("share", &self.0.share).finish_non_exhaustive()
    }
}
