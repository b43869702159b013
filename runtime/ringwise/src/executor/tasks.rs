//! The tasks of one core. They are polled during the service's events, in the order in which they were woken. This order makes them as
//! deterministic in a simulation as any other service.

use super::cooperation;
use super::group::Group;
use super::inbox::Woken;
use super::run_queue::RunQueue;
use super::task::{Role, Task, log_failure};
use machine::id::Key;
use machine::{Instant, Slab, catch_panic};
use std::mem::ManuallyDrop;
use std::rc::Rc;
use std::task::Context;

pub(super) struct Tasks {
    tasks: Slab<Task>,
    queue: Rc<RunQueue>,
    /// The number of running tasks with [`Role::Work`].
    unfinished: usize,
    /// The number of such tasks that have ended.
    finished: u64,
}

impl Tasks {
    pub(super) fn new(queue: Rc<RunQueue>) -> Self {
        Self { tasks: Slab::new(), queue, unfinished: 0, finished: 0 }
    }

    pub(super) fn unfinished(&self) -> usize {
        self.unfinished
    }

    pub(super) fn finished(&self) -> u64 {
        self.finished
    }

    #[inline(always)]
    pub(super) fn spawn(&mut self, task: Task) {
        self.unfinished += usize::from(task.role == Role::Work);
        let entry = task.entry(self.tasks.next_key());
        self.tasks.insert(task);
        self.queue.push(entry);
    }

    pub(super) fn group(&self, key: Key) -> Option<&Group> {
        self.tasks.get(key)?.group.as_ref()
    }

    #[cfg(feature = "test")]
    pub(super) fn names(&self) -> impl Iterator<Item = &super::Name> {
        self.tasks.iter().map(|(_, task)| &task.name)
    }

    pub(super) fn count(&self, role: Role) -> usize {
        self.tasks.iter().filter(|(_, task)| task.role == role).count()
    }

    pub(super) fn role(&self, key: Key) -> Option<Role> {
        self.tasks.get(key).map(|task| task.role)
    }

    /// Changes the role of a task, unless it has ended or is work.
    pub(super) fn set_role(&mut self, key: Key, role: Role) {
        if let Some(task) = self.tasks.get_mut(key).filter(|task| task.role != Role::Work) {
            task.role = role;
            self.unfinished += usize::from(role == Role::Work);
        }
    }

    /// Queues every woken task once more. The scheduler of groups may have held its entry.
    pub(super) fn requeue_woken(&self) {
        for (key, _) in self.tasks.iter().filter(|(key, _)| !self.queue.is_waiting(*key)) {
            self.queue.push(Woken::Task(key.to_bits()));
        }
    }

    pub(super) fn cancel_if(&mut self, matches: impl Fn(Role) -> bool) {
        for key in self.tasks.keys() {
            if self.role(key).is_some_and(&matches) {
                // The panic hook reports the panic of a destructor, which must not end the core.
                let _ = catch_panic(|| self.remove(key));
            }
        }
    }

    /// Polls a task if it exists, and returns it together with whether it has ended. The caller must then remove it.
    #[inline(always)]
    pub(super) fn poll(&mut self, key: Key, now: Instant) -> Option<(&mut Task, bool)> {
        let task = self.tasks.get_mut(key)?;
        self.queue.set_waiting(key, Some(task.entry(key)));
        if task.was_quick == Some(true) {
            cooperation::begin_quick_poll(now);
        } else {
            cooperation::begin_poll();
        }
        // Dropping this waker would only cost a call.
        let waker = ManuallyDrop::new(self.queue.waker(key));
        let poll = catch_panic(|| task.future.as_mut().poll(&mut Context::from_waker(&waker)));
        let has_ended = poll.map_or_else(|panic| report_panic(task, panic), |poll| poll.is_ready());
        Some((task, has_ended))
    }

    /// Drops a task, and returns whether it was work.
    #[inline]
    pub(super) fn remove(&mut self, key: Key) -> bool {
        let was_work = self.role(key) == Some(Role::Work);
        self.unfinished -= usize::from(was_work);
        self.finished += u64::from(was_work);
        self.queue.set_waiting(key, None);
        self.tasks.discard(key);
        was_work
    }
}

/// Returns true, because the task has ended.
#[cold]
fn report_panic(task: &Task, panic: String) -> bool {
    log_failure(&task.name, format_args!("it panicked: {panic}"));
    true
}
