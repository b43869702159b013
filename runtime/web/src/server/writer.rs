//! Writes complete responses, error responses and streamed responses.
//!
//! A response is assembled in a reusable buffer, so it needs one copy and no allocation. The response is sent together with the
//! connection's other output of the same turn.

use crate::asset::Asset;
use crate::request::{RequestId, ResponseForm};
use crate::response::{InvalidResponse, JSON, Response, ResponseBody};
use crate::server::HttpServer;
use crate::server::cors::allow_credentials;
use crate::server::forward::{Call, OwnedResponse};
use crate::server::session::{Reading, Session};
use machine::reply_queue::Piece;
use machine::{ConnId, Context, Now, WallTime};
use serde::Serialize;
use wire::http::{DATE_BYTES, Framing, HeadWriter, Method, RequestHead, Version, chunk};

/// The largest body, in bytes, that is copied into the head's buffer. A larger body is written separately.
const INLINE_BODY_MAX: usize = 32 * 1024;

/// The `Retry-After` value of overload responses, in seconds.
const RETRY_AFTER: &str = "1";

/// Caches the formatted `Date` header for the current second.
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
    /// Responds to a request, now or later, on any core. Does nothing if the request was already answered or its
    /// connection has ended.
    ///
    /// If the response fails [`Response::check`], for example because of a newline in a header, the client gets status 500 instead
    /// and the error is logged.
    pub fn respond(&mut self, id: RequestId, response: Response<'_>, cx: &mut impl Context) {
        let call = || Call::Respond(id, OwnedResponse::new(&response));
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        self.write_response(&mut session, id, response, cx);
        self.finish_event(session, cx);
    }

    /// Responds with a value that is serialized as JSON.
    ///
    /// # Panics
    /// Panics if the value cannot be serialized, for example a map whose keys are not strings.
    pub fn respond_json(
        &mut self,
        id: RequestId,
        status: u16,
        value: &impl Serialize,
        cx: &mut impl Context,
    ) {
        let mut text = core::mem::take(&mut self.live.text);
        text.clear();
        serde_json::to_writer(&mut text, value).expect("the value serializes to JSON");
        self.respond(id, Response::new(status, JSON, &text), cx);
        self.live.text = text;
    }

    /// Responds with an error, formatted by the configured `refusal` function. Statuses 429 and 503 get a `Retry-After`
    /// header.
    pub fn refuse(&mut self, id: RequestId, status: u16, message: &str, cx: &mut impl Context) {
        let call = || Call::Refuse(id, status, message.to_owned());
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        self.write_refusal(&mut session, id, status, message, cx);
        self.finish_event(session, cx);
    }

    /// Starts a response of unknown length. Continue with [`write_part`](Self::write_part) and finish with
    /// [`end_response`](Self::end_response).
    ///
    /// If the response fails [`Response::check`], the client gets status 500 instead and the parts are dropped.
    pub fn begin_response(&mut self, id: RequestId, response: Response<'_>, cx: &mut impl Context) {
        let call = || Call::BeginResponse(id, OwnedResponse::new(&response));
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        if let Err(error) = response.check() {
            self.replace_invalid(&mut session, id, &error, cx);
        } else if id.form.is_http10 {
            self.begin_endless(&mut session, id, &response, cx);
        } else {
            self.encode_head(cx.clocks(), id, &response, Framing::Chunked);
            self.send_buffer(&mut session, id, cx);
        }
        self.finish_event(session, cx);
    }

    /// Writes a part of a streamed response. A service with a lot of output should not write further parts while
    /// `Context::writable_bytes` returns 0 for the connection.
    pub fn write_part(&mut self, id: RequestId, bytes: &[u8], cx: &mut impl Context) {
        let call = || Call::WritePart(id, bytes.to_vec());
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        self.write_body_part(&mut session, id, bytes, cx);
        self.finish_event(session, cx);
    }

    /// Writes a part of a response, as a chunk if the client supports chunked encoding.
    pub(crate) fn write_body_part(
        &mut self,
        session: &mut Session,
        id: RequestId,
        bytes: &[u8],
        cx: &mut impl Context,
    ) {
        self.buffer.clear();
        match id.form {
            ResponseForm { head_only: true, .. } => {}
            ResponseForm { is_http10: true, .. } => self.buffer.extend_from_slice(bytes),
            ResponseForm { .. } => chunk::write(&mut self.buffer, bytes),
        }
        self.send_buffer(session, id, cx);
    }

    /// Ends a streamed response.
    pub fn end_response(&mut self, id: RequestId, cx: &mut impl Context) {
        let call = || Call::EndResponse(id);
        let Some(mut session) = self.take_or_forward(id, cx, call) else { return };
        self.buffer.clear();
        if !id.form.head_only && !id.form.is_http10 {
            self.buffer.extend_from_slice(chunk::LAST);
        }
        self.send_buffer(&mut session, id, cx);
        self.complete_response(&mut session, id, cx);
        self.finish_event(session, cx);
    }

    /// Writes a complete response.
    pub(crate) fn write_response(
        &mut self,
        session: &mut Session,
        id: RequestId,
        response: Response<'_>,
        cx: &mut impl Context,
    ) {
        if let Err(error) = response.check() {
            return self.replace_invalid(session, id, &error, cx);
        }
        self.record_own_answer(session, id, response.status);
        let has_body = !matches!(response.status, 100..200 | 204 | 304);
        let framing = if has_body { Framing::Length(response.body.len() as u64) } else { Framing::None };
        self.encode_head(cx.clocks(), id, &response, framing);
        if has_body && !id.form.head_only {
            match response.body {
                ResponseBody::Bytes(bytes) if bytes.len() <= INLINE_BODY_MAX => {
                    self.buffer.extend_from_slice(bytes)
                }
                ResponseBody::Bytes(bytes) => {
                    self.send_buffer(session, id, cx);
                    self.buffer.clear();
                    send_piece(session, id, Piece::Bytes(bytes), cx);
                }
                ResponseBody::Blob(blob) => {
                    self.send_buffer(session, id, cx);
                    self.buffer.clear();
                    send_piece(session, id, Piece::Blob(blob), cx);
                }
            }
        }
        self.send_buffer(session, id, cx);
        self.complete_response(session, id, cx);
    }

    /// Writes status 500 in place of an invalid response. The body is plain text and is not formatted by the configured
    /// `refusal` function, because that function may itself have produced the invalid response.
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

    /// Writes an error response. If `id` does not allow keep-alive, the connection stops reading and closes afterwards.
    pub(crate) fn write_refusal(
        &mut self,
        session: &mut Session,
        id: RequestId,
        status: u16,
        message: &str,
        cx: &mut impl Context,
    ) {
        self.write_refusal_with(session, id, (status, message, refusal_fields(status)), cx);
    }

    /// Writes an error response with additional headers.
    pub(crate) fn write_refusal_with(
        &mut self,
        session: &mut Session,
        id: RequestId,
        (status, message, fields): (u16, &str, &[(&str, &str)]),
        cx: &mut impl Context,
    ) {
        let mut text = core::mem::take(&mut self.live.text);
        text.clear();
        let media = (self.config.refusal)(status, message, &mut text);
        self.write_response(session, id, Response::new(status, media, &text).with(fields), cx);
        self.live.text = text;
        if !id.form.keep_alive {
            session.reading = Reading::Nothing;
            session.is_closing = true;
        }
    }

    /// Responds with the allowed methods: status 204 for OPTIONS, and otherwise 405 (RFC 9110, section 15.5.6).
    pub(crate) fn write_allowed_methods(
        &mut self,
        session: &mut Session,
        (id, allowed, head): (RequestId, &str, &RequestHead<'_>),
        cx: &mut impl Context,
    ) {
        let headers = self.allowed_headers(id, head);
        let fields = [
            ("Allow", allowed),
            ("Access-Control-Allow-Methods", allowed),
            ("Access-Control-Allow-Headers", headers.unwrap_or_default()),
        ];
        let fields = if headers.is_some() { &fields[..] } else { &fields[..1] };
        if head.method == Method::Options {
            return self.write_response(session, id, Response::empty(204).with(fields), cx);
        }
        self.write_refusal_with(session, id, (405, "this method is not allowed for this path", fields), cx);
    }

    /// Writes a static file, or status 304 if the client has it cached.
    pub(crate) fn write_asset(
        &mut self,
        session: &mut Session,
        (id, asset, is_cached): (RequestId, &Asset, bool),
        cx: &mut impl Context,
    ) {
        let fields = [("ETag", asset.tag()), ("Cache-Control", "no-cache")];
        let response = match is_cached {
            // A 304 has no body, but passing the media type adds the security headers. Browsers apply those headers to
            // their cached copy.
            true => Response::new(304, asset.media, b""),
            false => Response::new(200, asset.media, asset.bytes),
        };
        self.write_response(session, id, response.with(&fields), cx);
    }

    /// Writes the head of a response that lasts until the connection closes.
    pub(crate) fn begin_endless(
        &mut self,
        session: &mut Session,
        id: RequestId,
        response: &Response<'_>,
        cx: &mut impl Context,
    ) {
        let form = ResponseForm { keep_alive: false, ..id.form };
        let framing = if form.is_http10 { Framing::UntilClose } else { Framing::Chunked };
        self.encode_head(cx.clocks(), RequestId { form, ..id }, response, framing);
        self.send_buffer(session, id, cx);
        session.is_closing = true;
    }

    /// Replaces the contents of `self.buffer` with a response head.
    pub(crate) fn encode_head(&mut self, now: Now, id: RequestId, response: &Response<'_>, framing: Framing) {
        let class = usize::from(response.status / 100).clamp(1, 5) - 1;
        self.counts.responses[class] += 1;
        self.buffer.clear();
        let date = self.date.at(now.wall);
        let mut head = HeadWriter::response(&mut self.buffer, Version::Http11, response.status, "");
        head.known("Date", date);
        for (name, value) in response.headers() {
            // The response has passed `check`, so `field` can fail only for a framing header. Dropping that header is
            // correct, because the server writes its own framing below.
            let _ = head.field(name, value);
        }
        if let Some(origin) = usize::from(id.form.origin).checked_sub(1) {
            let written = head.field("Access-Control-Allow-Origin", self.config.origins[origin].as_bytes());
            debug_assert!(
                written.is_ok(),
                "the origin {:?} is not a valid header value",
                self.config.origins[origin]
            );
            head.known("Vary", "Origin");
            if self.trusted_origins.contains(&self.config.origins[origin]) {
                allow_credentials(&mut head, response);
            }
        } else if !self.trusted_origins.is_empty() {
            // A cache must not give this response to a trusted origin.
            head.known("Vary", "Origin");
        }
        head.framing(framing);
        let version = if id.form.is_http10 { Version::Http10 } else { Version::Http11 };
        let keep_alive = id.form.keep_alive && !self.is_draining && framing != Framing::UntilClose;
        if response.status != 101 {
            head.persistence(version, keep_alive);
        }
        head.end();
    }

    /// Sends the contents of `self.buffer` as a part of the response.
    pub(crate) fn send_buffer(&self, session: &mut Session, id: RequestId, cx: &mut impl Context) {
        if !self.buffer.is_empty() {
            send_piece(session, id, Piece::Bytes(&self.buffer), cx);
        }
    }

    /// Marks a response as complete and updates the connection's state.
    pub(crate) fn complete_response(&mut self, session: &mut Session, id: RequestId, cx: &mut impl Context) {
        let conn = session.conn;
        session.replies.complete(id.ticket, &mut |piece| cx.write_piece(conn, piece));
        session.idle_since = cx.now();
        session.reading = match core::mem::replace(&mut session.reading, Reading::Nothing) {
            // The service answered the upgrade request with an ordinary response, so read the next request.
            Reading::Upgrading(asked) if asked.ticket == id.ticket => Reading::Head,
            // The request has been answered, so skip the rest of its body.
            Reading::Parts(asked, body) if asked.ticket == id.ticket => {
                session.is_body_paused = false;
                Reading::Skip(body)
            }
            other => other,
        };
        if !id.form.keep_alive || self.is_draining {
            session.is_closing = true;
            if matches!(session.reading, Reading::Head) {
                session.reading = Reading::Nothing;
            }
        }
    }

    /// Returns whether a part of this response could be sent immediately. The connection must [have
    /// room](Self::has_room) for more output, and all its earlier requests must have been answered. While an earlier
    /// request is unanswered, parts of this response are only buffered.
    #[must_use]
    pub fn can_stream(&self, id: RequestId, cx: &impl Context) -> bool {
        self.has_room(id.conn(), cx)
            && self.sessions.get(id.conn()).is_some_and(|session| session.replies.is_first(id.ticket))
    }

    /// Returns whether the connection can accept more output. Always false on a core that did not accept the
    /// connection.
    #[must_use]
    pub fn has_room(&self, conn: ConnId, cx: &impl Context) -> bool {
        cx.writable_bytes(conn) > 0
    }
}

/// Returns the additional headers of an error response with this status.
#[must_use]
pub fn refusal_fields(status: u16) -> &'static [(&'static str, &'static str)] {
    match status {
        429 | 503 => &[("Retry-After", RETRY_AFTER)],
        426 => &[("Upgrade", "websocket"), ("Connection", "Upgrade")],
        _ => &[],
    }
}

pub(crate) fn send_piece(session: &mut Session, id: RequestId, piece: Piece<'_>, cx: &mut impl Context) {
    let conn = session.conn;
    session.replies.part(id.ticket, piece, &mut |piece| cx.write_piece(conn, piece));
}
