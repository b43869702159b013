//! Delays the shutdown of a service while its remote workers are stopping too, as at a reboot.
//!
//! A worker that keeps running resumes its tasks with the next service, so the shutdown need not wait for it. A stopping worker cannot do
//! that: if the service exits first, the worker's last results are lost, and their tasks run again. A termination signal therefore leaves
//! the listeners open, and begins these steps:
//!
//! 1. For up to `HAND_OFF_DELAY`, workers get no tasks. Short tasks finish, and workers that were signalled slightly later can report that.
//! 2. While a stopping worker of any core has tasks, the service works as usual, up to a timeout.
//! 3. The shutdown begins.
//!
//! Each core sends its [`StopDelay`] to all cores. A core begins the shutdown of the node once no core needs a delay.

use super::Worker;
use super::resuming::HAND_OFF_DELAY;
use crate::message::{Cx, Message, StopDelay};
use core::time::Duration;
use machine::{ConnId, CoreId, Instant, RuntimeRequests};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Stopping {
    /// This is set when the signal arrives, which may be after the messages of other cores.
    deadlines: Option<Deadlines>,
    /// Whether step 2 has begun.
    is_waiting: bool,
    sent: Option<StopDelay>,
    received: BTreeMap<CoreId, StopDelay>,
}

/// The latest ends of steps 1 and 2.
#[derive(Clone, Copy, Debug)]
struct Deadlines {
    pause: Instant,
    wait: Instant,
}

impl Stopping {
    /// After a signal, returns the time after which the shutdown waits no longer for tasks that can be resumed.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadlines.map(|deadlines| if self.is_waiting { deadlines.wait } else { deadlines.pause })
    }

    /// Begins a stop that waits at most `timeout` for stopping workers.
    pub(crate) fn on_termination_signal(&mut self, timeout: Duration, now: Instant) {
        let pause = now + HAND_OFF_DELAY.min(timeout / 2);
        self.deadlines.get_or_insert(Deadlines { pause, wait: now + timeout });
    }

    pub(crate) fn on_delay(&mut self, from: CoreId, delay: StopDelay) {
        self.received.insert(from, delay);
    }

    /// Advances the stop, and pauses or resumes the workers. Returns when to call this again.
    pub(super) fn poll(
        &mut self,
        workers: &mut BTreeMap<ConnId, Worker>,
        log_line: fn(&str),
        cx: &mut impl Cx,
    ) -> Option<Instant> {
        let Deadlines { pause, wait } = self.deadlines?;
        let now = cx.now();
        let delay = if now < wait && workers.values().any(|worker| worker.is_stopping && worker.is_busy()) {
            StopDelay::StoppingWorkers
        } else if now < pause && workers.values().any(Worker::is_busy) {
            StopDelay::ShortTasks
        } else {
            StopDelay::None
        };
        if self.sent.replace(delay) != Some(delay) {
            cx.send_to_all_cores(Message::StopDelay(delay));
        }
        let cores_with = |delay| self.received.values().filter(|other| **other == delay).count();
        if cores_with(StopDelay::None) == usize::from(cx.shard().cores) {
            self.received.clear();
            cx.runtime_requests().begin_shutdown();
        } else if !self.is_waiting && pause <= now && cores_with(StopDelay::StoppingWorkers) > 0 {
            self.is_waiting = true;
            if cx.core() == CoreId(0) {
                log_line("waiting for the tasks of the workers that are stopping too");
            }
        }
        workers.values_mut().for_each(|worker| worker.is_paused = !self.is_waiting);
        [pause, wait].into_iter().find(|at| *at > now)
    }
}

impl Worker {
    /// Whether the worker has tasks, or results that are not acknowledged yet.
    pub(super) fn is_busy(&self) -> bool {
        self.tasks() > 0 || !self.unacked.is_empty() || !self.resuming.is_empty()
    }
}
