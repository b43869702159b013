//! Tasks that outlast the session (the connection to the service) in which they were received. Such tasks keep running, and the worker
//! keeps their reports. When the worker has reconnected, the service decides for each task whether it is still wanted.

use super::SlotPool;
use crate::uuid::Uuid;
use crate::worker::slot::AssignedTask;
use machine::Context;

impl SlotPool {
    /// Returns the running and queued attempts that are not cancelled.
    pub(in crate::worker) fn open_attempts(&self) -> Vec<(Uuid, u32)> {
        self.tasks().filter(|task| !task.is_cancelled).map(|task| (task.id, task.attempt)).collect()
    }

    /// Handles the service's answer to a request to resume an attempt. A granted attempt moves into the current session, and a refused
    /// attempt is dropped.
    pub(in crate::worker) fn on_resumed(
        &mut self,
        attempt: (Uuid, u32),
        is_granted: bool,
        cx: &mut impl Context,
    ) {
        let Some(session) = self.service.session() else { return };
        let is_match = |task: &AssignedTask| (task.id, task.attempt) == attempt && !task.is_cancelled;
        if let Some(mut report) = self.service.kept.remove(attempt) {
            if is_granted {
                report.set_session(session);
                self.service.send_report(attempt, report, cx);
            }
        } else if is_granted {
            self.tasks_mut().filter(|task| is_match(task)).for_each(|task| task.session = session);
        } else {
            self.drop_tasks(is_match);
        }
    }

    /// Stops tasks of ended sessions. Such tasks are not reported.
    fn drop_tasks(&mut self, is_match: impl Fn(&AssignedTask) -> bool) {
        self.waiting.retain(|task| !is_match(task));
        self.tasks_mut().filter(|task| is_match(task)).for_each(|task| task.is_cancelled = true);
    }

    fn tasks_mut(&mut self) -> impl Iterator<Item = &mut AssignedTask> {
        self.waiting.iter_mut().chain(self.slots.iter_mut().flat_map(|slot| &mut slot.sent))
    }
}
