//! Tracks the connections of one core and the requests in flight on each. A request goes to the connection that has been free the longest.
//! This rule spreads the load. It also keeps the measurement correct: if some connection was already free when a request became due, then
//! so was the chosen connection. A delay of the generator is therefore never mistaken for a wait for a free connection.

use super::protocol::ReplyReader;
use super::request::Request;
use crate::plan::{Load, Protocol};
use machine::{ConnId, Instant};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// All connections of one core. A connection keeps its index when it is reopened, because the index determines its
/// target and source addresses. Outside a cluster, all connections belong to node 0.
#[derive(Debug)]
pub(super) struct Connections {
    protocol: Protocol,
    all: Vec<Connection>,
    /// Maps the index of a `ConnId` to an index in `all`.
    by_conn: Vec<u32>,
    nodes: Vec<Node>,
    /// The number of connections at the start, before any node was added.
    initial_count: usize,
    /// How many requests may be in flight on each connection.
    depth: usize,
    /// How long a connection pauses after a response before it may carry the next request.
    think_time: Duration,
    /// In a cluster, a request needs a connection to the node of its key. A pause therefore does not occupy its connection, and only
    /// lowers the number of requests in flight.
    is_cluster: bool,
    /// The connections that are pausing for their think time, each with the time at which its pause ends. The earliest comes first.
    thinking: VecDeque<(Instant, u32)>,
    /// The number of open connections.
    pub(super) open: usize,
    pub(super) in_flight: usize,
}

#[derive(Debug)]
struct Connection {
    node: u16,
    conn: Option<ConnId>,
    is_open: bool,
    /// Whether the server still answers the requests in flight, but accepts no new ones.
    is_closing: bool,
    dialled_at: Instant,
    reader: ReplyReader,
    in_flight: VecDeque<Request>,
    free_since: Instant,
    /// Whether the connection is in its node's `free` queue.
    is_queued: bool,
    is_thinking: bool,
    opens_after_thinking: bool,
}

impl Connection {
    #[inline]
    fn has_room(&self, depth: usize) -> bool {
        self.is_open && !self.is_closing && self.in_flight.len() < depth
    }
}

#[derive(Debug, Default)]
struct Node {
    /// The connections that had room for another request when they were added to this queue. The connection that has
    /// been free the longest comes first.
    free: VecDeque<u32>,
    open: usize,
}

impl Connections {
    /// Creates `count` connections, assigned to the nodes round-robin.
    pub(super) fn new(load: &Load, count: usize, depth: usize, nodes: usize) -> Self {
        let node = |_| Node { free: VecDeque::with_capacity(count / nodes + 1), open: 0 };
        let mut connections = Self {
            protocol: load.protocol.clone(),
            all: Vec::with_capacity(count),
            by_conn: Vec::with_capacity(count),
            nodes: (0..nodes).map(node).collect(),
            initial_count: count,
            depth,
            think_time: Duration::ZERO,
            is_cluster: load.slot_owners.is_some(),
            thinking: VecDeque::new(),
            open: 0,
            in_flight: 0,
        };
        (0..count).for_each(|index| connections.add((index % nodes) as u16));
        connections
    }

    /// Adds a node with `count` connections. Returns the index of the first connection.
    pub(super) fn add_node(&mut self, count: usize) -> u32 {
        let first = self.all.len() as u32;
        self.nodes.push(Node::default());
        let node = (self.nodes.len() - 1) as u16;
        (0..count).for_each(|_| self.add(node));
        first
    }

    fn add(&mut self, node: u16) {
        self.all.push(Connection {
            node,
            conn: None,
            is_open: false,
            is_closing: false,
            dialled_at: Instant::ZERO,
            reader: ReplyReader::new(&self.protocol),
            in_flight: VecDeque::with_capacity(self.depth),
            free_since: Instant::ZERO,
            is_queued: false,
            is_thinking: false,
            opens_after_thinking: false,
        });
    }

    /// Returns the number of connections, including closed ones.
    pub(super) fn count(&self) -> u32 {
        self.all.len() as u32
    }

    /// Returns the number of requests that a closed-loop run (a run without `--rate`) keeps in flight. Connections to nodes that are added
    /// later do not increase this number, so that the load stays the same when a cluster changes.
    pub(super) fn capacity(&self) -> usize {
        self.initial_count * self.depth
    }

    pub(super) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn node(&self, index: u32) -> u16 {
        self.all[index as usize].node
    }

    /// Returns whether any connection to `node` is open.
    pub(super) fn reaches(&self, node: u16) -> bool {
        self.nodes[usize::from(node)].open > 0
    }

    /// Sets the pipeline depth for the next stage of the run, such as preloading the keys.
    pub(super) fn set_depth(&mut self, depth: usize) {
        self.depth = depth;
    }

    pub(super) fn index_of(&self, conn: ConnId) -> Option<u32> {
        let index = *self.by_conn.get(conn.index())?;
        (self.all.get(index as usize)?.conn == Some(conn)).then_some(index)
    }

    pub(super) fn conn(&self, index: u32) -> Option<ConnId> {
        self.all[index as usize].conn
    }

    pub(super) fn is_open(&self, index: u32) -> bool {
        self.all[index as usize].is_open
    }

    pub(super) fn reader(&mut self, index: u32) -> &mut ReplyReader {
        &mut self.all[index as usize].reader
    }

    pub(super) fn on_dialled(&mut self, index: u32, conn: ConnId, now: Instant) {
        if self.by_conn.len() <= conn.index() {
            self.by_conn.resize(conn.index() + 1, u32::MAX);
        }
        self.by_conn[conn.index()] = index;
        let connection = &mut self.all[index as usize];
        connection.conn = Some(conn);
        connection.dialled_at = now;
    }

    /// Marks the connection as open. `first` holds the setup requests that have already been sent on the connection. If
    /// `first` is empty, the connection is free immediately. Returns the time at which the connection was dialled.
    pub(super) fn on_open(&mut self, index: u32, first: &[Request], now: Instant) -> Instant {
        let connection = &mut self.all[index as usize];
        connection.is_open = true;
        connection.is_closing = false;
        connection.reader = ReplyReader::new(&self.protocol);
        connection.free_since = now;
        connection.in_flight.extend(first);
        self.open += 1;
        self.nodes[usize::from(connection.node)].open += 1;
        self.in_flight += first.len();
        if first.is_empty() {
            self.queue_if_free(index);
        }
        self.all[index as usize].dialled_at
    }

    /// Keeps new requests away from the connection until it is reopened.
    pub(super) fn on_closing(&mut self, index: u32) {
        self.all[index as usize].is_closing = true;
    }

    /// Marks the connection as closed. Returns whether it had been open, and the requests that were in flight on it.
    pub(super) fn on_close(&mut self, index: u32) -> (bool, impl Iterator<Item = Request> + '_) {
        let connection = &mut self.all[index as usize];
        let was_open = core::mem::take(&mut connection.is_open);
        connection.conn = None;
        self.open -= usize::from(was_open);
        self.nodes[usize::from(connection.node)].open -= usize::from(was_open);
        self.in_flight -= connection.in_flight.len();
        (was_open, connection.in_flight.drain(..))
    }

    /// Returns the connection to `node` that has been free the longest, and the time at which it became free.
    #[inline]
    pub(super) fn longest_free(&mut self, node: u16) -> Option<(u32, ConnId, Instant)> {
        let free = &mut self.nodes[usize::from(node)].free;
        while let Some(&index) = free.front() {
            let connection = &mut self.all[index as usize];
            match connection.conn {
                Some(conn) if connection.has_room(self.depth) => {
                    return Some((index, conn, connection.free_since));
                }
                _ => {
                    connection.is_queued = false;
                    free.pop_front();
                }
            }
        }
        None
    }

    /// Like [`longest_free`](Self::longest_free), but returns the given connection if it has room for a request.
    pub(super) fn if_free(&self, index: u32) -> Option<(u32, ConnId, Instant)> {
        let connection = &self.all[index as usize];
        connection.has_room(self.depth).then_some((index, connection.conn?, connection.free_since))
    }

    /// Returns the request to which the next reply belongs.
    pub(super) fn oldest(&mut self, index: u32) -> Option<&mut Request> {
        self.all[index as usize].in_flight.front_mut()
    }

    /// Records a request sent on the connection that [`longest_free`](Self::longest_free) returned.
    pub(super) fn on_sent(&mut self, index: u32, request: Request) {
        self.on_sent_before(index, request);
        let connection = &mut self.all[index as usize];
        connection.is_queued = false;
        let first = self.nodes[usize::from(connection.node)].free.pop_front();
        debug_assert_eq!(first, Some(index), "a request must go to the first free connection");
        self.queue_if_free(index);
    }

    /// Records a sent request without changing the queue of free connections. An example is the `ASKING` command, which is sent just before
    /// a redirected request.
    pub(super) fn on_sent_before(&mut self, index: u32, request: Request) {
        self.all[index as usize].in_flight.push_back(request);
        self.in_flight += 1;
    }

    /// Removes and returns the request that a reply answers, or `None` if no request is in flight. `flushed` is the time at which the
    /// connection's output was last passed to the kernel. If no other request is in flight, `flushed` is the exact send time of the
    /// answered request.
    pub(super) fn on_reply(
        &mut self,
        index: u32,
        received: Instant,
        flushed: Option<Instant>,
    ) -> Option<Request> {
        let connection = &mut self.all[index as usize];
        let mut request = connection.in_flight.pop_front()?;
        self.in_flight -= 1;
        if let (true, 0, Some(flushed)) = (connection.in_flight.is_empty(), request.redirects, flushed) {
            request.sent = request.sent.max(flushed);
        }
        connection.free_since = received;
        if !self.think_time.is_zero() {
            connection.is_thinking = true;
            self.thinking.push_back((received + self.think_time, index));
        }
        if self.think_time.is_zero() || self.is_cluster {
            self.queue_if_free(index);
        }
        Some(request)
    }

    /// Makes the operation with this number the next one that [`on_reply`](Self::on_reply) returns. The other requests keep their order.
    pub(super) fn move_to_front(&mut self, index: u32, number: u64) {
        if let Some(request) = self.withdraw(index, number) {
            self.all[index as usize].in_flight.push_front(request);
            self.in_flight += 1;
        }
    }

    /// Removes and returns the operation with this number, which will get no reply on this connection.
    pub(super) fn withdraw(&mut self, index: u32, number: u64) -> Option<Request> {
        let requests = &mut self.all[index as usize].in_flight;
        let position = requests.iter().position(|request| request.operation.version == number)?;
        self.in_flight -= 1;
        requests.remove(position)
    }

    /// Turns on the think time, and gives each connection a first pause, so that the first requests of all cores are spread evenly over
    /// one think time after `start`. Connections that started together would stay together, and the run would measure their bursts.
    pub(super) fn start_thinking(&mut self, think_time: Duration, start: Instant, core: u16, cores: u16) {
        self.think_time = think_time;
        if !self.is_cluster {
            self.nodes.iter_mut().for_each(|node| node.free.clear());
            self.all.iter_mut().for_each(|connection| connection.is_queued = false);
        }
        let count = f64::from(self.count());
        for (index, connection) in (0..).zip(&mut self.all) {
            connection.is_thinking = true;
            let share = (f64::from(index) + f64::from(core) / f64::from(cores)) / count;
            self.thinking.push_back((start + think_time.mul_f64(share), index));
        }
    }

    /// Returns the number of connections that are pausing for their think time.
    pub(super) fn thinking_count(&self) -> usize {
        self.thinking.len()
    }

    /// Cancels the think time that the latest reply has started on this connection.
    pub(super) fn cancel_thinking(&mut self, index: u32) {
        self.thinking.pop_back_if(|(_, latest)| *latest == index);
        self.all[index as usize].is_thinking = false;
    }

    /// Frees the next connection whose think time is over. Returns its index and whether it has to be reopened.
    pub(super) fn end_thinking(&mut self, now: Instant) -> Option<(u32, bool)> {
        let (_, index) = self.thinking.pop_front_if(|(until, _)| *until <= now)?;
        let connection = &mut self.all[index as usize];
        connection.free_since = now;
        connection.is_thinking = false;
        let opens = core::mem::take(&mut connection.opens_after_thinking);
        self.queue_if_free(index);
        Some((index, opens))
    }

    /// Call this after a connection has been closed. If the connection's think time has not ended yet, this returns true and marks the
    /// connection, so that `end_thinking` later reports that it has to be reopened.
    pub(super) fn opens_after_thinking(&mut self, index: u32) -> bool {
        let connection = &mut self.all[index as usize];
        connection.opens_after_thinking = connection.is_thinking;
        connection.is_thinking
    }

    pub(super) fn is_idle(&self, index: u32) -> bool {
        self.all[index as usize].in_flight.is_empty()
    }

    /// Returns the earliest time at which a think time ends.
    pub(super) fn thinking_until(&self) -> Option<Instant> {
        self.thinking.front().map(|(until, _)| *until)
    }

    /// Returns the first connection in `among` whose oldest request was sent before `then`.
    pub(super) fn next_overdue(&self, mut among: Range<u32>, then: Instant) -> Option<u32> {
        among.find(|index| self.requests(*index).next().is_some_and(|request| request.sent < then))
    }

    /// Returns the requests in flight on a connection, in the order in which they were written.
    pub(super) fn requests(&self, index: u32) -> impl Iterator<Item = &Request> {
        self.all[index as usize].in_flight.iter()
    }

    fn queue_if_free(&mut self, index: u32) {
        let connection = &mut self.all[index as usize];
        if !connection.is_queued && connection.has_room(self.depth) {
            connection.is_queued = true;
            self.nodes[usize::from(connection.node)].free.push_back(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::OperationKind;
    use crate::plan::Operation;
    use machine::slab::Slab;

    fn at(nanos: u64) -> Instant {
        Instant::from_nanos(nanos)
    }

    fn request() -> Request {
        Request::unmeasured(Operation { kind: OperationKind::Get, key: 3, version: 9 }, at(0))
    }

    #[test]
    fn connections_are_used_round_robin_up_to_the_pipeline_depth() {
        let mut conns = Slab::new();
        let mut connections = Connections::new(&Load::default(), 3, 2, 1);
        for index in 0..3 {
            connections.on_dialled(index, ConnId(conns.insert(())), at(1));
            assert_eq!(connections.on_open(index, &[], at(2)), at(1));
        }
        let mut order = Vec::new();
        while let Some((index, ..)) = connections.longest_free(0) {
            connections.on_sent(index, request());
            order.push(index);
        }
        assert_eq!(order, [0, 1, 2, 0, 1, 2]);
        let sent = |request: Option<Request>| request.map(|request| request.sent);
        assert_eq!(sent(connections.on_reply(1, at(7), Some(at(5)))), Some(at(0)));
        assert_eq!(sent(connections.on_reply(1, at(9), Some(at(5)))), Some(at(5)));
        assert_eq!(sent(connections.on_reply(1, at(9), None)), None);
        let free = connections.longest_free(0);
        assert_eq!(free.map(|(index, _, since)| (index, since)), Some((1, at(9))));
        let conn = connections.conn(1).unwrap();
        assert_eq!(connections.on_close(1).1.count(), 0);
        assert_eq!(connections.index_of(conn), None);
        assert!(connections.longest_free(0).is_none());
        assert_eq!((connections.open, connections.in_flight), (2, 4));
    }

    #[test]
    fn each_node_has_its_own_connections() {
        let mut conns = Slab::new();
        let mut connections = Connections::new(&Load::default(), 3, 1, 2);
        assert_eq!(connections.add_node(1), 3);
        assert_eq!([0, 1, 2, 3].map(|index| connections.node(index)), [0, 1, 0, 2]);
        let conn = ConnId(conns.insert(()));
        connections.on_dialled(1, conn, at(1));
        connections.on_open(1, &[], at(2));
        assert!(connections.longest_free(0).is_none() && connections.longest_free(1).is_some());
        assert_eq!([0, 1, 2].map(|node| connections.reaches(node)), [false, true, false]);
        assert_eq!(connections.capacity(), 3);
        assert!(connections.on_close(1).0);
        assert!(!connections.reaches(1));
    }
}
