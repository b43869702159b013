//! Connects an app to the [shutdown](crate::app::shutdown): which of its parts are busy, and what it does at the start and at the end.

use super::{AppService, SHUTDOWN_TIMER};
use crate::app::origin::Origin;
use crate::app::shutdown::Users;
use crate::app::storage::Mode;
use crate::join_handle::Completion;
use machine::{Context, Instant};

impl<S: 'static, M: Mode> Users for AppService<S, M> {
    fn has_work(&self) -> bool {
        self.unfinished > 0 || !self.server.is_empty() || self.awaited_watchers() > 0
    }

    fn has_calls(&self) -> bool {
        !self.calls.is_idle()
    }

    fn begin_flush(&self) {
        self.core.file_queue().restart_shutdown();
    }

    fn has_operations(&self) -> bool {
        !self.client.is_empty() || self.work.pending() > 0 || !self.core.file_queue().allows_shutdown()
    }

    fn ready_tasks(&self) -> usize {
        self.tasks.queue.len() + self.tasks.queue.inbox.len()
    }

    fn has_caught_up(&self) -> bool {
        self.budget.has_polls() && self.tasks.queue.inbox.len() == 0
    }
}

impl<S: 'static, M: Mode> AppService<S, M> {
    pub(super) fn begin_shutdown(&mut self, by: Instant, cx: &mut impl Context) {
        // A background task that watches for this shutdown is neither cancelled nor restarted.
        for task in self.core.shutdown_watchers().awaited(self.process()) {
            if let Some(origin @ Origin::Background(_)) = self.tasks.label_mut(task) {
                *origin = Origin::Local;
            }
        }
        cx.set_timer_at(SHUTDOWN_TIMER, by);
        self.tasks.cancel_if(|origin| matches!(origin, Origin::Background(_)));
        self.core.refuse_held();
        self.core.begin_shutdown(by);
        self.tasks.requeue_woken();
        self.shutdown.begin(self.ready_tasks());
        self.server.drain(cx);
    }

    /// A core that has only waited for the others logs nothing.
    pub(super) fn time_out_shutdown(&mut self, cx: &mut impl Context) {
        let writes = self.tasks.labels().filter(|origin| matches!(origin, Origin::FileWrite)).count();
        let running = self.unfinished + self.awaited_watchers() + writes + self.work.pending();
        if running > 0 || self.has_work() || self.has_calls() || self.has_operations() {
            let message = format_args!(
                "the shutdown timed out; handlers, tasks, writes to files and blocking closures that are still running: {running}"
            );
            crate::logger::report_failure(log::Level::Warn, module_path!(), message);
        }
        self.complete_shutdown(cx);
    }

    pub(super) fn complete_shutdown(&mut self, cx: &mut impl Context) {
        self.shutdown.close();
        self.client.close_idle(cx);
        cx.cancel_timer(SHUTDOWN_TIMER);
        self.tasks.cancel_if(|origin| matches!(origin, Origin::Relay));
        self.sockets.execute_requests(cx);
        self.sockets.close_all(cx);
        cx.close_all();
        cx.shutdown_complete();
    }

    /// Returns `None` if a task of this core may need local tasks. Otherwise, returns a number that changes when such a task ends.
    pub(super) fn may_end_local_tasks(&self) -> Option<u64> {
        let is_cleaning_up = self.process().handles_termination() && self.awaited_watchers() > 0;
        let is_working = self.tasks.labels().any(|origin| matches!(origin, Origin::Spawned | Origin::Stream));
        (!is_cleaning_up && !is_working).then_some(self.finished)
    }

    pub(super) fn end_local_tasks(&mut self, done: Completion<()>) {
        if self.may_end_local_tasks().is_some() {
            self.tasks.cancel_if(|origin| matches!(origin, Origin::Local));
            self.work.drop_when_idle(done);
        }
    }

    /// Returns the number of tasks that delay a shutdown only because they watch for it.
    fn awaited_watchers(&self) -> usize {
        let awaited = self.core.shutdown_watchers().awaited(self.process());
        awaited
            .into_iter()
            .filter_map(|task| self.tasks.label(task))
            .filter(|origin| !origin.delays_shutdown())
            .count()
    }
}
