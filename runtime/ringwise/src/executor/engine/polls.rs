//! Polls the woken tasks within the [budget](crate::executor::budget) of a turn, and times each poll.
//!
//! Tasks that have yielded on a real core continue at the end of a later turn, once no other task is ready. They therefore delay neither
//! the input of that turn nor, by much, its replies.

use super::{Executor, HOLD_TIME_MAX, RELEASE_TIMER};
use crate::executor::budget::{Budget, POLLS_TIME_MAX, QUIET_TURN_TIME};
use crate::executor::inbox::Woken;
use crate::executor::task::Role;
use crate::executor::user::User;
use machine::id::Key;
use machine::{ConnId, Context, Instant, RuntimeRequests as _};
use reactor::fast_clock;
use std::time::Duration;

/// The stall detector learns the name of a task only if this much time has passed since the last name. The earlier polls then count as
/// that task's, but they are far too short to cause a warning.
const UNNAMED_NANOS_MAX: u64 = 50_000;

impl Executor {
    /// Does the work that an event has made possible.
    #[inline]
    pub(super) fn run_steps(&mut self, user: &mut impl User, cx: &mut impl Context) {
        self.run_steps_for(POLLS_TIME_MAX, 0, user, cx);
    }

    /// Continues the work that earlier turns of a real core have left. In a turn with other work, it takes at most as long as that did.
    pub(super) fn run_backlog(&mut self, turn_began: Instant, user: &mut impl User, cx: &mut impl Context) {
        self.clock.now = fast_clock::estimate();
        let (time, resumable) = if self.polls == self.polls_before_turn {
            self.budget = Budget::QUIET;
            (QUIET_TURN_TIME, usize::MAX)
        } else {
            (POLLS_TIME_MAX.min(self.clock.now - turn_began), self.yielded_before_turn)
        };
        if self.run_steps_for(time, resumable, user, cx) == 0 {
            // Other tasks may always be ready, so the tasks that have yielded must queue behind them.
            self.core.run_queue.resume(self.yielded_before_turn);
        }
    }

    /// Resumes at most `resumable` of the tasks that have yielded, and returns their number.
    fn run_steps_for(
        &mut self,
        time: Duration,
        resumable: usize,
        user: &mut impl User,
        cx: &mut impl Context,
    ) -> usize {
        self.clock.now = self.clock.now.max(cx.now());
        let (began, nanos_max) = (self.clock.now, time.as_nanos() as u64);
        let mut resumed = 0;
        while self.budget.has_steps() {
            if self.step(user, cx) {
                self.budget.count_step(self.clock.now.nanos_since(began), nanos_max);
            } else if resumed < resumable && self.budget.has_polls() && self.core.run_queue.resume(1) {
                resumed += 1;
            } else {
                break;
            }
        }
        resumed
    }

    /// Does one piece of work. Returns false if there is none.
    #[inline(always)]
    fn step(&mut self, user: &mut impl User, cx: &mut impl Context) -> bool {
        self.sockets.execute_requests(cx);
        if self.core.has_operations() {
            self.start_next_operation(user, cx);
        } else if !user.step(cx) {
            match self.budget.has_polls().then(|| self.core.run_queue.pop()).flatten() {
                Some(Woken::Task(task) | Woken::Grouped(task)) => {
                    self.budget.count_poll();
                    self.poll(Key::from_bits(task), cx);
                }
                Some(Woken::Buffers(conn)) => self.sockets.recount(ConnId::from_bits(conn), cx),
                Some(Woken::Connection(conn)) => user.on_connection_woken(ConnId::from_bits(conn), cx),
                None => return false,
            }
        }
        true
    }

    #[inline(always)]
    pub(super) fn poll(&mut self, key: Key, cx: &mut impl Context) {
        self.polls += 1;
        self.shutdown.count_poll();
        self.core.shutdown_watchers.current.set(Some(key));
        let (clock, is_simulated) = (&mut self.clock, self.core.is_simulated);
        let has_ended = self.tasks.poll(key, clock.now, |task| {
            if !is_simulated {
                task.was_quick = Some(clock.count_poll(task.was_quick) && task.group.is_none());
            }
            if is_simulated || clock.now.nanos_since(clock.named_at.max(cx.now())) >= UNNAMED_NANOS_MAX {
                clock.named_at = clock.now;
                cx.runtime_requests()
                    .end_event_part(self.core.slow_call.take().as_ref().unwrap_or(&task.name));
            }
        });
        self.core.set_time(cx.clocks());
        if self.core.awaits_other_core.take() && self.sockets.hold_output(cx) {
            cx.set_timer_at(RELEASE_TIMER, cx.now() + HOLD_TIME_MAX);
        }
        // A task that reacts to the shutdown gets time to clean up.
        if self.core.shutdown.take_was_noticed() {
            self.tasks.set_role(key, Role::Work);
        }
        if has_ended {
            let was_watcher = self.core.shutdown_watchers.remove(key);
            if self.tasks.remove(key) || was_watcher {
                self.shutdown.count_work(self.core.run_queue.len());
            }
        }
    }
}
