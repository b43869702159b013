//! Keeps an application's tasks in order when a worker with one slot returns those that wait behind a long one.
//!
//! Later tasks may already be on their way to the worker, and would overtake the returned ones. The worker therefore sends a heartbeat
//! after its returns, and also returns each task that arrives before the service's reply to that heartbeat.

/// The state of one session.
#[derive(Debug, Default)]
pub(super) struct ReturnBarrier {
    /// Whether a task has been returned since the last heartbeat.
    needs_heartbeat: bool,
    /// The number of heartbeats without a reply.
    unanswered: u32,
    /// The number of replies up to the one that follows the last return.
    awaited: u32,
}

impl ReturnBarrier {
    pub(super) fn on_return(&mut self) {
        self.needs_heartbeat = true;
    }

    pub(super) fn needs_heartbeat(&self) -> bool {
        self.needs_heartbeat
    }

    pub(super) fn on_heartbeat(&mut self) {
        self.unanswered += 1;
        if core::mem::take(&mut self.needs_heartbeat) {
            self.awaited = self.unanswered;
        }
    }

    pub(super) fn on_reply(&mut self) {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.awaited = self.awaited.saturating_sub(1);
    }

    /// Whether the service may not have seen all returns yet.
    pub(super) fn is_closed(&self) -> bool {
        self.needs_heartbeat || self.awaited > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_to_an_earlier_heartbeat_does_not_open_the_barrier() {
        let mut barrier = ReturnBarrier::default();
        barrier.on_heartbeat();
        assert!(!barrier.is_closed());
        barrier.on_return();
        barrier.on_heartbeat();
        barrier.on_heartbeat();
        barrier.on_reply();
        assert!(barrier.is_closed());
        barrier.on_reply();
        assert!(!barrier.is_closed());
    }
}
