//! Polls the tasks of groups, in the order that the [scheduler](crate::executor::scheduler) chooses.

use super::Executor;
use crate::executor::user::User;
use machine::Context;

/// A poll takes no simulated time, so the simulator's scheduler assumes this duration.
const SIMULATED_POLL_NANOS: u64 = 10_000;

impl Executor {
    /// Passes the woken tasks of groups to the scheduler, and returns whether it has any.
    #[inline]
    pub(super) fn schedule_groups(&mut self) -> bool {
        if self.core.run_queue.has_grouped() {
            self.scheduler.update_clock(self.scheduler_time());
            self.take_grouped();
        }
        self.scheduler.has_tasks()
    }

    /// Runs the round of this turn. A task outside of groups that the round wakes runs at once, in the foreground's time.
    #[inline(never)]
    pub(super) fn run_groups(&mut self, user: &mut impl User, cx: &mut impl Context) {
        self.scheduler.begin_round(self.scheduler_time(), self.polls == self.polls_before_turn);
        while let Some((group, task)) = self.scheduler.next(&self.core.run_queue) {
            self.core.set_time(cx.clocks());
            let entered = group.enter();
            self.poll(&self.core.clone(), task, cx);
            drop(entered);
            self.scheduler.charge(&group, self.scheduler_time(), self.core.borrowed_nanos.take());
            let polls = self.polls;
            self.run_steps(user, cx);
            if self.polls > polls {
                self.scheduler.update_clock(self.scheduler_time());
            }
            self.take_grouped();
        }
        self.scheduler.end_round();
        self.advance(user, cx);
    }

    fn take_grouped(&mut self) {
        while let Some(task) = self.core.run_queue.pop_grouped() {
            if let Some(group) = self.tasks.group(task) {
                self.scheduler.push(group, task);
            }
        }
    }

    fn scheduler_time(&self) -> u64 {
        if self.core.is_simulated {
            self.polls * SIMULATED_POLL_NANOS
        } else {
            self.core.read_clock().nanos()
        }
    }
}
