//! Polls the woken tasks within the [budget](crate::executor::budget) of a turn, and times each poll.
//!
//! Tasks that have yielded on a real core continue at the end of a later turn, once no other task is ready. They therefore delay neither
//! the input of that turn nor, by much, its replies.

use super::{Executor, HOLD_TIME_MAX, RELEASE_TIMER};
use crate::executor::budget::{Budget, POLLS_TIME_MAX, QUIET_TURN_TIME};
use crate::executor::inbox::Woken;
use crate::executor::local_core::LocalCore;
use crate::executor::task::{Name, Role};
use crate::executor::user::User;
use machine::id::Key;
use machine::{ConnId, Context, Instant, RuntimeRequests as _};
use reactor::fast_clock;
use std::mem::replace;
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
        // Unlike a field, this handle need not be loaded again after each call.
        let core = self.core.clone();
        let queue = &*core.run_queue;
        let (mut resumed, mut checked_at) = (0, Instant::ZERO);
        while self.budget.has_steps() {
            self.sockets.execute_requests(cx);
            if core.has_operations() {
                self.start_next_operation(user, cx);
            } else if !user.step(cx) {
                if !self.budget.has_polls() {
                    break;
                }
                while queue.is_empty() && resumed < resumable && queue.resume_one() {
                    resumed += 1;
                }
                match queue.pop() {
                    Some(Woken::Task(task) | Woken::Grouped(task)) => {
                        self.budget.count_poll();
                        self.poll(&core, Key::from_bits(task), cx);
                    }
                    Some(other) => self.pass_on(other, user, cx),
                    None => break,
                }
            }
            self.budget.count_step();
            if replace(&mut checked_at, self.clock.now) != self.clock.now {
                let is_interrupted = self.budget.is_quiet() && cx.runtime_requests().has_pending_io();
                self.budget
                    .count_time(checked_at.nanos_since(began), if is_interrupted { 0 } else { nanos_max });
            }
        }
        resumed
    }

    #[inline(never)]
    fn pass_on(&mut self, entry: Woken, user: &mut impl User, cx: &mut impl Context) {
        match entry {
            Woken::Buffers(conn) => self.sockets.recount(ConnId::from_bits(conn), cx),
            Woken::Connection(conn) => user.on_connection_woken(ConnId::from_bits(conn), cx),
            Woken::Task(_) | Woken::Grouped(_) => unreachable!("a task is polled"),
        }
    }

    #[inline(always)]
    pub(super) fn poll(&mut self, core: &LocalCore, key: Key, cx: &mut impl Context) {
        self.polls += 1;
        self.shutdown.count_poll();
        core.shutdown_watchers.current.set(Some(key));
        let Some((task, has_ended)) = self.tasks.poll(key, self.clock.now) else { return };
        let clock = &mut self.clock;
        if !core.is_simulated {
            task.was_quick = Some(clock.count_poll(task.was_quick) && task.group.is_none());
        }
        if core.is_simulated || clock.now.nanos_since(clock.named_at.max(cx.now())) >= UNNAMED_NANOS_MAX {
            clock.named_at = clock.now;
            name_poll(core, &mut task.name, cx);
        }
        core.set_time(cx.clocks());
        if core.awaits_other_core.get() || core.shutdown.was_noticed() {
            self.react_to_poll(key, cx);
        }
        if has_ended {
            let was_watcher = core.shutdown_watchers.remove(key);
            if self.tasks.remove(key) || was_watcher {
                self.shutdown.count_work(core.run_queue.len());
            }
        }
    }

    #[inline(never)]
    fn react_to_poll(&mut self, key: Key, cx: &mut impl Context) {
        if self.core.awaits_other_core.take() && self.sockets.hold_output(cx) {
            cx.set_timer_at(RELEASE_TIMER, cx.now() + HOLD_TIME_MAX);
        }
        // A task that reacts to the shutdown gets time to clean up.
        if self.core.shutdown.take_was_noticed() {
            self.tasks.set_role(key, Role::Work);
        }
    }
}

#[inline(never)]
fn name_poll(core: &LocalCore, task: &mut Name, cx: &mut impl Context) {
    // The simulator's trace needs the text after every poll.
    if core.is_simulated && matches!(task, Name::SpawnedAt(_) | Name::CallAt(_)) {
        *task = Name::Shared(task.to_string().into());
    }
    cx.runtime_requests().end_event_part(core.slow_call.take().as_ref().unwrap_or(task));
}
