//! The tasks of a core that have polled `signal::shutdown` or a listener for SIGTERM or SIGINT. Such a task may be busy with other work
//! when the shutdown begins, so the shutdown must know in advance that it has to wait.

use super::process::{Effect, Process};
use machine::id::Key;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

#[derive(Default)]
pub(crate) struct ShutdownWatchers {
    /// The task that is being polled.
    pub(super) current: Cell<Option<Key>>,
    tasks: RefCell<BTreeMap<Key, Watch>>,
}

enum Watch {
    Shutdown,
    /// The task listens for these signals.
    Signals(BTreeSet<i32>),
    /// The task has received the signal that has begun the shutdown.
    Received,
    /// The task has then begun to wait for a second signal.
    SecondSignal,
}

impl ShutdownWatchers {
    pub(crate) fn record_shutdown_poll(&self) {
        self.tasks.borrow_mut().extend(self.current.get().map(|task| (task, Watch::Shutdown)));
    }

    /// `earlier` is the result of [`Process::received_termination`] before the poll.
    pub(crate) fn record_listener_poll(&self, signal: i32, poll: Poll<Effect>, earlier: Option<i32>) {
        let Some(task) = self.current.get() else { return };
        let mut tasks = self.tasks.borrow_mut();
        let watch = tasks.entry(task).or_insert(Watch::Signals(BTreeSet::new()));
        match watch {
            Watch::Signals(_) if poll == Poll::Ready(Effect::ShutDown) => *watch = Watch::Received,
            // This listener was created after the signal.
            Watch::Signals(signals) if earlier == Some(signal) => _ = signals.remove(&signal),
            Watch::Signals(signals) => _ = signals.insert(signal),
            Watch::Received if poll.is_pending() => *watch = Watch::SecondSignal,
            Watch::Shutdown | Watch::Received | Watch::SecondSignal => {}
        }
    }

    /// Returns whether the task was a watcher.
    #[inline]
    pub(super) fn remove(&self, task: Key) -> bool {
        let mut tasks = self.tasks.borrow_mut();
        !tasks.is_empty() && tasks.remove(&task).is_some()
    }

    /// Visits the tasks for which a shutdown must wait now. They may include cancelled tasks.
    pub(super) fn with_awaited<R>(
        &self,
        process: &Process,
        visit: impl FnOnce(&mut dyn Iterator<Item = Key>) -> R,
    ) -> R {
        let is_awaited = |watch: &Watch| match watch {
            Watch::Shutdown | Watch::Received => true,
            Watch::Signals(signals) => {
                process.received_termination().is_some_and(|signal| signals.contains(&signal))
            }
            // The task may be cleaning up meanwhile. It gets as much time as the main task, if there is one.
            Watch::SecondSignal => !process.has_main(),
        };
        visit(&mut self.tasks.borrow().iter().filter_map(|(task, watch)| is_awaited(watch).then_some(*task)))
    }
}
