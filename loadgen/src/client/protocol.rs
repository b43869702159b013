//! Writes requests and reads replies in the target's protocol, using the codecs of the `wire` crate.

use super::http::HttpResponses;
use super::request::{Malformed, Reply};
use crate::options::OperationKind::{Del, Get, Set};
use crate::plan::{Operation, Protocol};
use wire::{Outcome, frame, resp};

/// The maximum size of a framed-text reply: the largest value plus the text around it.
const FRAME_BYTES_MAX: usize = (16 << 20) + 1024;

/// Appends the request for `operation` to `into`. `value` is used only for a `Set` operation.
pub(super) fn write_request(
    protocol: &Protocol,
    into: &mut Vec<u8>,
    operation: &Operation,
    key: &[u8],
    value: &[u8],
) {
    match (protocol, operation.kind) {
        (Protocol::Resp, Get) => resp::write_request(into, &[b"GET", key]),
        (Protocol::Resp, Set) => resp::write_request(into, &[b"SET", key, value]),
        (Protocol::Resp, Del) => resp::write_request(into, &[b"DEL", key]),
        (Protocol::FramedText, Get) => frame::write_request(into, frame::Request::Get { key }),
        (Protocol::FramedText, Set) => frame::write_request(into, frame::Request::Put { key, value }),
        (Protocol::FramedText, Del) => frame::write_request(into, frame::Request::Rem { key }),
        (Protocol::Http(request), _) => request.write(into, key, operation.version),
    }
}

/// Writes a ping, which is the first request on a connection. Any reply to this ping shows that the server has accepted the connection. No
/// ping is written for HTTP, because any HTTP request can have side effects, and the server may close the connection after responding.
pub(super) fn write_ping(protocol: &Protocol, into: &mut Vec<u8>) {
    match protocol {
        Protocol::Resp => resp::write_request(into, &[b"PING"]),
        Protocol::FramedText => frame::write_request(into, frame::Request::Get { key: b"greeting" }),
        Protocol::Http(_) => {}
    }
}

#[derive(Debug)]
pub(super) enum ReplyReader {
    Resp(Box<resp::Replies>),
    FramedText,
    Http(Box<HttpResponses>),
}

impl ReplyReader {
    pub(super) fn new(protocol: &Protocol) -> Self {
        match protocol {
            Protocol::Resp => Self::Resp(Box::new(resp::Replies::new(resp::ReplyLimits::default()))),
            Protocol::FramedText => Self::FramedText,
            Protocol::Http(request) => Self::Http(Box::new(HttpResponses::new(request.clone()))),
        }
    }

    /// Reads the first reply from `bytes`, which holds all unconsumed input.
    #[inline]
    pub(super) fn next<'a>(&mut self, bytes: &'a [u8]) -> Outcome<Reply<'a>, Malformed> {
        match self {
            Self::Resp(replies) => without_reason(replies.next(bytes)).map(|reply| match reply {
                resp::Reply::Bulk(value) => Reply::Value(value),
                resp::Reply::Null | resp::Reply::Integer(0) => Reply::Missing,
                resp::Reply::Simple(b"OK") | resp::Reply::Integer(_) => Reply::Done,
                resp::Reply::Error(text) => Reply::Error(text),
                _ => Reply::Unknown,
            }),
            Self::FramedText => {
                without_reason(frame::read_reply(bytes, FRAME_BYTES_MAX)).map(|reply| match reply {
                    frame::Reply::Success => Reply::Done,
                    frame::Reply::None => Reply::Missing,
                    frame::Reply::Failure(reason) => Reply::Error(reason),
                    frame::Reply::Value(value) => Reply::Value(value),
                })
            }
            Self::Http(responses) => responses.next(bytes),
        }
    }

    /// Returns the HTTP reader, or `None` for other protocols. An HTTP server may close a connection during normal operation, whereas with
    /// the other protocols a close always counts as an error.
    #[inline]
    pub(super) fn http(&mut self) -> Option<&mut HttpResponses> {
        match self {
            Self::Http(responses) => Some(responses),
            Self::Resp(_) | Self::FramedText => None,
        }
    }
}

#[inline]
fn without_reason<T, F>(outcome: Outcome<T, F>) -> Outcome<T, Malformed> {
    match outcome {
        Outcome::Done { value, used } => Outcome::Done { value, used },
        Outcome::Partial { need } => Outcome::Partial { need },
        Outcome::Fault(_) => Outcome::Fault(Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn both_protocols_give_the_same_replies_at_every_split_point() {
        let check = |protocol: &Protocol, bytes: &[u8], expected: Reply<'_>| {
            for cut in 0..bytes.len() {
                let mut reader = ReplyReader::new(protocol);
                assert_matches!(reader.next(&bytes[..cut]), Outcome::Partial { .. }, "{cut}");
                assert_eq!(reader.next(bytes), Outcome::Done { value: expected, used: bytes.len() });
            }
        };
        check(&Protocol::Resp, b"+OK\r\n", Reply::Done);
        check(&Protocol::Resp, b"$3\r\nabc\r\n", Reply::Value(b"abc"));
        check(&Protocol::Resp, b"$-1\r\n", Reply::Missing);
        check(&Protocol::Resp, b":1\r\n", Reply::Done);
        check(&Protocol::Resp, b":0\r\n", Reply::Missing);
        check(&Protocol::Resp, b"-OOM no\r\n", Reply::Error(b"OOM no"));
        check(&Protocol::Resp, b"*1\r\n:1\r\n", Reply::Unknown);
        check(&Protocol::FramedText, b"\0\0\0\x07SUCCESS", Reply::Done);
        check(&Protocol::FramedText, b"\0\0\0\x04NONE", Reply::Missing);
        check(&Protocol::FramedText, b"\0\0\0\x03abc", Reply::Value(b"abc"));
        check(&Protocol::FramedText, b"\0\0\0\x0aFAILURE no", Reply::Error(b"no"));
    }

    #[test]
    fn invalid_replies_are_malformed() {
        let next = |protocol, bytes| ReplyReader::new(protocol).next(bytes);
        assert_eq!(next(&Protocol::Resp, b"?\r\n"), Outcome::Fault(Malformed));
        assert_eq!(next(&Protocol::FramedText, b"\xff\xff\xff\xff"), Outcome::Fault(Malformed));
    }

    #[test]
    fn requests_are_written_in_their_protocol() {
        let written = |protocol: &Protocol, kind| {
            let mut bytes = Vec::new();
            write_request(protocol, &mut bytes, &Operation { kind, key: 1, version: 1 }, b"k1", b"v");
            bytes
        };
        assert_eq!(written(&Protocol::Resp, Set), b"*3\r\n$3\r\nSET\r\n$2\r\nk1\r\n$1\r\nv\r\n");
        assert_eq!(written(&Protocol::Resp, Get), b"*2\r\n$3\r\nGET\r\n$2\r\nk1\r\n");
        assert_eq!(written(&Protocol::FramedText, Set), b"\0\0\0\x08put k1 v");
        assert_eq!(written(&Protocol::FramedText, Del), b"\0\0\0\x06rem k1");
    }
}
