//! Limits the number of pipes that a follower opens at the same time.

use crate::message::DhtContext;
use machine::{ConnId, Instant};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of pipes that a follower's core opens at a time. After a failover, all clients need a pipe at once, and if all their
/// handshakes ran concurrently, they would all time out.
const DIALS_MAX: usize = 32;

/// Makes the clients of a follower's core take turns in opening their pipes.
#[derive(Debug, Default)]
pub(super) struct DialQueue {
    /// The pipes that the leader has yet to accept, each with the leader's term.
    dials: BTreeMap<ConnId, u64>,
    /// The clients that wait for their turn. Each of them is also in `Access::waiting`.
    pub(super) clients: BTreeSet<ConnId>,
    /// The time at which a waiting client last got its turn.
    pub(super) advanced_at: Option<Instant>,
}

impl DialQueue {
    /// Returns whether a client may dial the leader of `term` now. Otherwise the client is queued.
    pub(super) fn admit(&mut self, client: ConnId, term: u64, cx: &impl DhtContext) -> bool {
        self.dials.retain(|link, dialled_in| *dialled_in == term && cx.writable_bytes(*link) > 0);
        let is_full = self.dials.len() >= DIALS_MAX;
        self.clients.extend(is_full.then_some(client));
        !is_full
    }

    pub(super) fn on_dial(&mut self, link: ConnId, term: u64) {
        self.dials.insert(link, term);
    }

    /// Records that the leader has accepted a pipe, and returns the client whose turn it is.
    pub(super) fn on_accepted(&mut self, link: ConnId, now: Instant) -> Option<ConnId> {
        self.dials.remove(&link);
        self.clients.pop_first().inspect(|_| self.advanced_at = Some(now))
    }
}
