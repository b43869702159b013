//! Tracks the kinds of workers on all cores, and matches them with the needs of tasks. Workers differ in two ways. The
//! first is their Python version: a function that was pickled by value contains bytecode, so it runs only on the
//! version that pickled it. The second is support for large data, which workers from earlier faas releases lack.

use crate::functions::Function;
pub(crate) use crate::message::WorkerKind;
use core::time::Duration;
use machine::{CoreId, Instant};
use std::collections::BTreeSet;

/// How long to wait after the set of workers changes before concluding that no worker can run a task.
const WORKER_WAIT: Duration = Duration::from_secs(3);

/// Replaces `WORKER_WAIT` after a restart of the service, because workers on other machines may take a long time to
/// reconnect.
const WORKER_WAIT_AFTER_RESTART: Duration = Duration::from_secs(300);

/// A task's requirements for a worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Needs<'a> {
    /// The required Python version, such as `3.11`.
    pub python: Option<&'a str>,
    /// Whether the worker must support large data.
    pub data: bool,
}

impl<'a> Needs<'a> {
    pub(crate) fn new(function: Option<&'a Function>, has_data: bool) -> Self {
        Self { python: function.and_then(|function| function.python.as_deref()), data: has_data }
    }

    /// Whether a worker with this Python version and data support can run the task.
    pub(crate) fn are_met(self, python: &str, takes_data: bool) -> bool {
        self.python.is_none_or(|needed| needed == python) && (takes_data || !self.data)
    }

    fn are_met_by(self, kinds: &BTreeSet<WorkerKind>) -> bool {
        kinds.iter().any(|kind| self.are_met(&kind.python, kind.takes_data))
    }
}

#[derive(Debug)]
pub(crate) struct WorkerKinds {
    by_core: Vec<BTreeSet<WorkerKind>>,
    /// The kinds that have room, according to each core's last announcement.
    with_room: Vec<BTreeSet<WorkerKind>>,
    /// Every kind of worker seen since startup. Tasks keep waiting for these kinds, because a worker that has left may
    /// come back.
    seen: BTreeSet<WorkerKind>,
    /// From this time on, no further kinds of workers are expected, and tasks that no worker can run are failed.
    complete_at: Instant,
    worker_wait: Duration,
}

impl WorkerKinds {
    /// Creates an empty table. `are_the_same` means that all workers are known to be of one kind. Once the first worker
    /// has registered, there is then no reason to wait for other kinds.
    pub(crate) fn new(cores: u16, are_the_same: bool) -> Self {
        let none = vec![BTreeSet::new(); cores.into()];
        let worker_wait = if are_the_same { Duration::ZERO } else { WORKER_WAIT };
        let (with_room, seen) = (none.clone(), BTreeSet::new());
        Self { by_core: none, with_room, seen, complete_at: Instant::ZERO, worker_wait }
    }

    /// Extends the wait for workers after a restart of the service.
    pub(crate) fn on_restart(&mut self, now: Instant) {
        if !self.worker_wait.is_zero() {
            self.complete_at = now + WORKER_WAIT_AFTER_RESTART;
        }
    }

    /// Records the kinds of a core's workers.
    pub(crate) fn set(&mut self, core: CoreId, kinds: BTreeSet<WorkerKind>, now: Instant) {
        self.seen.extend(kinds.iter().cloned());
        self.by_core[core.index()] = kinds;
        self.complete_at = self.complete_at.max(now + self.worker_wait);
    }

    /// Records which kinds of a core's workers have room.
    pub(crate) fn set_room(&mut self, core: CoreId, kinds: BTreeSet<WorkerKind>) {
        self.with_room[core.index()] = kinds;
    }

    /// Whether, according to its last announcement, `core` has a worker with room that meets `needs`.
    pub(crate) fn have_room(&self, core: CoreId, needs: Needs<'_>) -> bool {
        needs == Needs::default() || needs.are_met_by(&self.with_room[core.index()])
    }

    /// If no connected worker can run a task, returns the reason and the time at which to give up and fail the task.
    /// That time is `None` if a suitable worker has been seen before, in which case the task keeps waiting.
    ///
    /// The whole result is `None` if a worker can run the task, or if there are no workers at all.
    pub(crate) fn mismatch(&self, needs: Needs<'_>) -> Option<(String, Option<Instant>)> {
        if self.by_core.iter().all(BTreeSet::is_empty)
            || self.by_core.iter().any(|kinds| needs.are_met_by(kinds))
        {
            return None;
        }
        let known: BTreeSet<&str> = self.by_core.iter().flatten().map(|kind| &*kind.python).collect();
        let sentence = match needs.python.filter(|python| !known.contains(python)) {
            Some(python) => {
                let known = known.into_iter().collect::<Vec<_>>().join(" and ");
                format!(
                    "the function was pickled by another Python: by {python}, and workers have {known}; call it from \
                     Python {known}, or start workers with --python python{python}"
                )
            }
            None => {
                "the task has large arguments, which workers of an earlier version do not support: upgrade the workers"
                    .to_owned()
            }
        };
        Some((sentence, (!needs.are_met_by(&self.seen)).then_some(self.complete_at)))
    }
}

/// Truncates a version such as `3.11.7` to `3.11`.
pub(crate) fn minor_version(version: &str) -> &str {
    let end = version.match_indices('.').nth(1).map_or(version.len(), |(at, _)| at);
    &version[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(python: &str, takes_data: bool) -> BTreeSet<WorkerKind> {
        BTreeSet::from([WorkerKind { python: python.to_owned(), takes_data }])
    }

    fn needs(python: &str) -> Needs<'_> {
        Needs { python: Some(python), data: false }
    }

    #[test]
    fn a_task_needs_a_worker_with_the_same_python_version() {
        let mut known = WorkerKinds::new(2, false);
        assert_eq!(known.mismatch(needs("3.13")), None, "there is no worker yet");
        known.set(CoreId(1), kinds("3.11", true), Instant::ZERO);
        assert_eq!((known.mismatch(needs("3.11")), known.mismatch(Needs::default())), (None, None));
        let (sentence, from) = known.mismatch(needs("3.13")).expect("no worker should match Python 3.13");
        assert!(sentence.contains("by 3.13, and workers have 3.11;"), "{sentence}");
        assert_eq!(from, Some(Instant::ZERO + WORKER_WAIT));
    }

    #[test]
    fn task_waits_for_a_suitable_worker_that_has_disconnected() {
        let mut known = WorkerKinds::new(2, false);
        known.set(CoreId(0), kinds("3.11", true), Instant::ZERO);
        known.set(CoreId(1), kinds("3.13", true), Instant::ZERO);
        known.set(CoreId(1), BTreeSet::new(), Instant::ZERO);
        assert!(matches!(known.mismatch(needs("3.13")), Some((_, None))));
    }

    #[test]
    fn large_data_needs_a_worker_that_supports_it() {
        let mut known = WorkerKinds::new(1, false);
        known.set(CoreId(0), kinds("3.11", false), Instant::ZERO);
        let with_data = Needs { data: true, ..needs("3.11") };
        let (sentence, _) = known.mismatch(with_data).expect("the only worker is too old");
        assert!(sentence.contains("upgrade"), "{sentence}");
        known.set(CoreId(0), kinds("3.11", true), Instant::ZERO);
        assert_eq!(known.mismatch(with_data), None);
    }

    #[test]
    fn core_has_room_only_for_tasks_that_its_free_workers_can_run() {
        let mut known = WorkerKinds::new(2, false);
        known.set_room(CoreId(1), kinds("3.11", true));
        assert!(known.have_room(CoreId(1), needs("3.11")) && known.have_room(CoreId(1), Needs::default()));
        assert!(!known.have_room(CoreId(1), needs("3.13")) && !known.have_room(CoreId(0), needs("3.11")));
    }

    #[test]
    fn a_minor_version_has_two_numbers() {
        for (version, expected) in [("3.11.7", "3.11"), ("3.13.0rc1", "3.13"), ("3.9", "3.9"), ("", "")] {
            assert_eq!(minor_version(version), expected);
        }
    }
}
