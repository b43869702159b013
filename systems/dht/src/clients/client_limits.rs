//! Enforces `maxclients`. Also tracks the *load* of the other cores: their number of clients, for `maxclients`, and the bytes of replies
//! that are waiting to be sent, for `maxmemory-clients`.
//!
//! Both limits apply to the whole node, but each core has its own clients. Querying the other cores for every decision
//! would cost a round trip, so each core broadcasts its numbers whenever they have changed significantly.

use crate::message::ClientLoad;
use core::time::Duration;
use dht_data::config::Limits;
use machine::{ConnId, Context, CoreId, ShardInfo};

/// The interval between checks for clients that are idle or do not read their replies. A client can exceed its timeout by this long.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// A core broadcasts its load when its client count or its waiting bytes have changed by `limit / cores / STEPS`, where `limit` is
/// `maxclients` or `maxmemory-clients` respectively.
const STEPS: usize = 64;

/// This core's view of the clients on the whole node.
#[derive(Debug)]
pub(crate) struct ClientCounts {
    /// The load that each core last reported, indexed by core.
    others: Vec<ClientLoad>,
    others_clients: usize,
    others_waiting: usize,
    /// The client count and waiting bytes that were last broadcast.
    published: (usize, usize),
}

impl ClientCounts {
    pub(super) fn new(shard: ShardInfo) -> Self {
        let others = vec![ClientLoad::default(); usize::from(shard.cores)];
        Self { others, others_clients: 0, others_waiting: 0, published: (0, 0) }
    }

    /// Records the load that another core has reported.
    pub(crate) fn update(&mut self, core: CoreId, load: ClientLoad) {
        if let Some(known) = self.others.get_mut(core.index()) {
            self.others_clients = self.others_clients - known.clients as usize + load.clients as usize;
            self.others_waiting = self.others_waiting - known.waiting as usize + load.waiting as usize;
            *known = load;
        }
    }

    /// Whether the node has reached `clients_max`, given that this core has `own` clients.
    pub(super) fn is_full(&self, own: usize, clients_max: u32) -> bool {
        own + self.others_clients >= clients_max as usize
    }

    /// Returns the bytes of replies that are waiting to be sent to the clients of other cores.
    pub(super) fn others_waiting(&self) -> usize {
        self.others_waiting
    }

    /// Returns the load to broadcast, if this core's client count or waiting bytes have changed significantly.
    #[inline]
    pub(super) fn take_unpublished(
        &mut self,
        clients: usize,
        waiting: usize,
        limits: &Limits,
    ) -> Option<ClientLoad> {
        if (clients, waiting) == self.published || self.others.len() < 2 {
            return None;
        }
        let parts = STEPS * self.others.len();
        // A change to zero is always broadcast.
        let is_significant = |now: usize, before: usize, limit: usize| {
            now != before && (now == 0 || now.abs_diff(before) >= (limit / parts).max(1))
        };
        let (clients_before, waiting_before) = self.published;
        if !is_significant(clients, clients_before, limits.clients_max as usize)
            && !is_significant(waiting, waiting_before, limits.clients_memory.of(limits.memory_max))
        {
            return None;
        }
        self.published = (clients, waiting);
        Some(ClientLoad { clients: u32::try_from(clients).unwrap_or(u32::MAX), waiting: waiting as u64 })
    }
}

/// The code and the text of the error for a connection that exceeds `maxclients`.
pub(super) const TOO_MANY_CLIENTS: (&str, &str) = ("ERR", "max number of clients reached");
/// Clients recognize Redis's protected mode by the code `DENIED`.
pub(super) const PUBLIC_CLIENT: (&str, &str) = (
    "DENIED",
    "the server has no password, so it refuses clients with a public address: set a password with --requirepass, or allow \
     everybody with --protected-mode no",
);

/// Sends an error to a new connection, and closes it.
pub(super) fn reject(conn: ConnId, is_framed: bool, (code, text): (&str, &str), cx: &mut impl Context) {
    let mut bytes = Vec::new();
    if is_framed {
        wire::frame::write_reply(&mut bytes, wire::frame::Reply::Failure(text.as_bytes()));
    } else {
        bytes.extend_from_slice(format!("-{code} {text}\r\n").as_bytes());
    }
    cx.write(conn, &bytes);
    cx.close(conn);
}

#[cfg(test)]
mod tests {
    use super::*;
    use dht_data::config::memory_amount::MemoryShare;
    use machine::NodeId;

    fn limits(clients_max: u32) -> Limits {
        Limits { clients_max, clients_memory: MemoryShare::Bytes(128 << 20), ..Limits::default() }
    }

    #[test]
    fn changes_that_matter_are_published_and_counted() {
        let mut counts = ClientCounts::new(ShardInfo { node: NodeId(0), core: CoreId(0), cores: 2 });
        let mut check = |clients, waiting, clients_max, expected: Option<(u32, u64)>| {
            let load = counts.take_unpublished(clients, waiting, &limits(clients_max));
            assert_eq!(load.map(|load| (load.clients, load.waiting)), expected, "{clients} {waiting}");
        };
        check(0, 0, 4, None);
        check(1, 0, 4, Some((1, 0)));
        check(1, 0, 4, None);
        // These changes are too small to be published.
        check(2, 0, 100_000, None);
        check(2, 1_000_000, 100_000, None);
        check(2, 1 << 20, 100_000, Some((2, 1 << 20)));
        check(800, 5, 100_000, Some((800, 5)));
        // Zero is always published.
        check(800, 0, 100_000, Some((800, 0)));
        check(0, 0, 100_000, Some((0, 0)));
        counts.update(CoreId(1), ClientLoad { clients: 3, waiting: 7 });
        counts.update(CoreId(1), ClientLoad { clients: 2, waiting: 5 });
        assert!(!counts.is_full(1, 4) && counts.is_full(2, 4));
        assert_eq!(counts.others_waiting(), 5);
    }

    #[test]
    fn a_single_core_publishes_nothing() {
        let mut counts = ClientCounts::new(ShardInfo { node: NodeId(0), core: CoreId(0), cores: 1 });
        assert_eq!(counts.take_unpublished(5, 5 << 20, &limits(10)), None);
        assert!(counts.is_full(10, 10));
    }
}
