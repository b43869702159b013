//! Lets code that was written for earlier releases continue to compile. The names from those releases are defined here as
//! aliases and adapters for the current API. Do not add new features here.

use crate::request::{Request, RequestId};
use crate::response::Response;
use crate::server::parser::{HttpEvent, Message};
use crate::server::{Ended, HttpServer, TICKET, TIMER};
use core::ops::{Deref, DerefMut};
use machine::released::OutboxContext;
use machine::{ConnId, DisconnectReason, End, Gauges, Input, Now, Outbox};
use serde::Serialize;

// Prefer type aliases, because rustc may print the name of a renaming `pub use` in its error messages. Enums need
// `pub use`, because variants cannot be imported through an alias.
#[doc(hidden)]
pub use crate::response::ResponseBody as Content;
#[doc(hidden)]
pub use crate::server::Ended as Over;

/// The former name of `HttpConfig`.
#[doc(hidden)]
pub type Face = crate::config::HttpConfig;
/// The former name of [`Request`].
#[doc(hidden)]
pub type Ask<'i, R> = Request<'i, R>;
/// The former name of [`RequestId`].
#[doc(hidden)]
pub type AskId = RequestId;
/// The former name of [`Response`].
#[doc(hidden)]
pub type Answer<'a> = Response<'a>;

/// The former name of the module `config`.
#[doc(hidden)]
pub mod face {
    pub use super::Face;
    pub use crate::config::{Refusal, View, Watched, everything, plain, value};
}

/// An [`HttpEvent`] with the variant names of earlier releases.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "it lives on the stack for one match")]
pub enum Event<'i, R> {
    /// `HttpEvent::Request`.
    Ask(Request<'i, R>),
    /// `HttpEvent::BodyPart`.
    Part(RequestId, &'i [u8]),
    /// `HttpEvent::BodyEnd`.
    Whole(RequestId),
    /// `HttpEvent::Message`.
    Message(ConnId, Message),
}

impl<'i, R> From<HttpEvent<'i, R>> for Event<'i, R> {
    fn from(event: HttpEvent<'i, R>) -> Self {
        match event {
            HttpEvent::Request(request) => Self::Ask(request),
            HttpEvent::BodyPart(id, bytes) => Self::Part(id, bytes),
            HttpEvent::BodyEnd(id) => Self::Whole(id),
            HttpEvent::Message(conn, message) => Self::Message(conn, message),
        }
    }
}

/// An [`HttpServer`] that is driven through an [`Outbox`].
#[derive(Debug)]
pub struct Site<R: 'static>(HttpServer<R>);

impl<R> Deref for Site<R> {
    type Target = HttpServer<R>;

    fn deref(&self) -> &HttpServer<R> {
        &self.0
    }
}

impl<R> DerefMut for Site<R> {
    fn deref_mut(&mut self) -> &mut HttpServer<R> {
        &mut self.0
    }
}

/// Defines adapter methods. Each takes a time and an outbox, wraps them in a context, and calls the `HttpServer` method
/// after the `=>`.
macro_rules! with_outbox {
    ($($old:ident($($name:ident: $type:ty),*) $(-> $result:ty)? => $new:ident;)*) => {
        $(#[doc = concat!("`HttpServer::", stringify!($new), "`.")]
        pub fn $old(&mut self, now: Now, $($name: $type,)* out: &mut impl Outbox) $(-> $result)? {
            self.0.$new($($name,)* &mut OutboxContext { now, out })
        })*
    };
}

impl<R: Copy> Site<R> {
    with_outbox! {
        open(conn: ConnId) => on_open;
        room(conn: ConnId) -> bool => on_writable;
        drain() => drain;
        answer(id: RequestId, answer: Response<'_>) => respond;
        json(id: RequestId, status: u16, value: &impl Serialize) => respond_json;
        refused(id: RequestId, status: u16, sentence: &str) => refuse;
        begin(id: RequestId, answer: Response<'_>) => begin_response;
        part(id: RequestId, bytes: &[u8]) => write_part;
        finish(id: RequestId) => end_response;
        go_on(conn: ConnId) => resume;
        listen(id: RequestId, topic: u16) => begin_events;
        accept(ask: &Request<'_, R>) -> bool => accept_socket;
        send_text(conn: ConnId, text: &str) -> bool => send_text;
        send_binary(conn: ConnId, bytes: &[u8]) -> bool => send_binary;
    }

    /// `HttpServer::new` and `HttpServer::with_fallback`.
    #[must_use]
    pub fn new(face: Face, routes: impl Into<Vec<crate::Route<R>>>, otherwise: Option<R>) -> Self {
        let server = HttpServer::new(face, routes);
        Self(match otherwise {
            Some(to) => server.with_fallback(to),
            None => server,
        })
    }

    /// `HttpServer::on_read_closed` and `HttpServer::on_close`.
    pub fn end(&mut self, now: Now, conn: ConnId, end: End, out: &mut impl Outbox) {
        let cx = &mut OutboxContext { now, out };
        match end {
            End::Half => self.0.on_read_closed(conn, cx),
            // The server ignores the reason.
            End::Gone(_) => self.0.on_close(conn, DisconnectReason::Closed, cx),
        }
    }

    /// `HttpServer::on_timer`.
    pub fn timer(&mut self, now: Now, out: &mut impl Outbox) {
        self.0.on_timer(TIMER, &mut OutboxContext { now, out });
    }

    /// `HttpServer::on_metrics`.
    pub fn gathered(&mut self, now: Now, cores: &[Gauges], out: &mut impl Outbox) {
        self.0.on_metrics(TICKET, cores, &mut OutboxContext { now, out });
    }

    /// `HttpServer::on_bytes`.
    pub fn take<'i>(
        &mut self,
        now: Now,
        conn: ConnId,
        input: &mut Input<'i>,
        out: &mut impl Outbox,
    ) -> Option<Event<'i, R>> {
        self.0.on_bytes(conn, input, &mut OutboxContext { now, out }).map(Event::from)
    }

    /// `HttpServer::ended`.
    pub fn over(&mut self) -> Option<Ended> {
        self.0.ended()
    }

    /// `HttpServer::metrics`.
    pub fn gauges(&self, into: &mut Gauges) {
        self.0.metrics(into);
    }

    /// `HttpServer::pause`.
    pub fn hold(&mut self, conn: ConnId) {
        self.0.pause(conn);
    }

    /// `HttpServer::publish`.
    pub fn publish(&mut self, topic: u16, kind: &str, data: &str, out: &mut impl Outbox) {
        self.0.publish(topic, kind, data, &mut OutboxContext { now: Now::default(), out });
    }

    /// `HttpServer::send_event`.
    pub fn tell(&mut self, id: RequestId, kind: &str, data: &str, out: &mut impl Outbox) {
        self.0.send_event(id, kind, data, &mut OutboxContext { now: Now::default(), out });
    }

    /// Returns whether the connection can accept more output.
    #[must_use]
    pub fn has_room(&self, conn: ConnId, out: &impl Outbox) -> bool {
        out.room(conn) > 0
    }
}
