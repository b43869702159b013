//! The header fields of a message, stored as ranges of the input without copying.
//!
//! Up to 24 fields need no allocation, and browsers send about 15. Only the parsers can create a [`Field`], so every
//! `Field` is valid and can be forwarded without further checks.

use super::byte::trim;
use super::framing::{Connection, KnownHeaders};
use super::text::has_token;
use smallvec::SmallVec;
use std::fmt;

/// The number of fields stored without an allocation. A head with more fields is parsed by the slower `progress` module instead of
/// `fast_path`.
pub(super) const SPANS_INLINE: usize = 24;

/// The hop-by-hop headers (RFC 9110 sections 7.6.1, 7.8, 10.1.4 and 11.7, RFC 7540 section 3.2.1). Content-Length is
/// included because a proxy writes its own framing.
const HOP_BY_HOP: [&str; 10] = [
    "connection",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
    "proxy-authenticate",
    "proxy-authorization",
    "http2-settings",
    "content-length",
];

/// A quick filter for the [`HOP_BY_HOP`] headers. Element `n` holds the first letters of the hop-by-hop names that are
/// `n` bytes long, as a set of [`letter_bit`] values. One lookup rules out nearly all headers that are not hop-by-hop.
const HOP_BY_HOP_INITIALS: [u32; 20] = {
    let mut initials = [0; _];
    let mut at = 0;
    while at < HOP_BY_HOP.len() {
        let name = HOP_BY_HOP[at].as_bytes();
        initials[name.len()] |= letter_bit(name[0]);
        at += 1;
    }
    initials
};

/// Returns the bit that represents a letter in a set of letters. The uppercase and lowercase forms have the same bit.
#[inline]
const fn letter_bit(letter: u8) -> u32 {
    1 << (letter % 32)
}

/// The position of a field within its head. The offsets fit into 16 bits because of the limit on a head's size.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    name: u16,
    colon: u16,
    value: u16,
    end: u16,
}

impl Span {
    /// A placeholder for unused array elements.
    pub(super) const NONE: Span = Span { name: 0, colon: 0, value: 0, end: 0 };

    /// Creates a span from the offsets of the name, the colon, and the start and end of the trimmed value.
    #[inline(always)]
    pub(super) fn new(name: usize, colon: usize, value: usize, end: usize) -> Self {
        Span { name: name as u16, colon: colon as u16, value: value as u16, end: end as u16 }
    }
}

/// A parsed header field. The name is a token, and the value has no surrounding whitespace and no control bytes except tabs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Field<'a> {
    name: &'a [u8],
    value: &'a [u8],
}

impl<'a> Field<'a> {
    /// Returns the name in its original case.
    #[inline]
    #[must_use]
    pub fn name(&self) -> &'a [u8] {
        self.name
    }

    /// Returns the value, which may be empty. It consists of visible characters, spaces, tabs and bytes above 0x7f.
    #[inline]
    #[must_use]
    pub fn value(&self) -> &'a [u8] {
        self.value
    }

    /// Returns whether the field has this name, ignoring case.
    #[inline]
    #[must_use]
    pub fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name.as_bytes())
    }
}

impl fmt::Debug for Field<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name.escape_ascii(), self.value.escape_ascii())
    }
}

/// The header fields of one message, in their original order.
#[derive(Clone)]
pub struct Fields<'a> {
    pub(super) text: &'a [u8],
    /// The positions of the fields in `text`.
    pub(super) spans: SmallVec<Span, SPANS_INLINE>,
    pub(super) connection: Connection,
}

impl<'a> Fields<'a> {
    /// Splits an already validated head into fields. The first field line starts at `at`.
    pub(super) fn split(text: &'a [u8], mut at: usize) -> (Self, KnownHeaders<'a>) {
        let (mut spans, mut known) = (SmallVec::new(), KnownHeaders::default());
        while let Some(feed) = memchr::memchr(b'\n', &text[at..])
            && let Some(colon) = memchr::memchr(b':', &text[at..at + feed])
        {
            let (name, colon, line_end) = (at, at + colon, at + feed - 1);
            let blank = text[colon + 1..line_end].iter().take_while(|byte| matches!(byte, b' ' | b'\t'));
            let value = colon + 1 + blank.count();
            let end = value + trim(&text[value..line_end]).len();
            known.note(&text[name..colon], &text[value..end]);
            spans.push(Span::new(name, colon, value, end));
            at = line_end + 2;
        }
        (Fields { text, spans, connection: known.connection }, known)
    }

    /// Returns the number of fields.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Returns whether there are no fields.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Iterates over all fields.
    #[inline]
    #[must_use]
    pub fn iter(&self) -> Iter<'a, '_> {
        Iter { text: self.text, spans: self.spans.iter() }
    }

    /// Returns the value of the first field with this name, ignoring case.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&'a [u8]> {
        self.iter().find(|field| field.is(name)).map(|field| field.value())
    }

    /// Returns the values of all fields with this name, ignoring case.
    pub fn all<'f>(&'f self, name: &'f str) -> impl Iterator<Item = &'a [u8]> + 'f {
        self.iter().filter(move |field| field.is(name)).map(|field| field.value())
    }

    /// Returns the options from the Connection headers.
    #[inline]
    #[must_use]
    pub fn connection(&self) -> Connection {
        self.connection
    }

    /// Iterates over the fields that a proxy forwards. This excludes the Connection header, the fields that are listed
    /// in that header, and the other hop-by-hop fields (RFC 9110 section 7.6.1). Content-Length is excluded too,
    /// because the proxy writes its own framing. Host is forwarded even if it is listed in the Connection header.
    #[must_use]
    pub fn end_to_end(&self) -> EndToEnd<'a, '_> {
        EndToEnd { fields: self, all: self.iter() }
    }

    fn is_hop_by_hop(&self, field: &Field<'a>) -> bool {
        let initials = HOP_BY_HOP_INITIALS.get(field.name.len()).unwrap_or(&0);
        let may_be_listed = field.name.first().is_some_and(|first| initials & letter_bit(*first) != 0);
        (may_be_listed && HOP_BY_HOP.iter().any(|hop| field.is(hop)))
            || (self.connection.names_others
                && !field.is("host")
                && self.all("connection").any(|value| has_token(value, field.name)))
    }
}

impl fmt::Debug for Fields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// An iterator over all fields of a head.
#[derive(Debug, Clone)]
pub struct Iter<'a, 'f> {
    text: &'a [u8],
    spans: std::slice::Iter<'f, Span>,
}

impl<'a> Iterator for Iter<'a, '_> {
    type Item = Field<'a>;

    #[inline]
    fn next(&mut self) -> Option<Field<'a>> {
        self.spans.next().map(|span| Field {
            name: &self.text[usize::from(span.name)..usize::from(span.colon)],
            value: &self.text[usize::from(span.value)..usize::from(span.end)],
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.spans.size_hint()
    }
}

impl ExactSizeIterator for Iter<'_, '_> {}

/// An iterator over the fields that a proxy forwards.
#[derive(Debug, Clone)]
pub struct EndToEnd<'a, 'f> {
    fields: &'f Fields<'a>,
    all: Iter<'a, 'f>,
}

impl<'a> Iterator for EndToEnd<'a, '_> {
    type Item = Field<'a>;

    fn next(&mut self) -> Option<Field<'a>> {
        self.all.find(|field| !self.fields.is_hop_by_hop(field))
    }
}
