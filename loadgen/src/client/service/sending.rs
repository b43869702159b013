//! Sends the requests of each stage of a run on the connections that are free. The keys are written before the measurement (preloading),
//! and may be read back after it.

use super::{Client, PACING_TIMER};
use crate::client::message::Message;
use crate::client::protocol;
use crate::client::request::Request;
use crate::measurement::History;
use crate::options::OperationKind;
use crate::plan::{NextRequest, Operation, Stage, value_size, write_key, write_value};
use machine::{ConnId, Context, Instant};

/// The maximum number of requests that one call to `send_due` sends. A timer sends the rest.
const BURST_MAX: usize = 1024;
/// In an open loop, one turn of the event loop adds at most this many pipelines to the requests in flight. A turn reads only about 64
/// connections. If it sent every request that is due, a generator that has fallen behind would leave more and more replies unread.
const TURN_GROWTH_MAX: usize = 16;
/// Preloading limits its requests in flight so that their values add up to at most this many bytes. One request is always allowed.
const PRELOAD_BYTES: usize = 8 << 20;

impl Client {
    /// Preloads or reads back the next keys. The stage ends after the last key, or when no connection is left.
    pub(super) fn send_keys(&mut self, cx: &mut impl Context<Message = Message>) {
        self.send_queued(cx);
        let in_flight_max = (PRELOAD_BYTES / self.load.value_sizes.max().max(1)).max(1);
        let kind = if self.stage == Stage::ReadingBack { OperationKind::Get } else { OperationKind::Set };
        while self.in_flight() < in_flight_max && self.has_room() {
            let Some(key) = self.keys.next() else { break };
            self.send(Request::unmeasured(Operation { kind, key, version: 0 }, cx.now()), cx);
        }
        if self.in_flight() == 0 && (self.keys.is_finished() || self.is_disconnected()) {
            match self.stage {
                Stage::ReadingBack => self.finish(cx),
                _ => self.report_stage(cx),
            }
        }
    }

    /// Returns whether no connection is open and none will be opened.
    fn is_disconnected(&self) -> bool {
        self.connections.open == 0
            && self.dialler.is_idle()
            && self.resting.is_empty()
            && self.connections.thinking_until().is_none()
    }

    fn is_replay(&self) -> bool {
        self.redis.as_ref().is_some_and(|redis| redis.is_replay())
    }

    /// Returns whether another request can be sent or, in a cluster, queued for its node.
    #[inline]
    fn has_room(&mut self) -> bool {
        match self.routing {
            None if self.is_replay() => self.replay_connection().is_some(),
            None => self.connections.longest_free(0).is_some(),
            Some(_) => self.in_flight() < self.cluster_capacity(),
        }
    }

    pub(super) fn send_due(&mut self, cx: &mut impl Context<Message = Message>) {
        if cx.now() < self.window.start {
            return;
        }
        if !self.load.think_time.is_zero() {
            self.end_thinking(cx);
        }
        self.send_queued(cx);
        for _ in 0..BURST_MAX {
            let is_full = self.result.history.as_ref().is_some_and(History::is_full);
            if self.requests_left == Some(0)
                && self.in_flight() > self.connections.capacity()
                && self.routing.is_some()
            {
                // With `--requests`, every request must be sent. Ending the stage now would call `discard_backlog`, which could drop
                // requests that are queued for cluster nodes. Wait until the queues are shorter.
                return;
            }
            if is_full || self.requests_left == Some(0) {
                return self.drain(cx.now(), is_full, cx);
            }
            if self.is_disconnected() {
                return self.drain(cx.now(), true, cx);
            }
            if !self.has_room() {
                return self.open_resting(cx);
            }
            if self.is_turn_full(cx.now()) {
                return;
            }
            let Some((due, measured)) = self.take_due(cx) else { return };
            if self.is_replay() {
                self.replay_next(due, measured, cx);
                continue;
            }
            let operation = self.operations.next();
            self.send(Request::new(operation, due, cx.now(), measured), cx);
        }
        self.set_pacing_timer(cx.now(), cx);
    }

    /// Returns whether further requests must wait for the next turn. They do not at the end of the run, where they would stay unsent.
    #[inline]
    fn is_turn_full(&self, now: Instant) -> bool {
        self.pacing.is_open_loop()
            && self.in_flight() >= self.in_flight_before_turn + TURN_GROWTH_MAX * self.load.pipeline as usize
            && self.window.until.is_none_or(|until| now < until)
    }

    /// Lets the next turn send the requests that this turn had no room for.
    pub(super) fn defer_requests(&mut self, cx: &mut impl Context<Message = Message>) {
        if self.stage == Stage::Running && self.is_turn_full(cx.now()) {
            self.set_pacing_timer(cx.now(), cx);
        }
        self.in_flight_before_turn = self.in_flight();
    }

    /// Takes the next request if one is due. Returns its due time and whether it is measured. Call this only when `has_room` returns
    /// true.
    #[inline]
    fn take_due(&mut self, cx: &mut impl Context<Message = Message>) -> Option<(Instant, bool)> {
        let due = match self.pacing.next(cx.now(), self.window.until) {
            NextRequest::Due(due) => due,
            NextRequest::NotBefore(at) => {
                self.set_pacing_timer(at, cx);
                return None;
            }
            NextRequest::Never => return None,
        };
        let measured = self.window.is_measured(due);
        self.taken += u64::from(measured);
        if let (Some(left), true) = (&mut self.requests_left, measured) {
            *left -= 1;
        }
        Some((due, measured))
    }

    pub(super) fn set_pacing_timer(&mut self, at: Instant, cx: &mut impl Context<Message = Message>) {
        if self.pacing_timer != Some(at) {
            self.pacing_timer = Some(at);
            cx.set_timer_at(PACING_TIMER, at);
        }
    }

    /// Sends the login commands on a new connection. In the connecting stage, a ping is sent too if the protocol has
    /// one. Returns the requests that were sent.
    pub(super) fn send_setup(
        &mut self,
        conn: ConnId,
        cx: &mut impl Context<Message = Message>,
    ) -> Vec<Request> {
        let mut first = Vec::new();
        for command in self.load.login.commands() {
            cx.write(conn, command);
            first.push(Request::preparation(cx.now()));
        }
        self.message.clear();
        if self.stage == Stage::Connecting {
            protocol::write_ping(&self.load.protocol, &mut self.message);
        }
        if !self.message.is_empty() {
            cx.write(conn, &self.message);
            first.push(Request::ping(cx.now()));
        }
        self.result.written += first.len() as u64;
        first
    }

    /// Sends the request to the node that owns its key, or queues it if that node has no free connection.
    fn send(&mut self, request: Request, cx: &mut impl Context<Message = Message>) {
        let node = self.node_for(&request);
        match self.connections.longest_free(node) {
            Some(free) => self.send_on(free, request, false, cx),
            None => self.queue_or_fail(node, request),
        }
    }

    /// Sends the request on a connection that has been free since `free_since`. `asking` means that the caller has just sent `ASKING`.
    pub(super) fn send_on(
        &mut self,
        (index, conn, free_since): (u32, ConnId, Instant),
        request: Request,
        asking: bool,
        cx: &mut impl Context<Message = Message>,
    ) {
        if self.redis.is_some() {
            let request = self.write_commands((index, conn), request, asking, cx);
            return self
                .connections
                .on_sent(index, Request { ready: request.ready.max(free_since), ..request });
        }
        let Operation { kind, key, version } = request.operation;
        self.message.clear();
        self.key.clear();
        self.value.clear();
        write_key(&mut self.key, key, self.load.key_size);
        if kind == OperationKind::Set {
            let size = value_size(&self.load.value_sizes, key, version);
            write_value(&mut self.value, key, version, size);
        }
        protocol::write_request(
            &self.load.protocol,
            &mut self.message,
            &request.operation,
            &self.key,
            &self.value,
        );
        let sent = self.sessions.write(index, conn, version, &self.message, cx);
        self.count_sent(sent, request.sent);
        self.result.written += 1;
        self.connections.on_sent(index, Request { ready: request.ready.max(free_since), ..request });
    }
}
