//! Conditional requests and ranges (RFC 9110 sections 13 and 14). Where the RFC leaves a choice, the response is the one that nginx gives.

use super::body::{FileBody, Part};
use super::directory::OpenFile;
use super::opening::Stamp;
use crate::encoding::Encoding;
use std::borrow::Cow;
use std::fmt::Write as _;
use std::ops::Range;
use std::time::UNIX_EPOCH;
use wire::http::{Fields, HeadWriter, date, tokens};

/// A request for more ranges gets the whole file.
const RANGES_MAX: usize = 64;
/// The usual entity tags fit into this capacity.
const TAG_BYTES: usize = 48;

/// The headers of a request that select the response for a file.
#[derive(Debug, Default)]
pub struct Conditions {
    if_match: Option<Vec<u8>>,
    if_none_match: Option<Vec<u8>>,
    if_modified_since: Option<Vec<u8>>,
    if_unmodified_since: Option<Vec<u8>>,
    if_range: Option<Vec<u8>>,
    range: Option<Vec<u8>>,
}

/// The response for a file.
#[derive(Debug)]
pub struct FileResponse {
    /// 200, 206, 304, 412 or 416.
    pub status: u16,
    /// The body, which is empty unless the status is 200 or 206.
    pub body: FileBody,
    /// The file's media type.
    pub media: Cow<'static, str>,
    /// The file's size in bytes.
    pub size: u64,
    /// The encoding of a precompressed copy.
    pub encoding: Option<Encoding>,
    tag: String,
    modified: u64,
    ranges: Vec<Range<u64>>,
}

impl Conditions {
    /// Copies the conditions from a request's headers.
    #[must_use]
    pub fn of(fields: &Fields<'_>) -> Self {
        Self::from_headers(fields.iter().map(|field| (field.name(), field.value())))
    }

    /// Like [`of`](Self::of), for the names and values of the headers.
    pub fn from_headers<'a>(headers: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Self {
        let mut own = Self::default();
        for (header, value) in headers.filter(|(name, _)| matches!(name, [b'i' | b'I' | b'r' | b'R', ..])) {
            let slots = [
                ("if-match", &mut own.if_match),
                ("if-none-match", &mut own.if_none_match),
                ("if-modified-since", &mut own.if_modified_since),
                ("if-unmodified-since", &mut own.if_unmodified_since),
                ("if-range", &mut own.if_range),
                ("range", &mut own.range),
            ];
            if let Some((_, slot)) =
                slots.into_iter().find(|(name, _)| header.eq_ignore_ascii_case(name.as_bytes()))
            {
                let joined = slot.take().map(|first| [&first, &b","[..], value].concat());
                *slot = Some(joined.unwrap_or_else(|| value.to_vec()));
            }
        }
        own
    }

    /// Returns the response to a GET request with these conditions.
    #[must_use]
    pub fn respond(&self, open: OpenFile) -> FileResponse {
        let OpenFile { file, stamp, is_local, media, encoding, new_charset, .. } = open;
        if let Some(charset) = new_charset {
            charset.remember();
        }
        let Stamp { identity, seconds: modified, .. } = stamp;
        let size = identity.size;
        let tag = entity_tag(stamp, encoding);
        let (status, ranges) = self.select(tag.as_bytes(), modified, size);
        let parts = match (status, &ranges[..]) {
            (200, _) => vec![Part::File(0..size)],
            (206, [range]) => vec![Part::File(range.clone())],
            (206, _) => multipart(&ranges, boundary(&tag), &media, size),
            _ => Vec::new(),
        };
        let body = FileBody::new(file.into(), identity, is_local, parts);
        FileResponse { status, body, media, size, encoding, tag, modified, ranges }
    }

    fn select(&self, tag: &[u8], modified: u64, size: u64) -> (u16, Vec<Range<u64>>) {
        let has_tag = |list: &[u8], allows_weak: bool| {
            let is_weak_match = |each: &[u8]| allows_weak && each.strip_prefix(b"W/") == Some(tag);
            list == b"*" || tokens(list).any(|each| each == tag || is_weak_match(each))
        };
        let has_changed = match &self.if_match {
            Some(list) => !has_tag(list, false),
            None => {
                self.if_unmodified_since.as_deref().and_then(seconds).is_some_and(|since| since < modified)
            }
        };
        // The date must be the same, because a rollback makes a file older than the client's copy.
        let is_current = match &self.if_none_match {
            Some(list) => has_tag(list, true),
            None => self.if_modified_since.as_deref().and_then(seconds) == Some(modified),
        };
        let is_same =
            self.if_range.as_deref().is_none_or(|value| value == tag || seconds(value) == Some(modified));
        match self.range.as_deref().filter(|_| is_same).and_then(|header| ranges(header, size)) {
            _ if has_changed => (412, Vec::new()),
            _ if is_current => (304, Vec::new()),
            Some(ranges) if ranges.is_empty() => (416, ranges),
            Some(ranges) => (206, ranges),
            None => (200, Vec::new()),
        }
    }
}

impl FileResponse {
    /// Writes all headers except those for the framing, the connection and the date.
    #[doc(hidden)]
    pub fn write_fields(&self, head: &mut HeadWriter<'_>) {
        self.for_each_field(|name, value| head.known(name, value));
    }

    /// Passes the name and the value of each header of [`write_fields`](Self::write_fields) to `write`.
    pub fn for_each_field(&self, mut write: impl FnMut(&'static str, &[u8])) {
        let size = self.size;
        match (self.status, &self.ranges[..]) {
            (412, _) => return,
            (416, _) => return write("Content-Range", format!("bytes */{size}").as_bytes()),
            (304, _) => {}
            (206, [range]) => {
                write("Content-Type", self.media.as_bytes());
                write("Content-Range", content_range(range, size).as_bytes());
            }
            (206, _) => write(
                "Content-Type",
                format!("multipart/byteranges; boundary={}", boundary(&self.tag)).as_bytes(),
            ),
            _ => {
                write("Content-Type", self.media.as_bytes());
                write("Accept-Ranges", b"bytes");
            }
        }
        write("Last-Modified", &date(self.modified));
        write("ETag", self.tag.as_bytes());
        // A browser would otherwise keep an old page for a tenth of its age, although a deploy has removed the page's scripts.
        if self.media.starts_with("text/html") {
            write("Cache-Control", b"no-cache");
        }
        if let Some(encoding) = self.encoding {
            write("Content-Encoding", encoding.name().as_bytes());
            write("Vary", b"Accept-Encoding");
        }
    }
}

/// The nanoseconds distinguish two versions of the same size that were written within one second. The inode and its change time are left
/// out, so that servers with the same files give the same tags.
fn entity_tag(Stamp { identity, seconds, nanos }: Stamp, encoding: Option<Encoding>) -> String {
    let size = identity.size;
    let mut tag = String::with_capacity(TAG_BYTES);
    let _ = write!(tag, "\"{seconds:x}.{nanos:x}-{size:x}{}\"", encoding.map_or("", Encoding::name));
    tag
}

fn seconds(date: &[u8]) -> Option<u64> {
    let time = httpdate::parse_http_date(str::from_utf8(date).ok()?).ok()?;
    Some(time.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

/// Returns the satisfiable ranges, of which an invalid header has none. Returns `None` if the whole file is to be sent, which includes
/// ranges that overlap so much that they are longer than the file.
fn ranges(header: &[u8], size: u64) -> Option<Vec<Range<u64>>> {
    let (unit, list) = header.split_at_checked(6)?;
    if !unit.eq_ignore_ascii_case(b"bytes=") || list.is_empty() {
        return None;
    }
    let number = |text: &str| {
        let digits = text.trim();
        digits.parse::<u64>().ok().filter(|number| !digits.starts_with('+') && *number <= i64::MAX as u64)
    };
    let range = |text: &[u8]| match str::from_utf8(text).ok()?.trim().split_once('-')? {
        ("", length) => Some(size.saturating_sub(number(length)?)..size),
        (first, "") => Some(number(first)?..size),
        (first, last) => Some(number(first)?..size.min(number(last)? + 1)),
    };
    let parsed = list.split(|byte| *byte == b',').map(range);
    // Players and download managers ask for the start of every file, even of an empty one.
    if size == 0 && parsed.clone().map_while(|range| range).any(|range| range.start == 0) {
        return None;
    }
    let mut ranges = parsed.collect::<Option<Vec<_>>>().unwrap_or_default();
    ranges.retain(|range| !range.is_empty());
    let length: u128 = ranges.iter().map(|range| u128::from(range.end - range.start)).sum();
    (ranges.len() <= RANGES_MAX && length <= size.into()).then_some(ranges)
}

fn content_range(range: &Range<u64>, size: u64) -> String {
    format!("bytes {}-{}/{size}", range.start, range.end - 1)
}

/// Returns a boundary that the file cannot contain, because it includes the time at which the file was written.
fn boundary(tag: &str) -> &str {
    tag.trim_matches('"')
}

fn multipart(ranges: &[Range<u64>], boundary: &str, media: &str, size: u64) -> Vec<Part> {
    let parts = ranges.iter().flat_map(|range| {
        let range_text = content_range(range, size);
        let head =
            format!("\r\n--{boundary}\r\nContent-Type: {media}\r\nContent-Range: {range_text}\r\n\r\n");
        [Part::Text(head.into()), Part::File(range.clone())]
    });
    parts.chain([Part::Text(format!("\r\n--{boundary}--\r\n").into())]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_clamped_and_unreasonable_ones_are_ignored() {
        for (header, expected) in [
            ("bytes=0-0", "Some([0..1])"),
            ("BYTES=5-", "Some([5..10])"),
            ("bytes=-3, 1-2", "Some([7..10, 1..3])"),
            ("bytes=-99", "Some([0..10])"),
            ("bytes=8-99,10-", "Some([8..10])"),
            ("bytes=10-", "Some([])"),
            ("bytes=-0", "Some([])"),
            ("bytes=3-1", "Some([])"),
            ("bytes=0-1,x", "Some([])"),
            ("bytes=0-18446744073709551615", "Some([])"),
            ("bytes=0-,0-", "None"),
            ("lines=0-1", "None"),
        ] {
            assert_eq!(format!("{:?}", ranges(header.as_bytes(), 10)), expected, "{header}");
        }
    }
}
