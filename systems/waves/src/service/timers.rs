//! The timers of one core. While the core has nothing to do, no timer is set.

use core::time::Duration;
use machine::{Context, Instant, TimerId};

/// Makes the running waves send heartbeats and check for silent neighbours.
pub(super) const HEARTBEAT: TimerId = TimerId(1);
/// Finishes the tasks that are due.
pub(super) const TASKS: TimerId = TimerId(2);
/// Starts the next rebalancing wave. Only core 0 sets this timer.
pub(super) const REBALANCE: TimerId = TimerId(3);
/// Sends the pending updates for the web page's live view.
pub(super) const LIVE_EVENTS: TimerId = TimerId(4);
/// Checks whether the waves that were started on this core have ended or timed out.
pub(super) const STARTED_WAVES: TimerId = TimerId(5);
/// Aborts timed-out deliveries of wave results to external programs.
pub(super) const DELIVERIES: TimerId = TimerId(6);
/// Answers the requests whose change was not confirmed in time. Only core 0 sets this timer.
pub(super) const CONFIRMATIONS: TimerId = TimerId(7);

/// When each timer is due.
#[derive(Debug, Default)]
pub(super) struct Timers {
    due: [Option<Instant>; 8],
}

impl Timers {
    /// Records that a timer has fired.
    pub(super) fn fired(&mut self, timer: TimerId) {
        if let Some(due) = self.due.get_mut(timer.0 as usize) {
            *due = None;
        }
    }

    /// Sets a timer, or cancels it if `at` is `None`.
    pub(super) fn set(&mut self, timer: TimerId, at: Option<Instant>, cx: &mut impl Context) {
        let due = &mut self.due[timer.0 as usize];
        if *due != at {
            *due = at;
            cx.set_timer_at(timer, at);
        }
    }

    pub(super) fn start(&mut self, timer: TimerId, after: Duration, cx: &mut impl Context) {
        if self.due[timer.0 as usize].is_none() {
            self.set(timer, Some(cx.now() + after), cx);
        }
    }
}
