//! Parses a complete head in one pass with `httparse`, which checks many bytes at a time. Nearly all heads take this
//! path.
//!
//! `httparse` is more lenient than this crate. It accepts a bare line feed as a line ending, `#` and bytes above 0x7f
//! in a target, and any number of empty lines before a head, so this module checks for those cases itself. This path never
//! reports an error. If it cannot accept a head, it returns `None`, and the strict parser in `progress` then determines
//! whether the head is invalid, unusual or incomplete.

use super::Version;
use super::fields::{Fields, SPANS_INLINE, Span};
use super::framing::KnownHeaders;
use super::limits::{Limits, METHOD_MAX};
use httparse::{Header, Status};
use smallvec::SmallVec;
use std::mem::MaybeUninit;

/// The length of `HTTP/1.1`.
const VERSION_BYTES: usize = 8;
/// The length of `HTTP/1.1 200`.
const STATUS_LINE_BYTES: usize = 12;

/// The parts of a request head. Each is well-formed, but their combination has not been validated.
pub(super) struct RequestParts<'a> {
    pub(super) method: &'a str,
    pub(super) target: &'a str,
    pub(super) version: Version,
    pub(super) fields: Fields<'a>,
    pub(super) known: KnownHeaders<'a>,
}

/// The parts of a response's head.
pub(super) struct ResponseParts<'a> {
    pub(super) version: Version,
    pub(super) status: u16,
    pub(super) reason: &'a [u8],
    pub(super) fields: Fields<'a>,
    pub(super) known: KnownHeaders<'a>,
}

/// Parses a complete request head at the start of `bytes`, and returns it with its length.
#[inline(always)]
pub(super) fn request<'a>(bytes: &'a [u8], limits: &Limits) -> Option<(RequestParts<'a>, usize)> {
    let bytes = &bytes[..bytes.len().min(limits.head_max)];
    let mut array = [const { MaybeUninit::<Header<'a>>::uninit() }; SPANS_INLINE];
    let mut parsed = httparse::Request::new(&mut []);
    let Ok(Status::Complete(used)) =
        parsed.parse_with_uninit_headers(bytes, &mut array[..limits.fields_max.min(SPANS_INLINE)])
    else {
        return None;
    };
    let (method, target, minor) = (parsed.method?, parsed.path?, parsed.version?);
    let line_end = method.len() + 1 + target.len() + 1 + VERSION_BYTES;
    // If empty lines precede the head, the method is not at offset 0.
    if offset_of(bytes, method.as_bytes()) != 0
        || method.len() > METHOD_MAX
        || target.len() > limits.target_max
        || target.bytes().fold(false, |is_unusual, byte| is_unusual | (byte == b'#') | (byte >= 0x7f))
    {
        return None;
    }
    let (fields, known) = collect(&bytes[..used], line_end, parsed.headers)?;
    Some((RequestParts { method, target, version: version(minor), fields, known }, used))
}

/// Parses a complete response head at the start of `bytes`, and returns it with its length.
#[inline]
pub(super) fn response<'a>(bytes: &'a [u8], limits: &Limits) -> Option<(ResponseParts<'a>, usize)> {
    let bytes = &bytes[..bytes.len().min(limits.head_max)];
    let mut array = [const { MaybeUninit::<Header<'a>>::uninit() }; SPANS_INLINE];
    let mut parsed = httparse::Response::new(&mut []);
    let config = httparse::ParserConfig::default();
    let Ok(Status::Complete(used)) = config.parse_response_with_uninit_headers(
        &mut parsed,
        bytes,
        &mut array[..limits.fields_max.min(SPANS_INLINE)],
    ) else {
        return None;
    };
    let (minor, status) = (parsed.version?, parsed.code?);
    // The status line ends just before the first header, or before the empty line if there are no headers.
    let next = parsed.headers.first().map_or(used - 2, |field| offset_of(bytes, field.name.as_bytes()));
    let line_end = next.checked_sub(2)?;
    let reason = match bytes.get(STATUS_LINE_BYTES..line_end)? {
        [] => &[][..],
        [b' ', reason @ ..] => reason,
        _ => return None,
    };
    if bytes[0] != b'H' || status < 100 {
        return None;
    }
    let (fields, known) = collect(&bytes[..used], line_end, parsed.headers)?;
    Some((ResponseParts { version: version(minor), status, reason, fields, known }, used))
}

/// Collects the headers of the head `text`, whose start line ends at `line_end`. Returns `None` unless every line ends
/// in CR LF.
#[inline(always)]
fn collect<'a>(
    text: &'a [u8],
    line_end: usize,
    headers: &[Header<'a>],
) -> Option<(Fields<'a>, KnownHeaders<'a>)> {
    let (mut spans, mut known) = ([Span::NONE; SPANS_INLINE], KnownHeaders::default());
    let mut at = line_end;
    for (span, header) in spans.iter_mut().zip(headers) {
        if text.get(at..at + 2)? != b"\r\n" {
            return None;
        }
        let (name, value) = (at + 2, offset_of(text, header.value));
        let end = value + header.value.len();
        known.note(header.name.as_bytes(), header.value);
        *span = Span::new(name, name + header.name.len(), value, end);
        at = end;
        while matches!(text.get(at)?, b' ' | b'\t') {
            at += 1;
        }
    }
    let spans = SmallVec::inline_with_length(spans, headers.len());
    (text.get(at..)? == b"\r\n\r\n").then(|| (Fields { text, spans, connection: known.connection }, known))
}

/// Returns the offset of `part`, which must be a subslice of `text`.
#[inline]
fn offset_of(text: &[u8], part: &[u8]) -> usize {
    part.as_ptr() as usize - text.as_ptr() as usize
}

#[inline]
fn version(minor: u8) -> Version {
    match minor {
        0 => Version::Http10,
        _ => Version::Http11,
    }
}
