//! Chooses the connection for each request of a replay, so that the server executes dependent requests in their captured order.
//!
//! A request depends on the previous request of its client, and on the previous writes to its keys. It normally uses its client's
//! connection. While a request on which it depends is unanswered, it follows on that request's connection, because waiting would limit a
//! popular key to one write per round trip. It waits only if there are several such connections.

use super::connections::Connections;
use super::request::Purpose;
use crate::options::OperationKind;
use crate::plan::{Capture, Operation};
use machine::{ConnId, Instant};

#[derive(Clone, Copy, Debug, Default)]
struct Sent {
    connection: u32,
    /// Requests are numbered from 1, so the default is never in flight.
    number: u64,
}

impl Sent {
    fn is_in_flight(self, connections: &Connections) -> bool {
        let oldest =
            connections.requests(self.connection).find(|request| request.purpose == Purpose::Operation);
        oldest.is_some_and(|oldest| oldest.operation.version <= self.number)
    }
}

#[derive(Debug, Default)]
pub(super) struct Replay {
    /// The number of requests sent, in all repetitions.
    count: u64,
    by_request: Vec<Sent>,
    by_client: Vec<Sent>,
    /// Whether the next request has found no connection.
    is_blocked: bool,
    /// When the replay was last unblocked. Requests are sent in order, so a waiting request also delays those of other connections, and
    /// that wait is not a delay of the generator.
    unblocked_at: Instant,
    /// When the latest reply arrived.
    pub(super) replied_at: Instant,
}

impl Replay {
    pub(super) fn new(capture: &Capture) -> Self {
        Self {
            by_request: vec![Sent::default(); capture.requests.len()],
            by_client: vec![Sent::default(); capture.clients as usize],
            ..Self::default()
        }
    }

    fn position(&self) -> usize {
        (self.count % self.by_request.len() as u64) as usize
    }

    /// Returns the connection for the next request, or `None` if the request must wait.
    pub(super) fn connection(
        &mut self,
        capture: &Capture,
        connections: &mut Connections,
    ) -> Option<(u32, ConnId, Instant)> {
        let request = &capture.requests[self.position()];
        let writes = capture.predecessors[request.predecessors.clone()]
            .iter()
            .map(|index| self.by_request[*index as usize]);
        let mut unanswered = writes
            .chain([self.by_client[request.client as usize]])
            .filter(|sent| sent.is_in_flight(connections));
        let own = request.client % connections.count();
        let free = match unanswered.next() {
            Some(first) if unanswered.any(|other| other.connection != first.connection) => None,
            Some(first) => connections.if_free(first.connection),
            None if connections.is_open(own) => connections.if_free(own),
            None => connections.longest_free(0),
        };
        if let (true, Some((.., free_since))) = (self.is_blocked, free) {
            self.unblocked_at = self.unblocked_at.max(free_since).max(self.replied_at);
        }
        self.is_blocked = free.is_none();
        free
    }

    /// Records that the next request is sent on `connection`. Returns its operation, and the time until which it had to wait.
    pub(super) fn take(&mut self, capture: &Capture, connection: u32) -> (Operation, Instant) {
        let position = self.position();
        self.count += 1;
        let sent = Sent { connection, number: self.count };
        self.by_request[position] = sent;
        self.by_client[capture.requests[position].client as usize] = sent;
        (Operation { kind: OperationKind::Get, key: position as u64, version: self.count }, self.unblocked_at)
    }
}
