//! Appends unique numbers to lists, and records which shard has acknowledged each number.

use super::operator::hosts_of;
use crate::replication::clients::TIMEOUT;
use crate::replication::cluster::{CLUSTER_CLIENT_PORT, Cluster};
use crate::resp::{Connection, Reply, Request};
use machine::Instant;
use std::collections::VecDeque;
use std::net::SocketAddr;

/// The number of lists. Most batches of slots contain one of them.
pub(super) const LISTS: u64 = 32;
const PIPELINE_LENGTH: usize = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) list: u64,
    pub(super) number: u64,
    pub(super) shard: u16,
    pub(super) sent_at: Instant,
}

impl Write {
    fn request(&self) -> Request {
        Request::command(&format!("RPUSH {} {}", self.list, self.number))
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) acknowledged: Vec<Write>,
    pipelines: Vec<(Connection, VecDeque<Write>)>,
    last_number: u64,
}

impl Ledger {
    /// Sends writes to a shard's leader. The port for cluster clients forwards nothing, so only that shard can acknowledge them.
    pub(super) fn send(&mut self, shard: u16, cluster: &mut Cluster<'_>) {
        let Some(leader) = cluster.leader_among(&hosts_of(shard)) else { return };
        let address = SocketAddr::new(cluster.sim.ip_address(leader), CLUSTER_CLIENT_PORT);
        let connection = Connection::to_listener(cluster.sim, leader, address.into());
        let mut writes = VecDeque::new();
        for _ in 0..PIPELINE_LENGTH {
            self.last_number += 1;
            let list = cluster.rng.below(LISTS);
            writes.push_back(Write { list, number: self.last_number, shard, sent_at: cluster.sim.now() });
        }
        connection.send(cluster.sim, &writes.iter().map(Write::request).collect::<Vec<_>>());
        self.pipelines.push((connection, writes));
    }

    pub(super) fn receive(&mut self, cluster: &mut Cluster<'_>) {
        let sim = &mut *cluster.sim;
        self.pipelines.retain_mut(|(connection, writes)| {
            while let Some(reply) = writes.front().and_then(|write| connection.poll(sim, &write.request())) {
                self.acknowledged.extend(writes.pop_front().filter(|_| matches!(reply, Reply::Integer(_))));
            }
            let is_waiting = writes.front().is_some_and(|write| sim.now() < write.sent_at + TIMEOUT);
            if !is_waiting {
                sim.reset(connection.client);
            }
            is_waiting
        });
    }
}
