//! Sends requests as HTTP/2 streams, and handles their responses, which can arrive in any order.

use super::Client;
use crate::client::http2::{Ending, Finished, Session};
use crate::client::message::Message;
use crate::client::request::Reply;
use crate::measurement::ErrorKind;
use crate::plan::{HttpRequest, Load, Protocol, Stage};
use machine::{ConnId, Context, Dial, Input, Instant};
use std::sync::Arc;

/// The ALPN name of HTTP/2.
const PROTOCOL: &str = "h2";

/// The HTTP/2 sessions of one core. With any other protocol, there are none, and requests are written unchanged.
#[derive(Debug)]
pub(super) struct Sessions {
    /// Present only if the run uses HTTP/2.
    request: Option<Arc<HttpRequest>>,
    /// The latest session of each connection, by the connection's index.
    all: Vec<Option<Session>>,
    /// A buffer that is empty between events.
    finished: Vec<Finished>,
}

impl Sessions {
    pub(super) fn new(load: &Load) -> Self {
        let request = match &load.protocol {
            Protocol::Http(request) if request.is_http2 => Some(request.clone()),
            _ => None,
        };
        Self { request, all: Vec::new(), finished: Vec::new() }
    }

    #[inline]
    pub(super) fn is_http2(&self) -> bool {
        self.request.is_some()
    }

    pub(super) fn dial(&self, dial: Dial, cx: &mut impl Context) -> ConnId {
        if self.is_http2() { cx.dial_with_protocol(dial, PROTOCOL) } else { cx.dial(dial) }
    }

    pub(super) fn on_open(&mut self, index: u32, conn: ConnId, cx: &mut impl Context) {
        let Some(request) = &self.request else { return };
        let index = index as usize;
        self.all.resize_with(self.all.len().max(index + 1), || None);
        self.all[index].insert(Session::new(request.clone())).flush(|bytes| cx.write(conn, bytes));
    }

    /// Sends the request of the operation with this `number`. Returns the number of bytes written.
    #[inline]
    pub(super) fn write(
        &mut self,
        index: u32,
        conn: ConnId,
        number: u64,
        bytes: &[u8],
        cx: &mut impl Context,
    ) -> usize {
        match self.all.get_mut(index as usize) {
            Some(Some(session)) => {
                session.send(number, bytes);
                session.flush(|frames| cx.write(conn, frames))
            }
            _ => {
                cx.write(conn, bytes);
                bytes.len()
            }
        }
    }
}

impl Client {
    pub(super) fn on_frames(
        &mut self,
        index: u32,
        conn: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context<Message = Message>,
    ) {
        let Some(Some(session)) = self.sessions.all.get_mut(index as usize) else { return };
        let mut finished = std::mem::take(&mut self.sessions.finished);
        let count = input.bytes().len();
        session.receive(input.bytes(), &mut finished);
        let sent = session.flush(|frames| cx.write(conn, frames));
        let (ending, is_closing) = (session.ending(), session.is_closing());
        let unprocessed = session.take_unprocessed();
        self.count_sent(sent, cx.now());
        input.consume(count);
        self.count_bytes(count, input.received_at);
        let reconnects = self.load.reconnect && self.stage == Stage::Running && !finished.is_empty();
        let ending = ending.or(reconnects.then_some(Ending::Graceful));
        for stream in finished.drain(..) {
            self.on_stream_end(index, stream, is_closing || ending.is_some(), input.received_at, cx);
        }
        self.sessions.finished = finished;
        if let Some(ending) = ending {
            cx.abort(conn);
            self.on_session_end(index, ending, cx.now());
        } else if is_closing {
            self.on_session_closing(index, &unprocessed);
        }
        self.advance(cx);
    }

    /// Fails the requests that were sent before `then`, and returns whether there were any. The other streams continue, unless the server
    /// has also ignored a PING since `then`, which shows that the connection is dead.
    pub(super) fn cancel_overdue_streams(
        &mut self,
        index: u32,
        conn: ConnId,
        then: Instant,
        cx: &mut impl Context<Message = Message>,
    ) -> bool {
        let overdue = self.connections.requests(index).filter(|request| request.sent < then);
        let numbers: Vec<u64> = overdue.map(|request| request.operation.version).collect();
        let (Some(Some(session)), false) = (self.sessions.all.get_mut(index as usize), numbers.is_empty())
        else {
            return false;
        };
        if session.probe(cx.now()) < then {
            cx.abort(conn);
            self.on_connection_lost(index, ErrorKind::Timeout, cx.now());
            return true;
        }
        numbers.iter().for_each(|number| session.cancel(*number));
        session.flush(|frames| cx.write(conn, frames));
        let ending = session.ending().or(self.load.reconnect.then_some(Ending::Graceful));
        for number in numbers {
            self.connections.move_to_front(index, number);
            let request = self.connections.on_reply(index, cx.now(), None).expect("the request is in flight");
            self.record_failure(ErrorKind::Timeout, &request, cx.now());
        }
        if let Some(ending) = ending {
            cx.abort(conn);
            self.on_session_end(index, ending, cx.now());
        }
        true
    }

    fn on_stream_end(
        &mut self,
        index: u32,
        stream: Finished,
        is_closing: bool,
        received: Instant,
        cx: &mut impl Context<Message = Message>,
    ) {
        self.connections.move_to_front(index, stream.number);
        // The time of the connection's last write is not the request's send time, because `h2` also writes control frames.
        let request =
            self.connections.on_reply(index, received, None).expect("each stream has a request in flight");
        match stream.reply {
            Ok(reply) => match (stream.location, reply.status()) {
                (Some(to), Some(status)) => self.follow(index, request, (status, &to), is_closing, cx),
                _ => self.on_reply(index, request, reply, received, cx.now()),
            },
            Err(message) => {
                self.result.record_refusal(message.as_bytes());
                self.on_reply(index, request, Reply::Error(message.as_bytes()), received, cx.now());
            }
        }
    }

    /// Moves the load to other connections while the session finishes its remaining streams. Those streams are not resent here, so every
    /// session makes progress and resending cannot go on forever.
    fn on_session_closing(&mut self, index: u32, unprocessed: &[u64]) {
        self.connections.on_closing(index);
        for request in unprocessed.iter().filter_map(|number| self.connections.withdraw(index, *number)) {
            self.resend_queue.push_back(request.resent());
            // The request is counted again when it is resent.
            self.result.written -= 1;
        }
    }

    fn on_session_end(&mut self, index: u32, ending: Ending, now: Instant) {
        self.sessions.all[index as usize] = None;
        match ending {
            Ending::Failed(why) => {
                self.result.record_refusal(why.as_bytes());
                self.on_connection_lost(index, ErrorKind::Malformed, now);
            }
            Ending::Rejected if !self.connections.is_idle(index) => {
                self.on_connection_lost(index, ErrorKind::Closed, now)
            }
            Ending::Graceful | Ending::Rejected => {
                let before = self.connections.in_flight;
                self.on_graceful_close(index);
                // The server has not counted the unanswered requests, and they are counted again when they are resent.
                self.result.written -= (before - self.connections.in_flight) as u64;
            }
        }
    }
}
