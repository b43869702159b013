//! Combines the head and body parsers into one reader of whole messages, for the fragmentation tests.
//!
//! This file imports no test module other than `pieces.rs`, so that fuzzers can include the two files with `#[path]`.
#![allow(dead_code, reason = "fuzzers use some of it")]

use crate::pieces::Reader;
use std::fmt::Write as _;
use wire::Outcome;
use wire::http::{
    Asked, Body, Fields, Framing, Limits, ParseError, RequestHead, RequestReader, ResponseHead,
    ResponseReader,
};

/// Formats everything that was parsed from a request head.
pub(crate) fn shown_request(head: &RequestHead<'_>) -> String {
    let mut text = format!("{} {} {}", head.method.as_str(), head.target, head.version.as_str());
    let host = head.host.unwrap_or("-");
    let _ = write!(text, " host={host} {:?} path={} query={:?}", head.framing, head.path(), head.query());
    let _ = write!(text, " {}", if head.persistent { "persists" } else { "ends" });
    if head.expects_continue {
        text.push_str(" expects");
    }
    if let Some(upgrade) = head.upgrade {
        let _ = write!(text, " upgrade={}", upgrade.escape_ascii());
    }
    text + &shown_fields(&head.fields)
}

/// Formats everything that was parsed from a response head.
pub(crate) fn shown_response(head: &ResponseHead<'_>) -> String {
    let reason = head.reason.escape_ascii();
    let mut text = format!("{} {} {reason} {:?}", head.version.as_str(), head.status, head.framing);
    let _ = write!(text, " {}", if head.persistent { "persists" } else { "ends" });
    if let Some(length) = head.length {
        let _ = write!(text, " length={length}");
    }
    if head.is_interim() {
        text.push_str(" interim");
    }
    text + &shown_fields(&head.fields)
}

fn shown_fields(fields: &Fields<'_>) -> String {
    let mut text = String::from(" [");
    for field in fields.iter() {
        let _ = write!(text, "{}={};", field.name().escape_ascii(), field.value().escape_ascii());
    }
    assert_eq!(fields.iter().count(), fields.len());
    text + "]"
}

/// Formats an error as its status, RFC section and name.
pub(crate) fn shown_fault(fault: ParseError) -> String {
    let (rfc, section) = fault.section();
    format!("{} {rfc} {section} {fault:?}", fault.status())
}

/// A message whose body is still being parsed.
struct PendingMessage {
    description: String,
    body: Body,
    /// The number of bytes of the message consumed so far.
    used: usize,
    payload: Vec<u8>,
    trailers: Vec<u8>,
}

impl PendingMessage {
    /// Parses the available input and returns whether the body is complete. Empty input means that the connection
    /// closed.
    fn advance(&mut self, bytes: &[u8]) -> Result<bool, ParseError> {
        if bytes.is_empty() {
            self.body.end()?;
        }
        while !self.body.is_done() && self.used < bytes.len() {
            let input = &bytes[self.used..];
            let piece = self.body.next(input)?;
            assert!(piece.used > 0 && piece.payload.end <= piece.used && piece.trailers.end <= piece.used);
            self.payload.extend_from_slice(&input[piece.payload]);
            self.trailers.extend_from_slice(&input[piece.trailers]);
            self.used += piece.used;
        }
        Ok(self.body.is_done())
    }
}

/// Creates a reader of whole messages from a request or response head parser.
pub(crate) fn session(
    limits: Limits,
    mut head: impl FnMut(&[u8]) -> Outcome<(String, Framing), ParseError> + 'static,
) -> Reader {
    let mut pending: Option<PendingMessage> = None;
    Box::new(move |bytes| {
        let mut message = match pending.take() {
            Some(message) => message,
            None => match head(bytes) {
                Outcome::Done { value: (description, framing), used } => {
                    let body = Body::new(framing, limits);
                    PendingMessage { description, body, used, payload: Vec::new(), trailers: Vec::new() }
                }
                Outcome::Partial { need } => return Outcome::Partial { need },
                Outcome::Fault(fault) => return Outcome::Fault(shown_fault(fault)),
            },
        };
        match message.advance(bytes) {
            Ok(true) => {
                let (payload, trailers) = (message.payload.escape_ascii(), message.trailers.escape_ascii());
                let value = format!("{} body={payload} trailers={trailers}", message.description);
                Outcome::Done { value, used: message.used }
            }
            Ok(false) => {
                pending = Some(message);
                Outcome::Partial { need: bytes.len() + 1 }
            }
            Err(fault) => Outcome::Fault(shown_fault(fault)),
        }
    })
}

/// Creates a reader of requests with their bodies.
pub(crate) fn request_session(limits: Limits) -> Reader {
    let mut reader = RequestReader::new(limits);
    session(limits, move |bytes| reader.next(bytes).map(|head| (shown_request(&head), head.framing)))
}

/// Creates a reader of responses with their bodies. Every response answers a request of the kind `asked`.
pub(crate) fn response_session(limits: Limits, asked: Asked) -> Reader {
    let mut reader = ResponseReader::new(limits);
    session(limits, move |bytes| reader.next(bytes, asked).map(|head| (shown_response(&head), head.framing)))
}
