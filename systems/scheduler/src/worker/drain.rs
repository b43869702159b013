//! Ends the attempts of a worker that is shutting down.

use super::attempt::{Attempt, StopReason};
use crate::config::cron::AtShutdown;
use machine::{Context, Instant};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Drain {
    pub(crate) began_at: Instant,
    /// When the remaining programs get SIGKILL.
    pub(crate) kill_at: Instant,
    pub(crate) imported: AtShutdown,
}

impl Drain {
    /// Sends the signal that is due. `is_delayed` means that the node must stay anyway, for a program that cannot outlive it.
    pub(super) fn signal(&self, attempt: &mut Attempt, is_delayed: bool, cx: &mut impl Context) {
        let now = cx.now();
        // The grace period takes at most a third of the time, so that programs have most of it to finish undisturbed.
        let grace = attempt.grace.min(self.kill_at.since(self.began_at) / 3);
        let is_due = now + grace >= self.kill_at;
        let is_free = attempt.outlives_node() && attempt.stop_reason.is_none();
        match if is_free { self.imported } else { AtShutdown::Wait } {
            AtShutdown::Leave(wait) => {
                if is_due || (!is_delayed && wait.is_some_and(|wait| now.since(self.began_at) >= wait)) {
                    // A proxy passes SIGTERM on to its job, but SIGKILL alone leaves the job running.
                    attempt.stop(StopReason::Shutdown, now, cx);
                }
            }
            AtShutdown::Terminate if now < self.kill_at => attempt.forward_sigterm(cx),
            AtShutdown::Terminate | AtShutdown::Wait => {
                if is_due {
                    attempt.stop(StopReason::Shutdown, self.kill_at, cx);
                }
            }
        }
    }
}
