//! Writes responses: whole ones, refusals, and those that come in parts.
//!
//! A response is put together in one buffer, whose memory is used again: one copy, no allocation, and one send with whatever else
//! the connection has in this turn.

use crate::asset::Asset;
use crate::request::{RequestId, ResponseForm};
use crate::response::{InvalidResponse, JSON, Response, ResponseBody};
use crate::server::HttpServer;
use crate::server::forward::{Call, OwnedResponse};
use crate::server::session::{Reading, Session};
use machine::reply_queue::Piece;
use machine::{ConnId, Context, Now, WallTime};
use serde::Serialize;
use wire::http::{DATE_BYTES, Framing, HeadWriter, Version, chunk};

/// From this many bytes on a body is not copied behind its head but written by itself.
const TOGETHER_MAX: usize = 32 * 1024;

/// Seconds after which who was refused for want of room may try again.
const RETRY_AFTER: &str = "1";

/// The date of the second at hand: nearly every answer of a second carries the same.
#[derive(Debug, Default)]
pub(crate) struct Date(Option<(u64, [u8; DATE_BYTES])>);

impl Date {
    fn at(&mut self, wall: WallTime) -> [u8; DATE_BYTES] {
        let second = wall.millis() / 1000;
        match self.0 {
            Some((known, text)) if known == second => text,
            _ => self.0.insert((second, wire::http::date(second))).1,
        }
    }
}

impl<R: Copy> HttpServer<R> {
    /// Answers a request, now or later, on any core. One that was answered, or whose connection is gone, is not answered again.
    ///
    /// If the response fails [`Response::check`], for example because of a newline in a header, the client gets status 500 instead
    /// and the error is logged.
    pub fn respond(&mut self, id: RequestId, answer: Response<'_>, cx: &mut impl Context) {
        let call = || Call::Respond(id, OwnedResponse::new(&answer));
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        self.write_response(&mut session, id, answer, cx);
        self.settle(session, cx);
    }

    /// Answers a request with a value as JSON.
    ///
    /// # Panics
    /// When the value cannot be JSON (a map whose keys are no texts): a mistake of ours.
    pub fn respond_json(
        &mut self,
        id: RequestId,
        status: u16,
        value: &impl Serialize,
        cx: &mut impl Context,
    ) {
        let mut text = core::mem::take(&mut self.live.text);
        text.clear();
        serde_json::to_writer(&mut text, value).expect("the value can be JSON");
        self.respond(id, Response::new(status, JSON, &text), cx);
        self.live.text = text;
    }

    /// Refuses a request, in the form that the configuration gives to refusals. 429 and 503 have a `Retry-After`.
    pub fn refuse(&mut self, id: RequestId, status: u16, sentence: &str, cx: &mut impl Context) {
        let call = || Call::Refuse(id, status, sentence.to_owned());
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        self.write_refusal(&mut session, id, status, sentence, cx);
        self.settle(session, cx);
    }

    /// Begins a response of unknown length: [`write_part`](Self::write_part) follows, then [`end_response`](Self::end_response).
    ///
    /// If the response fails [`Response::check`], the client gets status 500 instead and the parts are dropped.
    pub fn begin_response(&mut self, id: RequestId, answer: Response<'_>, cx: &mut impl Context) {
        let call = || Call::BeginResponse(id, OwnedResponse::new(&answer));
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        if let Err(error) = answer.check() {
            self.replace_invalid(&mut session, id, &error, cx);
        } else if id.form.is_old {
            self.begin_endless(&mut session, id, &answer, cx);
        } else {
            self.head(cx.clocks(), id, &answer, Framing::Chunked);
            self.piece(&mut session, id, cx);
        }
        self.settle(session, cx);
    }

    /// Writes a part of a response that was begun. A service with much to write stops while `writable_bytes` is 0.
    pub fn write_part(&mut self, id: RequestId, bytes: &[u8], cx: &mut impl Context) {
        let call = || Call::WritePart(id, bytes.to_vec());
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        self.begun_part(&mut session, id, bytes, cx);
        self.settle(session, cx);
    }

    /// A part of a response, as a chunk where the client understands that.
    pub(crate) fn begun_part(
        &mut self,
        session: &mut Session,
        id: RequestId,
        bytes: &[u8],
        cx: &mut impl Context,
    ) {
        self.draft.clear();
        match id.form {
            ResponseForm { head_only: true, .. } => {}
            ResponseForm { is_old: true, .. } => self.draft.extend_from_slice(bytes),
            ResponseForm { .. } => chunk::write(&mut self.draft, bytes),
        }
        self.piece(session, id, cx);
    }

    /// Ends a response that came in parts.
    pub fn end_response(&mut self, id: RequestId, cx: &mut impl Context) {
        let call = || Call::EndResponse(id);
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        self.draft.clear();
        if !id.form.head_only && !id.form.is_old {
            self.draft.extend_from_slice(chunk::LAST);
        }
        self.piece(&mut session, id, cx);
        self.done(&mut session, id, cx);
        self.settle(session, cx);
    }

    /// A whole answer.
    pub(crate) fn write_response(
        &mut self,
        session: &mut Session,
        id: RequestId,
        answer: Response<'_>,
        cx: &mut impl Context,
    ) {
        if let Err(error) = answer.check() {
            return self.replace_invalid(session, id, &error, cx);
        }
        let has_body = !matches!(answer.status, 100..200 | 204 | 304);
        let framing = if has_body { Framing::Length(answer.body.len() as u64) } else { Framing::None };
        self.head(cx.clocks(), id, &answer, framing);
        if has_body && !id.form.head_only {
            match answer.body {
                ResponseBody::Bytes(bytes) if bytes.len() <= TOGETHER_MAX => {
                    self.draft.extend_from_slice(bytes)
                }
                ResponseBody::Bytes(bytes) => {
                    self.piece(session, id, cx);
                    self.draft.clear();
                    pass(session, id, Piece::Bytes(bytes), cx);
                }
                ResponseBody::Blob(blob) => {
                    self.piece(session, id, cx);
                    self.draft.clear();
                    pass(session, id, Piece::Blob(blob), cx);
                }
            }
        }
        self.piece(session, id, cx);
        self.done(session, id, cx);
    }

    /// Writes status 500 in place of an invalid response. The body is plain text, because the configured form of refusals may be
    /// what was invalid.
    #[cold]
    fn replace_invalid(
        &mut self,
        session: &mut Session,
        id: RequestId,
        error: &InvalidResponse,
        cx: &mut impl Context,
    ) {
        self.log_unsendable(format_args!("{error}"));
        let text = format!("the response could not be sent: {error}\n");
        self.write_response(session, id, Response::text(500, &text), cx);
    }

    /// Writes a refusal. The connection ends with it where the request was not understood to its end.
    pub(crate) fn write_refusal(
        &mut self,
        session: &mut Session,
        id: RequestId,
        status: u16,
        sentence: &str,
        cx: &mut impl Context,
    ) {
        self.write_refusal_with(session, id, (status, sentence, refusal_fields(status)), cx);
    }

    /// A refusal with these fields.
    pub(crate) fn write_refusal_with(
        &mut self,
        session: &mut Session,
        id: RequestId,
        (status, sentence, fields): (u16, &str, &[(&str, &str)]),
        cx: &mut impl Context,
    ) {
        let mut text = core::mem::take(&mut self.live.text);
        text.clear();
        let media = (self.config.refusal)(status, sentence, &mut text);
        self.write_response(session, id, Response::new(status, media, &text).with(fields), cx);
        self.live.text = text;
        if !id.form.keeps {
            session.reading = Reading::Nothing;
            session.is_closing = true;
        }
    }

    /// That there are only other methods here (RFC 9110, section 15.5.6), or which there are, for OPTIONS.
    pub(crate) fn other_methods(
        &mut self,
        session: &mut Session,
        (id, allowed, is_asked): (RequestId, &str, bool),
        cx: &mut impl Context,
    ) {
        let fields = [
            ("Allow", allowed),
            ("Access-Control-Allow-Methods", allowed),
            ("Access-Control-Allow-Headers", "Content-Type, Idempotency-Key"),
        ];
        let fields = if id.form.origin > 0 { &fields[..] } else { &fields[..1] };
        if is_asked {
            return self.write_response(session, id, Response::empty(204).with(fields), cx);
        }
        self.write_refusal_with(session, id, (405, "this can be asked by other methods only", fields), cx);
    }

    /// A file of ours; its fingerprint alone where they have it.
    pub(crate) fn file(
        &mut self,
        session: &mut Session,
        (id, asset, has): (RequestId, &Asset, bool),
        cx: &mut impl Context,
    ) {
        let fields = [("ETag", asset.tag()), ("Cache-Control", "no-cache")];
        let answer = match has {
            // With its media type and so with its protecting headers: browsers apply them to the copy they have.
            true => Response::new(304, asset.media, b""),
            false => Response::new(200, asset.media, asset.bytes),
        };
        self.write_response(session, id, answer.with(&fields), cx);
    }

    /// The head of a response that lasts as long as the connection.
    pub(crate) fn begin_endless(
        &mut self,
        session: &mut Session,
        id: RequestId,
        answer: &Response<'_>,
        cx: &mut impl Context,
    ) {
        let manner = ResponseForm { keeps: false, ..id.form };
        let framing = if manner.is_old { Framing::UntilClose } else { Framing::Chunked };
        self.head(cx.clocks(), RequestId { form: manner, ..id }, answer, framing);
        self.piece(session, id, cx);
        session.is_closing = true;
    }

    /// Writes a head to the draft.
    fn head(&mut self, now: Now, id: RequestId, answer: &Response<'_>, framing: Framing) {
        let counted = usize::from(answer.status / 100).clamp(1, 5) - 1;
        self.counts.answers[counted] += 1;
        self.draft.clear();
        let date = self.date.at(now.wall);
        let mut head = HeadWriter::response(&mut self.draft, Version::Http11, answer.status, "");
        head.known("Date", date);
        for (name, value) in answer.headers() {
            // The response was checked, so only a framing header can be refused. The server writes its own below.
            let _ = head.field(name, value);
        }
        if let Some(origin) = usize::from(id.form.origin).checked_sub(1) {
            let written = head.field("Access-Control-Allow-Origin", self.config.origins[origin].as_bytes());
            debug_assert!(written.is_ok(), "an origin of {:?}", self.config.origins[origin]);
            head.known("Vary", "Origin");
        }
        head.framing(framing);
        let version = if id.form.is_old { Version::Http10 } else { Version::Http11 };
        let keeps = id.form.keeps && !self.is_draining && framing != Framing::UntilClose;
        if answer.status != 101 {
            head.persistence(version, keeps);
        }
        head.end();
    }

    /// Sends the draft as a part of that response.
    pub(crate) fn piece(&self, session: &mut Session, id: RequestId, cx: &mut impl Context) {
        if !self.draft.is_empty() {
            pass(session, id, Piece::Bytes(&self.draft), cx);
        }
    }

    /// A response is complete.
    pub(crate) fn done(&mut self, session: &mut Session, id: RequestId, cx: &mut impl Context) {
        let conn = session.conn;
        session.pipeline.complete(id.ticket, &mut |piece| cx.write_piece(conn, piece));
        session.quiet_since = cx.now();
        session.reading = match core::mem::replace(&mut session.reading, Reading::Nothing) {
            // The WebSocket was refused.
            Reading::Asked(asked) if asked.ticket == id.ticket => Reading::Head,
            // The rest of a body whose request was answered already.
            Reading::Parts(asked, body) if asked.ticket == id.ticket => {
                session.is_held = false;
                Reading::Skip(body)
            }
            other => other,
        };
        if !id.form.keeps || self.is_draining {
            session.is_closing = true;
            if matches!(session.reading, Reading::Head) {
                session.reading = Reading::Nothing;
            }
        }
    }

    /// Whether there is room for more on that connection. Always false on another core than the one that accepted it.
    #[must_use]
    pub fn has_room(&self, conn: ConnId, cx: &impl Context) -> bool {
        cx.writable_bytes(conn) > 0
    }
}

/// What a refusal with that status says besides its sentence.
pub(crate) fn refusal_fields(status: u16) -> &'static [(&'static str, &'static str)] {
    match status {
        429 | 503 => &[("Retry-After", RETRY_AFTER)],
        426 => &[("Upgrade", "websocket"), ("Connection", "Upgrade")],
        _ => &[],
    }
}

fn pass(session: &mut Session, id: RequestId, piece: Piece<'_>, cx: &mut impl Context) {
    let conn = session.conn;
    session.pipeline.part(id.ticket, piece, &mut |piece| cx.write_piece(conn, piece));
}
