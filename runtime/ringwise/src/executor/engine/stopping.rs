//! Connects an executor to the [shutdown](crate::executor::shutdown): which of its parts are busy, and what it does at the start and at the end.

use super::{Executor, SHUTDOWN_TIMER};
use crate::executor::join_handle::Completion;
use crate::executor::shutdown::Activity;
use crate::executor::task::Role;
use crate::executor::user::User;
use machine::{Context, Instant};

/// An executor together with its user.
struct Whole<'a, U>(&'a Executor, &'a U);

impl<U: User> Activity for Whole<'_, U> {
    fn has_work(&self) -> bool {
        self.0.unfinished() > 0 || self.1.has_work() || self.0.has_awaited_watchers()
    }

    fn has_calls(&self) -> bool {
        let Executor { jobs, core, shutdown, .. } = self.0;
        let will_probe = shutdown.may_probe() && (jobs.has_unprobed() || core.collector.get().is_some());
        will_probe || jobs.is_probing() || core.awaited_calls.get() > 0 || self.1.has_calls()
    }

    fn begin_flush(&self) {
        self.0.core.files.restart_shutdown();
    }

    fn has_operations(&self) -> bool {
        self.1.has_operations() || self.0.pool.pending() > 0 || !self.0.core.files.allows_shutdown()
    }

    fn ready_tasks(&self) -> usize {
        self.0.ready_tasks()
    }

    fn has_caught_up(&self) -> bool {
        self.0.budget.has_polls() && self.0.core.run_queue.inbox.len() == 0
    }
}

impl Executor {
    pub(crate) fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context) {
        let _scope = self.enter();
        // A background task that watches for this shutdown is not cancelled.
        for task in
            self.core.shutdown_watchers.with_awaited(&self.core.process, |tasks| Vec::from_iter(tasks))
        {
            if self.tasks.role(task) == Some(Role::Background) {
                self.tasks.set_role(task, Role::Local);
            }
        }
        cx.set_timer_at(SHUTDOWN_TIMER, by);
        self.tasks.cancel_if(|role| role == Role::Background);
        self.core.begin_shutdown(by);
        // The shutdown counts polls to know that every woken task has run, so it needs them all in one queue.
        self.core.run_queue.ignore_groups();
        self.scheduler.clear();
        self.tasks.requeue_woken();
        self.shutdown.begin(self.ready_tasks());
    }

    pub(super) fn advance_shutdown(&mut self, user: &mut impl User, cx: &mut impl Context) {
        if self.shutdown.advance(&Whole(self, user), cx) {
            self.complete_shutdown(user, cx);
        }
    }

    /// A core that has only waited for the others logs nothing.
    pub(super) fn time_out_shutdown(&mut self, user: &mut impl User, cx: &mut impl Context) {
        let _scope = self.enter();
        let writes = self.tasks.count(Role::FileWrite);
        let running = self.unfinished() + self.awaited_watchers() + writes + self.pool.pending();
        let whole = Whole(self, user);
        if running > 0 || whole.has_work() || whole.has_calls() || whole.has_operations() {
            let message = format_args!(
                "the shutdown timed out; handlers, tasks, writes to files and blocking closures that are still running: {running}"
            );
            crate::logger::report_failure(log::Level::Warn, module_path!(), message);
        }
        self.complete_shutdown(user, cx);
    }

    fn complete_shutdown(&mut self, user: &mut impl User, cx: &mut impl Context) {
        self.shutdown.close();
        user.close(cx);
        cx.cancel_timer(SHUTDOWN_TIMER);
        self.tasks.cancel_if(|role| role == Role::Relay);
        self.sockets.execute_requests(cx);
        self.sockets.close_all(cx);
        cx.close_all();
        cx.shutdown_complete();
    }

    /// Returns `None` if a task of this core may need local tasks. Otherwise, returns a number that changes when such a task ends.
    pub(super) fn may_end_local_tasks(&self) -> Option<u64> {
        let is_cleaning_up = self.core.process.handles_termination() && self.has_awaited_watchers();
        (!is_cleaning_up && self.unfinished() == 0).then_some(self.tasks.finished())
    }

    pub(super) fn end_local_tasks(&mut self, done: Completion<()>) {
        if self.may_end_local_tasks().is_some() {
            self.tasks.cancel_if(|role| role == Role::Local);
            self.pool.drop_when_idle(done);
        }
    }

    fn ready_tasks(&self) -> usize {
        self.core.run_queue.len() + self.core.run_queue.inbox.len()
    }

    /// Returns the number of tasks that delay a shutdown only because they watch for it.
    fn awaited_watchers(&self) -> usize {
        self.count_awaited_watchers(usize::MAX)
    }

    fn has_awaited_watchers(&self) -> bool {
        self.count_awaited_watchers(1) > 0
    }

    fn count_awaited_watchers(&self, count_max: usize) -> usize {
        self.core.shutdown_watchers.with_awaited(&self.core.process, |tasks| {
            let roles = tasks.filter_map(|task| self.tasks.role(task));
            roles.filter(|role| *role != Role::Work).take(count_max).count()
        })
    }
}
