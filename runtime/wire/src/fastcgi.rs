//! The client's side of FastCGI 1.0, for one request on each connection.
//!
//! A request is [`write_head`], any number of [`write_body`], and [`BODY_END`]. [`ResponseDecoder`] translates the response to HTTP/1.1, so
//! that the same strict parser validates the responses of all replicas.

use crate::http::HEAD_CEILING;
use core::fmt;

const VERSION: u8 = 1;
const BEGIN_REQUEST: u8 = 1;
const END_REQUEST: u8 = 3;
const PARAMS: u8 = 4;
const STDIN: u8 = 5;
const STDOUT: u8 = 6;
const STDERR: u8 = 7;
const HEADER_BYTES: usize = 8;
const CONTENT_MAX: usize = u16::MAX as usize;
/// The content of `BEGIN_REQUEST`: the role is "responder", and the application closes the connection after the response.
const RESPONDER: [u8; 8] = [0, 1, 0, 0, 0, 0, 0, 0];
/// The content of `END_REQUEST` has this length, and the protocol status at this position.
const END_BYTES: usize = 8;
const PROTOCOL_STATUS: usize = 4;

/// The record that ends a request.
pub const BODY_END: [u8; HEADER_BYTES] = header(STDIN, 0);

const fn header(kind: u8, length: usize) -> [u8; HEADER_BYTES] {
    [VERSION, kind, 0, 1, (length >> 8) as u8, length as u8, 0, 0]
}

fn write_records(kind: u8, content: &[u8], into: &mut Vec<u8>) {
    for part in content.chunks(CONTENT_MAX) {
        into.extend(header(kind, part.len()));
        into.extend_from_slice(part);
    }
}

/// Appends the records that begin a request. Each parameter has its own record, because PHP refuses a parameter that spans two.
pub fn write_head<'a>(parameters: impl Iterator<Item = (&'a [u8], &'a [u8])>, into: &mut Vec<u8>) {
    write_records(BEGIN_REQUEST, &RESPONDER, into);
    let mut pair = Vec::new();
    for (name, value) in parameters {
        pair.clear();
        for length in [name.len(), value.len()] {
            match length {
                ..128 => pair.push(length as u8),
                _ => pair.extend((length as u32 | 1 << 31).to_be_bytes()),
            }
        }
        pair.extend_from_slice(name);
        pair.extend_from_slice(value);
        write_records(PARAMS, &pair, into);
    }
    into.extend(header(PARAMS, 0));
}

/// Appends a part of the request's body.
pub fn write_body(part: &[u8], into: &mut Vec<u8>) {
    write_records(STDIN, part, into);
}

/// Why a response is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The bytes are not a record of this request.
    Record,
    /// The headers are too long or incomplete, or their status is invalid.
    Head,
    /// The application has refused the request, for example because it is overloaded.
    Refused,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Record => "it is not FastCGI",
            Self::Head => "its headers are incomplete, too long or have an invalid status",
            Self::Refused => "the FastCGI application has refused the request",
        })
    }
}

/// The output of a [`ResponseDecoder`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Decoded {
    /// The next bytes of the HTTP/1.1 response. The head is never split. Without a `Content-Length`, the body ends with `is_complete`.
    pub http: Vec<u8>,
    /// A part of the application's standard error.
    pub errors: Vec<u8>,
    /// Whether the response has ended.
    pub is_complete: bool,
}

/// Decodes one response. It holds at most [`HEAD_CEILING`] bytes and one record.
#[derive(Debug, Default)]
pub struct ResponseDecoder {
    /// The received part of the current record's header.
    header: Vec<u8>,
    /// How many bytes of the current record's content and padding have been read.
    position: usize,
    head: Vec<u8>,
    has_head: bool,
}

impl ResponseDecoder {
    /// Decodes all of `input`, and appends the result. Bytes after the end of the response are ignored.
    ///
    /// # Errors
    /// Fails if the response is invalid. The connection must then be closed.
    pub fn decode(&mut self, mut input: &[u8], into: &mut Decoded) -> Result<(), DecodeError> {
        while !input.is_empty() && !into.is_complete {
            let (part, rest) = input.split_at(input.len().min(HEADER_BYTES - self.header.len()));
            self.header.extend_from_slice(part);
            let [version, kind, id_high, id_low, high, low, padding, _] = self.header[..] else { break };
            let length = usize::from(u16::from_be_bytes([high, low]));
            let is_known = matches!((kind, length), (STDOUT | STDERR, _) | (END_REQUEST, END_BYTES));
            if [version, id_high, id_low] != [VERSION, 0, 1] || !is_known {
                return Err(DecodeError::Record);
            }
            let end = length + usize::from(padding);
            let (part, rest) = rest.split_at(rest.len().min(end - self.position));
            let content = &part[..part.len().min(length.saturating_sub(self.position))];
            match kind {
                STDOUT => self.read_output(content, &mut into.http)?,
                STDERR => into.errors.extend_from_slice(content),
                _ => match PROTOCOL_STATUS.checked_sub(self.position).and_then(|at| content.get(at)) {
                    Some(0) if self.has_head => into.is_complete = true,
                    Some(0) => return Err(DecodeError::Head),
                    Some(_) => return Err(DecodeError::Refused),
                    None => {}
                },
            }
            self.position += part.len();
            if self.position == end {
                self.header.clear();
                self.position = 0;
            }
            input = rest;
        }
        Ok(())
    }

    fn read_output(&mut self, content: &[u8], http: &mut Vec<u8>) -> Result<(), DecodeError> {
        if self.has_head {
            http.extend_from_slice(content);
            return Ok(());
        }
        let searched = self.head.len();
        self.head.extend_from_slice(content);
        let ends_head =
            |end: &usize| matches!(self.head[..*end], [.., b'\n', b'\n'] | [.., b'\n', b'\r', b'\n']);
        match (searched + 1..=self.head.len().min(HEAD_CEILING)).find(ends_head) {
            Some(end) => {
                let head = core::mem::take(&mut self.head);
                self.has_head = true;
                translate_head(&head[..end], http)?;
                http.extend_from_slice(&head[end..]);
                Ok(())
            }
            None if self.head.len() >= HEAD_CEILING => Err(DecodeError::Head),
            None => Ok(()),
        }
    }
}

/// Translates the headers of a CGI response (RFC 3875 section 6).
fn translate_head(head: &[u8], http: &mut Vec<u8>) -> Result<(), DecodeError> {
    let lines = head.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end).filter(|line| !line.is_empty());
    let value = |name| lines.clone().find_map(|line| value_of(line, name));
    let default: &[u8] = if value("location").is_some() { b"302" } else { b"200" };
    let (code, reason) = value("status").unwrap_or(default).split_at_checked(3).ok_or(DecodeError::Head)?;
    if !matches!((code, reason), ([b'2'..=b'5', b'0'..=b'9', b'0'..=b'9'], [] | [b' ', ..])) {
        return Err(DecodeError::Head);
    }
    http.extend([b"HTTP/1.1 ", code, b" ", reason.trim_ascii(), b"\r\nConnection: close\r\n"].concat());
    let is_own = |line| {
        ["status", "connection", "transfer-encoding"].iter().any(|name| value_of(line, name).is_some())
    };
    for line in lines.clone().filter(|line| !is_own(line)) {
        http.extend_from_slice(line);
        http.extend_from_slice(b"\r\n");
    }
    http.extend_from_slice(b"\r\n");
    Ok(())
}

fn value_of<'a>(line: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let (found, rest) = line.split_at_checked(name.len())?;
    rest.strip_prefix(b":").filter(|_| found.eq_ignore_ascii_case(name.as_bytes())).map(<[u8]>::trim_ascii)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the translation of a script's output, which arrives in padded records and in pieces of every size.
    #[track_caller]
    fn check(output: &str, protocol_status: u8, expected: Result<&str, DecodeError>) {
        let mut stream = Vec::new();
        write_records(STDERR, b"notice", &mut stream);
        for part in output.as_bytes().chunks(7) {
            stream.extend([&[VERSION, STDOUT, 0, 1, 0, part.len() as u8, 2, 0], part, b"\n\n"].concat());
        }
        stream.extend(header(STDOUT, 0));
        write_records(END_REQUEST, &[0, 0, 0, 9, protocol_status, 0, 0, 0], &mut stream);
        for size in 1..=stream.len() {
            let (mut decoder, mut decoded) = (ResponseDecoder::default(), Decoded::default());
            let outcome = stream.chunks(size).try_for_each(|piece| decoder.decode(piece, &mut decoded));
            let expected = expected.map(|http| Decoded {
                http: http.into(),
                errors: b"notice".into(),
                is_complete: true,
            });
            assert_eq!(outcome.map(|()| decoded), expected, "pieces of {size} bytes");
        }
    }

    #[test]
    fn a_response_is_translated_to_http() {
        check("A: b\r\n\r\nbody\n\n", 0, Ok("HTTP/1.1 200 \r\nConnection: close\r\nA: b\r\n\r\nbody\n\n"));
        check("Location: /\n\n", 0, Ok("HTTP/1.1 302 \r\nConnection: close\r\nLocation: /\r\n\r\n"));
        check(
            "status: 404 Gone\nTransfer-Encoding: chunked\n\nx",
            0,
            Ok("HTTP/1.1 404 Gone\r\nConnection: close\r\n\r\nx"),
        );
    }

    #[test]
    fn an_invalid_response_is_refused() {
        check("A: b\r\n", 0, Err(DecodeError::Head));
        check("Status: 101\n\n", 0, Err(DecodeError::Head));
        check("Status: 2000\n\n", 0, Err(DecodeError::Head));
        check("", 2, Err(DecodeError::Refused));
        let decode = |input: &[u8]| ResponseDecoder::default().decode(input, &mut Decoded::default());
        assert_eq!(decode(b"HTTP/1.1 400 Bad Request\r\n"), Err(DecodeError::Record));
        let mut endless = Vec::new();
        write_records(STDOUT, &vec![b'a'; HEAD_CEILING], &mut endless);
        assert_eq!(decode(&endless), Err(DecodeError::Head));
    }
}
