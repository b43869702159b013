//! Deliberate crashes. A node really exits at its configured [`CrashPoint`], and only simulates a crash when it receives `/stop`.

use super::Node;
use crate::crash_point::CrashPoint;
use machine::Context;

impl Node {
    /// Crashes now if `point` is the configured crash point.
    pub(super) fn crash_at(&self, point: CrashPoint) {
        if self.config.process.crash_point == Some(point) {
            (self.config.process.crash)(point);
        }
    }

    /// Like `crash_at`, but crashes only after this event's writes and messages have been flushed.
    pub(super) fn exit_after_flush(&mut self, point: CrashPoint) {
        if self.config.process.crash_point == Some(point) {
            self.pending_crash.get_or_insert(point);
        }
    }

    /// Starts a simulated crash, or ends it as if the node had restarted. Returns whether the node is now stopped.
    pub(crate) fn toggle_stopped(&mut self, cx: &mut impl Context) -> bool {
        self.is_stopped = !self.is_stopped;
        self.is_changed = true;
        self.boot_id = self.rng.next_u64();
        if let Some(worker) = &mut self.worker {
            worker.crash(self.boot_id, &self.config, cx);
        }
        self.proposals.restart(self.boot_id);
        self.reads.clear();
        if self.is_stopped {
            self.leader = None;
        } else {
            self.last_leader = None;
            self.leaderless_since = self.raft.leader().is_none().then_some(cx.now());
            self.raft.on_timer(cx.now());
            self.log("has recovered");
        }
        self.is_stopped
    }
}
