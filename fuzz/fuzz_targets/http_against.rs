//! Differential fuzzing of our HTTP request parser against hyper's server. If both accept a request, they must agree on
//! its head and body. If only one of them accepts a request, the difference must be one of the cases that this file
//! explains.
#![no_main]

use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::service::service_fn;
use hyper::{Response, StatusCode, Uri};
use libfuzzer_sys::fuzz_target;
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use wire::Outcome;
use wire::http::{Body, Limits, ParseError, RequestReader};

/// The number of polls within which hyper must finish. Its input never blocks.
const POLLS_MAX: usize = 10_000;

/// A request in a form that both parsers can produce. Field names are in lower case and the fields are sorted, because
/// hyper stores fields in a map, which loses their original case and order.
#[derive(Debug, PartialEq, Eq)]
struct ParsedRequest {
    method: String,
    target: String,
    fields: Vec<(String, Vec<u8>)>,
    /// `None` if the body is incomplete.
    payload: Option<Vec<u8>>,
}

/// An in-memory connection whose input is all available and whose output is discarded.
struct Memory<'b>(&'b [u8]);

impl Read for Memory<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let (now, rest) = self.0.split_at(self.0.len().min(into.remaining()));
        into.put_slice(now);
        self.0 = rest;
        Poll::Ready(Ok(()))
    }
}

impl Write for Memory<'_> {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Returns the requests that hyper parses.
fn theirs(bytes: &[u8]) -> Vec<ParsedRequest> {
    let all = RefCell::new(Vec::new());
    let service = service_fn(|request: hyper::Request<Incoming>| async {
        let (head, body) = request.into_parts();
        let target = head.uri.to_string();
        let fields = head.headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec()));
        let mut parsed = ParsedRequest {
            method: head.method.to_string(),
            target,
            fields: fields.collect(),
            payload: None,
        };
        parsed.fields.sort();
        let index = all.borrow().len();
        all.borrow_mut().push(parsed);
        if let Ok(body) = body.collect().await {
            all.borrow_mut()[index].payload = Some(body.to_bytes().to_vec());
        }
        let mut answer = Response::new(Empty::<Bytes>::new());
        *answer.status_mut() = StatusCode::NOT_FOUND;
        Ok::<_, !>(answer)
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder.half_close(true).header_read_timeout(None).auto_date_header(false);
    {
        let mut connection = pin!(builder.serve_connection(Memory(bytes), service));
        let mut context = Context::from_waker(Waker::noop());
        let mut polls = 0;
        while connection.as_mut().poll(&mut context).is_pending() {
            polls += 1;
            assert!(polls < POLLS_MAX, "hyper did not finish although all input is available");
        }
    }
    all.into_inner()
}

/// Returns the requests that our parser finds, its error if any, and whether the connection is persistent.
fn ours(bytes: &[u8]) -> (Vec<ParsedRequest>, Option<ParseError>, bool) {
    let limits = Limits::default();
    let (mut reader, mut at, mut all) = (RequestReader::new(limits), 0, Vec::new());
    while at < bytes.len() {
        let (head, used) = match reader.next(&bytes[at..]) {
            Outcome::Done { value, used } => (value, used),
            Outcome::Partial { .. } => break,
            Outcome::Fault(fault) => return (all, Some(fault), true),
        };
        let fields = head.fields.iter().map(|field| {
            (String::from_utf8_lossy(field.name()).to_ascii_lowercase(), field.value().to_vec())
        });
        let (method, target) = (head.method.as_str().to_owned(), head.target.to_owned());
        let mut parsed = ParsedRequest { method, target, fields: fields.collect(), payload: None };
        parsed.fields.sort();
        let (persistent, mut body, mut payload) =
            (head.persistent, Body::new(head.framing, limits), Vec::new());
        at += used;
        let mut fault = None;
        while !body.is_done() && at < bytes.len() && fault.is_none() {
            match body.next(&bytes[at..]) {
                Ok(piece) => {
                    payload.extend_from_slice(&bytes[at..][piece.payload]);
                    at += piece.used;
                }
                Err(broken) => fault = Some(broken),
            }
        }
        parsed.payload = body.is_done().then_some(payload);
        all.push(parsed);
        if fault.is_some() || !persistent {
            return (all, fault, persistent);
        }
    }
    (all, None, true)
}

/// Returns whether our parser is deliberately stricter than hyper about this fault.
fn is_stricter(fault: ParseError) -> bool {
    matches!(
        fault,
        // RFC 9112 section 2.2 allows accepting a bare LF, but implementations disagree on how.
        ParseError::BareLineFeed
        // hyper leaves it to the application to check the Host header and the form of the request target. RFC 9112 section 3.2 requires a
        // 400 response if Host is missing, repeated or invalid.
        | ParseError::HostMissing | ParseError::HostRepeated | ParseError::HostInvalid | ParseError::TargetForm
        // hyper strips a `#fragment` from the request target, and accepts bytes above 0x7f as UTF-8.
        | ParseError::TargetByte
        // hyper accepts a repeated Content-Length if all values are equal (allowed by RFC 9112 section 6.3).
        | ParseError::LengthRepeated
        // If both headers are present, hyper uses Transfer-Encoding and drops Content-Length. RFC 9112 section 6.3
        // allows this, but warns against it.
        | ParseError::LengthAndCoding
        // hyper checks only the last coding in Transfer-Encoding, and passes the body on with the other codings still applied.
        | ParseError::CodingUnknown | ParseError::CodingRepeated
        // hyper answers `Expect: 100-continue`, and leaves other values of Expect to the application.
        | ParseError::Expectation
        // hyper accepts whitespace between a chunk's size and the end of the line.
        | ParseError::ChunkSize
        // hyper does not validate chunk extensions, and only limits their total size to 16 KiB.
        | ParseError::ChunkExtension | ParseError::ChunkLineTooLong
        // hyper has different limits.
        | ParseError::MethodTooLong
    )
}

/// Normalizes a target as hyper does: its `Uri` adds a missing slash to an absolute target and lowercases the scheme.
/// Returns `None` if hyper rejects the target.
fn as_uri(target: &str) -> Option<String> {
    target.parse::<Uri>().ok().map(|uri| uri.to_string())
}

fuzz_target!(|bytes: &[u8]| {
    let theirs = theirs(bytes);
    let (ours, fault, persistent) = ours(bytes);
    let whole = |all: &[ParsedRequest]| all.iter().take_while(|parsed| parsed.payload.is_some()).count();
    for (index, our) in ours.iter().enumerate() {
        let Some(uri) = as_uri(&our.target) else { return };
        let Some(their) = theirs.get(index) else {
            panic!("hyper refuses {our:?} of {}", bytes.escape_ascii());
        };
        assert_eq!((&their.method, &their.target), (&our.method, &uri), "{}", bytes.escape_ascii());
        assert_eq!(their.fields, our.fields, "{}", bytes.escape_ascii());
        // If a Connection header contains a byte above 0x7f, hyper ignores the whole header, whereas our parser still honours the valid
        // tokens in it (RFC 9110 section 7.6.1). The parsers may then disagree on whether the connection stays open, so later requests are
        // not compared.
        let unread = |(name, value): &(String, Vec<u8>)| name == "connection" && !value.is_ascii();
        let ends_comparison = our.fields.iter().any(unread);
        match (&their.payload, &our.payload) {
            (Some(their), Some(our)) => assert_eq!(their, our, "{}", bytes.escape_ascii()),
            (None, None) => return,
            (None, Some(_)) => panic!("hyper finds no complete body in {}", bytes.escape_ascii()),
            (Some(_), None) => {
                let explained = fault.is_some_and(is_stricter);
                assert!(explained, "{fault:?}, but hyper accepts {}", bytes.escape_ascii());
                return;
            }
        }
        if ends_comparison {
            return;
        }
    }
    if whole(&theirs) > ours.len() {
        let explained = fault.is_some_and(is_stricter);
        assert!(explained, "{fault:?} {persistent}, but hyper accepts more of {}", bytes.escape_ascii());
    }
});
