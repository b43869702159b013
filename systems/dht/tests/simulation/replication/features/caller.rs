//! A client that has at most one request in flight.

use crate::replication::clients::TIMEOUT;
use crate::replication::cluster::Cluster;
use crate::resp::{Connection, Reply, Request};
use machine::Instant;

/// `T` is a note about the request in flight, which is returned with the reply.
pub(super) struct Caller<T> {
    connection: Option<Connection>,
    /// The number of connections that have been opened.
    pub(super) connections: usize,
    pending: Option<(Request, T, Instant)>,
}

impl<T> Default for Caller<T> {
    fn default() -> Self {
        Self { connection: None, connections: 0, pending: None }
    }
}

/// Connects to a random member, which is more often the leader than any other.
pub(super) fn connect(cluster: &mut Cluster<'_>) -> Connection {
    let any = cluster.pick(&cluster.members());
    let host = cluster.leader().filter(|_| cluster.rng.below(3) == 0).unwrap_or(any);
    Connection::to(cluster.sim, host)
}

impl<T> Caller<T> {
    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    pub(super) fn is_busy(&self) -> bool {
        self.pending.is_some()
    }

    /// Decides whether to send a request now.
    pub(super) fn is_due(&self, cluster: &mut Cluster<'_>, sending_per_mille: u64) -> bool {
        !self.is_busy() && cluster.rng.chance_per_mille(sending_per_mille)
    }

    /// Closes the connection at random, so that the next request goes to another node.
    pub(super) fn maybe_disconnect(&mut self, cluster: &mut Cluster<'_>) {
        if cluster.rng.below(8) == 0 {
            self.disconnect(cluster);
        }
    }

    pub(super) fn disconnect(&mut self, cluster: &mut Cluster<'_>) {
        self.connection.take().into_iter().for_each(|connection| cluster.sim.reset(connection.client));
        self.pending = None;
    }

    pub(super) fn send(&mut self, cluster: &mut Cluster<'_>, request: Request, note: T) {
        self.connections += usize::from(!self.is_connected());
        let connection = self.connection.get_or_insert_with(|| connect(cluster));
        connection.send(cluster.sim, std::slice::from_ref(&request));
        self.pending = Some((request, note, cluster.sim.now()));
    }

    /// Returns the reply if it has arrived. If the connection is lost or the reply is late, the request is forgotten.
    pub(super) fn receive(&mut self, cluster: &mut Cluster<'_>) -> Option<(T, Reply)> {
        let connection = self.connection.as_mut()?;
        if let Some(reply) =
            self.pending.as_ref().and_then(|(request, ..)| connection.poll(cluster.sim, request))
        {
            return self.pending.take().map(|(_, note, _)| (note, reply));
        }
        let is_late = self.pending.as_ref().is_some_and(|(.., sent)| *sent + TIMEOUT < cluster.sim.now());
        if is_late || cluster.sim.is_closed(connection.client) {
            self.disconnect(cluster);
        }
        None
    }
}
