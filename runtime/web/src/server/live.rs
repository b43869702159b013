//! Server-sent events by topic, and the metrics of all cores, which are collected only when somebody asks.
//!
//! A slow listener costs nothing: an event is written to those with room and missed by the others, and whoever misses too many
//! in a row is disconnected.

use crate::request::RequestId;
use crate::response::Response;
use crate::server::forward::Call;
use crate::server::session::{Reading, Session};
use crate::server::{HttpServer, LIVE, TICKET};
use machine::{ConnId, Context, Instant, Metrics, Ticket};
use std::collections::BTreeMap;
use wire::http::chunk;

/// The topic of the metrics at `/live`; a system's own are below it.
pub const GAUGES: u16 = u16::MAX;

/// How long a browser waits before it comes back, in milliseconds.
const RETRY_MS: u64 = 2000;

/// The media type of Prometheus text.
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Who listens to what, and who waits for metrics.
#[derive(Debug, Default)]
pub(crate) struct Live {
    topics: BTreeMap<u16, Vec<ConnId>>,
    /// Requests for metrics that came while the cores were counting: they wait for the next count, which is younger than they.
    next: Vec<RequestId>,
    /// Requests that the count under way answers.
    asked: Vec<RequestId>,
    is_gathering: bool,
    /// Live values are due with the next count.
    is_due: bool,
    /// When they were last published.
    told: Option<Instant>,
    /// Where bodies are put together; its memory is used again.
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
    /// Answers a request with the events of that topic, for as long as the client listens. The client receives what is
    /// [published](Self::publish) on the core that accepted its connection.
    pub fn begin_events(&mut self, id: RequestId, topic: u16, cx: &mut impl Context) {
        let call = || Call::BeginEvents(id, topic);
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        if id.form.head_only {
            self.write_response(&mut session, id, Response::new(200, wire::sse::MEDIA_TYPE, b""), cx);
        } else {
            self.begin_stream(&mut session, id, topic, cx);
        }
        self.settle(session, cx);
    }

    pub(crate) fn begin_stream(
        &mut self,
        session: &mut Session,
        id: RequestId,
        topic: u16,
        cx: &mut impl Context,
    ) {
        let fields = [("Cache-Control", "no-store"), ("X-Accel-Buffering", "no")];
        let answer = Response::new(200, wire::sse::MEDIA_TYPE, b"").with(&fields);
        self.begin_endless(session, id, &answer, cx);
        let mut retry = Vec::new();
        wire::sse::retry(RETRY_MS, &mut retry);
        self.begun_part(session, id, &retry, cx);
        session.is_old = id.form.is_old;
        session.reading = Reading::Stream(topic);
        session.beat = cx.now();
        self.live.topics.entry(topic).or_default().push(id.conn);
    }

    /// Whether anybody listens to that topic here.
    #[must_use]
    pub fn has_listeners(&self, topic: u16) -> bool {
        self.live.topics.get(&topic).is_some_and(|listeners| !listeners.is_empty())
    }

    /// Sends an event to all listeners of that topic on this core. Those without room miss it.
    pub fn publish(&mut self, topic: u16, kind: &str, data: &str, cx: &mut impl Context) {
        let Some(listeners) = self.live.topics.get(&topic).cloned() else { return };
        let mut bytes = core::mem::take(&mut self.draft);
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
        self.draft = bytes;
    }

    /// Sends an event to one listener: what it needs to know before what is new.
    pub fn send_event(&mut self, id: RequestId, kind: &str, data: &str, cx: &mut impl Context) {
        let call = || Call::SendEvent { id, kind: kind.to_owned(), data: data.to_owned() };
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        let mut bytes = core::mem::take(&mut self.draft);
        bytes.clear();
        wire::sse::event(kind, data, &mut bytes);
        if matches!(session.reading, Reading::Stream(_)) {
            self.write_event(&mut session, &bytes, cx);
        }
        self.draft = bytes;
        self.sessions.put_back(session);
    }

    /// Writes to a listener with room. False for one that has missed too much.
    pub(crate) fn write_event(&mut self, session: &mut Session, bytes: &[u8], cx: &mut impl Context) -> bool {
        // What stands before it in the pipeline holds it back, too.
        if cx.writable_bytes(session.conn) > 0 && session.pipeline.len() == 1 {
            session.missed = 0;
            write_event_bytes(session, bytes, cx);
        } else {
            session.missed += 1;
            self.counts.missed += 1;
        }
        session.missed <= self.config.limits.missed_max
    }

    /// Answers with the metrics of all cores, once they are here.
    pub(crate) fn respond_metrics(&mut self, id: RequestId, cx: &mut impl Context) {
        self.live.next.push(id);
        self.gather(cx);
    }

    /// Has live values published, the first as soon as may be.
    pub(crate) fn schedule_live(&mut self, cx: &mut impl Context) {
        let due = self.live.told.map_or(cx.now(), |told| told + self.config.limits.live);
        self.arm(LIVE, due.max(cx.now()), cx);
    }

    /// Live values are due, if anybody looks.
    pub(crate) fn live_due(&mut self, cx: &mut impl Context) {
        if self.has_listeners(GAUGES) {
            self.live.is_due = true;
            self.gather(cx);
            self.arm(LIVE, cx.now() + self.config.limits.live, cx);
        }
    }

    /// Asks all cores, unless that is under way.
    fn gather(&mut self, cx: &mut impl Context) {
        let live = &mut self.live;
        if !live.is_gathering && (live.is_due || !live.next.is_empty()) {
            live.is_gathering = true;
            live.asked = core::mem::take(&mut live.next);
            cx.collect_metrics(TICKET);
        }
    }

    /// All cores have counted. Whether it was the server that had asked them.
    pub fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context) -> bool {
        if ticket != TICKET {
            return false;
        }
        let asked = core::mem::take(&mut self.live.asked);
        if !asked.is_empty() {
            let text = Metrics::prometheus(cores);
            for id in asked {
                self.respond(id, Response::new(200, PROMETHEUS, text.as_bytes()), cx);
            }
        }
        if core::mem::take(&mut self.live.is_due) && self.has_listeners(GAUGES) {
            self.live.told = Some(cx.now());
            let mut text = String::new();
            (self.config.view)(cx.clocks(), cores, &mut text);
            self.publish(GAUGES, "", &text, cx);
        }
        self.live.is_gathering = false;
        self.gather(cx);
        true
    }
}

/// Writes an event as one chunk, so that programs that read by the chunk get each at once.
fn write_event_bytes(session: &Session, bytes: &[u8], cx: &mut impl Context) {
    if session.is_old {
        return cx.write(session.conn, bytes);
    }
    cx.write(session.conn, chunk::head(bytes.len()).as_bytes());
    cx.write(session.conn, bytes);
    cx.write(session.conn, chunk::TAIL);
}

/// Ends a stream of events and its connection.
pub(crate) fn end_stream(session: &Session, cx: &mut impl Context) {
    if !session.is_old && session.pipeline.len() == 1 {
        cx.write(session.conn, chunk::LAST);
    }
    cx.close(session.conn);
}
