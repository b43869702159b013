//! Tracks the kinds of workers on all cores, and matches them with the needs of tasks. Workers differ in their labels and their
//! Python version. A function that was pickled by value contains bytecode, so it runs only on the Python version that pickled it.

use crate::apps::{self, is_app};
use crate::functions::Function;
pub(crate) use crate::message::WorkerKind;
use core::time::Duration;
use machine::{CoreId, Instant};
use std::collections::BTreeSet;

/// A task that no worker can run is failed only after the set of workers has been unchanged for this long, because a suitable worker may
/// still be about to connect.
const WORKER_WAIT: Duration = Duration::from_secs(3);

/// Replaces `WORKER_WAIT` after a restart of the service, because workers on other machines may take a long time to
/// reconnect.
const WORKER_WAIT_AFTER_RESTART: Duration = Duration::from_secs(300);

/// A task's requirements for a worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Needs<'a> {
    /// The required Python version, such as `3.11`.
    pub python: Option<&'a str>,
    /// The label that the worker must have.
    pub queue: Option<&'a str>,
}

impl<'a> Needs<'a> {
    pub(crate) fn new(function: Option<&'a Function>) -> Self {
        Self {
            python: function.and_then(|function| function.python.as_deref()),
            queue: function.and_then(|function| function.settings.queue.as_deref()),
        }
    }

    pub(crate) fn are_met_by(self, kind: &WorkerKind) -> bool {
        self.python.is_none_or(|needed| needed == kind.python) && self.is_served_by(kind)
    }

    fn is_served_by(self, kind: &WorkerKind) -> bool {
        self.queue.map_or_else(|| !is_app(kind), |queue| kind.labels.iter().any(|label| label == queue))
    }

    fn are_met_by_any(self, kinds: &BTreeSet<WorkerKind>) -> bool {
        kinds.iter().any(|kind| self.are_met_by(kind))
    }

    /// If none of these kinds of workers can run the task, returns the reason and the remedy.
    pub(crate) fn explain<'k>(self, kinds: impl IntoIterator<Item = &'k WorkerKind>) -> Option<String> {
        let (serving, others): (Vec<_>, Vec<_>) = kinds.into_iter().partition(|kind| self.is_served_by(kind));
        if serving.iter().any(|kind| self.are_met_by(kind)) {
            return None;
        }
        if serving.is_empty() {
            return Some(match self.queue {
                Some(queue) => apps::explain_missing(queue).unwrap_or_else(|| {
                    format!("no connected worker has the label {queue}: start a worker with --label {queue}")
                }),
                None if !others.is_empty() => {
                    "only workers of applications are connected: start one without --app".to_owned()
                }
                None => "no worker is connected".to_owned(),
            });
        }
        let known: BTreeSet<&str> = serving.iter().map(|kind| &*kind.python).collect();
        let known = known.into_iter().collect::<Vec<_>>().join(" and ");
        let labelled = self.queue.map(|queue| format!(" with the label {queue}")).unwrap_or_default();
        self.python.map(|python| {
            format!(
                "the function was pickled by another Python: by {python}, and workers{labelled} have {known}; call it \
                 from Python {known}, or start workers with --python python{python}"
            )
        })
    }
}

#[derive(Debug)]
pub(crate) struct WorkerKinds {
    by_core: Vec<BTreeSet<WorkerKind>>,
    /// For each core, the kinds of workers that had room for more tasks, as that core last announced.
    with_room: Vec<BTreeSet<WorkerKind>>,
    /// Every kind of worker seen since startup. If one of these kinds can run a task, the task keeps waiting, because a worker that has
    /// disconnected may come back. The kinds are stored without their labels.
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
        let ordinary = kinds.iter().filter(|kind| !is_app(kind));
        self.seen.extend(ordinary.map(|kind| WorkerKind { labels: Vec::new(), ..kind.clone() }));
        self.by_core[core.index()] = kinds;
        self.complete_at = self.complete_at.max(now + self.worker_wait);
    }

    /// Records which kinds of a core's workers have room.
    pub(crate) fn set_room(&mut self, core: CoreId, kinds: BTreeSet<WorkerKind>) {
        self.with_room[core.index()] = kinds;
    }

    /// Whether, according to its last announcement, `core` has a worker with room that meets `needs`.
    pub(crate) fn have_room(&self, core: CoreId, needs: Needs<'_>) -> bool {
        let kinds = &self.with_room[core.index()];
        (needs == Needs::default() && kinds.is_empty()) || needs.are_met_by_any(kinds)
    }

    /// Whether a task has no requirements, and no connected worker is reserved for an application.
    pub(crate) fn suits_all(&self, needs: Needs<'_>) -> bool {
        needs == Needs::default() && !self.connected().any(is_app)
    }

    /// Returns the kinds of the workers of all cores. A kind may appear once for each core.
    pub(crate) fn connected(&self) -> impl Iterator<Item = &WorkerKind> {
        self.by_core.iter().flatten()
    }

    /// Whether `core` has a worker of this kind.
    pub(crate) fn is_on(&self, core: CoreId, kind: &WorkerKind) -> bool {
        self.by_core[core.index()].contains(kind)
    }

    /// If no connected worker can run a task, returns the reason.
    pub(crate) fn explain(&self, needs: Needs<'_>) -> Option<String> {
        needs.explain(self.by_core.iter().flatten())
    }

    /// Returns when to fail a task because the workers have the wrong Python version.
    /// Returns `None` if the task should keep waiting instead. That is the case if the task requires a label, if a suitable worker has been
    /// connected at some time, or if no workers are connected apart from those of applications.
    pub(crate) fn fails_at(&self, needs: Needs<'_>) -> Option<Instant> {
        let waits = needs.queue.is_some() || needs.are_met_by_any(&self.seen) || self.connected().all(is_app);
        (!waits).then_some(self.complete_at)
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

    fn kinds(python: &str) -> BTreeSet<WorkerKind> {
        BTreeSet::from([WorkerKind { python: python.to_owned(), labels: Vec::new() }])
    }

    fn needs(python: &str) -> Needs<'_> {
        Needs { python: Some(python), ..Needs::default() }
    }

    #[test]
    fn a_task_needs_a_worker_with_the_same_python_version() {
        let mut known = WorkerKinds::new(2, false);
        assert_eq!(known.fails_at(needs("3.13")), None, "there is no worker yet");
        known.set(CoreId(1), kinds("3.11"), Instant::ZERO);
        assert_eq!((known.explain(needs("3.11")), known.explain(Needs::default())), (None, None));
        let sentence = known.explain(needs("3.13")).expect("no worker should match Python 3.13");
        assert!(sentence.contains("by 3.13, and workers have 3.11;"), "{sentence}");
        assert_eq!(known.fails_at(needs("3.13")), Some(Instant::ZERO + WORKER_WAIT));
    }

    #[test]
    fn task_waits_for_a_suitable_worker_that_has_disconnected() {
        let mut known = WorkerKinds::new(2, false);
        known.set(CoreId(0), kinds("3.11"), Instant::ZERO);
        known.set(CoreId(1), kinds("3.13"), Instant::ZERO);
        known.set(CoreId(1), BTreeSet::new(), Instant::ZERO);
        assert!(known.explain(needs("3.13")).is_some());
        assert_eq!(known.fails_at(needs("3.13")), None);
    }

    #[test]
    fn core_has_room_only_for_tasks_that_its_free_workers_can_run() {
        let mut known = WorkerKinds::new(2, false);
        known.set_room(CoreId(1), kinds("3.11"));
        assert!(known.have_room(CoreId(1), needs("3.11")) && known.have_room(CoreId(1), Needs::default()));
        assert!(!known.have_room(CoreId(1), needs("3.13")) && !known.have_room(CoreId(0), needs("3.11")));
    }

    #[test]
    fn other_tasks_ignore_the_workers_of_applications() {
        let labels = vec![apps::label("shop", "send", None).into()];
        let app = BTreeSet::from([WorkerKind { python: "3.11".to_owned(), labels }]);
        let mut known = WorkerKinds::new(2, false);
        known.set(CoreId(0), app.clone(), Instant::ZERO);
        known.set_room(CoreId(0), app);
        assert!(!known.have_room(CoreId(0), Needs::default()) && !known.suits_all(Needs::default()));
        assert_eq!(known.fails_at(needs("3.13")), None);
        known.set(CoreId(1), kinds("3.13"), Instant::ZERO);
        assert!(known.fails_at(needs("3.11")).is_some());
    }

    #[test]
    fn a_minor_version_has_two_numbers() {
        for (version, expected) in [("3.11.7", "3.11"), ("3.13.0rc1", "3.13"), ("3.9", "3.9"), ("", "")] {
            assert_eq!(minor_version(version), expected);
        }
    }
}
