//! Reads request bodies. A body is delivered whole, delivered in parts, or skipped.
//!
//! If a body is delivered whole, the entire request stays in the input buffer until the body is complete. This avoids
//! copying the body, unless it is chunked. The head is therefore parsed twice: once to find the body's length, and once
//! to deliver the request.

use crate::request::{Request, RequestId, ResponseForm};
use crate::route::{BODY_MAX, BodyRule, Route};
use crate::server::forward::{Call, forward};
use crate::server::parser::{HttpEvent, Step, pause};
use crate::server::session::{BufferedBody, Reading, Session};
use crate::server::{Ended, HttpServer};
use machine::reply_queue::Piece;
use machine::{ConnId, Context, Input, ReplyQueue};
use std::borrow::Cow;
use wire::Outcome;
use wire::http::{Body, Framing, Limits, RequestHead};

/// The longest unwanted body, in bytes, that the server reads and discards in order to keep the connection open. If the
/// body is longer, the server closes the connection instead.
const SKIP_MAX: u64 = BODY_MAX as u64;

/// Limits the overhead of chunked encoding in a buffered body. If the encoded body is more than this many times as
/// large as its payload, beyond a fixed allowance, the request gets status 413.
const RAW_FACTOR: usize = 8;

impl<R: Copy> HttpServer<R> {
    /// Starts reading the body of a routed request. The request is delivered immediately unless its body must be
    /// buffered.
    pub(crate) fn begin_body<'i>(
        &mut self,
        session: &mut Session,
        (request, used): (Request<'i, R>, usize),
        rule: BodyRule,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Step<'i, R> {
        let (max_bytes, in_parts) = match rule {
            BodyRule::Whole(max_bytes) => (max_bytes as u64, false),
            BodyRule::Parts(max_bytes) => (max_bytes, true),
        };
        let (id, framing) = (request.id, request.head.framing);
        if framing == Framing::None {
            input.consume(used);
            return Step::Event(HttpEvent::Request(request));
        }
        if matches!(framing, Framing::Length(length) if length > max_bytes) {
            let id = self.skip_body(session, id, &request.head, used, input);
            self.write_refusal(session, id, 413, &format!("the body is longer than {max_bytes} bytes"), cx);
            return Step::Again;
        }
        if request.head.expects_continue && input.bytes().len() == used {
            let conn = session.conn;
            let piece = Piece::Bytes(b"HTTP/1.1 100 Continue\r\n\r\n");
            session.replies.part(id.ticket, piece, &mut |piece| cx.write_piece(conn, piece));
        }
        let body = Body::new(framing, Limits { body_max: max_bytes, ..self.config.limits.http });
        if in_parts {
            input.consume(used);
            session.reading = Reading::Parts(id, body);
            return Step::Event(HttpEvent::Request(request));
        }
        let how = match framing {
            Framing::Length(length) => BufferedBody::Length(used + length as usize),
            Framing::Chunked | Framing::None | Framing::UntilClose | Framing::Tunnel => {
                BufferedBody::Chunks { body: Box::new(body), at: used, decoded: Vec::new() }
            }
        };
        session.reading = Reading::Whole(id, how);
        Step::Again
    }

    pub(crate) fn read_whole<'i>(
        &mut self,
        session: &mut Session,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Step<'i, R> {
        let Reading::Whole(id, how) = &mut session.reading else { return Step::Again };
        let (id, bytes) = (*id, input.bytes());
        let end = match how {
            BufferedBody::Length(total) if bytes.len() < *total => {
                input.require(*total);
                return Step::Wait;
            }
            BufferedBody::Length(total) => *total,
            BufferedBody::Chunks { body, at, decoded } => {
                if let Err(fault) = decode_chunks(body, bytes, at, decoded) {
                    self.counts.faults += 1;
                    self.write_refusal(session, id.last(), fault.status(), fault.sentence(), cx);
                    return Step::Again;
                }
                let raw_max = self.config.limits.http.head_max + RAW_FACTOR * (decoded.len() + BODY_MAX);
                if bytes.len() > raw_max {
                    let message = "the chunked encoding has too much overhead";
                    self.write_refusal(session, id.last(), 413, message, cx);
                    return Step::Again;
                }
                if !body.is_done() {
                    return Step::Wait;
                }
                *at
            }
        };
        let Reading::Whole(_, how) = core::mem::replace(&mut session.reading, Reading::Head) else {
            return Step::Again;
        };
        let Outcome::Done { value: head, used } = session.reader.next(bytes) else {
            unreachable!("the same head was parsed successfully before")
        };
        let Ok((Route { to, .. }, parameters)) = self.find_route(&head) else {
            unreachable!("the same request matched a route before")
        };
        input.consume(end);
        let body = match how {
            BufferedBody::Length(_) => Cow::Borrowed(&bytes[used..end]),
            BufferedBody::Chunks { decoded, .. } => Cow::Owned(decoded),
        };
        Step::Event(HttpEvent::Request(Request { id, to, head, parameters, body }))
    }

    pub(crate) fn read_part<'i>(
        &mut self,
        session: &mut Session,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Step<'i, R> {
        let may_read = !session.is_body_paused && cx.writable_bytes(session.conn) > 0;
        let Reading::Parts(id, body) = &mut session.reading else { return Step::Again };
        let (id, bytes) = (*id, input.bytes());
        // Report the end of the body even while paused, because there might be no further input to trigger the report.
        if body.is_done() {
            session.reading = Reading::Head;
            session.is_body_paused = false;
            return Step::Event(HttpEvent::BodyEnd(id));
        }
        if !may_read {
            return pause(session, cx);
        }
        if bytes.is_empty() {
            return Step::Wait;
        }
        match body.next(bytes) {
            Ok(piece) => {
                input.consume(piece.used);
                session.received += piece.used as u64;
                session.received_at = cx.now();
                match piece.payload.is_empty() {
                    true => Step::Again,
                    false => Step::Event(HttpEvent::BodyPart(id, &bytes[piece.payload])),
                }
            }
            Err(fault) => {
                self.counts.faults += 1;
                self.fail_parts(session, id, fault.status(), fault.sentence(), cx);
                Step::Again
            }
        }
    }

    /// Fails a request whose streamed body will never be complete.
    pub(crate) fn fail_parts(
        &mut self,
        session: &mut Session,
        id: RequestId,
        status: u16,
        message: &str,
        cx: &mut impl Context,
    ) {
        self.ended.push_back(Ended::Parts(id));
        if session.streams == 0 {
            return self.write_refusal(session, id.last(), status, message, cx);
        }
        // A response is in progress, so an error response would become a part of its body. Without chunks, only a reset shows that the
        // response is incomplete.
        if id.form.is_http10 {
            cx.abort(session.conn);
        }
        session.replies = ReplyQueue::new();
        session.reading = Reading::Nothing;
        session.is_closing = true;
    }

    /// Skips a request's body, and returns the id to respond with. The body is not skipped if it is too long, or if the
    /// client is waiting for `100 Continue` and so may never send it. In those cases, the returned id is marked so that
    /// the connection closes after the response.
    pub(crate) fn skip_body<'i>(
        &self,
        session: &mut Session,
        id: RequestId,
        head: &RequestHead<'i>,
        used: usize,
        input: &mut Input<'i>,
    ) -> RequestId {
        let awaits_continue = head.expects_continue && input.bytes().len() == used;
        input.consume(used);
        let can_skip = match head.framing {
            Framing::None => return id,
            Framing::Length(length) => length <= SKIP_MAX && !awaits_continue,
            Framing::Chunked => !awaits_continue,
            Framing::UntilClose | Framing::Tunnel => false,
        };
        if can_skip && id.form.keep_alive {
            let limits = Limits { body_max: SKIP_MAX, ..self.config.limits.http };
            session.reading = Reading::Skip(Body::new(head.framing, limits));
            return id;
        }
        RequestId { form: ResponseForm { keep_alive: false, ..id.form }, ..id }
    }

    /// Stops reading the connection's request body or WebSocket messages until [`resume`](Self::resume). This works only on the core that
    /// accepted the connection.
    pub fn pause(&mut self, conn: ConnId) {
        if let Some(session) = self.sessions.get_mut(conn) {
            session.is_body_paused = true;
        }
    }

    /// Resumes reading after [`pause`](Self::pause).
    pub fn resume(&mut self, conn: ConnId, cx: &mut impl Context) {
        if forward(conn, cx, || Call::Resume) {
            return;
        }
        let Some(mut session) = self.sessions.take(conn) else { return };
        session.is_body_paused = false;
        session.began = cx.now();
        session.received = 0;
        self.finish_event(session, cx);
    }
}

/// Decodes the available chunks from `bytes[*at..]` and appends their payload to `decoded`.
fn decode_chunks(
    body: &mut Body,
    bytes: &[u8],
    at: &mut usize,
    decoded: &mut Vec<u8>,
) -> Result<(), wire::http::ParseError> {
    while *at < bytes.len() && !body.is_done() {
        let piece = body.next(&bytes[*at..])?;
        decoded.extend_from_slice(&bytes[*at..][piece.payload]);
        *at += piece.used;
    }
    Ok(())
}
