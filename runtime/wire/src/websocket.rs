//! The WebSocket protocol (RFC 6455) for clients and servers, without I/O. It turns input bytes into messages and
//! produces the required control replies.
//!
//! The tungstenite crate implements framing, masking, fragmentation, UTF-8 validation and the closing handshake. This
//! module runs tungstenite on in-memory buffers. tungstenite reserves memory for a frame as soon as the peer announces
//! the frame's length, before the payload arrives. Only `message_max` limits that reservation, so choose a small
//! `message_max`.

use core::fmt;
use sha1::{Digest as _, Sha1};
use std::io::{self, ErrorKind};
use tungstenite::Bytes;
use tungstenite::error::{CapacityError, Error};
use tungstenite::protocol::frame::Utf8Bytes;
use tungstenite::protocol::frame::coding::CloseCode;
use tungstenite::protocol::{CloseFrame, Message, Role, WebSocketConfig, WebSocketContext};

/// The size of the read buffer in bytes. The buffer stays allocated while the socket is idle.
const READ_BYTES: usize = 4 * 1024;

/// The GUID that is appended to the handshake key (RFC 6455, section 1.3).
const ACCEPT_GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Computes the `Sec-WebSocket-Accept` value for a `Sec-WebSocket-Key` (RFC 6455, section 4.2.2). Returns `None` if the
/// key is not the base64 encoding of sixteen bytes.
#[must_use]
pub fn accept(key: &str) -> Option<String> {
    let nonce = data_encoding::BASE64.decode(key.as_bytes()).ok()?;
    (nonce.len() == 16).then(|| accept_value(key))
}

fn accept_value(key: &str) -> String {
    data_encoding::BASE64.encode(&Sha1::new().chain_update(key).chain_update(ACCEPT_GUID).finalize())
}

/// Returns a client's handshake request (RFC 6455, section 4.1) and the `Sec-WebSocket-Accept` value to expect in the
/// response. Use a new `nonce` for each connection, so that a cached response cannot be accepted.
#[must_use]
pub fn request(host: &str, path: &str, nonce: [u8; 16]) -> (String, String) {
    let key = data_encoding::BASE64.encode(&nonce);
    let head = format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Key: {key}\r\nSec-WebSocket-Version: 13\r\n\r\n"
    );
    (head, accept_value(&key))
}

/// The protocol state of one WebSocket connection.
pub struct Socket {
    context: WebSocketContext,
    /// Whether the connection has ended, after which nothing is read or written.
    over: bool,
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").field("over", &self.over).finish_non_exhaustive()
    }
}

/// An event received from the peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incoming {
    /// A complete text message.
    Text(Text),
    /// A complete binary message.
    Binary(Data),
    /// A pong, either in reply to a ping or as an unsolicited heartbeat.
    Pong,
    /// The closing handshake has finished, or the peer violated the protocol. Any final close frame is already in the
    /// output, and the caller should send it and then close the connection. No further events follow.
    Closed,
}

/// The payload of a text message, which is valid UTF-8.
pub type Text = Utf8Bytes;

/// The payload of a binary message.
pub type Data = Bytes;

/// The status code of a close frame (RFC 6455, section 7.4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Normal closure (1000).
    Normal = 1000,
    /// The endpoint is going away (1001).
    Away = 1001,
    /// The peer sent an unacceptable message (1008).
    Policy = 1008,
    /// An internal error occurred (1011).
    Trouble = 1011,
    /// The peer should try again later (1013).
    Again = 1013,
}

impl Socket {
    /// Creates the server end of a connection after the handshake. A message or frame longer than `message_max` bytes
    /// closes the connection with status 1009.
    #[must_use]
    pub fn server(message_max: usize) -> Self {
        Self::end(Role::Server, message_max)
    }

    /// Creates the client end of a connection after the handshake. It masks its frames (RFC 6455, section 5.3).
    #[must_use]
    pub fn client(message_max: usize) -> Self {
        Self::end(Role::Client, message_max)
    }

    fn end(role: Role, message_max: usize) -> Self {
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .write_buffer_size(0)
            .max_message_size(Some(message_max))
            .max_frame_size(Some(message_max));
        Self { context: WebSocketContext::new(role, Some(config)), over: false }
    }

    /// Returns the next event and advances `input` past the bytes that were read. Required replies, such as pongs and
    /// close frames, are appended to `output`. Call this until it returns `None`, which means that all input is
    /// consumed.
    pub fn take(&mut self, input: &mut &[u8], output: &mut Vec<u8>) -> Option<Incoming> {
        if self.over {
            *input = &[];
            return None;
        }
        loop {
            let incoming = match self.context.read(&mut MemoryStream { input, output }) {
                Ok(Message::Text(text)) => Incoming::Text(text),
                Ok(Message::Binary(data)) => Incoming::Binary(data),
                Ok(Message::Pong(_)) => Incoming::Pong,
                // tungstenite sends the pong or the answering close frame during the next read, so read again. After a
                // close frame, that read also ends the connection.
                Ok(Message::Ping(_) | Message::Close(_)) => continue,
                Ok(Message::Frame(_)) => unreachable!("`read` never returns raw frames"),
                Err(Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => return None,
                Err(fault) => {
                    self.over = true;
                    self.refuse(&fault, input, output);
                    *input = &[];
                    Incoming::Closed
                }
            };
            return Some(incoming);
        }
    }

    /// Appends a text message to `output`. Returns `false`, and sends nothing, if the connection is closing or closed.
    pub fn text(&mut self, text: &str, output: &mut Vec<u8>) -> bool {
        self.send(Message::text(text), output)
    }

    /// Appends a binary message to `output`. Returns `false` if the connection is closing or closed.
    pub fn binary(&mut self, bytes: &[u8], output: &mut Vec<u8>) -> bool {
        self.send(Message::binary(Bytes::copy_from_slice(bytes)), output)
    }

    /// Appends a ping, which the peer answers with a `Pong`. Returns `false` if the connection is closing or closed.
    pub fn ping(&mut self, output: &mut Vec<u8>) -> bool {
        self.send(Message::Ping(Bytes::new()), output)
    }

    /// Starts the closing handshake. [`Incoming::Closed`] follows when the peer has replied.
    pub fn close(&mut self, reason: Reason, output: &mut Vec<u8>) {
        let frame = CloseFrame { code: CloseCode::from(reason as u16), reason: Utf8Bytes::default() };
        // Writing to memory can only fail if the connection is already closed.
        let _ = self.context.close(&mut MemoryStream { input: &mut &[][..], output }, Some(frame));
    }

    fn send(&mut self, message: Message, output: &mut Vec<u8>) -> bool {
        !self.over && self.context.write(&mut MemoryStream { input: &mut &[][..], output }, message).is_ok()
    }

    /// Sends a close frame whose status code describes the error.
    fn refuse(&mut self, fault: &Error, input: &mut &[u8], output: &mut Vec<u8>) {
        let code = match fault {
            Error::Capacity(CapacityError::MessageTooLong { .. } | CapacityError::TooManyHeaders) => {
                CloseCode::Size
            }
            Error::Utf8(_) => CloseCode::Invalid,
            Error::Protocol(_) => CloseCode::Protocol,
            // The connection was closed normally.
            Error::ConnectionClosed | Error::AlreadyClosed => return,
            Error::Io(_)
            | Error::Tls(_)
            | Error::WriteBufferFull(_)
            | Error::AttackAttempt
            | Error::Url(_) => CloseCode::Error,
        };
        let frame = CloseFrame { code, reason: Utf8Bytes::default() };
        let _ = self.context.close(&mut MemoryStream { input, output }, Some(frame));
    }
}

/// The stream that tungstenite uses instead of a socket. It reads from a slice and writes to a vector.
struct MemoryStream<'m, 'i> {
    input: &'m mut &'i [u8],
    output: &'m mut Vec<u8>,
}

impl io::Read for MemoryStream<'_, '_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.input.is_empty() {
            return Err(ErrorKind::WouldBlock.into());
        }
        self.input.read(into)
    }
}

impl io::Write for MemoryStream<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
