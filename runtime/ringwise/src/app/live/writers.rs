//! The constructors of live responses, and the handles that their closures receive.

use super::QUEUE_BYTES_MAX;
use super::inbox::Inbox;
use super::outbox::{Outbox, Piece};
use super::producer::{Kind, Message, Producer};
use crate::app::error::HttpError;
use crate::app::response::Response;
use crate::executor::parked::Parked;
use serde::Serialize;
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

/// [Live responses](crate::guide::live). The closure starts after the handler has returned, and may capture the handler's `Core`. It does
/// not run for a HEAD request. A live response can be sent only once, even if it is cloned, and only by the core that has created it.
impl Response {
    /// Creates a stream of server-sent events, which ends when the closure returns. The closure is cancelled at its current `await` when
    /// the client disconnects or a shutdown begins. While the stream is idle, the server sends a comment every 20 s.
    pub fn events(produce: impl AsyncFnOnce(Events) -> Result<(), HttpError> + 'static) -> Self {
        let parked = Producer::park(Kind::Events, async |outbox, _| produce(Events(outbox)).await);
        Self::live(wire::sse::MEDIA_TYPE, parked)
    }

    /// Accepts a WebSocket on a GET route. A request without a handshake gets status 426, and a page of another site gets 403.
    ///
    /// The socket closes when the closure returns, with code 1011 if it has failed. The closure is cancelled at its current `await` when a
    /// shutdown begins or the client disconnects. In the second case, a closure that has called [`Socket::receive`] first gets 10 s to
    /// handle the remaining messages.
    pub fn socket(converse: impl AsyncFnOnce(Socket) -> Result<(), HttpError> + 'static) -> Self {
        let run = async |outbox, messages: Option<_>| {
            converse(Socket { outbox, messages: messages.expect("a socket has an inbox") }).await
        };
        Self::live("", Producer::park(Kind::Socket, run)).status(101)
    }

    /// Creates a response whose body is written piece by piece. If the closure fails, the connection ends without the end of the body, so
    /// the client can tell that the body is incomplete.
    ///
    /// The closure is cancelled at its current `await` when the client disconnects. In a shutdown, it gets as long to finish as a handler.
    pub fn stream(
        media: impl Into<Cow<'static, str>>,
        produce: impl AsyncFnOnce(BodyWriter) -> Result<(), HttpError> + 'static,
    ) -> Self {
        Self::stream_with_length(media, None, produce)
    }

    /// Like [`stream`](Self::stream). If `length` is given, the closure must send exactly that many bytes, or fail.
    pub(in crate::app) fn stream_with_length(
        media: impl Into<Cow<'static, str>>,
        length: Option<u64>,
        produce: impl AsyncFnOnce(BodyWriter) -> Result<(), HttpError> + 'static,
    ) -> Self {
        Self::live(
            media,
            Producer::park(Kind::Body { length }, async |outbox, _| produce(BodyWriter(outbox)).await),
        )
    }

    fn live(media: impl Into<Cow<'static, str>>, parked: Parked) -> Self {
        let mut response = Self::bytes(media, []);
        response.producer = Some(Arc::new(parked));
        response
    }
}

/// Sends the events of [`Response::events`]. Clones send to the same client.
#[derive(Clone)]
pub struct Events(Outbox);

impl Events {
    /// Sends an event, which may have several lines. Waits while the connection's output is full.
    ///
    /// # Errors
    /// Fails if the client has gone or the response has ended. That error is not logged.
    pub async fn send(&self, data: &str) -> Result<(), HttpError> {
        self.send_named("", data).await
    }

    /// Like [`send`](Self::send), for a value as JSON.
    ///
    /// # Errors
    /// Also fails if the value has no JSON form.
    pub async fn send_json(&self, value: &(impl Serialize + ?Sized)) -> Result<(), HttpError> {
        self.send(&serde_json::to_string(value)?).await
    }

    /// Like [`send`](Self::send), for an event that a page receives with `addEventListener(name, …)`.
    ///
    /// # Errors
    /// Fails like `send`.
    pub async fn send_named(&self, name: &str, data: &str) -> Result<(), HttpError> {
        let mut bytes = Vec::new();
        wire::sse::event(name, data, &mut bytes);
        self.0.send(Piece::Bytes(bytes)).await
    }

    /// Like [`send_named`](Self::send_named), for an event with an ID. `name` may be empty. A browser that reconnects sends the last ID that
    /// it has received in the header `Last-Event-ID`.
    ///
    /// # Errors
    /// Also fails if the ID contains a control character, which that header cannot carry.
    pub async fn send_with_id(&self, id: impl fmt::Display, name: &str, data: &str) -> Result<(), HttpError> {
        let field = format!("id: {id}");
        if field.contains(char::is_control) {
            return Err("the ID of an event contains a control character".into());
        }
        let mut bytes = (field + "\n").into_bytes();
        wire::sse::event(name, data, &mut bytes);
        self.0.send(Piece::Bytes(bytes)).await
    }
}

/// Writes the body of [`Response::stream`].
pub struct BodyWriter(Outbox);

impl BodyWriter {
    /// Sends the next bytes of the body. Waits while the connection's output is full.
    ///
    /// # Errors
    /// Fails if the client has gone or the response has ended. That error is not logged.
    pub async fn send(&self, bytes: impl AsRef<[u8]>) -> Result<(), HttpError> {
        for piece in bytes.as_ref().chunks(QUEUE_BYTES_MAX) {
            self.0.send(Piece::Bytes(piece.to_vec())).await?;
        }
        Ok(())
    }
}

/// The WebSocket of [`Response::socket`]. Clones refer to the same socket. Any task of the core may send, but only one task may receive.
#[derive(Clone)]
pub struct Socket {
    outbox: Outbox,
    messages: Inbox<Message>,
}

impl Socket {
    /// Waits for the next message. Returns `None` when the socket has closed and all its messages have been returned. Dropping the future
    /// loses no message. The server stops reading from the client while 64 KiB of messages are waiting.
    pub async fn receive(&self) -> Option<Message> {
        self.messages.next().await.ok()?
    }

    /// Sends a text message. Waits while the connection's output is full.
    ///
    /// # Errors
    /// Fails if the socket has closed. That error is not logged.
    pub async fn send(&self, text: &str) -> Result<(), HttpError> {
        self.outbox.send(Piece::Text(text.into())).await
    }

    /// Like [`send`](Self::send), for a binary message.
    ///
    /// # Errors
    /// Fails like `send`.
    pub async fn send_binary(&self, bytes: &[u8]) -> Result<(), HttpError> {
        self.outbox.send(Piece::Bytes(bytes.into())).await
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

impl fmt::Debug for BodyWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BodyWriter").finish_non_exhaustive()
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").finish_non_exhaustive()
    }
}
