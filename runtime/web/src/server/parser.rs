//! Turns bytes into requests, parts of bodies and messages, one at a time, in order.

use crate::host::{MISDIRECTED, misdirected};
use crate::logins::Login;
use crate::request::{Request, RequestId, ResponseForm};
use crate::response::Response;
use crate::route::RouteKind;
use crate::server::HttpServer;
use crate::server::access::Denial;
use crate::server::live::GAUGES;
use crate::server::routing::BuiltIn;
use crate::server::session::{Reading, Session};
use crate::server::writer::refusal_fields;
use crate::tokens::challenges;
use machine::{ConnId, Context, Input, Instant};
use std::borrow::Cow;
use wire::Outcome;
use wire::advice::option_or_api;
use wire::http::RequestHead;
use wire::websocket::{Data, Text};

pub(crate) fn cross_origin() -> &'static str {
    option_or_api(
        "cross-origin requests are not allowed here",
        "cross-origin requests are not allowed here; to allow an origin, add it to `HttpConfig::origins`",
    )
}

/// An event that the server has parsed from a connection's input.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "it lives on the stack for one match")]
pub enum HttpEvent<'i, R> {
    /// A request.
    Request(Request<'i, R>),
    /// A part of the streamed body of a request that was delivered earlier.
    BodyPart(RequestId, &'i [u8]),
    /// The end of a streamed body.
    BodyEnd(RequestId),
    /// A WebSocket message.
    Message(ConnId, Message),
}

/// A WebSocket message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A text message.
    Text(Text),
    /// A binary message.
    Binary(Data),
}

/// The result of one parsing step.
#[allow(clippy::large_enum_variant, reason = "it lives on the stack for one match")]
pub(crate) enum Step<'i, R> {
    Event(HttpEvent<'i, R>),
    /// The parser made progress and should be called again.
    Again,
    /// Nothing more can be read now.
    Wait,
}

impl<R: Copy> HttpServer<R> {
    /// Returns the connection's next request, body part or WebSocket message. Call it until it returns `None`. Requests
    /// may be answered between calls or later.
    pub fn on_bytes<'i>(
        &mut self,
        conn: ConnId,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Option<HttpEvent<'i, R>> {
        let mut session = self.sessions.take(conn)?;
        let event = loop {
            match self.step(&mut session, input, cx) {
                Step::Event(event) => {
                    session.undelivered = None;
                    break Some(event);
                }
                Step::Again => {}
                Step::Wait => break None,
            }
        };
        session.has_unread_input = session.is_paused && !input.bytes().is_empty();
        let may_end = session.is_end_deferred && event.is_none();
        self.finish_event(session, cx);
        if may_end {
            self.on_read_closed(conn, cx);
        }
        event
    }

    fn step<'i>(
        &mut self,
        session: &mut Session,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Step<'i, R> {
        match &mut session.reading {
            Reading::Head => self.read_head(session, input, cx),
            Reading::Whole(..) => self.read_whole(session, input, cx),
            Reading::Parts(..) => self.read_part(session, input, cx),
            Reading::Skip(_) => skip(session, input, cx.now()),
            Reading::Upgrading(_) => pause(session, cx),
            Reading::Socket(_) => self.read_socket(session, input, cx),
            Reading::Stream(_) | Reading::Nothing => {
                input.consume(input.bytes().len());
                Step::Wait
            }
        }
    }

    fn read_head<'i>(
        &mut self,
        session: &mut Session,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Step<'i, R> {
        let bytes = input.bytes();
        // Check for empty input before checking the limits. Pausing costs a system call, so a connection that has
        // reached a limit is paused only when the client actually sends another request.
        if bytes.is_empty() {
            return Step::Wait;
        }
        if !session.may_read(&self.config.limits, cx) {
            return pause(session, cx);
        }
        let had_begun = session.reader.has_begun();
        match session.reader.next(bytes) {
            Outcome::Done { value: head, used } => self.begin_request(session, (head, used), input, cx),
            Outcome::Partial { need } => {
                input.require(need);
                if !had_begun {
                    session.began = cx.now();
                }
                Step::Wait
            }
            Outcome::Fault(fault) => {
                self.counts.faults += 1;
                let id = session.reserve(ResponseForm::LAST);
                self.write_refusal(session, id, fault.status(), fault.sentence(), cx);
                Step::Again
            }
        }
    }

    /// Routes and authorizes a request whose head is complete, and decides how to read its body.
    fn begin_request<'i>(
        &mut self,
        session: &mut Session,
        (head, used): (RequestHead<'i>, usize),
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Step<'i, R> {
        session.began = cx.now();
        session.received = 0;
        let id = session.reserve(self.response_form(&head));
        if self.own_answers.is_some() {
            session.undelivered = Some((id.ticket, input.bytes()[..used].into()));
        }
        let (route, parameters) = match self.find_route(&head) {
            Ok(route) => route,
            Err(built_in) => {
                let id = self.skip_body(session, id, &head, used, input);
                self.respond_built_in(session, id, (built_in, &head), cx);
                return Step::Again;
            }
        };
        let refusal = match route.kind {
            RouteKind::Socket => self.upgrade_refusal(&head, session.conn, cx),
            RouteKind::Plain(_) => None,
        };
        if let Some(denial) = self.guard.check_route(&route, &head, session, cx).or(refusal) {
            let id = self.skip_body(session, id, &head, used, input);
            self.deny(session, id, denial, &head, cx);
            return Step::Again;
        }
        let request = Request { id, to: route.to, head, parameters, body: Cow::Borrowed(b"") };
        match route.kind {
            RouteKind::Plain(rule) => self.begin_body(session, (request, used), rule, input, cx),
            RouteKind::Socket => {
                input.consume(used);
                session.reading = Reading::Upgrading(id);
                Step::Event(HttpEvent::Request(request))
            }
        }
    }

    fn deny(
        &mut self,
        session: &mut Session,
        id: RequestId,
        (status, message): Denial,
        head: &RequestHead<'_>,
        cx: &mut impl Context,
    ) {
        let fields: &[(&str, &str)] = match status {
            401 => challenges(head),
            429 => &[("Retry-After", Login::RETRY_AFTER)],
            _ => refusal_fields(status),
        };
        self.write_refusal_with(session, id, (status, message, fields), cx);
    }

    fn respond_built_in(
        &mut self,
        session: &mut Session,
        id: RequestId,
        (built_in, head): (BuiltIn, &RequestHead<'_>),
        cx: &mut impl Context,
    ) {
        if matches!(built_in, BuiltIn::File(_) | BuiltIn::Metrics | BuiltIn::Live)
            && let Some(denial) = self.guard.check_page(head, session, cx)
        {
            return self.deny(session, id, denial, head, cx);
        }
        match built_in {
            BuiltIn::Misdirected => self.write_refusal(session, id, MISDIRECTED, &misdirected(head.host), cx),
            BuiltIn::Foreign => self.write_refusal(session, id, 403, cross_origin(), cx),
            BuiltIn::Nothing => self.write_refusal(session, id, 404, "there is nothing here", cx),
            BuiltIn::OtherMethods(allowed) => {
                self.write_allowed_methods(session, (id, &allowed, head), cx);
            }
            BuiltIn::File(asset) => {
                let tags = head.fields.get("if-none-match").and_then(|tags| core::str::from_utf8(tags).ok());
                self.write_asset(session, (id, asset, tags.is_some_and(|tags| asset.is_among(tags))), cx);
            }
            BuiltIn::Health => {
                let (status, text) = if self.is_draining { (503, "draining\n") } else { (200, "ok\n") };
                self.write_response(session, id, Response::text(status, text), cx);
            }
            BuiltIn::Metrics => self.respond_metrics(id, cx),
            BuiltIn::Live => self.begin_live(session, id, cx),
        }
    }

    fn begin_live(&mut self, session: &mut Session, id: RequestId, cx: &mut impl Context) {
        if id.form.head_only {
            return self.write_response(session, id, Response::new(200, wire::sse::MEDIA_TYPE, b""), cx);
        }
        if self.is_draining {
            return self.write_refusal(session, id, 503, "draining", cx);
        }
        self.record_own_answer(session, id, 200);
        self.begin_stream(session, id, GAUGES, cx);
        self.schedule_live(cx);
    }
}

pub(crate) fn pause<'i, R>(session: &mut Session, cx: &mut impl Context) -> Step<'i, R> {
    session.is_paused = true;
    cx.pause(session.conn);
    Step::Wait
}

/// Discards the input of an unwanted body.
fn skip<'i, R>(session: &mut Session, input: &mut Input<'_>, now: Instant) -> Step<'i, R> {
    let Reading::Skip(body) = &mut session.reading else { return Step::Again };
    if body.is_done() {
        session.reading = Reading::Head;
        return Step::Again;
    }
    if input.bytes().is_empty() {
        return Step::Wait;
    }
    match body.next(input.bytes()) {
        Ok(piece) => {
            input.consume(piece.used);
            session.received += piece.used as u64;
            session.received_at = now;
        }
        // The request has already been answered, so close the connection without another response.
        Err(_) => {
            session.reading = Reading::Nothing;
            session.is_closing = true;
        }
    }
    Step::Again
}
