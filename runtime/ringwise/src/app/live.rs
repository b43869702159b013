//! Moves the data of live responses and uploads between their tasks and the HTTP server.
//!
//! A task cannot call the server, which needs the service's context. Each direction therefore has a bounded queue. A task wakes its
//! connection when it has queued output or made room for input, and the service then calls [`Live::transfer`].

mod inbox;
mod outbox;
mod producer;
mod writers;

pub(super) use inbox::Inbox;
pub use producer::Message;
pub use writers::{BodyWriter, Events, Socket};

use super::error::HttpError;
use super::handle::{Core, Reply};
use super::response::Response;
use crate::executor::BoxFuture;
use crate::executor::parked::Parked;
use machine::{ConnId, Context};
use outbox::{Outbox, Piece};
use producer::{Kind, Producer};
use std::collections::BTreeMap;
use std::task::Waker;
use web::{Ended, Handshake, OpenStream, RequestId};

type Server = web::HttpServer<usize>;

/// A queue is full when it holds this many bytes. It can exceed the limit by one item.
const QUEUE_BYTES_MAX: usize = 64 * 1024;
/// Each item of a queue counts as this many bytes more than its length, so that empty items also fill the queue.
const ITEM_OVERHEAD_BYTES: usize = 64;

/// The live responses and uploads of one core.
#[derive(Default)]
pub(super) struct Live {
    /// Ordered by connection, and then in the order in which the responses must be sent.
    outputs: BTreeMap<RequestId, Output>,
    uploads: BTreeMap<ConnId, (RequestId, Inbox<Vec<u8>>)>,
}

struct Output {
    stream: OpenStream,
    outbox: Outbox,
    messages: Option<Inbox<Message>>,
    /// Whether the task has succeeded, once it has ended.
    is_complete: Option<bool>,
}

impl Live {
    /// Sends the result of a handler. For a live response, returns the task that produces the body.
    pub(super) fn respond<S: 'static>(
        &mut self,
        Reply { id, handshake, result }: Reply,
        core: &Core<S>,
        server: &mut Server,
        cx: &mut impl Context,
    ) -> Option<BoxFuture<Result<(), HttpError>>> {
        match result.as_ref().or_else(|error| error.response.as_deref().ok_or(error)) {
            Err(error) => server.refuse(id, error.status, &error.message, cx),
            Ok(response @ Response { producer: None, .. }) => response.send(server, id, cx),
            Ok(response @ Response { producer: Some(parked), .. }) => {
                if let Some((stream, producer)) = open(id, handshake, response, parked, server, cx) {
                    let waker = core.local.connection_waker(id.conn());
                    let messages = matches!(producer.kind, Kind::Socket).then(|| Inbox::new(waker.clone()));
                    let outbox = Outbox::new(waker);
                    let task = producer.start(outbox.clone(), messages.clone());
                    self.outputs.insert(id, Output { stream, outbox, messages, is_complete: None });
                    return Some(task);
                }
            }
        }
        if !self.uploads.is_empty() || !self.outputs.is_empty() {
            self.cut_upload(id);
            self.transfer(id.conn(), server, cx);
        }
        None
    }

    /// Handles the end of the task of a live response. The response ends when its queued output has been written.
    pub(super) fn end(
        &mut self,
        id: RequestId,
        is_complete: bool,
        server: &mut Server,
        cx: &mut impl Context,
    ) {
        if let Some(output) = self.outputs.get_mut(&id) {
            output.is_complete = Some(is_complete);
            output.outbox.close(false);
            self.transfer(id.conn(), server, cx);
        }
    }

    /// Writes as much queued output as the connection can take, and resumes reading if a task has made room for input.
    pub(super) fn transfer(&mut self, conn: ConnId, server: &mut Server, cx: &mut impl Context) {
        if self.uploads.get(&conn).is_some_and(|(_, parts)| parts.take_resume()) {
            server.resume(conn, cx);
        }
        while let Some((id, output)) = self.first_output(conn) {
            if output.messages.as_ref().is_some_and(Inbox::take_resume) {
                server.resume(conn, cx);
            }
            while server.can_write_stream(output.stream, cx) {
                match output.outbox.pop() {
                    Some(Piece::Bytes(bytes)) => server.write_stream(output.stream, &bytes, cx),
                    Some(Piece::Text(text)) => _ = server.send_text(conn, &text, cx),
                    None => break,
                }
            }
            let Some(is_complete) = output.is_complete.filter(|_| output.outbox.is_empty()) else { return };
            server.close_stream(output.stream, is_complete, cx);
            self.remove_output(id, false);
            self.cut_upload(id);
        }
    }

    pub(super) fn begin_upload(&mut self, id: RequestId, connection: Waker) -> Inbox<Vec<u8>> {
        let parts = Inbox::new(connection);
        self.uploads.insert(id.conn(), (id, parts.clone()));
        parts
    }

    pub(super) fn on_part(&mut self, conn: ConnId, part: &[u8], server: &mut Server) {
        if self.uploads.get(&conn).is_some_and(|(_, parts)| parts.push(part.to_vec(), part.len())) {
            server.pause(conn);
        }
    }

    pub(super) fn on_body_end(&mut self, conn: ConnId) {
        if let Some((_, parts)) = self.uploads.remove(&conn) {
            parts.end(Ok(()));
        }
    }

    pub(super) fn on_message(&mut self, conn: ConnId, message: web::Message, server: &mut Server) {
        let Some((_, Output { messages: Some(messages), .. })) = self.first_output(conn) else { return };
        let is_full = match message {
            web::Message::Text(text) => messages.push(Message::Text(text.as_str().into()), text.len()),
            web::Message::Binary(bytes) => messages.push(Message::Binary(bytes.to_vec()), bytes.len()),
        };
        if is_full {
            server.pause(conn);
        }
    }

    pub(super) fn on_ended(&mut self, ended: Ended, is_draining: bool) {
        match ended {
            Ended::Parts(id) => self.cut_upload(id),
            Ended::Socket(conn) => {
                while let Some((id, _)) = self.first_output(conn) {
                    self.remove_output(id, !is_draining);
                }
            }
        }
    }

    fn first_output(&mut self, conn: ConnId) -> Option<(RequestId, &mut Output)> {
        let lowest = RequestId::from_bits((conn.0.to_bits(), 0));
        let (id, output) = self.outputs.range_mut(lowest..).next()?;
        (id.conn() == conn).then_some((*id, output))
    }

    /// Makes further sends fail, and cancels the task. If `may_linger` is true, a task that receives messages can handle the rest of them.
    fn remove_output(&mut self, id: RequestId, may_linger: bool) {
        let Some(Output { outbox, messages, .. }) = self.outputs.remove(&id) else { return };
        outbox.close(may_linger && messages.as_ref().is_some_and(Inbox::has_reader));
        if let Some(messages) = messages {
            messages.end(Ok(()));
        }
    }

    fn cut_upload(&mut self, id: RequestId) {
        if let Some((_, parts)) = self.uploads.get(&id.conn()).filter(|(upload, _)| *upload == id) {
            parts.end(Err(inbox::Incomplete));
            self.uploads.remove(&id.conn());
        }
    }
}

/// Writes the head of a live response. Returns `None` if the request has been answered without a live body.
fn open(
    id: RequestId,
    handshake: Handshake,
    response: &Response,
    parked: &Parked,
    server: &mut Server,
    cx: &mut impl Context,
) -> Option<(OpenStream, Producer)> {
    let Some(producer) = Producer::take(parked) else {
        log::error!("a live response can be sent only once, and only by the core that has created it");
        server.refuse(id, 500, "internal server error", cx);
        return None;
    };
    let stream = response.with_web_form(|head| match producer.kind {
        Kind::Body { length } => server.open_body(id, head, length, cx),
        Kind::Events => server.open_events(id, head, cx),
        Kind::Socket => server.open_socket(id, handshake, head, cx),
    });
    Some((stream?, producer))
}
