//! Reads the HTTP/1.1 responses of a connection and checks the status and body of each.

use super::body_check::BodyCheck;
use super::head_filter::HeadFilter;
use super::request::{Malformed, Reply};
use crate::plan::HttpRequest;
use std::sync::Arc;
use wire::Outcome;
use wire::http::{Body, FIELDS_CEILING, Framing, HEAD_CEILING, Limits, ResponseHead, ResponseReader};

/// Returns the highest limits that the strict parser supports. [`HeadFilter`] handles heads that exceed these limits.
fn limits() -> Limits {
    Limits {
        head_max: HEAD_CEILING,
        fields_max: FIELDS_CEILING,
        trailers_max: HEAD_CEILING,
        ..Limits::default()
    }
}

#[derive(Debug)]
pub(super) struct HttpResponses {
    request: Arc<HttpRequest>,
    heads: ResponseReader,
    /// Set after the strict parser has rejected a head, until the rest of that head has arrived.
    filter: Option<Box<HeadFilter>>,
    /// The response whose body is arriving.
    current: Option<Response>,
    /// While a response is incomplete, this is the number of its bytes that have been processed. The caller can consume these bytes.
    read: usize,
    has_answered: bool,
    /// Whether the server will close the connection after the most recent response.
    pub(super) is_last: bool,
    /// The redirect target of the most recent response, if redirects are followed.
    pub(super) location: Option<Box<[u8]>>,
}

#[derive(Debug)]
struct Response {
    body: Body,
    check: BodyCheck,
}

impl HttpResponses {
    pub(super) fn new(request: Arc<HttpRequest>) -> Self {
        Self {
            request,
            heads: ResponseReader::new(limits()),
            filter: None,
            current: None,
            read: 0,
            has_answered: false,
            is_last: false,
            location: None,
        }
    }

    /// Reads the first response from `bytes`, which holds all unconsumed input. If the response is incomplete,
    /// [`take_read`](Self::take_read) returns how many bytes the caller must consume.
    pub(super) fn next(&mut self, bytes: &[u8]) -> Outcome<Reply<'static>, Malformed> {
        let mut read = 0;
        while self.current.is_none() {
            match self.read_head(&bytes[read..]) {
                Outcome::Done { value: (), used } => read += used,
                Outcome::Partial { need } => {
                    self.read = read;
                    return Outcome::Partial { need: read + need };
                }
                Outcome::Fault(_) => return Outcome::Fault(Malformed),
            }
        }
        let Some(response) = &mut self.current else { return Outcome::Fault(Malformed) };
        while !response.body.is_done() {
            if read == bytes.len() {
                self.read = read;
                return Outcome::Partial { need: read + 1 };
            }
            let Ok(piece) = response.body.next(&bytes[read..]) else { return Outcome::Fault(Malformed) };
            response.check.add(&bytes[read..][piece.payload], &self.request);
            read += piece.used;
        }
        self.finish().map_or(Outcome::Fault(Malformed), |value| Outcome::Done { value, used: read })
    }

    /// Reads one response head and prepares to read the body. An interim (1xx) head is skipped.
    #[inline]
    fn read_head(&mut self, bytes: &[u8]) -> Outcome<(), Malformed> {
        if self.filter.is_some() {
            return self.read_filtered_head(bytes);
        }
        match self.heads.next(bytes, self.request.asked) {
            Outcome::Done { value, used } => Outcome::Done { value: self.begin(&value), used },
            Outcome::Partial { need } => Outcome::Partial { need },
            Outcome::Fault(error) if HeadFilter::can_repair(error) => self.read_filtered_head(bytes),
            Outcome::Fault(_) => Outcome::Fault(Malformed),
        }
    }

    #[cold]
    fn read_filtered_head(&mut self, bytes: &[u8]) -> Outcome<(), Malformed> {
        let (head, used) = match self.filter.get_or_insert_default().next(bytes) {
            Outcome::Done { value, used } => (value, used),
            Outcome::Partial { need } => return Outcome::Partial { need },
            Outcome::Fault(malformed) => return Outcome::Fault(malformed),
        };
        self.filter = None;
        self.heads = ResponseReader::new(limits());
        match self.heads.next(&head, self.request.asked) {
            Outcome::Done { value, .. } => Outcome::Done { value: self.begin(&value), used },
            Outcome::Partial { .. } | Outcome::Fault(_) => Outcome::Fault(Malformed),
        }
    }

    fn begin(&mut self, head: &ResponseHead<'_>) {
        if head.is_interim() {
            return;
        }
        // After a 204 response with `Content-Length: 0`, the parser reports that the connection must not be reused, because a proxy must
        // not trust such a response. These responses are common and loadgen is not a proxy, so loadgen keeps the connection open.
        let persists = head.persistent
            || head.framing == Framing::None
                && head.length == Some(0)
                && head.fields.connection().persists(head.version);
        self.is_last = !persists;
        self.location = None;
        if self.request.follows(head.status) {
            self.location =
                head.fields.get("Location").filter(|location| !location.is_empty()).map(Box::from);
        }
        let check = BodyCheck::new(&self.request, head.status, || head.fields.get("Content-Encoding"));
        self.current = Some(Response { body: Body::new(head.framing, limits()), check });
    }

    fn finish(&mut self) -> Option<Reply<'static>> {
        let response = self.current.take()?;
        self.has_answered = true;
        Some(response.check.finish(&self.request))
    }

    /// Returns the number of processed bytes of an incomplete response, and resets that count.
    pub(super) fn take_read(&mut self) -> usize {
        core::mem::take(&mut self.read)
    }

    /// Handles the server closing the connection. Returns the current response if the close marks the end of its body.
    pub(super) fn end(&mut self) -> Option<Reply<'static>> {
        self.current.as_mut()?.body.end().ok()?;
        self.finish()
    }

    /// Returns whether unanswered requests can be retried after the server has closed the connection without announcing it. A retry assumes
    /// that the server considered the keep-alive connection idle and closed it without reading the requests. Three conditions must hold:
    /// the server has sent an earlier response on this connection, the requests are idempotent, and no part of the next response has
    /// arrived.
    pub(super) fn can_retry(&self) -> bool {
        let has_begun = self.heads.has_begun() || self.filter.is_some() || self.current.is_some();
        self.has_answered && self.request.is_idempotent && !has_begun
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Protocol, RunPlan};
    use std::assert_matches;

    fn responses() -> HttpResponses {
        let plan = RunPlan::from_command_line("http://127.0.0.1:1/ --body x --expect-body ok!").unwrap();
        let Protocol::Http(request) = plan.load.protocol else { panic!("expected an HTTP plan") };
        HttpResponses::new(request)
    }

    #[test]
    fn responses_are_checked_at_every_split_point() {
        let check = |bytes: &[u8], expected: Reply<'static>| {
            for cut in 0..bytes.len() {
                let mut responses = responses();
                let first = responses.next(&bytes[..cut]);
                assert_matches!(first, Outcome::Partial { need } if need > cut, "{cut}");
                let read = responses.take_read();
                let more = [&bytes[read..], b"HTTP/1.1 200"].concat();
                let whole = Outcome::Done { value: expected, used: bytes.len() - read };
                assert_eq!((responses.next(&more), responses.is_last), (whole, false), "{cut}");
            }
        };
        check(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n-ok!-", Reply::Expected(200));
        check(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", Reply::UnexpectedBody(200));
        check(
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n-o\r\n3\r\nk!-\r\n0\r\nX-Sum: 7\r\n\r\n",
            Reply::Expected(200),
        );
        check(b"HTTP/1.1 503 No\r\nContent-Length: 3\r\n\r\nok!", Reply::UnexpectedStatus(503));
        check(
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok!",
            Reply::Expected(200),
        );
        check(b"HTTP/1.1 204 No Content\r\n\r\n", Reply::UnexpectedBody(204));
        check(b"HTTP/1.1 204 No Content\r\nContent-Length: 0\r\n\r\n", Reply::UnexpectedBody(204));
        check(b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n", Reply::UnexpectedStatus(304));
        check(b"HTTP/1.1 103 Early\n\nHTTP/1.1 200 OK\nA: b\nContent-Length: 3\n\nok!", Reply::Expected(200));
        check(b"HTTP/1.1 200 OK\r\nA: b,\r\n c\r\nContent-Length:\r\n\t3\r\n\r\nok!", Reply::Expected(200));
    }

    #[test]
    fn heads_of_up_to_a_mebibyte_are_read() {
        let read = |headers: usize, size: usize| {
            let cookies = format!("Set-Cookie: a={}\r\n", "x".repeat(size)).repeat(headers);
            let bytes = format!("HTTP/1.1 200 OK\r\n{cookies}Content-Length: 3\r\n\r\nok!").into_bytes();
            let mut responses = responses();
            let ends = (0..bytes.len()).step_by(4000).chain([bytes.len()]);
            let mut outcomes = ends.map(|end| responses.next(&bytes[..end]));
            match outcomes.find(|outcome| !matches!(outcome, Outcome::Partial { .. })) {
                Some(Outcome::Done { value, used }) if used == bytes.len() => Ok(value),
                other => Err(other),
            }
        };
        for (headers, size) in [(200, 10), (2000, 1), (8, 4000), (1, 100_000), (250, 4000)] {
            assert_eq!(read(headers, size), Ok(Reply::Expected(200)), "{headers} headers of {size} bytes");
        }
        assert_eq!(read(300, 4000), Err(Some(Outcome::Fault(Malformed))));
    }

    #[test]
    fn closing_the_connection_ends_a_body_without_a_content_length() {
        let mut cut = responses();
        assert_matches!(cut.next(b"HTTP/1.1 200 OK\r\n\r\nuntil"), Outcome::Partial { .. });
        assert_eq!(cut.take_read(), 24);
        assert_matches!(cut.next(b" ok!"), Outcome::Partial { .. });
        assert_eq!((cut.end(), cut.is_last), (Some(Reply::Expected(200)), true));
        assert_eq!(cut.end(), None);
        let mut short = responses();
        assert_matches!(
            short.next(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok!"),
            Outcome::Partial { .. }
        );
        assert_eq!(short.end(), None, "a body shorter than its Content-Length should not be accepted");
    }

    #[test]
    fn the_last_response_of_a_connection_is_recognized() {
        for (head, expected) in [
            ("HTTP/1.1 200 OK\r\nConnection: close\r\n", true),
            ("HTTP/1.0 200 OK\r\n", true),
            ("HTTP/1.0 200 OK\r\nConnection: keep-alive\r\n", false),
            ("HTTP/1.1 200 OK\r\n", false),
        ] {
            let mut responses = responses();
            let whole = responses.next(format!("{head}Content-Length: 0\r\n\r\n").as_bytes());
            assert_matches!(whole, Outcome::Done { .. });
            assert_eq!(responses.is_last, expected, "{head}");
        }
    }

    #[test]
    fn non_http_input_is_malformed() {
        for bytes in [
            &b"+OK\r\n"[..],
            b"HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n",
            b"HTTP/1.1 200 OK\nno colon\n\n",
            b"HTTP\n\n",
        ] {
            assert_eq!(responses().next(bytes), Outcome::Fault(Malformed));
        }
    }
}
