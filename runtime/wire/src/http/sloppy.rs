//! Rewrites the sloppy response heads and trailers of small servers, so that the strict parser accepts them.
//!
//! Browsers accept much that the RFCs forbid, so devices and scripts send it. A repair must never decide where a message ends: a line
//! about the framing may have a wrong line ending, but no other defect. The strict parser then validates the result.
//!
//! A server that breaks one rule may break others, so its connection must not be reused. Requests are never repaired.

use super::byte::{is_all_token, is_value, trim};
use super::{Asked, Limits, ParseError, ResponseReader};
use crate::Outcome;
use memchr::{memchr, memchr2};

const NAME: &[u8] = b"HTTP/";
const FRAMING_HEADERS: [&[u8]; 2] = [b"content-length", b"transfer-encoding"];

/// Returns a valid form of the response head at the start of `bytes`, which [`ResponseReader::new`] accepts. `used` is the length of the
/// original. The result always has the version HTTP/1.1, in which chunks are allowed.
#[must_use]
pub fn repair_head(bytes: &[u8], asked: Asked, limits: Limits) -> Outcome<Vec<u8>, ParseError> {
    let limits = limits.cut();
    let (value, used) = match rewrite_head(&bytes[..bytes.len().min(limits.head_max)], limits.fields_max) {
        Ok(Some(head)) => head,
        Ok(None) if bytes.len() < limits.head_max => return Outcome::Partial { need: bytes.len() + 1 },
        Ok(None) => return Outcome::Fault(ParseError::HeadTooLong),
        Err(fault) => return Outcome::Fault(fault),
    };
    if let Outcome::Fault(fault) = ResponseReader::new(limits).next(&value, asked) {
        return Outcome::Fault(fault);
    }
    Outcome::Done { value, used }
}

/// Returns a valid form of the trailer lines that a [tolerant body](super::Body::tolerant) has found.
///
/// # Errors
/// Fails if a line cannot be repaired.
pub fn repair_trailers(lines: &[u8]) -> Result<Vec<u8>, ParseError> {
    let mut clean = Vec::new();
    write_fields(&mut clean, lines)?;
    Ok(clean)
}

/// Returns `None` if the head is incomplete.
fn rewrite_head(bytes: &[u8], fields_max: usize) -> Result<Option<(Vec<u8>, usize)>, ParseError> {
    let mut rest = bytes;
    // A server may have sent a line ending after its previous response.
    rest = rest.strip_prefix(b"\r\n").or(rest.strip_prefix(b"\n")).unwrap_or(rest);
    if !rest.iter().zip(NAME).all(|(byte, wanted)| byte.eq_ignore_ascii_case(wanted)) && bytes != b"\r" {
        return Err(ParseError::VersionForm);
    }
    let Some(status_line) = take_line(&mut rest)? else { return Ok(None) };
    let mut clean = rewrite_status_line(status_line)?;
    let fields = rest;
    for _ in 0..=fields_max {
        let Some(line) = take_line(&mut rest)? else { return Ok(None) };
        if line.is_empty() {
            write_fields(&mut clean, &fields[..fields.len() - rest.len()])?;
            clean.extend_from_slice(b"\r\n");
            return Ok(Some((clean, bytes.len() - rest.len())));
        }
    }
    Err(ParseError::TooManyFields)
}

/// Removes the first line from `rest`, and returns it without its line ending. Returns `None` if the line is incomplete.
///
/// Parsers disagree on whether NUL or a bare carriage return ends a line, so both are errors.
fn take_line<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, ParseError> {
    let feed = memchr(b'\n', rest);
    let line = &rest[..feed.unwrap_or(rest.len())];
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    match memchr2(b'\r', 0, line).map(|at| line[at]) {
        Some(0) => Err(ParseError::ValueByte),
        Some(_) => Err(ParseError::BareCarriageReturn),
        None => Ok(feed.map(|feed| {
            *rest = &rest[feed + 1..];
            line
        })),
    }
}

fn rewrite_status_line(line: &[u8]) -> Result<Vec<u8>, ParseError> {
    let Some([b'0'..=b'9', b'.', b'0'..=b'9', b' ' | b'\t', rest @ ..]) = line.get(NAME.len()..) else {
        return Err(ParseError::VersionForm);
    };
    let rest = trim(rest);
    let (status, reason) = rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
    if status.len() != 3 {
        return Err(ParseError::Status);
    }
    let mut clean = [b"HTTP/1.1 ", status, b" "].concat();
    write_text(&mut clean, reason);
    Ok(clean)
}

/// Appends valid field lines. Folded lines are joined, and a line without a valid name is dropped, as browsers do.
fn write_fields(into: &mut Vec<u8>, mut lines: &[u8]) -> Result<(), ParseError> {
    // The name of the field that a folded line would continue.
    let mut last_name = None;
    while let Some(line) = take_line(&mut lines)? {
        let colon = memchr(b':', line);
        let written_name = &line[..colon.unwrap_or(line.len())];
        let is_about_framing = mentions_framing(written_name);
        if let [b' ' | b'\t', ..] = line {
            if is_about_framing || last_name.is_some_and(is_framing) {
                return Err(ParseError::Folded);
            }
            if last_name.is_some() && !trim(line).is_empty() {
                into.truncate(into.len() - b"\r\n".len());
                into.push(b' ');
                write_text(into, line);
            }
            continue;
        }
        let name = trim(written_name);
        let value = colon.map(|colon| &line[colon + 1..]).filter(|_| is_all_token(name));
        match value {
            Some(_) if is_framing(name) && name != written_name => return Err(ParseError::SpaceBeforeColon),
            Some(value) if is_framing(name) && !value.iter().copied().all(is_value) => {
                return Err(ParseError::ValueByte);
            }
            Some(value) => {
                into.extend_from_slice(name);
                into.extend_from_slice(b": ");
                write_text(into, value);
            }
            None if is_about_framing && colon.is_none() => return Err(ParseError::ColonMissing),
            None if is_about_framing => return Err(ParseError::NameByte),
            None => {}
        }
        last_name = value.map(|_| name);
    }
    Ok(())
}

/// Appends the text, with spaces in place of control bytes, and ends the line.
fn write_text(into: &mut Vec<u8>, text: &[u8]) {
    into.extend(trim(text).iter().map(|&byte| if is_value(byte) { byte } else { b' ' }));
    into.extend_from_slice(b"\r\n");
}

fn is_framing(name: &[u8]) -> bool {
    FRAMING_HEADERS.iter().any(|header| name.eq_ignore_ascii_case(header))
}

/// Whether the text has the name of a framing header as one of its words.
fn mentions_framing(text: &[u8]) -> bool {
    text.split(|byte| !byte.is_ascii_alphabetic() && *byte != b'-').any(is_framing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::{Body, Framing};

    /// Also checks that no prefix of an accepted head is refused.
    fn repair(head: &str) -> Result<String, ParseError> {
        let repair = |bytes| repair_head(bytes, Asked::Plain, Limits::default());
        let bytes = [head.as_bytes(), b"body\n\n"].concat();
        match repair(&bytes) {
            Outcome::Done { value, used } => {
                assert_eq!(used, head.len());
                assert!((0..used).all(|end| matches!(repair(&bytes[..end]), Outcome::Partial { .. })));
                Ok(String::from_utf8_lossy(&value).into())
            }
            Outcome::Partial { .. } => panic!("{head:?} is incomplete"),
            Outcome::Fault(fault) => Err(fault),
        }
    }

    #[test]
    fn unambiguous_heads_are_repaired() {
        for head in [
            "HTTP/1.0 200 OK\nA: b c\n\n",
            "\r\nhttp/1.2 \t200  OK \r\nA\t : b\x01c\n\r\n",
            "HTTP/1.1 200 OK\r\nA: b\r\n \r\n\t c\r\n\r\n",
            "HTTP/1.1 200 OK\r\n X: y\r\nA: b c\r\nno colon\r\n folded\r\nX Y: z\r\n: z\r\n\r\n",
        ] {
            assert_eq!(repair(head).as_deref(), Ok("HTTP/1.1 200 OK\r\nA: b c\r\n\r\n"), "{head:?}");
        }
    }

    #[test]
    fn ambiguous_heads_are_refused() {
        for (fields, fault) in [
            ("Content-Length : 5", ParseError::SpaceBeforeColon),
            ("Content-Length 5", ParseError::ColonMissing),
            ("Content-Length\x0b: 5", ParseError::NameByte),
            ("Content-Length: 5\x0b", ParseError::ValueByte),
            ("Content-Length:\n 5", ParseError::Folded),
            ("A: b\n Transfer-Encoding: chunked", ParseError::Folded),
            ("Content-Length: 5\nContent-Length: 6", ParseError::LengthRepeated),
            ("Content-Length: 5\nTransfer-Encoding: chunked", ParseError::LengthAndCoding),
            ("A: b\rContent-Length: 5", ParseError::BareCarriageReturn),
            ("A: \0", ParseError::ValueByte),
            (&"A: b\n".repeat(101), ParseError::TooManyFields),
            (&"a".repeat(20_000), ParseError::HeadTooLong),
        ] {
            assert_eq!(repair(&format!("HTTP/1.1 200 OK\n{fields}\n\n")), Err(fault));
        }
        assert_eq!(repair("SSH-2.0"), Err(ParseError::VersionForm));
        assert_eq!(repair("HTTP/1.1 2000\n\n"), Err(ParseError::Status));
    }

    /// Returns the payload followed by the repaired trailers.
    fn decode(mut body: Body, text: &str, step: usize) -> Option<String> {
        let (mut payload, mut trailers) = (Vec::new(), Vec::new());
        for mut rest in text.as_bytes().chunks(step) {
            while !rest.is_empty() {
                assert!(!body.is_done());
                let piece = body.next(rest).ok()?;
                payload.extend_from_slice(&rest[piece.payload]);
                trailers.extend_from_slice(&rest[piece.trailers]);
                rest = &rest[piece.used..];
            }
        }
        assert!(body.is_done() && body.is_sloppy());
        String::from_utf8([payload, repair_trailers(&trailers).ok()?].concat()).ok()
    }

    #[test]
    fn only_a_tolerant_body_accepts_sloppy_chunks() {
        for (text, expected) in [
            ("2 \t\r\nhi\r\n0 \r\n\r\n", Some("hi")),
            ("2;a\nh\r\n0\n\n", Some("h\r")),
            ("2\r\nhi\n0\r\n\r\n", Some("hi")),
            ("2\r\nhi\r\n0\r\n\n", Some("hi")),
            ("2\r\nhi\r\n0\r\nA: b\r\nC : d\n e\njunk\r\n\r\n", Some("hiA: b\r\nC: d e\r\n")),
            ("3\r\nhi\r\n0\r\n\r\n", None),
            ("1 2\r\nhi\r\n0\r\n\r\n", None),
            (" 2\r\nhi\r\n0\r\n\r\n", None),
            ("2\nhi0\n\n", None),
            ("2\nhi\n\n0\n\n", None),
        ] {
            for step in 1..=text.len() {
                let tolerant = Body::tolerant(Framing::Chunked, Limits::default());
                assert_eq!(decode(tolerant, text, step).as_deref(), expected, "{text:?}");
                assert_eq!(decode(Body::new(Framing::Chunked, Limits::default()), text, step), None);
            }
        }
    }
}
