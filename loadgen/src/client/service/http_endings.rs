//! Handles HTTP redirects and graceful closes.
//!
//! A server may close a connection in three normal cases: its response announced the close, the close marks the end of a body, or the
//! connection has been idle for too long. None of these is an error, and unanswered requests are resent. As in a browser, the connection is
//! reopened only when a request is due, because an idle connection could block a server that handles only one connection at a time.

use super::Client;
use crate::client::message::Message;
use crate::client::request::{Reply, Request};
use crate::measurement::ErrorKind;
use crate::plan::{NextRequest, Protocol, Stage, write_key};
use machine::{Context, Instant};

/// When requests are due, at most this many closed connections are reopened at the same time. The value equals the dialler's limit on dials
/// in flight.
const DUE_MAX: usize = 128;
/// The maximum number of redirects that one request follows, as in browsers.
const REDIRECTS_MAX: u8 = 20;

impl Client {
    /// Handles a response that is the last on its connection, or that is a redirect to follow. Returns whether the
    /// connection has ended.
    #[cold]
    pub(super) fn on_http_response(
        &mut self,
        index: u32,
        request: Request,
        reply: Reply<'_>,
        received: Instant,
        cx: &mut impl Context<Message = Message>,
    ) -> bool {
        let Some(http) = self.connections.reader(index).http() else { return false };
        let (is_last, location) = (http.is_last, http.location.take());
        match (location, reply.status()) {
            (Some(to), Some(status)) => self.follow(index, request, (status, &to), is_last, cx),
            _ => self.on_reply(index, request, reply, received, cx.now()),
        }
        if is_last {
            self.on_graceful_close(index);
        }
        is_last
    }

    /// Follows a redirect by sending a request to the new location. The request uses the same connection, unless
    /// `needs_queue` is set. It then waits for any free connection.
    pub(super) fn follow(
        &mut self,
        index: u32,
        request: Request,
        (status, to): (u16, &[u8]),
        needs_queue: bool,
        cx: &mut impl Context<Message = Message>,
    ) {
        self.last_reply = cx.now();
        self.stalls.record_reply();
        let Protocol::Http(requests) = &self.load.protocol else { return };
        let number = request.operation.version;
        let sent = self.redirected.remove(&number).unwrap_or_else(|| {
            self.key.clear();
            write_key(&mut self.key, request.operation.key, self.load.key_size);
            let mut first = Vec::new();
            requests.write(&mut first, &self.key, number);
            first
        });
        let next = match request.redirects {
            ..REDIRECTS_MAX => requests.redirected(status, to, &sent),
            _ => Err(format!("a request was redirected more than {REDIRECTS_MAX} times")),
        };
        let bytes = match next {
            Ok(bytes) => bytes,
            Err(reason) => {
                self.result.record_refusal(reason.as_bytes());
                return self.record_failure(ErrorKind::Redirected, &request, cx.now());
            }
        };
        if request.measured {
            let micros = cx.now().nanos_since(request.sent) / 1000;
            self.result.latencies.redirect.saturating_record(micros);
        }
        let request = Request { redirects: request.redirects + 1, ..request };
        match self.connections.conn(index) {
            Some(conn) if !needs_queue => {
                // The think time begins after the final response.
                self.connections.cancel_thinking(index);
                let sent = self.sessions.write(index, conn, number, &bytes, cx);
                self.count_sent(sent, cx.now());
                self.result.written += 1;
                self.connections.on_sent_before(index, request);
            }
            _ => self.resend_queue.push_back(request),
        }
        self.redirected.insert(number, bytes);
    }

    /// Drops the redirect state of a request that has been answered or has failed.
    #[inline]
    pub(super) fn forget_redirect(&mut self, request: &Request) {
        if request.redirects > 0 {
            self.redirected.remove(&request.operation.version);
        }
    }

    /// Handles a connection that the server has closed or reset.
    pub(super) fn on_server_end(
        &mut self,
        index: u32,
        kind: ErrorKind,
        cx: &mut impl Context<Message = Message>,
    ) {
        let is_open = self.connections.is_open(index);
        let is_idle = self.connections.is_idle(index);
        let Some(http) = self.connections.reader(index).http().filter(|_| is_open) else {
            return self.on_connection_lost(index, kind, cx.now());
        };
        let can_retry = http.can_retry();
        if kind == ErrorKind::Closed
            && let Some(reply) = http.end()
            && let Some(request) = self.connections.on_reply(index, cx.now(), None)
        {
            self.on_http_response(index, request, reply, cx.now(), cx);
        } else if is_idle || can_retry {
            self.on_graceful_close(index);
        } else {
            self.on_connection_lost(index, kind, cx.now());
        }
    }

    /// Handles a graceful close by queueing the unanswered requests to be resent. If there are such requests, the server has answered an
    /// earlier request on this connection, so each new connection makes progress and resending cannot go on forever.
    pub(super) fn on_graceful_close(&mut self, index: u32) {
        let unanswered = self.connections.on_close(index).1;
        self.resend_queue.extend(unanswered.map(Request::resent));
        if !self.resend_queue.is_empty() || !self.connections.opens_after_thinking(index) {
            self.resting.push_back(index);
        }
    }

    pub(super) fn resend_queued(&mut self, cx: &mut impl Context<Message = Message>) {
        while !self.resend_queue.is_empty()
            && let Some(free @ (index, conn, _)) = self.connections.longest_free(0)
        {
            let Some(request) = self.resend_queue.pop_front() else { return };
            match self.redirected.get(&request.operation.version) {
                None => self.send_on(free, request, false, cx),
                Some(bytes) => {
                    let sent = self.sessions.write(index, conn, request.operation.version, bytes, cx);
                    self.count_sent(sent, cx.now());
                    self.result.written += 1;
                    self.connections.on_sent(index, request);
                }
            }
        }
    }

    /// Reopens one gracefully closed connection for each request that is ready to be sent.
    pub(super) fn open_resting(&mut self, cx: &mut impl Context<Message = Message>) {
        if self.resting.is_empty() {
            return;
        }
        let pending = self.dialler.pending();
        let left = self.requests_left.map_or(usize::MAX, |left| usize::try_from(left).unwrap_or(usize::MAX));
        let wanted =
            (self.resting.len() + pending).min(DUE_MAX).min(self.resend_queue.len().saturating_add(left));
        let (mut due, mut pacing) = (self.resend_queue.len(), self.pacing.clone());
        while self.stage == Stage::Running && due < wanted {
            match pacing.next(cx.now(), self.window.until) {
                NextRequest::Due(_) => due += 1,
                NextRequest::NotBefore(at) => {
                    self.set_pacing_timer(at, cx);
                    break;
                }
                NextRequest::Never => break,
            }
        }
        let count = due.saturating_sub(pending).min(self.resting.len());
        self.resting.drain(..count).for_each(|index| self.dialler.want(index));
        self.dial(cx);
    }

    /// Frees the connections whose think time is over.
    pub(super) fn end_thinking(&mut self, cx: &mut impl Context<Message = Message>) {
        while let Some((index, opens)) = self.connections.end_thinking(cx.now()) {
            if opens {
                self.resting.push_back(index);
            }
        }
        if let Some(at) = self.connections.thinking_until() {
            self.set_pacing_timer(at, cx);
        }
    }
}
