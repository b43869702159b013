//! Sends each request to the cluster node that owns its key, and resends it after a redirect.
//!
//! If a node refuses connections, its requests fail immediately, so that the other nodes still get their load. A request for a busy or
//! silent node waits in that node's queue. At a fixed rate, the queue does not affect the load on other nodes. In a closed loop (without
//! `--rate`), the number of requests in flight is fixed. Queued requests count as in flight, so a slow node throttles the load as it would
//! throttle real clients.

use super::Client;
use crate::client::cluster_routing::{QueuedRequest, REDIRECTS_MAX, Redirect};
use crate::client::message::Message;
use crate::client::request::Request;
use crate::measurement::ErrorKind;
use crate::plan::{Stage, write_key};
use machine::{Context, Instant};
use wire::resp;

/// At a fixed rate, each core queues at most this many requests. When the limit is reached, all further requests are delayed, even those
/// for healthy nodes.
const QUEUED_MAX: usize = 1 << 20;
/// A request for an unreachable node normally fails immediately. After this many such failures in a row, a closed loop queues its requests
/// until the next dial has ended. Otherwise, the loop would spin while all nodes are unreachable.
const UNREACHABLE_STREAK_MAX: u32 = 64;

impl Client {
    /// Returns the limit on the total number of requests that are in flight or queued. The limit applies only if the target is a cluster.
    pub(super) fn cluster_capacity(&self) -> usize {
        let capacity = self.connections.capacity();
        match (self.stage == Stage::Running, self.pacing.is_open_loop()) {
            (true, true) => capacity + QUEUED_MAX,
            (true, false) => capacity.saturating_sub(self.connections.thinking_count()),
            (false, _) => capacity,
        }
    }

    /// Returns the node that owns the request's key. Outside a cluster, this is node 0.
    #[inline]
    pub(super) fn node_for(&mut self, request: &Request) -> u16 {
        let Some(routing) = &mut self.routing else { return 0 };
        self.key.clear();
        write_key(&mut self.key, request.operation.key, self.load.key_size);
        let key = self.redis.as_mut().map_or(&self.key[..], |redis| redis.routing_key(&request.operation));
        let node = routing.node_of(key);
        routing.unreachable_streak =
            if self.connections.reaches(node) { 0 } else { routing.unreachable_streak.saturating_add(1) };
        node
    }

    /// Handles a new request whose node has no free connection.
    pub(super) fn queue_or_fail(&mut self, node: u16, request: Request) {
        let routing =
            self.routing.as_mut().expect("outside a cluster, has_room guarantees a free connection");
        let may_fail = self.pacing.is_open_loop() || routing.unreachable_streak <= UNREACHABLE_STREAK_MAX;
        match routing.nodes[usize::from(node)].dial_error {
            Some(_) if self.stage == Stage::ReadingBack => self.keys.retry_later(request.operation.key),
            // No response time is recorded, because a time of zero would improve the percentiles.
            Some(kind) if may_fail => self.result.record_errors(kind, 1, request.measured),
            _ => routing.push(node, QueuedRequest { request, asking: false }),
        }
    }

    /// Returns the number of requests that are waiting for a reply or for a free connection.
    #[inline]
    pub(super) fn in_flight(&self) -> usize {
        let queued = self.routing.as_ref().map_or(0, |routing| routing.queued);
        self.connections.in_flight + queued + self.resend_queue.len()
    }

    pub(super) fn send_queued(&mut self, cx: &mut impl Context<Message = Message>) {
        self.resend_queued(cx);
        let nodes = self.routing.as_ref().map_or(0, |routing| routing.nodes.len() as u16);
        for node in 0..nodes {
            while let Some(free @ (index, conn, _)) = self.connections.longest_free(node) {
                let Some(routing) = &mut self.routing else { return };
                let Some(QueuedRequest { request, asking }) = routing.pop_front(node) else { break };
                if asking {
                    // ASKING makes the node accept the next command although the request's slot is still being migrated.
                    self.message.clear();
                    resp::write_request(&mut self.message, &[b"ASKING"]);
                    cx.write(conn, &self.message);
                    self.result.written += 1;
                    self.connections.on_sent_before(index, Request::preparation(cx.now()));
                }
                let sent = if request.redirects == 0 { cx.now() } else { request.sent };
                self.send_on(free, Request { sent, ..request }, asking, cx);
            }
        }
    }

    /// Handles an error reply on connection `index`. Returns whether the reply was a redirect.
    pub(super) fn on_cluster_error(
        &mut self,
        index: u32,
        request: Request,
        message: &[u8],
        cx: &mut impl Context<Message = Message>,
    ) -> bool {
        let Some(routing) = &mut self.routing else { return false };
        let node = &mut routing.nodes[usize::from(self.connections.node(index))];
        if message.starts_with(b"MOVED ") || message.starts_with(b"CLUSTERDOWN") {
            node.suspect_at = cx.now();
        }
        let Some(redirect) = Redirect::parse(message, &self.load.node_names, node.address) else {
            return false;
        };
        self.map_queries.is_futile = false;
        self.on_redirect(request, redirect, cx);
        true
    }

    /// Queues the request for the node to which the redirect points.
    fn on_redirect(
        &mut self,
        request: Request,
        redirect: Redirect,
        cx: &mut impl Context<Message = Message>,
    ) {
        self.stalls.record_reply();
        let Some(routing) = &mut self.routing else { return };
        if request.measured {
            let micros = cx.now().nanos_since(request.sent) / 1000;
            self.result.latencies.redirect.saturating_record(micros);
        }
        let learned = if request.redirects < REDIRECTS_MAX { routing.learn(redirect) } else { None };
        let Some(node) = learned else { return self.fail_queued(ErrorKind::Redirected, &request, cx.now()) };
        let request = Request { redirects: request.redirects + 1, ..request };
        routing.push(node, QueuedRequest { request, asking: redirect.once });
        self.connect_needed_nodes(cx);
    }

    /// Fails a request that no node has executed.
    pub(super) fn fail_queued(&mut self, kind: ErrorKind, request: &Request, now: Instant) {
        match self.stage {
            Stage::ReadingBack => self.keys.retry_later(request.operation.key),
            _ => self.record_failure(kind, request, now),
        }
    }

    /// Shortens the queues of overloaded nodes at the end of the run, and counts the removed requests as unsent. If those requests were
    /// sent after the end, the reported rate would be too high.
    pub(super) fn discard_backlog(&mut self, now: Instant) {
        let Some(routing) = &mut self.routing else { return };
        for request in routing.truncate(self.connections.capacity()) {
            // The time between `ready` and `sent` counts as a delay of the generator. Make that time zero, because the request was waiting
            // for a connection.
            self.record_failure(ErrorKind::Unsent, &Request { ready: now, sent: now, ..request }, now);
        }
    }

    /// Times out the requests that have been waiting for a connection since before `then`.
    pub(super) fn expire_queued(&mut self, then: Instant, now: Instant) {
        let mut expired = self.routing.as_mut().map(|routing| routing.expire(then)).unwrap_or_default();
        self.resend_queue.retain(|request| {
            let is_old = request.sent < then;
            expired.extend(is_old.then_some(*request));
            !is_old
        });
        for request in expired {
            self.fail_queued(ErrorKind::Timeout, &request, now);
        }
    }
}
