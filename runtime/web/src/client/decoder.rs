//! Assembles one response from a connection's input.

use super::error::{ClientError, ClientErrorKind};
use super::response::ClientResponse;
use machine::{DisconnectReason, Input};
use wire::Outcome;
use wire::http::{Asked, Body, FIELDS_CEILING, Framing, HEAD_CEILING, Limits, ResponseReader};

/// The maximum number of 1xx responses before the final response. Servers send one or two.
const INTERIM_MAX: usize = 16;

/// Reads one response from a connection that the caller manages. It skips 1xx responses, removes chunked framing, and
/// accepts a head of up to 64 KiB.
#[derive(Debug)]
pub struct ResponseDecoder {
    /// The part of the response that has arrived. The status is 0 until the head is complete. To stream a response,
    /// remove bytes from the body after each call of [`read`](Self::read).
    pub response: ClientResponse,
    pub(super) asked: Asked,
    /// Whether the server allows another request on the connection.
    pub(super) is_persistent: bool,
    head: ResponseReader,
    body: Option<Body>,
    body_max: usize,
    interim_count: usize,
}

impl ResponseDecoder {
    /// Creates a decoder that buffers up to `body_max` bytes of the body. For a HEAD request, use
    /// [`ClientRequest::decoder`](super::ClientRequest::decoder) instead.
    #[must_use]
    pub fn new(body_max: usize) -> Self {
        let limits = Limits { head_max: HEAD_CEILING, fields_max: FIELDS_CEILING, ..Limits::default() };
        Self {
            response: ClientResponse { status: 0, body: Vec::new(), headers: Vec::new(), server: None },
            asked: Asked::Plain,
            is_persistent: false,
            head: ResponseReader::new(limits),
            body: None,
            body_max,
            interim_count: 0,
        }
    }

    /// Consumes input up to the end of the response, and returns whether the response is complete.
    ///
    /// # Errors
    /// Fails if the response is malformed, or if its Content-Length or the buffered body exceeds the limit. The caller
    /// must then close the connection.
    pub fn read(&mut self, input: &mut Input<'_>) -> Result<bool, ClientError> {
        self.read_head(input)?;
        let Some(body) = &mut self.body else { return Ok(false) };
        while !body.is_done() && !input.bytes().is_empty() {
            let piece = body.next(input.bytes()).map_err(ClientError::malformed)?;
            if self.response.body.len() + piece.payload.len() > self.body_max {
                return Err(ClientErrorKind::BodyTooLarge(self.body_max).into());
            }
            self.response.body.extend_from_slice(&input.bytes()[piece.payload]);
            input.consume(piece.used);
        }
        Ok(body.is_done())
    }

    /// Handles the end of the connection. Pass `Closed` if the server has shut down its write side.
    ///
    /// # Errors
    /// Fails if the response is incomplete. A body that has neither a Content-Length nor chunked framing ends with the connection, and
    /// counts as complete only if `reason` is `Closed`.
    pub fn end(&mut self, reason: DisconnectReason) -> Result<(), ClientError> {
        let is_complete =
            |body: &mut Body| body.is_done() || (reason == DisconnectReason::Closed && body.end().is_ok());
        if self.body.as_mut().is_some_and(is_complete) {
            Ok(())
        } else {
            Err(ClientErrorKind::Disconnected(reason).into())
        }
    }

    fn read_head(&mut self, input: &mut Input<'_>) -> Result<(), ClientError> {
        while self.body.is_none() {
            let (head, used) = match self.head.next(input.bytes(), self.asked) {
                Outcome::Done { value, used } => (value, used),
                Outcome::Partial { .. } => break,
                Outcome::Fault(error) => return Err(ClientError::malformed(error)),
            };
            input.consume(used);
            if head.is_interim() {
                self.interim_count += 1;
                if self.interim_count > INTERIM_MAX {
                    return Err(
                        ClientErrorKind::InvalidResponse("there are too many 1xx responses".into()).into()
                    );
                }
                continue;
            }
            let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
            self.response.status = head.status;
            self.response.headers =
                head.fields.iter().map(|field| (text(field.name()), text(field.value()))).collect();
            self.is_persistent = head.persistent;
            if matches!(head.framing, Framing::Length(length) if length > self.body_max as u64) {
                return Err(ClientErrorKind::BodyTooLarge(self.body_max).into());
            }
            self.body = Some(Body::new(head.framing, Limits::default()));
        }
        Ok(())
    }
}
