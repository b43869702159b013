//! How often a node wakes up. An idle cluster spends its CPU time on wakeups for heartbeats, so it sends few, and sends them together.

use core::time::Duration;
use machine::{Instant, Now};

/// The tick interval while there is work to do. Each tick sends a heartbeat.
const TICK_EVERY: Duration = Duration::from_millis(100);

/// The tick interval while the cluster is idle. It is less than half of `LEASE`, the period of silence after which a node is considered
/// dead. When a job arrives in an idle cluster, all nodes tick immediately.
const IDLE_TICK_MS: u64 = 700;
const EARLY_MS: u64 = 5;

/// The factor by which Raft's own heartbeats slow down while the cluster is idle. The election timeout, which is 300 to
/// 600 ms, grows by the same factor. The factor cannot be larger, because a dead leader must be detected within 2 s.
const IDLE_SLOWDOWN: u32 = 3;

/// The leader's factor once all nodes have been idle for `REST_AFTER`. It gives a heartbeat every 350 ms, which is often enough only for
/// followers that have slowed down too.
const RESTING_SLOWDOWN: u32 = 7;
const REST_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The last time at which this node or another one was seen to be busy.
    busy_at: Instant,
    /// The wall-clock time of the last tick, modulo `IDLE_TICK_MS`.
    phase_ms: u64,
}

impl Pace {
    pub(super) fn on_tick(&mut self, now: Now) {
        // The two clocks differ slightly, so a tick just before its time counts as punctual.
        self.phase_ms = ((now.wall.millis() + EARLY_MS) % IDLE_TICK_MS).saturating_sub(EARLY_MS);
    }

    /// Records the interval between two heartbeats of another node. A short interval shows that the node is busy.
    pub(super) fn on_heartbeat(&mut self, now: Instant, interval: Duration) {
        if interval < Duration::from_millis(IDLE_TICK_MS) - TICK_EVERY {
            self.busy_at = now;
        }
    }

    /// Returns the time from the last tick to the next. Idle nodes tick at the same wall-clock times, so that one wakeup handles the
    /// heartbeats of several nodes.
    pub(super) fn tick_interval(&self, is_idle: bool) -> Duration {
        let aligned = Duration::from_millis(IDLE_TICK_MS - self.phase_ms);
        if is_idle { aligned.max(TICK_EVERY) } else { TICK_EVERY }
    }

    /// Returns the factor for Raft's timers. `leads_all` means that this node is the leader, and that all other nodes answer.
    pub(super) fn slowdown(&mut self, now: Instant, is_idle: bool, leads_all: bool) -> u32 {
        if !is_idle {
            self.busy_at = now;
            1
        } else if leads_all && now.since(self.busy_at) >= REST_AFTER {
            RESTING_SLOWDOWN
        } else {
            IDLE_SLOWDOWN
        }
    }
}
