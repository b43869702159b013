//! Gives an election the time that its votes need.
//!
//! A vote counts only once it is durable. If that takes longer than the election timeout, each vote arrives after the next election has
//! begun, and no node ever wins. A node that has voted therefore waits longer for the result: twice as long as the slowest vote that it has
//! seen, and twice as long again after each election without a winner.
//!
//! The backoff ends when the node learns of a leader, so it affects neither leases nor the time in which a failed leader is noticed. A
//! failed pre-vote begins no term, so a node does not back off while it is cut off from the others.

use core::time::Duration;
use machine::Instant;

/// The longest delay. A vote may wait for two syncs, and a disk counts as hung if one sync takes more than five seconds.
const BACKOFF_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct Backoff {
    term: u64,
    /// While the election of `term` has no known winner, the time from which this node has been waiting for the next vote.
    waiting_since: Option<Instant>,
    delay: Duration,
}

impl Backoff {
    pub(crate) fn new(term: u64) -> Self {
        Self { term, ..Self::default() }
    }

    /// Returns the time that is added to the election timeout of a node that has voted.
    pub(crate) fn delay(&self) -> Duration {
        self.delay.min(BACKOFF_MAX)
    }

    pub(crate) fn is_electing(&self) -> bool {
        self.waiting_since.is_some()
    }

    /// Follows the node's state. `timeout` is the configured election timeout.
    pub(crate) fn update(&mut self, now: Instant, term: u64, has_leader: bool, timeout: Duration) {
        if has_leader {
            *self = Self::new(term);
        } else if term > self.term {
            let delay = if self.is_electing() { timeout.max(2 * self.delay()) } else { Duration::ZERO };
            *self = Self { term, waiting_since: Some(now), delay };
        }
    }

    /// Records that another node's vote has arrived, or that this node's own vote has become durable.
    pub(crate) fn on_vote(&mut self, now: Instant) {
        if let Some(since) = &mut self.waiting_since {
            self.delay = self.delay.max(2 * now.since(*since));
            *since = now;
        }
    }
}
