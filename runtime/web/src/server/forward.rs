//! Forwards a method call to the core that owns the connection. The arguments are copied, and the call runs on the
//! owning core's server.
//!
//! Connection ids are unique within a process, and a request id also contains the id of its node. A forwarded call can
//! therefore never reach the wrong client.

use crate::request::RequestId;
use crate::response::{Response, ResponseBody};
use crate::server::session::Session;
use crate::server::{HttpServer, TIMER};
use core::fmt;
use machine::forward::ForwardedCall;
use machine::{Blob, ConnId, Context, RuntimeRequests as _};

/// A call to an [`HttpServer`] method, with owned copies of the arguments.
pub(crate) enum Call {
    Respond(RequestId, OwnedResponse),
    Refuse(RequestId, u16, String),
    BeginResponse(RequestId, OwnedResponse),
    WritePart(RequestId, Vec<u8>),
    EndResponse(RequestId),
    BeginEvents(RequestId, u16),
    SendEvent { id: RequestId, kind: String, data: String },
    SendText(String),
    SendBinary(Vec<u8>),
    Resume,
}

impl Call {
    /// The memory that the call holds, in bytes.
    fn bytes(&self) -> usize {
        let arguments = match self {
            Self::Respond(_, response) | Self::BeginResponse(_, response) => response.bytes(),
            Self::Refuse(_, _, text) | Self::SendText(text) => text.len(),
            Self::WritePart(_, bytes) | Self::SendBinary(bytes) => bytes.len(),
            Self::SendEvent { kind, data, .. } => kind.len() + data.len(),
            Self::EndResponse(_) | Self::BeginEvents(..) | Self::Resume => 0,
        };
        size_of::<Self>() + arguments
    }
}

pub(crate) struct OwnedResponse {
    status: u16,
    media: String,
    fields: Vec<(String, String)>,
    body: Blob,
}

impl OwnedResponse {
    pub(crate) fn new(response: &Response<'_>) -> Self {
        Self {
            status: response.status,
            media: response.media.to_owned(),
            fields: response.fields.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
            body: match &response.body {
                ResponseBody::Bytes(bytes) => bytes.to_vec().into(),
                ResponseBody::Blob(blob) => blob.clone(),
            },
        }
    }

    fn bytes(&self) -> usize {
        let fields: usize = self.fields.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.media.len() + fields + self.body.len()
    }

    fn with_response(self, send: impl FnOnce(Response<'_>)) {
        let fields: Vec<_> =
            self.fields.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        send(Response::blob(self.status, &self.media, self.body).with(&fields));
    }
}

/// Forwards a call if the connection belongs to another core, and returns whether it did.
pub(crate) fn forward(conn: ConnId, cx: &mut impl Context, call: impl FnOnce() -> Call) -> bool {
    let is_elsewhere = cx.forwarding_shard().is_some_and(|shard| conn.core(shard.cores) != shard.core);
    if is_elsewhere {
        let call = call();
        cx.runtime_requests().forward_call(ForwardedCall {
            conn,
            timer: TIMER,
            bytes: call.bytes(),
            call: Box::new(call),
        });
    }
    is_elsewhere
}

impl<R: Copy> HttpServer<R> {
    /// Takes the state of a request's connection out of `sessions`. Returns `None` if the connection has ended. If another core owns the
    /// connection, forwards `call` to that core and returns `None`.
    pub(crate) fn take_or_forward(
        &mut self,
        id: RequestId,
        cx: &mut impl Context,
        call: impl FnOnce() -> Call,
    ) -> Option<Box<Session>> {
        if self.sessions.get(id.conn).is_some_and(|session| session.node == id.node) {
            return self.sessions.take(id.conn);
        }
        if cx.forwarding_shard().is_some_and(|shard| shard.node != id.node) {
            self.log_unsendable(format_args!(
                "its request was received by node {}, and must be answered there",
                id.node.0
            ));
        } else {
            forward(id.conn, cx, call);
        }
        None
    }

    /// Counts a response that could not be sent. Only the 1st, 2nd, 4th, 8th … error on this core is logged, because a
    /// client may be able to cause any number of them.
    pub(crate) fn log_unsendable(&mut self, why: fmt::Arguments<'_>) {
        self.counts.unsendable += 1;
        if self.counts.unsendable.is_power_of_two() {
            log::error!("an HTTP response was not sent: {why} ({} so far)", self.counts.unsendable);
        }
    }

    /// If the current timer event carries a call that another core forwarded, runs that call. Returns whether there was
    /// such a call.
    pub(crate) fn run_forwarded_call(&mut self, cx: &mut impl Context) -> bool {
        let Some(forwarded) = cx.runtime_requests().take_forwarded_call(&|conn| self.owns(conn)) else {
            return false;
        };
        let conn = forwarded.conn;
        match *forwarded.call.downcast().expect("only HTTP servers forward calls to this timer") {
            Call::Respond(id, response) => response.with_response(|response| self.respond(id, response, cx)),
            Call::Refuse(id, status, message) => self.refuse(id, status, &message, cx),
            Call::BeginResponse(id, response) => {
                response.with_response(|response| self.begin_response(id, response, cx))
            }
            Call::WritePart(id, bytes) => self.write_part(id, &bytes, cx),
            Call::EndResponse(id) => self.end_response(id, cx),
            Call::BeginEvents(id, topic) => self.begin_events(id, topic, cx),
            Call::SendEvent { id, kind, data } => self.send_event(id, &kind, &data, cx),
            Call::SendText(text) => drop(self.send_text(conn, &text, cx)),
            Call::SendBinary(bytes) => drop(self.send_binary(conn, &bytes, cx)),
            Call::Resume => self.resume(conn, cx),
        }
        true
    }
}
