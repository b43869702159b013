//! The TLS state of a connection.
//!
//! A connection's output buffer always holds the bytes for the socket. With TLS, the writes of the connection's owner (the service or a
//! link between nodes) wait in a second buffer, and are encrypted when the connection is flushed. Small writes in the same turn therefore
//! share a TLS record, and a large value is encrypted only as fast as the peer reads it.

use super::output_buffer::OutputBuffer;
use crate::tls::Stream;
use machine::shortage::IDLE_MIN;
use machine::{Instant, Opened};

/// Encryption pauses while this many encrypted bytes are unsent.
pub(super) const ENCRYPTED_MAX: usize = 48 * 1024;
/// A connection is not read while this much input waits for the next step of its handshake.
const HANDSHAKE_INPUT_MAX: usize = 16 * 1024;

pub(super) struct TlsLayer {
    pub(super) stream: Box<dyn Stream>,
    /// The output that has not been encrypted yet.
    pub(super) plaintext: OutputBuffer,
    /// `None` once the handshake is complete.
    pub(super) handshake: Option<Box<Handshake>>,
    /// Whether the peer is a client that has not sent any application data yet.
    pub(super) awaits_request: bool,
    pub(super) has_sent_close: bool,
}

#[derive(Default)]
pub(super) struct Handshake {
    /// The value that is passed to `on_open` when the handshake is complete. It is `None` if an open connection is
    /// being upgraded to TLS, because its owner is already using it.
    pub(super) opened: Option<Opened>,
    /// The deadline of a dial, which covers both connecting and the handshake.
    pub(super) dial_deadline: Option<Instant>,
    /// The position of an accepted connection in the order of arrival.
    pub(super) number: Option<u64>,
    /// True while it is unknown whether the client uses TLS: TLS is optional on its port, and it has sent nothing yet.
    pub(super) may_be_plain: bool,
    /// The input that waits for the next step of the handshake.
    pub(super) input: Vec<u8>,
    /// Whether this is the accepting end of a link between nodes.
    pub(super) accepts_link: bool,
    pub(super) is_queued: bool,
    /// When the client was accepted, or its input was last processed.
    pub(super) active_at: Instant,
}

impl Handshake {
    /// Whether the handshake has waited for its client for so long that a shortage of descriptors may end it.
    pub(super) fn is_stalled(&self, now: Instant) -> bool {
        !self.is_queued && now.since(self.active_at) >= IDLE_MIN
    }

    pub(super) fn wants_input(&self) -> bool {
        self.input.len() < HANDSHAKE_INPUT_MAX
    }
}

impl TlsLayer {
    pub(super) fn new(stream: Box<dyn Stream>, handshake: Handshake) -> Box<Self> {
        let awaits_request = matches!(handshake.opened, Some(Opened::Accepted { .. }));
        let handshake = Some(Box::new(handshake));
        Box::new(Self {
            stream,
            plaintext: OutputBuffer::default(),
            handshake,
            awaits_request,
            has_sent_close: false,
        })
    }

    /// Returns the layer of a connection that has arrived from another core.
    pub(super) fn established(
        stream: Box<dyn Stream>,
        plaintext: OutputBuffer,
        has_sent_close: bool,
    ) -> Box<Self> {
        Box::new(Self { stream, plaintext, handshake: None, awaits_request: false, has_sent_close })
    }

    /// Whether [`encrypt_into`](Self::encrypt_into) has work to do. `is_closing` is true if the owner will write no more.
    pub(super) fn has_output(&self, is_closing: bool) -> bool {
        self.handshake.is_none() && (self.plaintext.waiting() > 0 || (is_closing && !self.has_sent_close))
    }

    /// Appends the records for all waiting output, and then those for `bytes`.
    pub(super) fn encrypt_all(&mut self, bytes: &[u8], records: &mut Vec<u8>) -> Result<(), String> {
        while let waiting @ [_, ..] = self.plaintext.first_slice() {
            self.stream.encrypt(waiting, records)?;
            self.plaintext.consume(waiting.len());
        }
        self.stream.encrypt(bytes, records)
    }

    /// Encrypts waiting output. If `is_closing` is true, the `close_notify` alert follows the last byte.
    pub(super) fn encrypt_into(&mut self, output: &mut OutputBuffer, is_closing: bool) -> Result<(), String> {
        if self.has_sent_close {
            return Err("the service has written after closing the write side".into());
        }
        while self.plaintext.waiting() > 0 && output.waiting() < ENCRYPTED_MAX {
            let bytes = self.plaintext.first_slice();
            let count = bytes.len().min(ENCRYPTED_MAX);
            output.append_with(|records| self.stream.encrypt(&bytes[..count], records))?;
            self.plaintext.consume(count);
        }
        if is_closing && self.plaintext.waiting() == 0 {
            self.has_sent_close = true;
            output.append_with(|records| self.stream.close(records))?;
        }
        Ok(())
    }
}
