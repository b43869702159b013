//! Buffers a complete HTTP response up to a size limit. It is used for the Docker Engine and for hot upgrades.

use machine::Input;
use wire::Outcome;
use wire::http::{Asked, Body, Limits, ParseError, ResponseReader};

/// A response that is arriving.
#[derive(Debug)]
pub(crate) struct WholeResponse {
    /// The status code, or 0 if the head has not arrived yet.
    pub(crate) status: u16,
    pub(crate) text: Vec<u8>,
    text_max: usize,
    reader: ResponseReader,
    body: Option<Body>,
}

impl WholeResponse {
    /// Creates a reader that accepts a body of up to `text_max` bytes.
    pub(crate) fn new(text_max: usize) -> Self {
        let reader = ResponseReader::new(Limits::default());
        Self { status: 0, text: Vec::new(), text_max, reader, body: None }
    }

    /// Consumes the available input and returns whether the response is complete. Fails if it is malformed or too long.
    pub(crate) fn read(&mut self, input: &mut Input<'_>) -> Result<bool, String> {
        let not_http = |fault: ParseError| format!("is not HTTP: {fault}");
        loop {
            let bytes = input.bytes();
            let Some(body) = &mut self.body else {
                match self.reader.next(bytes, Asked::Plain) {
                    Outcome::Done { value, used } if value.is_interim() => input.consume(used),
                    Outcome::Done { value, used } => {
                        self.status = value.status;
                        self.body = Some(Body::new(value.framing, Limits::default()));
                        input.consume(used);
                    }
                    Outcome::Partial { need: _ } => return Ok(false),
                    Outcome::Fault(fault) => return Err(not_http(fault)),
                }
                continue;
            };
            if body.is_done() || bytes.is_empty() {
                return Ok(body.is_done());
            }
            let piece = body.next(bytes).map_err(not_http)?;
            self.text.extend_from_slice(&bytes[piece.payload]);
            input.consume(piece.used);
            if self.text.len() > self.text_max {
                return Err("is too long".to_owned());
            }
        }
    }

    /// Handles the end of the connection and returns whether the response is complete.
    pub(crate) fn end(&mut self) -> bool {
        self.body.as_mut().is_some_and(|body| body.end().is_ok())
    }
}
