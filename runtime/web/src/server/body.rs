//! Request bodies: delivered whole, in parts, or skipped.
//!
//! A body that is delivered whole is not copied: nothing of its request is consumed before all of it is there. Its head is
//! therefore parsed twice, once to know how much to wait for, and once to deliver it.

use crate::request::{Request, RequestId, ResponseForm};
use crate::route::{BODY_MAX, BodyRule};
use crate::server::forward::{Call, forward};
use crate::server::parser::{HttpEvent, Step, pause};
use crate::server::session::{Gather, Reading, Session};
use crate::server::{Ended, HttpServer};
use machine::reply_queue::Piece;
use machine::{ConnId, Context, Input};
use std::borrow::Cow;
use wire::Outcome;
use wire::http::{Body, Framing, Limits, RequestHead};

/// The longest body that is skipped so that the connection can go on; after a longer one it is closed.
const SKIP_MAX: u64 = BODY_MAX as u64;

/// A body's raw bytes may be so many times its payload, chunk lines included; over it the answer is 413.
const RAW_FACTOR: usize = 8;

impl<R: Copy> HttpServer<R> {
    /// A request for a route: delivered at once, with its whole body, or before the parts of it.
    pub(crate) fn begin_body<'i>(
        &mut self,
        session: &mut Session,
        (ask, used): (Request<'i, R>, usize),
        rule: BodyRule,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Step<'i, R> {
        let (most, in_parts) = match rule {
            BodyRule::Whole(most) => (most as u64, false),
            BodyRule::Parts(most) => (most, true),
        };
        let (id, framing) = (ask.id, ask.head.framing);
        if framing == Framing::None {
            input.consume(used);
            return Step::Event(HttpEvent::Request(ask));
        }
        if matches!(framing, Framing::Length(length) if length > most) {
            let id = self.let_body_pass(session, id, &ask.head, used, input);
            self.write_refusal(session, id, 413, &format!("the body is longer than {most} bytes"), cx);
            return Step::Again;
        }
        if ask.head.expects_continue && input.bytes().len() == used {
            let conn = session.conn;
            let piece = Piece::Bytes(b"HTTP/1.1 100 Continue\r\n\r\n");
            session.pipeline.part(id.ticket, piece, &mut |piece| cx.write_piece(conn, piece));
        }
        let body = Body::new(framing, Limits { body_max: most, ..self.config.limits.http });
        if in_parts {
            input.consume(used);
            session.reading = Reading::Parts(id, body);
            return Step::Event(HttpEvent::Request(ask));
        }
        let how = match framing {
            Framing::Length(length) => Gather::Length(used + length as usize),
            Framing::Chunked | Framing::None | Framing::UntilClose | Framing::Tunnel => {
                Gather::Chunks { body: Box::new(body), at: used, plain: Vec::new() }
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
            Gather::Length(total) if bytes.len() < *total => {
                input.require(*total);
                return Step::Wait;
            }
            Gather::Length(total) => *total,
            Gather::Chunks { body, at, plain } => {
                if let Err(fault) = gather(body, bytes, at, plain) {
                    self.counts.faults += 1;
                    self.write_refusal(session, id.last(), fault.status(), fault.sentence(), cx);
                    return Step::Again;
                }
                let raw_max = self.config.limits.http.head_max + RAW_FACTOR * (plain.len() + BODY_MAX);
                if bytes.len() > raw_max {
                    let sentence = "the chunks are smaller than what surrounds them";
                    self.write_refusal(session, id.last(), 413, sentence, cx);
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
            unreachable!("the head was read before, from the same bytes")
        };
        let Ok((to, parameters, _)) = self.find_route(&head) else {
            unreachable!("the request was the system's before")
        };
        input.consume(end);
        let body = match how {
            Gather::Length(_) => Cow::Borrowed(&bytes[used..end]),
            Gather::Chunks { plain, .. } => Cow::Owned(plain),
        };
        Step::Event(HttpEvent::Request(Request { id, to, head, parameters, body }))
    }

    pub(crate) fn read_part<'i>(
        &mut self,
        session: &mut Session,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Step<'i, R> {
        let may_read = !session.is_held && cx.writable_bytes(session.conn) > 0;
        let Reading::Parts(id, body) = &mut session.reading else { return Step::Again };
        let (id, bytes) = (*id, input.bytes());
        // Also while paused: no further input may come to deliver it with.
        if body.is_done() {
            session.reading = Reading::Head;
            session.is_held = false;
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
                session.came += piece.used as u64;
                session.came_at = cx.now();
                match piece.payload.is_empty() {
                    true => Step::Again,
                    false => Step::Event(HttpEvent::BodyPart(id, &bytes[piece.payload])),
                }
            }
            Err(fault) => {
                self.counts.faults += 1;
                self.ended.push_back(Ended::Parts(id));
                self.write_refusal(session, id.last(), fault.status(), fault.sentence(), cx);
                Step::Again
            }
        }
    }

    /// Skips a body. Where it is long, or the client may never send it, the connection ends after the response instead: the id
    /// that is returned has it so.
    pub(crate) fn let_body_pass<'i>(
        &self,
        session: &mut Session,
        id: RequestId,
        head: &RequestHead<'i>,
        used: usize,
        input: &mut Input<'i>,
    ) -> RequestId {
        let waits = head.expects_continue && input.bytes().len() == used;
        input.consume(used);
        let passes = match head.framing {
            Framing::None => return id,
            Framing::Length(length) => length <= SKIP_MAX && !waits,
            Framing::Chunked => !waits,
            Framing::UntilClose | Framing::Tunnel => false,
        };
        if passes && id.form.keeps {
            let limits = Limits { body_max: SKIP_MAX, ..self.config.limits.http };
            session.reading = Reading::Skip(Body::new(head.framing, limits));
            return id;
        }
        RequestId { form: ResponseForm { keeps: false, ..id.form }, ..id }
    }

    /// Reads no more of that connection's body until [`resume`](Self::resume). It has no effect on another core than the one
    /// that accepted the connection.
    pub fn pause(&mut self, conn: ConnId) {
        if let Some(session) = self.sessions.get_mut(conn) {
            session.is_held = true;
        }
    }

    /// Reads on.
    pub fn resume(&mut self, conn: ConnId, cx: &mut impl Context) {
        if forward(conn, cx, || Call::Resume) {
            return;
        }
        let Some(mut session) = self.sessions.take(conn) else { return };
        session.is_held = false;
        session.began = cx.now();
        session.came = 0;
        self.settle(session, cx);
    }
}

/// The chunks that are there, as what they hold.
fn gather(
    body: &mut Body,
    bytes: &[u8],
    at: &mut usize,
    plain: &mut Vec<u8>,
) -> Result<(), wire::http::ParseError> {
    while *at < bytes.len() && !body.is_done() {
        let piece = body.next(&bytes[*at..])?;
        plain.extend_from_slice(&bytes[*at..][piece.payload]);
        *at += piece.used;
    }
    Ok(())
}
