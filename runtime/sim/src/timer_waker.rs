//! The wakers from `RuntimeStatus::timer_waker`. A waker may be used on any thread, so it only queues a request, which the simulation reads
//! before its next event. The simulation never waits for another thread.

use machine::{ShardInfo, TimerId};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::task::Wake;

/// A request to make a timer expire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WokenTimer {
    pub(crate) shard: ShardInfo,
    /// The run of the node's process that created the waker.
    pub(crate) generation: u64,
    pub(crate) timer: TimerId,
}

pub(crate) struct TimerWaker {
    pub(crate) request: WokenTimer,
    pub(crate) queue: Sender<WokenTimer>,
}

impl Wake for TimerWaker {
    fn wake(self: Arc<Self>) {
        // A waker may outlive its simulation.
        let _ = self.queue.send(self.request);
    }
}
