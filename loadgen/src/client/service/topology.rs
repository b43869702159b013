//! Follows the changes of a cluster during a run: failovers, new nodes and removed nodes.

use super::Client;
use crate::client::cluster_routing::{ClusterNode, QueuedRequest};
use crate::client::message::Message;
use crate::client::request::Request;
use crate::measurement::ErrorKind;
use crate::plan::Stage;
use machine::{ConnId, Context, Input, Instant};
use std::time::Duration;

/// The number of ticks between two checks for suspect nodes, which are nodes that may have failed or lost their slots.
/// Each check starts at most one query for the slot map.
const CHECK_TICKS: u64 = 50;
/// A node is suspect if it leaves a request unanswered for this long.
const SILENCE_MAX: Duration = Duration::from_millis(250);

impl Client {
    /// Returns the cluster node of connection `index`, or `None` outside a cluster.
    pub(super) fn cluster_node(&mut self, index: u32) -> Option<&mut ClusterNode> {
        Some(&mut self.routing.as_mut()?.nodes[usize::from(self.connections.node(index))])
    }

    /// Returns the node of connection `index` if that node is retired, which means that it owns no slots and has no queued requests.
    pub(super) fn retired_node(&mut self, index: u32) -> Option<&mut ClusterNode> {
        let has_begun = self.stage != Stage::Connecting;
        self.cluster_node(index).filter(|node| has_begun && !node.is_needed())
    }

    /// Fetches the slot map if a node has become suspect and that node owns slots or has queued requests. A healthy cluster is never
    /// queried.
    pub(super) fn check_topology(&mut self, cx: &mut impl Context<Message = Message>) {
        let Some(routing) = &mut self.routing else { return };
        if self.stage == Stage::Connecting || !self.ticks.is_multiple_of(CHECK_TICKS) {
            return;
        }
        let now = cx.now();
        let then = Instant::from_nanos(now.nanos().saturating_sub(machine::time::nanos(SILENCE_MAX)));
        let mut from = 0;
        while let Some(index) = self.connections.next_overdue(from..self.connections.count(), then) {
            routing.nodes[usize::from(self.connections.node(index))].suspect_at = now;
            from = index + 1;
        }
        for (node, number) in routing.nodes.iter_mut().zip(0..) {
            if !self.connections.reaches(number) {
                node.suspect_at = now;
            }
        }
        self.map_queries.expire(cx);
        if routing
            .nodes
            .iter()
            .any(|node| node.is_needed() && node.suspect_at > self.map_queries.last_started)
        {
            self.map_queries.start(&self.load, cx);
        }
    }

    /// Reads the reply to a query for the slot map, and moves the queued requests to their new nodes.
    pub(super) fn on_map_bytes(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context<Message = Message>,
    ) {
        let Some(map) = self.map_queries.on_bytes(conn, input, &self.load, cx) else { return };
        let Some(routing) = &mut self.routing else { return };
        if !routing.apply(&map) {
            return;
        }
        let mut queued = routing.truncate(0);
        queued.sort_by_key(|request| request.sent);
        self.connect_needed_nodes(cx);
        for request in queued {
            let node = self.node_for(&request);
            // The time from `ready` until the request is sent counts as a delay of the generator. Reset `ready` to exclude the wait for the
            // slot's previous owner.
            let request = Request { ready: cx.now(), ..request };
            if let Some(routing) = &mut self.routing {
                routing.push(node, QueuedRequest { request, asking: false });
            }
        }
        self.advance(cx);
    }

    /// Dials the nodes that are new, or that are needed again. A new node gets as many connections as each node got at the start of the
    /// run.
    pub(super) fn connect_needed_nodes(&mut self, cx: &mut impl Context<Message = Message>) {
        let Some(routing) = &mut self.routing else { return };
        let count = (self.result.connections as usize / self.load.targets.len()).max(1);
        for node in &mut routing.nodes[self.connections.node_count()..] {
            node.parked.extend((self.connections.add_node(count)..).take(count));
            self.map_queries.add_address(node.address);
        }
        for node in routing.nodes.iter_mut().filter(|node| node.is_needed() && !node.parked.is_empty()) {
            node.dial_error = None;
            node.parked.drain(..).for_each(|index| self.dialler.want(index));
        }
        self.dial(cx);
    }

    /// Marks the node of connection `index` as suspect after that connection has ended. If a dial failed and the node
    /// has no open connection, the node is unreachable, so its queued requests fail.
    pub(super) fn on_node_error(&mut self, index: u32, dial_error: Option<ErrorKind>, now: Instant) {
        let number = self.connections.node(index);
        let is_reachable = self.connections.reaches(number);
        let Some(node) = self.cluster_node(index) else { return };
        node.suspect_at = now;
        let (Some(kind), false) = (dial_error, is_reachable) else { return };
        node.dial_error = Some(kind);
        while let Some(queued) = self.routing.as_mut().and_then(|routing| routing.pop_front(number)) {
            self.fail_queued(kind, &queued.request, now);
        }
    }
}
