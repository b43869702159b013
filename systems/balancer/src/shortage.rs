//! The balancer's own lack of file descriptors, local ports or kernel memory, which never counts against a replica.
//!
//! The runtime keeps a reserve of descriptors, and lets new clients wait in the backlog. While descriptors are short, `Timer::Shortage`
//! expires on every core, which then closes its oldest idle connections. A request that has lacked a resource waits in [`Starved`].

use crate::message::Context;
use machine::shortage::ReserveRequest;
use machine::{ConnId, Instant, RuntimeRequests};
use std::collections::BTreeMap;
use std::time::Duration;

/// The interval at which starved requests and health checks are tried again.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// At most this many starved requests are tried again in each interval, so that their attempts cannot occupy the core.
const RETRIES_MAX: usize = 256;
/// One round closes at most one in this many idle connections of a kind, but may always close `CLOSED_MIN`.
const CLOSED_DIVISOR: usize = 16;
const CLOSED_MIN: usize = 16;

pub(crate) const OUT_OF_RESOURCES: &str = "The balancer has run out of file descriptors, ports or memory";
pub(crate) const SETTINGS: &str = "LimitNOFILE (`ulimit -Hn`) or net.ipv4.ip_local_port_range";
pub(crate) const CLIENTS_WAIT: &str =
    "new connections wait, because all file descriptors are in use; raise LimitNOFILE or `ulimit -Hn`";

/// Chooses the connections to close in one round. Each candidate comes with the time since which it has been idle.
pub(crate) fn oldest(idle: impl Iterator<Item = (Instant, ConnId)>) -> Vec<ConnId> {
    let mut idle: Vec<(Instant, ConnId)> = idle.collect();
    let count = (idle.len() / CLOSED_DIVISOR).max(CLOSED_MIN);
    if count < idle.len() {
        idle.select_nth_unstable(count);
    }
    idle.into_iter().take(count).map(|(_, conn)| conn).collect()
}

/// Lets the dials of `work` use the last part of the reserve, which requests cannot take.
pub(crate) fn with_priority<C: Context>(cx: &mut C, work: impl FnOnce(&mut C)) {
    cx.runtime_requests().descriptor_reserve(ReserveRequest::Prioritize(true));
    work(cx);
    cx.runtime_requests().descriptor_reserve(ReserveRequest::Prioritize(false));
}

/// The step that a starved request repeats.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// The next step of its plan.
    Plan,
    /// The choice of a replica.
    Placement,
}

/// The requests of a core that wait for a descriptor, a port or memory.
#[derive(Debug, Default)]
pub(crate) struct Starved {
    /// The key is a request's deadline and its ticket, so a request that starves again keeps its position.
    waiting: BTreeMap<(Instant, u64), (ConnId, Step)>,
    /// The number of requests that may be tried again now.
    turns: usize,
}

impl Starved {
    pub(crate) fn insert(&mut self, conn: ConnId, ticket: u64, step: Step, until: Instant) {
        self.waiting.insert((until, ticket), (conn, step));
    }

    /// Offers a connection that a request has released to the oldest starved request, before a new request takes it.
    #[inline]
    pub(crate) fn on_release(&mut self) {
        self.turns += usize::from(self.turns < self.waiting.len());
    }

    /// Begins the retries of an interval. Returns whether any request waits.
    pub(crate) fn on_timer(&mut self) -> bool {
        self.turns = self.waiting.len().min(RETRIES_MAX);
        self.turns > 0
    }

    /// Removes the next request that may be tried again, and returns it with its ticket.
    #[inline]
    pub(crate) fn next(&mut self) -> Option<(ConnId, u64, Step)> {
        self.turns = self.turns.checked_sub(1)?;
        self.waiting.pop_first().map(|((_, ticket), (conn, step))| (conn, ticket, step))
    }
}
