//! Publishes server-sent events by topic, and serves `/metrics` and `/live`. Metrics are collected only when a client
//! needs them.
//!
//! A *listener* is a client that receives an event stream. Events are not queued for slow listeners. A listener whose
//! output buffer is full misses the event, and is disconnected if it misses too many in a row.

use crate::request::RequestId;
use crate::response::Response;
use crate::server::forward::Call;
use crate::server::session::{Reading, Session};
use crate::server::{HttpServer, LIVE, TICKET};
use machine::{ConnId, Context, Instant, Metrics, Ticket};
use std::collections::BTreeMap;
use wire::http::chunk;

/// The topic of the metrics at `/live`. A service must use lower numbers for its own topics.
pub const GAUGES: u16 = u16::MAX;

/// How long a browser waits before it reconnects, in milliseconds.
const RETRY_MS: u64 = 2000;

/// The headers that keep caches and proxies from delaying events.
pub(crate) const EVENT_HEADERS: [(&str, &str); 2] =
    [("Cache-Control", "no-store"), ("X-Accel-Buffering", "no")];

/// The media type of Prometheus text.
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The listeners of each topic, and the requests that are waiting for metrics.
#[derive(Debug, Default)]
pub(crate) struct Live {
    topics: BTreeMap<u16, Vec<ConnId>>,
    /// Requests for `/metrics` that arrived while metrics were being collected. They wait for the next collection, so that no request gets
    /// values that were collected before it arrived.
    next: Vec<RequestId>,
    /// Requests that the collection in progress will answer.
    current: Vec<RequestId>,
    is_collecting: bool,
    /// Whether the next collection must be published to `/live`.
    is_due: bool,
    /// The time of the last `/live` update.
    published_at: Option<Instant>,
    /// A reusable buffer in which bodies are assembled.
    pub(crate) text: Vec<u8>,
}

impl Live {
    pub(crate) fn listeners(&self) -> usize {
        self.topics.values().map(Vec::len).sum()
    }

    pub(crate) fn leave(&mut self, topic: u16, conn: ConnId) {
        if let Some(listeners) = self.topics.get_mut(&topic) {
            listeners.retain(|listener| *listener != conn);
        }
    }
}

impl<R: Copy> HttpServer<R> {
    /// Responds with an event stream for `topic`, which lasts until the client disconnects. The client receives the
    /// events that are [published](Self::publish) on the core that accepted its connection.
    pub fn begin_events(&mut self, id: RequestId, topic: u16, cx: &mut impl Context) {
        let call = || Call::BeginEvents(id, topic);
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        if id.form.head_only {
            self.write_response(&mut session, id, Response::new(200, wire::sse::MEDIA_TYPE, b""), cx);
        } else {
            self.begin_stream(&mut session, id, topic, cx);
        }
        self.finish_event(session, cx);
    }

    pub(crate) fn begin_stream(
        &mut self,
        session: &mut Session,
        id: RequestId,
        topic: u16,
        cx: &mut impl Context,
    ) {
        let response = Response::new(200, wire::sse::MEDIA_TYPE, b"").with(&EVENT_HEADERS);
        self.write_events_head(session, id, &response, topic, cx);
        self.live.topics.entry(topic).or_default().push(id.conn);
    }

    /// Starts an event stream, without adding its client to the listeners of the topic.
    pub(crate) fn write_events_head(
        &mut self,
        session: &mut Session,
        id: RequestId,
        response: &Response<'_>,
        topic: u16,
        cx: &mut impl Context,
    ) {
        self.begin_endless(session, id, response, cx);
        let mut retry = Vec::new();
        wire::sse::retry(RETRY_MS, &mut retry);
        self.write_body_part(session, id, &retry, cx);
        session.is_http10 = id.form.is_http10;
        session.reading = Reading::Stream(topic);
        session.heartbeat_at = cx.now();
    }

    /// Returns whether the topic has listeners on this core.
    #[must_use]
    pub fn has_listeners(&self, topic: u16) -> bool {
        self.live.topics.get(&topic).is_some_and(|listeners| !listeners.is_empty())
    }

    /// Sends an event to all listeners of the topic on this core. Listeners whose output buffer is full miss it.
    pub fn publish(&mut self, topic: u16, kind: &str, data: &str, cx: &mut impl Context) {
        let Some(listeners) = self.live.topics.get(&topic).cloned() else { return };
        let mut bytes = core::mem::take(&mut self.buffer);
        bytes.clear();
        wire::sse::event(kind, data, &mut bytes);
        for conn in listeners {
            let Some(mut session) = self.sessions.take(conn) else { continue };
            if self.write_event(&mut session, &bytes, cx) {
                self.sessions.put_back(session);
            } else {
                cx.abort(conn);
                self.forget(session, cx);
            }
        }
        self.buffer = bytes;
    }

    /// Sends an event to one listener, for example to give it the current state before any updates.
    pub fn send_event(&mut self, id: RequestId, kind: &str, data: &str, cx: &mut impl Context) {
        let call = || Call::SendEvent { id, kind: kind.to_owned(), data: data.to_owned() };
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        let mut bytes = core::mem::take(&mut self.buffer);
        bytes.clear();
        wire::sse::event(kind, data, &mut bytes);
        if matches!(session.reading, Reading::Stream(_)) {
            self.write_event(&mut session, &bytes, cx);
        }
        self.buffer = bytes;
        self.sessions.put_back(session);
    }

    /// Writes an event unless the listener's output buffer is full. Returns false if the listener has missed too many
    /// events.
    pub(crate) fn write_event(&mut self, session: &mut Session, bytes: &[u8], cx: &mut impl Context) -> bool {
        // The stream itself occupies one entry of `replies`. If there are more entries, an earlier response on this
        // connection is still pending, so the event cannot be written yet and counts as missed.
        if cx.writable_bytes(session.conn) > 0 && session.replies.len() == 1 {
            session.missed = 0;
            write_event_bytes(session, bytes, cx);
        } else {
            session.missed += 1;
            self.counts.missed += 1;
        }
        session.missed <= self.config.limits.missed_max
    }

    /// Responds with the metrics of all cores once they have been collected.
    pub(crate) fn respond_metrics(&mut self, id: RequestId, cx: &mut impl Context) {
        self.live.next.push(id);
        self.collect(cx);
    }

    /// Schedules the next `/live` update for the earliest time that the rate limit allows.
    pub(crate) fn schedule_live(&mut self, cx: &mut impl Context) {
        let due =
            self.live.published_at.map_or(cx.now(), |published_at| published_at + self.config.limits.live);
        self.arm(LIVE, due.max(cx.now()), cx);
    }

    /// Starts a `/live` update and schedules the next one, if there are listeners.
    pub(crate) fn live_due(&mut self, cx: &mut impl Context) {
        if self.has_listeners(GAUGES) {
            self.live.is_due = true;
            self.collect(cx);
            self.arm(LIVE, cx.now() + self.config.limits.live, cx);
        }
    }

    /// Starts collecting metrics if they are needed and no collection is in progress.
    fn collect(&mut self, cx: &mut impl Context) {
        let live = &mut self.live;
        if !live.is_collecting && (live.is_due || !live.next.is_empty()) {
            live.is_collecting = true;
            live.current = core::mem::take(&mut live.next);
            cx.collect_metrics(TICKET);
        }
    }

    /// Handles collected metrics. Returns whether `ticket` identifies a collection that this server requested.
    pub fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context) -> bool {
        if ticket != TICKET {
            return false;
        }
        let current = core::mem::take(&mut self.live.current);
        if !current.is_empty() {
            let text = Metrics::prometheus(cores);
            for id in current {
                self.respond(id, Response::new(200, PROMETHEUS, text.as_bytes()), cx);
            }
        }
        if core::mem::take(&mut self.live.is_due) && self.has_listeners(GAUGES) {
            self.live.published_at = Some(cx.now());
            let mut text = String::new();
            (self.config.view)(cx.clocks(), cores, &mut text);
            self.publish(GAUGES, "", &text, cx);
        }
        self.live.is_collecting = false;
        self.collect(cx);
        true
    }
}

/// Writes an event as one chunk, so that clients that read chunk by chunk receive it immediately.
fn write_event_bytes(session: &Session, bytes: &[u8], cx: &mut impl Context) {
    if session.is_http10 {
        return cx.write(session.conn, bytes);
    }
    cx.write(session.conn, chunk::head(bytes.len()).as_bytes());
    cx.write(session.conn, bytes);
    cx.write(session.conn, chunk::TAIL);
}

/// Ends a stream of events and its connection.
pub(crate) fn end_stream(session: &Session, cx: &mut impl Context) {
    if !session.is_http10 && session.replies.len() == 1 {
        cx.write(session.conn, chunk::LAST);
    }
    cx.close(session.conn);
}
