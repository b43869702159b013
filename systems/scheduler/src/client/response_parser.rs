//! An incremental parser for a node's HTTP response.

use machine::Input;
use wire::Outcome;
use wire::http::{Asked, Body, Limits, ResponseReader};

/// The maximum size of a body, in bytes.
const BODY_MAX: u64 = 64 << 20;

/// The response headers that are forwarded to the client.
const FORWARDED: &[&str] = &["Location", "Allow"];

pub(super) struct ResponseParser {
    reader: ResponseReader,
    /// `None` until the whole head has arrived.
    pub(super) head: Option<Head>,
    /// The values of the `FORWARDED` headers.
    pub(super) fields: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
}

pub(super) struct Head {
    pub(super) status: u16,
    pub(super) media: String,
    body: Body,
}

pub(super) struct NotHttp;

impl ResponseParser {
    pub(super) fn new() -> Self {
        let reader = ResponseReader::new(Limits::default());
        Self { reader, head: None, fields: Vec::new(), body: Vec::new() }
    }

    /// Consumes input, and returns whether the response is complete.
    pub(super) fn read(&mut self, input: &mut Input<'_>) -> Result<bool, NotHttp> {
        while self.head.is_none() {
            match self.reader.next(input.bytes(), Asked::Plain) {
                Outcome::Partial { .. } => return Ok(false),
                Outcome::Fault(_) => return Err(NotHttp),
                Outcome::Done { value, used } => {
                    if !value.is_interim() {
                        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                        let media = text(value.fields.get("content-type").unwrap_or_default());
                        let field = |name: &&'static str| Some((*name, text(value.fields.get(name)?)));
                        self.fields = FORWARDED.iter().filter_map(field).collect();
                        let limits = Limits { body_max: BODY_MAX, ..Limits::default() };
                        let body = Body::new(value.framing, limits);
                        self.head = Some(Head { status: value.status, media, body });
                    }
                    input.consume(used);
                }
            }
        }
        let Some(Head { body, .. }) = &mut self.head else { return Ok(false) };
        while !body.is_done() && !input.bytes().is_empty() {
            let bytes = input.bytes();
            let piece = body.next(bytes).map_err(|_| NotHttp)?;
            self.body.extend_from_slice(&bytes[piece.payload]);
            input.consume(piece.used);
        }
        Ok(body.is_done())
    }

    /// Whether the end of the connection completes the response.
    pub(super) fn ends_with_connection(&self) -> bool {
        self.head.as_ref().is_some_and(|head| !head.body.is_done() && head.body.ahead().is_none())
    }
}
